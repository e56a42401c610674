//! The key directory: which shards an operation by a unique key reaches, and that its result stays the same.

use std::time::Duration;

use base::SessionId;
use bson::{Bson, Document, bson, doc};
use catalog::{IndexOptions, IndexSpec, KeyKind, PartialFilter};
use document::{Collation, DocRef};
use router::command::{
    CreateIndexesCommand, ExplainCommand, FindCommand, ReadSpec, UpdateStatement, Verbosity, WriteCommand,
    WriteStatement,
};
use router::{
    DefinitionBackend, MonitoringBackend, OperationContext, ReadBackend, ShardSelector, ShardingBackend,
    TransactionBackend, WriteBackend,
};

use crate::support::{Node, encode, insertion, matching, one, set, set_all, things, updating};

async fn sharded(key: &str) -> Node {
    let node = Node::new().await;
    node.router.use_directory_eagerly();
    node.shard_by(doc! { key: 1 }, 6).await;
    node
}

async fn users(key: &str) -> Node {
    let node = sharded(key).await;
    // A batch would be a transaction, whose cleanup reaches its anchor later.
    for id in 0..30 {
        node.insert([doc! { "_id": id, "team": id + 100, "mail": id }]).await;
    }
    node.create_index("mail", true).await.expect("is built");
    await_named(&node, one(doc! { "mail": 0 }), 1).await;
    node
}

/// The number of shards that the directory names.
async fn named(node: &Node, read: ReadSpec) -> Option<usize> {
    let command = ExplainCommand::Read { namespace: things(), read };
    let explained = node.router.explain(&node.cx, command, Verbosity::QueryPlanner).await.expect("explains");
    Some(
        explained
            .get_document("psdb")
            .ok()?
            .get_document("keyDirectory")
            .ok()?
            .get_array("shards")
            .ok()?
            .len(),
    )
}

