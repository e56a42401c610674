//! The route of each kind of write.

use base::{CollectionId, Epoch, IndexId, Namespace, ShardId};
use bson::{Document, doc};
use catalog::{CollectionState, IndexSpec, IndexState, KeyKind, ShardMap, ShardPlacement};
use cluster::command::{ReadSpec, UpdateSpec, UpdateStatement};
use document::{DocBuf, HashRange};

use super::*;

fn namespace() -> Namespace {
    Namespace { database: "shop".to_owned(), collection: "orders".to_owned() }
}

fn collection(shard_key: &str, shards: usize) -> CollectionRecord {
    let placement = |(shard, hashes)| ShardPlacement {
        shard: ShardId(shard),
        hashes,
        replicas: Vec::new(),
        leaving: Vec::new(),
        cancels: 0,
        since: Epoch(1),
    };
    let shards = (1..).zip(HashRange::WHOLE.split(shards)).map(placement).collect();
    CollectionRecord {
        id: CollectionId(1),
        uuid: [0; 16],
        namespace: namespace(),
        revision: Default::default(),
        options: Default::default(),
        state: CollectionState::Active,
        indexes: Vec::new(),
        next_index: IndexId(2),
        index_drops: 0,
        failures: Vec::new(),
        shard_key: vec![shard_key.to_owned()],
        shards_min: 1,
        key_pattern: Document::new(),
        shard_map: ShardMap { epoch: Epoch(1), shards },
        built: Vec::new(),
        births: Vec::new(),
        reshard: None,
        reshards: 0,
        last_reshard: None,
        retired: Vec::new(),
        closed: Vec::new(),
        search_indexes: Vec::new(),
        search_index_changes: 0,
        log: Default::default(),
    }
}

fn encoded(document: &Document) -> DocBuf {
    DocBuf::encode(document).expect("a document")
}

fn insert() -> WriteStatement {
    WriteStatement::Insert(encoded(&doc! { "_id": 1, "user": 1 }))
}

fn target(field: &str, limit: Option<u64>) -> ReadSpec {
    ReadSpec { filter: Some(encoded(&doc! { field: 1 })), limit, ..ReadSpec::default() }
}

fn update_one(by: &str) -> WriteStatement {
    WriteStatement::Update(Box::new(UpdateStatement {
        target: target(by, Some(1)),
        update: UpdateSpec::Document(encoded(&doc! { "$inc": { "n": 1 } })),
        upsert: false,
        array_filters: Vec::new(),
        constants: None,
        new_id: None,
    }))
}

fn delete_many(by: &str) -> WriteStatement {
    WriteStatement::Delete(Box::new(target(by, None)))
}

fn ordered(statements: &[WriteStatement]) -> Operation {
    Operation::Write(WriteCommand::new(namespace(), statements.to_vec()))
}

fn unordered(statements: &[WriteStatement]) -> Operation {
    Operation::Write(WriteCommand { ordered: false, ..WriteCommand::new(namespace(), statements.to_vec()) })
}

fn find_and_modify(by: &str) -> Operation {
    Operation::FindAndModify(FindAndModifyCommand {
        namespace: namespace(),
        statement: update_one(by),
        return_new: false,
    })
}

/// The route in words, in a cluster that has all features but `lacking`.
fn route(
    record: &CollectionRecord,
    write: &Operation,
    in_transaction: bool,
    lacking: Option<Feature>,
) -> String {
    let record = Arc::new(record.clone());
    let show = |(_, destination)| match destination {
        Ok(Destination::One(_)) => "one".to_owned(),
        Ok(Destination::Many(shard_refs)) => format!("all {}", shard_refs.len()),
        Ok(Destination::Seek(shard_refs)) => format!("seek {}", shard_refs.len()),
        Err(_) => "invalid".to_owned(),
    };
    match WriteRoute::choose(&record, write, in_transaction, |feature| Some(feature) != lacking) {
        Ok(WriteRoute::Whole(_)) => "whole".to_owned(),
        Ok(WriteRoute::Seek(_, shard_refs)) => format!("seek {}", shard_refs.len()),
        Ok(WriteRoute::Divided(schedule, destinations)) => {
            format!("{schedule:?}: {}", Vec::from_iter(destinations.map(show)).join(", "))
        }
        Err(_) => "invalid".to_owned(),
    }
}

#[test]
fn a_write_is_routed_by_its_order_and_its_filters() {
    for (write, expected) in [
        (find_and_modify("_id"), "whole"),
        (find_and_modify("user"), "seek 4"),
        (find_and_modify("$unknown"), "invalid"),
        (ordered(&[insert()]), "InOrder: one"),
        (ordered(&[insert(), insert()]), "InsertRuns: one, one"),
        (ordered(&[insert(), update_one("_id"), update_one("user")]), "InOrder: one, one, seek 4"),
        (ordered(&[delete_many("_id"), delete_many("user")]), "InOrder: one, all 4"),
        (ordered(&[insert(), update_one("$unknown")]), "InOrder: one, invalid"),
        (unordered(&[insert(), insert()]), "Concurrent: one, one"),
        (unordered(&[update_one("user")]), "Concurrent: seek 4"),
        (unordered(&[update_one("user"), update_one("user")]), "SharedSearches: seek 4, seek 4"),
    ] {
        assert_eq!(route(&collection("_id", 4), &write, false, None), expected, "{write:?}");
        for in_transaction in [false, true] {
            assert_eq!(route(&collection("user", 1), &write, in_transaction, None), "whole", "{write:?}");
        }
    }
}

#[test]
fn a_transaction_sends_statements_at_once_unless_they_may_affect_each_other() {
    let (by_id, by_user, mut unique) = (collection("_id", 4), collection("user", 4), collection("_id", 4));
    let key = vec![("email".to_owned(), KeyKind::Ascending)];
    unique.indexes.push((IndexSpec { id: IndexId(1), key, ..IndexSpec::id_index() }, IndexState::Ready));
    for (record, write, expected) in [
        (&by_id, ordered(&[update_one("_id")]), "InOrder: one"),
        (&by_id, unordered(&[update_one("_id")]), "Concurrent: one"),
        (&by_id, ordered(&[insert(), update_one("_id")]), "Speculative: one, one"),
        (&by_id, ordered(&[insert(), update_one("user")]), "InOrder: one, seek 4"),
        (&by_id, unordered(&[insert(), update_one("user")]), "Speculative: one, seek 4"),
        (&unique, ordered(&[insert(), insert()]), "Speculative: one, one"),
        (&unique, ordered(&[insert(), update_one("_id")]), "InOrder: one, one"),
        (&by_user, ordered(&[insert(), delete_many("user")]), "Speculative: one, one"),
        (&by_user, unordered(&[update_one("user"), update_one("_id")]), "WithMoves: one, seek 4"),
    ] {
        assert_eq!(route(record, &write, true, None), expected, "{write:?}");
    }
}

#[test]
fn older_nodes_get_no_route_that_they_do_not_know() {
    let without = |feature, write| route(&collection("_id", 4), &write, false, Some(feature));
    assert_eq!(without(Feature::InsertsWithoutSnapshot, ordered(&[insert(), insert()])), "InOrder: one, one");
    let updates = unordered(&[update_one("user"), update_one("user")]);
    assert_eq!(without(Feature::JointCommands, updates), "Concurrent: seek 4, seek 4");
}
