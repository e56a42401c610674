//! The commands of clients, without the wire protocol.

use base::{Code, Interrupt, InterruptReason, SessionId};
use bson::{Bson, Document, bson, doc};
use catalog::{Command, IndexSpec};
use document::DocBuf;
use document::sort::SortDirection;
use router::command::{
    AggregateCommand, CountCommand, ExplainCommand, FindAndModifyCommand, FindCommand, GetMoreCommand,
    IndexSelector, ReadSpec, UpdateSpec, UpdateStatement, Verbosity, WriteCommand, WriteStatement,
};
use router::{CursorBackend, DefinitionBackend, MonitoringBackend, ReadBackend, WriteBackend};

use crate::support::{Node, encode, insertion, matching, one, set, set_all, things};

/// A find of all documents.
fn all_things() -> FindCommand {
    FindCommand::new(things(), ReadSpec::default())
}

#[tokio::test]
async fn the_first_insert_creates_the_collection_and_a_missing_one_is_empty() {
    let node = Node::new().await;
    assert!(node.all(doc! {}).await.is_empty());
    assert_eq!(node.insert([doc! { "_id": 1 }, doc! { "_id": 2 }]).await.n, 2);
    assert_eq!(node.all(doc! {}).await, [doc! { "_id": 1 }, doc! { "_id": 2 }]);
    let names = node.router.list_collections(&node.cx, "shop").await.expect("lists");
    assert_eq!(names.len(), 1);
}

#[tokio::test]
async fn an_ordered_insert_stops_at_a_duplicate_and_an_unordered_one_continues() {
    let node = Node::new().await;
    let reply = node.insert([doc! { "_id": 1 }, doc! { "_id": 1 }, doc! { "_id": 2 }]).await;
    assert_eq!((reply.n, reply.write_errors.len()), (1, 1));
    assert_eq!((reply.write_errors[0].0, reply.write_errors[0].1.code), (1, Code::DUPLICATE_KEY));
    let statements = [1, 1, 2].map(|id| insertion(&doc! { "_id": id })).to_vec();
    let command = WriteCommand { ordered: false, ..WriteCommand::new(things(), statements) };
    let reply = node.router.write(&node.cx, command).await.expect("inserts");
    assert_eq!(reply.n, 1);
    assert_eq!(reply.write_errors.iter().map(|(index, _)| *index).collect::<Vec<_>>(), [0, 1]);
}

#[tokio::test]
async fn a_cursor_returns_every_document_once_and_ends() {
    let node = Node::new().await;
    node.insert((0..1_000).map(|id| doc! { "_id": id })).await;
    let first = node.find(FindCommand { batch_size: Some(7), ..all_things() }).await;
    let mut seen: Vec<Document> = first.batch.iter().map(DocBuf::to_document).collect();
    let mut cursor = first.cursor;
    while let Some(id) = cursor {
        let command = GetMoreCommand { cursor: id, namespace: "shop.things".into(), batch_size: Some(100) };
        let next = node.router.get_more(&node.cx, command).await.expect("continues");
        seen.extend(next.batch.iter().map(DocBuf::to_document));
        cursor = next.cursor;
    }
    assert_eq!(seen, (0..1_000).map(|id| doc! { "_id": id }).collect::<Vec<_>>());
    assert_eq!(node.router.open_cursors(), 0);
}

#[tokio::test]
async fn a_killed_cursor_is_not_found() {
    let node = Node::new().await;
    node.insert((0..10).map(|id| doc! { "_id": id })).await;
    let reply = node.find(FindCommand { batch_size: Some(2), ..all_things() }).await;
    let cursor = reply.cursor.expect("there is more");
    let killed = node.router.kill_cursors(&node.cx, &[cursor], &|_| false).await.expect("kills");
    assert_eq!(killed, [cursor]);
    let command = GetMoreCommand { cursor, namespace: "shop.things".into(), batch_size: None };
    let error = node.router.get_more(&node.cx, command).await.expect_err("it is gone");
    assert_eq!(error.code, Code::CURSOR_NOT_FOUND);
}

#[tokio::test]
async fn updates_find_their_documents_by_any_field() {
    let node = Node::new().await;
    node.insert((0..10).map(|id| doc! { "_id": id, "group": id % 2, "n": 0 })).await;
    let one = node.update(set(doc! { "group": 1 }, doc! { "$inc": { "n": 1 } })).await;
    assert_eq!((one.n, one.n_modified), (1, 1));
    let reply = node.update(set_all(doc! { "group": 0 }, doc! { "$inc": { "n": 5 } })).await;
    assert_eq!((reply.n, reply.n_modified), (5, 5));
    assert_eq!(node.all(doc! { "n": { "$gt": 0 } }).await.len(), 6);
    let missing = node.update(set(doc! { "group": 9 }, doc! { "$set": { "n": 1 } })).await;
    assert_eq!((missing.n, missing.n_modified), (0, 0));
}