async fn await_named(node: &Node, read: ReadSpec, shards: usize) {
    for _ in 0..2_000 {
        if named(node, read.clone()).await == Some(shards) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("the directory does not name {shards} shards for {read:?}");
}

/// The number of shards that count a client's operation meanwhile.
pub(crate) async fn reached(node: &Node, work: impl Future<Output = ()>) -> usize {
    let catalog = node.host.catalog_state().expect("has a catalog");
    let shards = &catalog.find(&things()).expect("exists").shard_map.shards;
    let counts =
        || shards.iter().map(|placement| node.host.shard(placement.shard).expect("is here").operations());
    let before = Vec::from_iter(counts());
    work.await;
    counts().zip(before).filter(|(now, before)| now != before).count()
}

#[tokio::test]
async fn operations_by_a_unique_key_reach_one_shard() {
    let node = users("_id").await;
    let change = || doc! { "$inc": { "n": 1 } };
    let upsert =
        |mail: i32| updating(UpdateStatement { upsert: true, ..set(doc! { "mail": mail }, change()) });
    // The router learns the fences.
    node.write(vec![upsert(0)]).await;
    for (statement, n) in [
        (updating(set(doc! { "mail": 1.0 }, change())), 1),
        (updating(set(doc! { "mail": 1, "n": 7 }, change())), 0),
        (updating(set(doc! { "mail": -1 }, change())), 0),
        (updating(set_all(doc! { "mail": 2 }, change())), 1),
        (upsert(3), 1),
        (upsert(77), 1),
        (WriteStatement::Delete(Box::new(one(doc! { "mail": 4 }))), 1),
    ] {
        let write = async { assert_eq!(node.write(vec![statement.clone()]).await.n, n) };
        assert_eq!(reached(&node, write).await, 1, "{statement:?}");
    }
    for (mail, found) in [(bson!(77), 1), (bson!(4), 0), (bson!(-1), 0), (bson!({ "$in": [5, -5] }), 1)] {
        let read = async { assert_eq!(node.all(doc! { "mail": &mail }).await.len(), found) };
        assert_eq!(reached(&node, read).await, 1, "{mail}");
    }
    let join =
        doc! { "$lookup": { "from": "things", "localField": "mail", "foreignField": "mail", "as": "same" } };
    let pipeline = vec![doc! { "$match": { "mail": 6 } }, join, doc! { "$unwind": "$same" }];
    assert_eq!(reached(&node, async { assert_eq!(node.aggregate(pipeline).await.len(), 1) }).await, 1);
}

#[tokio::test]
async fn a_batch_reaches_the_holders_and_its_retry_has_no_effect() {
    let node = users("_id").await;
    let upsert = |mail: i32| {
        updating(UpdateStatement { upsert: true, ..set(doc! { "mail": mail }, doc! { "$inc": { "n": 1 } }) })
    };
    node.write(vec![upsert(0)]).await;
    let cx = OperationContext { session: Some(SessionId([1; 16])), txn_number: Some(1), ..node.cx.clone() };
    let write = async || {
        let command =
            WriteCommand { ordered: false, ..WriteCommand::new(things(), [1, 2, 77].map(upsert).into()) };
        assert_eq!(node.router.write(&cx, command).await.expect("writes").n, 3);
    };
    assert!(reached(&node, write()).await <= 3);
    assert_eq!(reached(&node, write()).await, 6);
    assert_eq!(node.all(doc! { "n": 1 }).await.len(), 4);
}

#[tokio::test]
async fn it_comes_back_after_a_reshard_and_a_restart() {
    let node = users("_id").await;
    node.reshard_by(doc! { "team": 1 }, 5).await.expect("reshards");
    await_named(&node, one(doc! { "mail": 9 }), 1).await;
    let node = node.crash_and_reopen().await;
    await_named(&node, one(doc! { "mail": 9 }), 1).await;
}

async fn await_all_named(node: &Node) {
    for mail in 0..30 {
        await_named(node, one(doc! { "mail": mail }), 1).await;
    }
}

async fn assert_all_found_and_taken(node: &Node) {
    for mail in 0..30 {
        assert_eq!(node.all(doc! { "mail": mail }).await.len(), 1);
        assert_eq!(node.insert([doc! { "_id": 100 + mail, "mail": mail }]).await.n, 0);
    }
}

#[tokio::test]
async fn tables_outlast_a_split_and_a_merge() {
    let node = users("_id").await;
    node.router.split_shard(&node.cx, &things(), &ShardSelector::Hash(0), 3).await.expect("splits");
    let hash = |mail: &i32| document::ShardKey::new(["mail"]).hash(DocRef::Tree(&doc! { "mail": mail }));
    for mail in (0..30).filter(|mail| hash(mail).expect("no array") > u64::MAX / 5) {
        let shards = named(&node, one(doc! { "mail": mail })).await;
        assert!(matches!(shards, Some(1 | 3)), "an unchanged directory shard answers at once: {shards:?}");
    }
    await_all_named(&node).await;
    let inherited = node.router.directory_metrics().inherited;
    node.router.set_shard_count(&node.cx, &things(), 2_u32.into()).await.expect("merges");
    await_all_named(&node).await;
    assert!(0 < inherited && inherited < node.router.directory_metrics().inherited);
    assert_all_found_and_taken(&node).await;
}

#[tokio::test]
async fn the_second_sweep_frees_the_tables_of_replaced_shards() {
    let node = users("_id").await;
    let bytes = node.router.directory_metrics().bytes;
    let sweep = || {
        node.router.expire_cursors();
        node.router.directory_metrics().bytes
    };
    assert_eq!([sweep(), sweep()], [bytes; 2]);
    node.router.set_shard_count(&node.cx, &things(), 2_u32.into()).await.expect("merges");
    assert_eq!([sweep(), sweep()], [bytes, 0]);
    await_all_named(&node).await;
    assert_all_found_and_taken(&node).await;
}

#[tokio::test]
async fn it_answers_for_as_many_keys_as_fit_into_its_memory() {
    let node = users("_id").await;
    let bytes_max = node.router.directory_metrics().bytes * 2 / 3;
    node.router.limit_directory(bytes_max);
    let mut answered = 0;
    for mail in 0..30 {
        answered += named(&node, one(doc! { "mail": mail })).await.unwrap_or(0);
    }
    assert!((5..25).contains(&answered), "{answered}");
    assert!(node.router.directory_metrics().bytes <= bytes_max);
    node.router.limit_directory(usize::MAX);
    await_all_named(&node).await;
    node.router.limit_directory(bytes_max);
    assert_all_found_and_taken(&node).await;
}

#[tokio::test]
async fn removed_keys_do_not_pile_up() {
    let node = users("_id").await;
    let builds = node.router.directory_metrics().builds;
    for mail in 100..300 {
        node.update(set(doc! { "_id": 0 }, doc! { "$set": { "mail": mail } })).await;
    }
    await_named(&node, one(doc! { "mail": 0 }), 0).await;
    assert!(node.router.directory_metrics().builds > builds);
}

#[tokio::test]
async fn a_transaction_finds_the_keys_that_it_has_added() {
    let node = users("team").await;
    let statements = (50..56).flat_map(|id| {
        let moving = set(doc! { "mail": id }, doc! { "$set": { "team": -id } });
        let counting = set(doc! { "mail": id }, doc! { "$inc": { "n": 1 } });
        [insertion(&doc! { "_id": id, "team": id, "mail": id }), updating(moving), updating(counting)]
    });
    let (cx, reply) = node.begin(1, statements.collect()).await;
    assert_eq!(reply.n_modified, 12);
    node.router.commit_transaction(&cx, None).await.expect("commits");
    assert_eq!(node.all(doc! { "mail": { "$in": [50, 55] }, "n": 1 }).await.len(), 2);
}

#[tokio::test]
async fn hints_lead_to_a_document_by_its_id_and_hide_no_other() {
    let node = users("team").await;
    let find_one =
        async |filter| assert_eq!(node.find(FindCommand::new(things(), one(filter))).await.batch.len(), 1);
    await_named(&node, one(doc! { "_id": 3 }), 1).await;
    assert_eq!(reached(&node, find_one(doc! { "_id": 3 })).await, 1);
    node.insert([doc! { "_id": 40, "team": 1, "mail": 40 }]).await;
    await_named(&node, one(doc! { "_id": 40 }), 1).await;
    let mut equals = 1;
    for team in 0..6 {
        // An upsert by the shard key leaves no hint.
        let upsert = set(doc! { "_id": 3, "team": team }, doc! { "$set": { "mail": 60 + team, "n": team } });
        if node.update(UpdateStatement { upsert: true, ..upsert }).await.n == 1 {
            equals += 1;
            assert_eq!(node.all(doc! { "_id": 3 }).await.len(), equals);
            find_one(doc! { "_id": 3, "n": team }).await;
        }
    }
    assert!(equals > 2);
    await_named(&node, one(doc! { "_id": 3 }), equals).await;
}

fn odd_values() -> Vec<Bson> {
    let decimal = |text: &str| Bson::Decimal128(text.parse().expect("a number"));
    let values = bson!([
        1, 1.0, decimal("1.00"), decimal("2.5"), 2.5, -0.0, 0_i64, f64::NAN, decimal("NaN"), "a", "A", Bson::Symbol("s".into()), "s",
        "x".repeat(base::limits::KEY_BYTES_MAX), null, [], [null, 3], 3, [[4]], [4], 4, { "x": 5, "y": "b" }, { "x": 5.0, "y": "B" }, 5,
        [{ "x": 6, "y": 0 }, { "x": 7, "y": 1 }], 6, 7, Bson::MinKey, Bson::MaxKey, true
    ]);
    values.as_array().expect("an array").clone()
}

#[tokio::test]
async fn every_kind_of_unique_index_finds_what_a_scan_finds() {
    let english = Collation::parse(DocRef::Tree(&doc! { "locale": "en", "strength": 2 })).expect("valid");
    let partial = PartialFilter::new(encode(&doc! { "b": 1 })).expect("valid");
    let unique = || IndexOptions::unique(true);
    for (paths, options, is_usable) in [
        (&["a"][..], unique(), true),
        (&["a"], IndexOptions { sparse: true, ..unique() }, true),
        (&["a"], IndexOptions { partial_filter: Some(partial), ..unique() }, true),
        (&["a"], IndexOptions { collation: Some(english.clone()), ..unique() }, true),
        (&["a.x"], unique(), true),
        (&["a", "b"], unique(), true),
        (&["a.x", "a.y"], unique(), false),
    ] {
        let (node, path) = (sharded("_id").await, paths[0]);
        let key = paths.iter().map(|path| ((*path).to_owned(), KeyKind::Descending));
        let indexes = vec![IndexSpec { options, ..IndexSpec::new(key, true) }];
        node.router
            .create_indexes(&node.cx, CreateIndexesCommand { namespace: things(), indexes })
            .await
            .expect("is built");
        node.insert([doc! { "_id": -1, "b": 1 }]).await;
        for (id, value) in (0..).zip(odd_values()) {
            node.insert([doc! { "_id": id, "a": value, "b": id % 2 }]).await;
        }
        if is_usable {
            await_named(&node, one(doc! { path: 99, "b": 1 }), 0).await;
        }
        for (value, collation) in
            odd_values().iter().flat_map(|value| [(value, None), (value, Some(&english))])
        {
            let found = async |filter: Document| {
                let read = ReadSpec { collation: collation.cloned(), ..matching(filter) };
                node.find(FindCommand::new(things(), read)).await.batch.len()
            };
            for filter in [
                doc! { path: value },
                doc! { path: value, "a.y": 1 },
                doc! { "$or": [{ path: value }, { path: 99 }], "b": 1 },
            ] {
                let scanned = found(doc! { "$or": [&filter, { "never": 1 }] }).await;
                assert_eq!(found(filter.clone()).await, scanned, "{paths:?} {filter:.200}");
            }
        }
    }
}