#[tokio::test]
async fn a_replacement_document_is_refused_for_many_documents() {
    let node = Node::new().await;
    node.insert((0..3).map(|id| doc! { "_id": id, "n": id })).await;
    let reply = node.update(set_all(doc! {}, doc! { "n": 7 })).await;
    assert_eq!((reply.n, reply.write_errors.len()), (0, 1));
    assert_eq!(reply.write_errors[0].1.code, Code::FAILED_TO_PARSE);
    assert!(node.all(doc! { "n": 7 }).await.is_empty());
}

#[tokio::test]
async fn a_sort_by_natural_order_is_a_collection_scan_in_that_direction() {
    let node = Node::new().await;
    node.insert((0..5).map(|id| doc! { "_id": id })).await;
    let sorted = |sort: Document| ReadSpec { sort: Some(encode(&sort)), ..ReadSpec::default() };
    let last = ReadSpec { limit: Some(2), ..sorted(doc! { "$natural": -1 }) };
    let found: Vec<Document> =
        node.find(FindCommand::new(things(), last)).await.batch.iter().map(DocBuf::to_document).collect();
    assert_eq!(found, [doc! { "_id": 4 }, doc! { "_id": 3 }]);
    let hint = Some(router::command::Hint::Name("_id_".to_owned()));
    let refused = [
        sorted(doc! { "$natural": 2 }),
        sorted(doc! { "$natural": 1, "_id": 1 }),
        ReadSpec { hint, ..sorted(doc! { "$natural": 1 }) },
    ];
    for read in refused {
        let error = node
            .router
            .find(&node.cx, FindCommand::new(things(), read))
            .await
            .expect_err("contradicts itself");
        assert_eq!(error.code, Code::BAD_VALUE);
    }
}

#[tokio::test]
async fn an_upsert_inserts_the_fields_of_the_filter_and_creates_the_collection() {
    let node = Node::new().await;
    let upsert = UpdateStatement { upsert: true, ..set(doc! { "name": "Ada" }, doc! { "$set": { "n": 1 } }) };
    let reply = node.update(upsert.clone()).await;
    assert_eq!((reply.n, reply.n_modified, reply.upserted.len()), (1, 0, 1));
    let again = node.update(upsert).await;
    assert_eq!((again.n, again.n_modified, again.upserted.len()), (1, 0, 0));
    let found = node.all(doc! { "name": "Ada", "n": 1 }).await;
    assert_eq!(found[0].get("_id"), Some(&reply.upserted[0].1));
}

#[tokio::test]
async fn find_and_modify_uses_the_first_document_of_the_sort() {
    let node = Node::new().await;
    node.insert((0..5).map(|id| doc! { "_id": id, "rank": 10 - id })).await;
    let target = ReadSpec {
        sort: Some(encode(&doc! { "rank": 1 })),
        projection: Some(encode(&doc! { "rank": 0 })),
        ..one(doc! {})
    };
    let update =
        UpdateStatement { target: target.clone(), ..set(doc! {}, doc! { "$set": { "taken": true } }) };
    let mut command = FindAndModifyCommand {
        namespace: things(),
        statement: WriteStatement::Update(Box::new(update)),
        return_new: true,
    };
    let reply = node.router.find_and_modify(&node.cx, command.clone()).await.expect("updates");
    assert_eq!(reply.value.map(|value| value.to_document()), Some(doc! { "_id": 4, "taken": true }));
    command.statement = WriteStatement::Delete(Box::new(target));
    let reply = node.router.find_and_modify(&node.cx, command).await.expect("removes");
    assert_eq!((reply.n, reply.updated_existing), (1, None));
    assert_eq!(node.all(doc! {}).await.len(), 4);
}

#[tokio::test]
async fn a_retried_write_changes_nothing_even_after_a_crash() {
    let mut node = Node::new().await;
    node.insert([doc! { "_id": 1, "n": 0 }]).await;
    node.cx.session = Some(SessionId([7; 16]));
    node.cx.txn_number = Some(1);
    let increment = set(doc! { "n": { "$gte": 0 } }, doc! { "$inc": { "n": 1 } });
    let first = node.update(increment.clone()).await;
    let cx = node.cx.clone();
    let mut node = node.crash_and_reopen().await;
    node.cx = cx;
    let second = node.update(increment).await;
    assert_eq!((first.n_modified, second.n_modified), (1, 1));
    assert_eq!(second.retried_statement_ids, [0]);
    assert_eq!(node.all(doc! {}).await, [doc! { "_id": 1, "n": 1 }]);
}

#[tokio::test]
async fn an_index_covers_older_and_newer_documents_also_after_a_restart() {
    let node = Node::new().await;
    node.insert((0..2_000).map(|id| doc! { "_id": id, "v": id % 10 })).await;
    let reply = node.create_index("v", false).await.expect("builds");
    assert_eq!((reply.num_indexes_before, reply.num_indexes_after), (1, 2));
    node.insert([doc! { "_id": 5_000, "v": 3 }]).await;
    let node = node.crash_and_reopen().await;
    let hint = Some(router::command::Hint::Name("v_1".into()));
    let count = CountCommand { namespace: things(), read: ReadSpec { hint, ..matching(doc! { "v": 3 }) } };
    assert_eq!(node.router.count(&node.cx, count).await.expect("counts"), 201);
    let report = node.router.validate(&node.cx, things()).await.expect("validates");
    assert_eq!(report.get_bool("valid").ok(), Some(true), "{report}");
}

#[tokio::test]
async fn a_unique_index_over_duplicates_fails_and_is_removed() {
    let node = Node::new().await;
    node.insert([doc! { "_id": 1, "v": 1 }, doc! { "_id": 2, "v": 1 }]).await;
    let error = node.create_index("v", true).await.expect_err("two documents share a key");
    assert_eq!(error.code, Code::DUPLICATE_KEY);
    let indexes = node.router.list_indexes(&node.cx, things()).await.expect("lists");
    assert_eq!(indexes.len(), 1);
    assert_eq!(node.insert([doc! { "_id": 3, "v": 1 }]).await.n, 1);
}

#[tokio::test]
async fn explain_executes_the_read_and_counts_its_work() {
    let node = Node::new().await;
    node.insert((0..100).map(|id| doc! { "_id": id, "v": id % 10 })).await;
    node.create_index("v", false).await.expect("builds");
    let read = ExplainCommand::Read { namespace: things(), read: matching(doc! { "v": 3 }) };
    let explained = node.router.explain(&node.cx, read, Verbosity::ExecutionStats).await;
    let explained = explained.expect("explains");
    let stats = explained.get_document("executionStats").expect("requested");
    for field in ["nReturned", "totalKeysExamined", "totalDocsExamined"] {
        assert_eq!(stats.get_i32(field).ok(), Some(10), "{field}: {explained}");
    }
}

#[tokio::test]
async fn a_dropped_index_is_neither_used_nor_enforced() {
    let node = Node::new().await;
    node.create_index("v", true).await.expect("builds");
    node.insert([doc! { "_id": 1, "v": 1 }]).await;
    assert_eq!(node.insert([doc! { "_id": 2, "v": 1 }]).await.n, 0);
    let before = node.router.drop_indexes(&node.cx, things(), IndexSelector::All).await.expect("drops");
    assert_eq!(before, 2);
    assert_eq!(node.insert([doc! { "_id": 2, "v": 1 }]).await.n, 1);
    let error = node.router.drop_indexes(&node.cx, things(), IndexSelector::Names(vec!["v_1".into()])).await;
    assert_eq!(error.expect_err("it is gone").code, Code::INDEX_NOT_FOUND);
}

#[tokio::test]
async fn an_interrupted_index_build_continues_after_a_restart() {
    let node = Node::new().await;
    node.insert((0..700).map(|id| doc! { "_id": id, "v": id })).await;
    // The crash comes before the shard knows of the index: only the catalog has it.
    let catalog = node.host.catalog().expect("serves");
    let collection = catalog.state().find(&things()).expect("exists").id;
    let index = IndexSpec::new(vec![("v".into(), SortDirection::Ascending)], false);
    catalog
        .write(Command::AddIndexes { collection, drops_seen: 0, indexes: vec![index] })
        .await
        .expect("commits");
    let node = node.crash_and_reopen().await;
    let reply = node.create_index("v", false).await.expect("waits for the build in progress");
    assert_eq!(reply.num_indexes_after, 2);
    let report = node.router.validate(&node.cx, things()).await.expect("validates");
    assert_eq!(report.get_document("keysPerIndex").expect("present").get_i32("v_1").ok(), Some(700));
}

#[tokio::test]
async fn a_scan_continues_each_index_at_its_checkpoint_and_outlives_a_failed_index() {
    use query::evaluate::{ConfigChange, ShardCommand};
    use query::index::Checkpoint;

    let node = Node::new().await;
    node.insert((0..50).map(|id| doc! { "_id": id, "a": id, "b": id, "c": id, "d": id % 30 })).await;
    let record = node.host.catalog_state().expect("serves").find(&things()).expect("exists").clone();
    let shard = |node: &Node| node.host.shard(record.shard_map.owner(0).shard).expect("is here");
    let indexes = ["a", "b", "c", "d"]
        .map(|name| IndexSpec::new(vec![(name.into(), SortDirection::Ascending)], name == "d"));
    let ids = [0, 1].map(|later| base::IndexId(record.next_index.get() + later));
    // These checkpoints have no entries before them, so the entries tell which documents were scanned.
    for ((index, id), documents) in indexes.iter().zip(ids).zip([12_u8, 33]) {
        let (view, _) = shard(&node).read().await.expect("reads");
        let pair =
            view.scan(query::encoding::document_range(), storage::Direction::Forward).nth(documents.into());
        let checkpoint =
            Checkpoint { next: pair.expect("exists").expect("reads").0, documents: documents.into() };
        let begin = ShardCommand::Configure(ConfigChange::BeginIndex(index.clone().with_id(id)));
        for command in [begin, ShardCommand::Checkpoint(vec![id], checkpoint)] {
            shard(&node).write(command).await.expect("commits");
        }
    }
    node.router.build_in_tiny_runs();
    let add = Command::AddIndexes { collection: record.id, drops_seen: 0, indexes: indexes.to_vec() };
    node.host.catalog().expect("serves").write(add).await.expect("commits");
    for name in ["a", "b", "c"] {
        node.create_index(name, false).await.expect("waits for the build in progress");
    }
    assert_eq!(node.create_index("d", true).await.expect_err("has duplicates").code, Code::DUPLICATE_KEY);
    for (name, found) in [("a", 38), ("b", 17), ("c", 50)] {
        let (view, state) = shard(&node).read().await.expect("reads");
        let id = state.indexes.iter().find(|index| index.spec.key[0].0 == name).expect("is built").spec.id;
        assert_eq!(view.scan(query::encoding::index_range(id), storage::Direction::Forward).count(), found);
        assert_eq!(Checkpoint::load(id, |key| view.get(key)).expect("reads"), Checkpoint::default());
    }
}

#[tokio::test]
async fn a_dropped_collection_is_empty_when_it_is_created_again() {
    let node = Node::new().await;
    node.insert([doc! { "_id": 1 }]).await;
    node.create_index("v", false).await.expect("builds");
    assert_eq!(node.router.drop_collection(&node.cx, things()).await.expect("drops"), 2);
    assert!(node.all(doc! {}).await.is_empty());
    let error = node.router.drop_collection(&node.cx, things()).await.expect_err("it is gone");
    assert_eq!(error.code, Code::NAMESPACE_NOT_FOUND);
    node.insert([doc! { "_id": 1, "new": true }]).await;
    let node = node.crash_and_reopen().await;
    assert_eq!(node.all(doc! {}).await, [doc! { "_id": 1, "new": true }]);
    // The dropped shard stays until its change log is archived.
    while node.host.catalog_state().is_none_or(|catalog| catalog.collection(base::CollectionId(1)).is_some())
    {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    assert_eq!(node.host.replicas().len(), 3, "the catalog, one shard and the archive");
}

#[tokio::test]
async fn a_pipeline_groups_joins_and_limits() {
    let node = Node::new().await;
    node.insert((0..3_000).map(|id| doc! { "_id": id, "parent": id / 10, "n": id % 3 })).await;
    let groups = node
        .aggregate(vec![
            doc! { "$match": { "_id": { "$lt": 300 } } },
            doc! { "$group": { "_id": "$n", "count": { "$sum": 1 } } },
            doc! { "$sort": { "_id": -1 } },
            doc! { "$limit": 2 },
        ])
        .await;
    assert_eq!(groups, [doc! { "_id": 2, "count": 100 }, doc! { "_id": 1, "count": 100 }]);
    let joined = node
        .aggregate(vec![
            doc! { "$match": { "_id": { "$in": [7, 42] } } },
            doc! { "$lookup": { "from": "things", "localField": "_id", "foreignField": "parent", "as": "children" } },
            doc! { "$unwind": "$children" },
            doc! { "$count": "children" },
        ])
        .await;
    assert_eq!(joined, [doc! { "children": 20 }]);
    let absent = node.aggregate(vec![doc! { "$match": { "_id": -1 } }, doc! { "$count": "none" }]).await;
    assert!(absent.is_empty());
}

#[tokio::test]
async fn collection_statistics_are_rows_for_later_stages() {
    let node = Node::new().await;
    node.insert((0..50).map(|id| doc! { "_id": id })).await;
    let row =
        node.aggregate(vec![doc! { "$collStats": { "storageStats": {}, "count": {} } }]).await.remove(0);
    assert_eq!(row.get_i32("count").ok(), Some(50));
    assert_eq!(row.get_document("storageStats").expect("requested").get_i32("nindexes").ok(), Some(1));
    let projected = node
        .aggregate(vec![
            doc! { "$collStats": { "count": {} } },
            doc! { "$project": { "count": 1, "_id": 0 } },
        ])
        .await;
    assert_eq!(projected, [doc! { "count": 50 }]);
}

#[tokio::test]
async fn a_join_that_exceeds_the_size_of_a_document_is_refused() {
    let node = Node::new().await;
    let pad = "p".repeat(1 << 20);
    node.insert((0..18).map(|id| doc! { "_id": id, "pad": &pad })).await;
    let join = |foreign: &str| AggregateCommand {
        namespace: things(),
        pipeline: vec![Bson::Document(doc! {
            "$lookup": { "from": "things", "localField": "absent", "foreignField": foreign, "as": "all" },
        })],
        read: ReadSpec::default(),
        batch_size: None,
    };
    let refusal = node.router.aggregate(&node.cx, join("absent")).await.expect_err("every document matches");
    assert_eq!(refusal.code, Code::BSON_OBJECT_TOO_LARGE);
    assert!(node.router.aggregate(&node.cx, join("_id")).await.is_ok(), "no document matches");
}

#[tokio::test]
async fn a_stopping_node_fails_the_command_and_not_a_statement() {
    let node = Node::new().await;
    node.insert([doc! { "_id": 1, "v": 1 }]).await;
    node.host.shutdown().await.expect("stops");
    for filter in [doc! { "_id": 1 }, doc! { "v": 1 }] {
        let update = WriteStatement::Update(Box::new(set(filter.clone(), doc! { "$set": { "v": 2 } })));
        let command = WriteCommand::new(things(), vec![update]);
        let error = node.router.write(&node.cx, command).await.expect_err("the node has stopped");
        assert_ne!(error.code, Code::BAD_VALUE, "{filter}");
    }
}

#[tokio::test]
async fn a_delete_removes_one_or_all_matches() {
    let node = Node::new().await;
    node.insert((0..2_500).map(|id| doc! { "_id": id, "v": id % 2 })).await;
    let delete = |target: ReadSpec| node.write(vec![WriteStatement::Delete(Box::new(target))]);
    assert_eq!(delete(one(doc! { "v": 1 })).await.n, 1);
    assert_eq!(delete(matching(doc! { "v": 1 })).await.n, 1_249);
    assert_eq!(node.all(doc! {}).await.len(), 1_250);
}

#[tokio::test]
async fn an_interrupted_operation_ends() {
    let mut node = Node::new().await;
    node.insert((0..5_000).map(|id| doc! { "_id": id })).await;
    node.cx.interrupt = Interrupt::new();
    node.cx.interrupt.raise(InterruptReason::Killed);
    let error = node.router.find(&node.cx, FindCommand::new(things(), matching(doc! { "v": 1 }))).await;
    assert_eq!(error.expect_err("it was killed").code, Code::INTERRUPTED);
}

/// Stages that exceed the step limit of the owner loop. They copy `n` to `seen` and count 600 numbers.
fn slow_stages() -> UpdateSpec {
    let numbers = bson!({ "$range": [0, 600] });
    let copy = bson!({ "$concatArrays": [numbers.clone(), ["$$this"]] });
    let count = bson!({ "$size": { "$filter": { "input": numbers, "cond": { "$in": ["$$this", copy] } } } });
    UpdateSpec::Pipeline(vec![encode(&doc! { "$set": { "seen": "$n", "count": count } })])
}

#[tokio::test]
async fn slow_updates_are_executed_in_order_and_counted_like_others() {
    let node = Node::new().await;
    node.insert([doc! { "_id": 1, "n": 1 }, doc! { "_id": 2, "n": 5 }, doc! { "_id": 3, "n": 5 }]).await;
    let slow = |update: UpdateStatement| UpdateStatement { update: slow_stages(), ..update };
    let increase = || set(doc! { "_id": 1 }, doc! { "$inc": { "n": 1 } });
    let statements = [
        increase(),
        slow(set(doc! { "_id": 1 }, doc! {})),
        increase(),
        slow(set_all(doc! { "n": 5 }, doc! {})),
        UpdateStatement { upsert: true, ..slow(set(doc! { "_id": 4 }, doc! {})) },
    ];
    let reply = node.write(statements.map(|update| WriteStatement::Update(Box::new(update))).into()).await;
    assert_eq!((reply.n, reply.n_modified, reply.upserted), (6, 5, vec![(4, Bson::Int32(4))]));
    assert_eq!(reply.write_errors, []);
    let expected = [
        doc! { "_id": 1, "n": 3, "seen": 2, "count": 600 },
        doc! { "_id": 2, "n": 5, "seen": 5, "count": 600 },
        doc! { "_id": 3, "n": 5, "seen": 5, "count": 600 },
        doc! { "_id": 4, "count": 600 },
    ];
    assert_eq!(node.all(doc! {}).await, expected);
}

#[tokio::test]
async fn explaining_a_write_counts_what_it_would_change_and_changes_nothing() {
    let node = Node::new().await;
    node.insert((0..10).map(|id| doc! { "_id": id, "v": id % 2, "w": id })).await;
    let target = ReadSpec { limit: None, ..matching(doc! { "v": 1 }) };
    let update = UpdateStatement {
        target: target.clone(),
        update: UpdateSpec::Document(DocBuf::encode(&doc! { "$min": { "w": 4 } }).expect("encodes")),
        upsert: false,
        array_filters: Vec::new(),
        constants: None,
        failed_move: None,
        new_id: None,
    };
    let explain = async |statement| {
        let command = ExplainCommand::Write { namespace: things(), statement };
        let explained = node.router.explain(&node.cx, command, Verbosity::ExecutionStats).await;
        let explained = explained.expect("explains");
        let stats = explained.get_document("executionStats").expect("requested");
        stats.get_document("executionStages").expect("stages").clone()
    };
    let stages = explain(WriteStatement::Update(Box::new(update))).await;
    assert_eq!(stages.get_str("stage").ok(), Some("UPDATE"), "{stages}");
    // Of 1, 3, 5, 7 and 9, three are larger than 4.
    let counts = ["nMatched", "nWouldModify"].map(|name| stages.get_i32(name).ok());
    assert_eq!(counts, [Some(5), Some(3)], "{stages}");
    let stages = explain(WriteStatement::Delete(Box::new(target))).await;
    assert_eq!(stages.get_str("stage").ok(), Some("DELETE"), "{stages}");
    assert_eq!(stages.get_i32("nWouldDelete").ok(), Some(5), "{stages}");
    let count = CountCommand { namespace: things(), read: matching(doc! { "w": 5 }) };
    assert_eq!(node.router.count(&node.cx, count.clone()).await, Ok(1));
    let explained =
        node.router.explain(&node.cx, ExplainCommand::Count(count), Verbosity::QueryPlanner).await;
    let explained = explained.expect("explains");
    let plan = explained.get_document("queryPlanner").and_then(|planner| planner.get_document("winningPlan"));
    assert_eq!(plan.expect("a plan").get_str("stage").ok(), Some("COUNT"), "{explained}");
}

#[tokio::test]
async fn a_write_counts_the_documents_of_each_statement_on_request() {
    let node = Node::new().await;
    node.insert((0..4).map(|id| doc! { "_id": id, "v": id % 2 })).await;
    let delete = |filter| WriteStatement::Delete(Box::new(ReadSpec { limit: None, ..matching(filter) }));
    let document = DocBuf::encode(&doc! { "_id": 9 }).expect("encodes");
    let statements = vec![delete(doc! { "v": 1 }), WriteStatement::Insert(document), delete(doc! { "v": 7 })];
    let command = WriteCommand { counts: true, ..WriteCommand::new(things(), statements) };
    let reply = node.router.write(&node.cx, command).await.expect("writes");
    let counts: Vec<(usize, u64)> = reply.counts.iter().map(|count| (count.at, count.n)).collect();
    assert_eq!(counts, [(0, 2), (1, 1), (2, 0)]);
}
