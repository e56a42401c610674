//! Collections with several shards: routing, and operations during reshards.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::limits::READ_VIEW_AGE_MS_MAX;
use base::versions::SUPPORTED;
use base::{Code, NodeId, SessionId};
use bson::{Bson, Document, doc};
use catalog::{Command, IndexSpec, NodeState, ReshardPhase, ReshardPlan};
use document::sort::SortDirection;
use document::{DocBuf, HashRange, ShardKey};
use query::read::Hint;
use router::command::{
    CountCommand, CreateIndexesCommand, DistinctCommand, ExplainCommand, FindAndModifyCommand, FindCommand,
    GetMoreCommand, ReadSpec, UpdateStatement, Verbosity, WriteCommand, WriteStatement,
};
use router::{
    CursorBackend, DefinitionBackend, ExecutionBackend, MonitoringBackend, OperationContext, ReadBackend,
    ShardRequest, ShardSelector, ShardingBackend, WriteBackend,
};

use crate::repair::cluster::Cluster;
use crate::support::{Node, encode, insertion, matching, one, set, set_all, things};

impl Node {
    pub(crate) async fn shard_by(&self, key: Document, shards: u32) {
        let request = ShardRequest { namespace: things(), key, shards: Some(shards), unique_ids: None };
        self.router.shard_collection(&self.cx, request).await.expect("is sharded");
    }

    pub(crate) async fn reshard_by(&self, key: Document, shards: u32) -> base::Result<()> {
        let request = ShardRequest { namespace: things(), key, shards: Some(shards), unique_ids: None };
        self.router.reshard_collection(&self.cx, request).await
    }

    async fn split_at(&self, hash: u64) {
        let selector = ShardSelector::Hash(hash);
        self.router.split_shard(&self.cx, &things(), &selector, 2).await.expect("splits");
    }

    async fn merge_all(&self) {
        let (first, last) = (ShardSelector::Hash(0), ShardSelector::Hash(u64::MAX));
        self.router.merge_shards(&self.cx, &things(), &first, &last).await.expect("merges");
    }

    pub(crate) async fn rest(
        &self,
        mut cursor: Option<router::command::CursorId>,
        batch_size: u64,
    ) -> Vec<Document> {
        let mut seen = Vec::new();
        while let Some(id) = cursor {
            let namespace = "shop.things".to_owned();
            let command = GetMoreCommand { cursor: id, namespace, batch_size: Some(batch_size) };
            let next = self.router.get_more(&self.cx, command).await.expect("continues");
            seen.extend(next.batch.iter().map(DocBuf::to_document));
            cursor = next.cursor;
        }
        seen
    }

    async fn shards_asked(&self, filter: Document) -> usize {
        let read = ExplainCommand::Read { namespace: things(), read: matching(filter) };
        let explained = self.router.explain(&self.cx, read, Verbosity::ExecutionStats).await;
        let explained = explained.expect("explains");
        explained.get_document("psdb").and_then(|psdb| psdb.get_array("shardsAsked")).expect("shards").len()
    }

    async fn shards(&self) -> i32 {
        let stats = self.router.collection_stats(&self.cx, things()).await.expect("counts");
        i32::try_from(stats.shards).expect("few")
    }

    pub(crate) async fn validates(&self) {
        let report = self.router.validate(&self.cx, things()).await.expect("validates");
        assert_eq!(report.get_bool("valid").ok(), Some(true), "{report}");
    }
}

fn numbers(range: std::ops::Range<i32>) -> Vec<Document> {
    range.map(|id| doc! { "_id": id, "group": id % 7, "n": 0 }).collect()
}

fn ids(documents: &[Document]) -> Vec<i32> {
    let mut ids: Vec<i32> =
        documents.iter().map(|document| document.get_i32("_id").expect("a number")).collect();
    ids.sort_unstable();
    ids
}

fn retryable(txn_number: i64) -> OperationContext {
    let session = Some(SessionId([9; 16]));
    OperationContext { session, txn_number: Some(txn_number), ..OperationContext::default() }
}

fn updates(statements: Vec<UpdateStatement>, ordered: bool) -> WriteCommand {
    let statements = statements.into_iter().map(|update| WriteStatement::Update(Box::new(update))).collect();
    WriteCommand { ordered, ..WriteCommand::new(things(), statements) }
}

#[tokio::test]
async fn documents_are_found_in_all_shards_and_equality_on_the_shard_key_asks_one() {
    let node = Node::new().await;
    node.shard_by(doc! { "_id": "hashed" }, 12).await;
    assert_eq!(node.insert(numbers(0..300)).await.n, 300);
    assert_eq!(node.shards().await, 12);
    assert_eq!(node.all(doc! {}).await, numbers(0..300), "merged in the order of the sort");
    assert_eq!(node.all(doc! { "_id": 17 }).await, numbers(17..18));
    assert_eq!(node.all(doc! { "group": 3 }).await.len(), 43);
    assert_eq!(node.shards_asked(doc! { "_id": 17 }).await, 1);
    assert!(node.shards_asked(doc! { "_id": { "$in": [1, 2, 3] } }).await <= 3);
    assert_eq!(node.shards_asked(doc! { "group": 3 }).await, 12);
    node.validates().await;
}

#[tokio::test]
async fn skip_limit_count_and_distinct_apply_to_the_whole_collection() {
    let node = Node::new().await;
    node.shard_by(doc! { "_id": "hashed" }, 5).await;
    node.insert(numbers(0..100)).await;
    let sort = Some(encode(&doc! { "_id": -1 }));
    let read = ReadSpec { sort, skip: 10, limit: Some(25), ..ReadSpec::default() };
    let command = FindCommand { batch_size: Some(4), ..FindCommand::new(things(), read) };
    let first = node.find(command).await;
    let mut seen: Vec<Document> = first.batch.iter().map(DocBuf::to_document).collect();
    seen.extend(node.rest(first.cursor, 4).await);
    let expected: Vec<Document> = numbers(65..90).into_iter().rev().collect();
    assert_eq!(seen, expected);
    let count = |filter: Option<Document>, skip, limit| {
        let read = ReadSpec { filter: filter.as_ref().map(encode), skip, limit, ..ReadSpec::default() };
        node.router.count(&node.cx, CountCommand { namespace: things(), read })
    };
    assert_eq!(count(None, 0, None).await, Ok(100));
    assert_eq!(count(Some(doc! { "group": 0 }), 3, Some(10)).await, Ok(10));
    assert_eq!(count(Some(doc! { "group": 0 }), 12, Some(10)).await, Ok(3));
    let command = DistinctCommand { namespace: things(), key: "group".to_owned(), read: ReadSpec::default() };
    let values = node.router.distinct(&node.cx, command).await.expect("distinct").values;
    assert_eq!(values, (0..7).map(Bson::Int32).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_pipeline_groups_sorts_and_counts_over_all_shards() {
    let node = Node::new().await;
    node.shard_by(doc! { "_id": "hashed" }, 6).await;
    node.insert(numbers(0..70)).await;
    let grouped = node
        .aggregate(vec![
            doc! { "$match": { "_id": { "$gte": 7 } } },
            doc! { "$group": { "_id": "$group", "n": { "$sum": 1 }, "max": { "$max": "$_id" } } },
            doc! { "$sort": { "_id": 1 } },
        ])
        .await;
    let expected: Vec<Document> =
        (0..7).map(|group| doc! { "_id": group, "n": 9, "max": 63 + group }).collect();
    assert_eq!(grouped, expected);
    let top = node
        .aggregate(vec![
            doc! { "$sort": { "_id": -1 } },
            doc! { "$limit": 3 },
            doc! { "$project": { "_id": 1 } },
        ])
        .await;
    assert_eq!(top, [doc! { "_id": 69 }, doc! { "_id": 68 }, doc! { "_id": 67 }]);
    assert_eq!(node.aggregate(vec![doc! { "$count": "all" }]).await, [doc! { "all": 70 }]);
}

#[tokio::test]
async fn ordered_writes_stop_at_the_first_error_in_any_shard() {
    let node = Node::new().await;
    node.shard_by(doc! { "_id": "hashed" }, 8).await;
    node.insert(numbers(5..6)).await;
    let reply = node.insert(numbers(0..10)).await;
    assert_eq!((reply.n, reply.write_errors.len(), reply.write_errors[0].0), (5, 1, 5));
    assert_eq!(ids(&node.all(doc! {}).await), [0, 1, 2, 3, 4, 5]);
    let statements = numbers(0..10).iter().map(insertion).collect();
    let command = WriteCommand { ordered: false, ..WriteCommand::new(things(), statements) };
    let reply = node.router.write(&node.cx, command).await.expect("inserts");
    let failed: Vec<usize> = reply.write_errors.iter().map(|(index, _)| *index).collect();
    assert_eq!((reply.n, failed), (4, vec![0, 1, 2, 3, 4, 5]));
}

#[tokio::test]
async fn a_single_document_write_without_the_shard_key_is_executed_once_however_often_it_is_sent() {
    let node = Node::new().await;
    node.shard_by(doc! { "_id": "hashed" }, 8).await;
    node.insert(numbers(0..50)).await;
    let update = updates(vec![set(doc! { "group": 3 }, doc! { "$inc": { "n": 1 } })], true);
    for expected in [vec![], vec![0], vec![0]] {
        let reply = node.router.write(&retryable(1), update.clone()).await.expect("updates");
        assert_eq!((reply.n, reply.n_modified, reply.retried_statement_ids), (1, 1, expected));
    }
    assert_eq!(node.all(doc! { "n": 1 }).await.len(), 1);
    let delete = WriteStatement::Delete(Box::new(one(doc! { "group": 4 })));
    let delete = WriteCommand::new(things(), vec![delete]);
    for _ in 0..2 {
        assert_eq!(node.router.write(&retryable(2), delete.clone()).await.expect("deletes").n, 1);
    }
    assert_eq!(node.all(doc! {}).await.len(), 49);
    let target = ReadSpec { sort: Some(encode(&doc! { "_id": -1 })), ..one(doc! { "group": 5 }) };
    let update = UpdateStatement { target, ..set(doc! {}, doc! { "$set": { "n": 9 } }) };
    let statement = WriteStatement::Update(Box::new(update));
    let command = FindAndModifyCommand { namespace: things(), statement, return_new: true };
    for _ in 0..2 {
        let reply = node.router.find_and_modify(&retryable(3), command.clone()).await.expect("modifies");
        let value = reply.value.expect("found").to_document();
        assert_eq!(value, doc! { "_id": 47, "group": 5, "n": 9 }, "the first in the order over all shards");
    }
    assert_eq!(node.all(doc! { "n": 9 }).await.len(), 1);
}

#[tokio::test]
async fn an_upsert_that_matches_in_no_shard_inserts_into_the_owner_of_its_document() {
    let node = Node::new().await;
    node.shard_by(doc! { "_id": "hashed" }, 8).await;
    node.insert(numbers(0..20)).await;
    let upsert = |multi| {
        let update = if multi { set_all } else { set };
        let update = update(doc! { "group": 99 + i32::from(multi) }, doc! { "$inc": { "n": 1 } });
        UpdateStatement { upsert: true, ..update }
    };
    for (txn, multi) in [(1, false), (2, true)] {
        let command = updates(vec![upsert(multi)], true);
        let first = node.router.write(&retryable(txn), command.clone()).await.expect("upserts");
        assert_eq!((first.n, first.upserted.len()), (1, 1));
        let again = node.router.write(&retryable(txn), command).await.expect("upserts");
        assert_eq!(again.upserted, first.upserted);
        let found = node.all(doc! { "group": 99 + i32::from(multi) }).await;
        assert_eq!((found.len(), found[0].get_i32("n").ok()), (1, Some(1)));
        let id = found[0].get("_id").expect("has one").clone();
        assert_eq!(node.all(doc! { "_id": id }).await.len(), 1, "it is in the shard that owns its key");
    }
}

#[tokio::test]
async fn a_multi_document_update_is_executed_once_in_each_shard() {
    let node = Node::new().await;
    node.shard_by(doc! { "_id": "hashed" }, 4).await;
    node.insert(numbers(0..200)).await;
    let command = updates(vec![set_all(doc! {}, doc! { "$inc": { "n": 1 } })], false);
    for _ in 0..2 {
        let reply = node.router.write(&retryable(1), command.clone()).await.expect("updates");
        assert_eq!((reply.n, reply.n_modified), (200, 200));
    }
    assert_eq!(node.all(doc! { "n": 1 }).await.len(), 200);
}

#[tokio::test]
async fn splits_merges_and_a_new_shard_key_keep_all_documents() {
    let node = Node::new().await;
    node.create_index("group", false).await.expect("built");
    node.insert(numbers(0..500)).await;
    node.split_at(0).await;
    node.split_at(u64::MAX).await;
    assert_eq!(node.shards().await, 3);
    assert_eq!(node.all(doc! {}).await, numbers(0..500));
    node.validates().await;
    node.merge_all().await;
    assert_eq!(node.shards().await, 1);
    assert_eq!(node.all(doc! {}).await, numbers(0..500));
    node.shard_by(doc! { "_id": 1 }, 2).await;
    node.reshard_by(doc! { "group": 1 }, 6).await.expect("resharded");
    assert_eq!(node.shards().await, 6);
    assert_eq!(node.all(doc! {}).await, numbers(0..500));
    assert_eq!(node.shards_asked(doc! { "group": 4 }).await, 1);
    assert_eq!(node.shards_asked(doc! { "_id": 4 }).await, 6);
    assert_eq!(node.all(doc! { "group": 4 }).await.len(), 71);
    node.validates().await;
    let moved = node.update(set(doc! { "_id": 1 }, doc! { "$set": { "group": 5 } })).await;
    let errors: Vec<Code> = moved.write_errors.iter().map(|(_, error)| error.code).collect();
    assert!(errors.is_empty() || errors == [Code::ILLEGAL_OPERATION]);
}

#[tokio::test]
async fn a_retried_write_is_recognised_after_splits_and_merges() {
    let node = Node::new().await;
    node.insert(numbers(0..100)).await;
    let all = updates(vec![set_all(doc! {}, doc! { "$inc": { "n": 1 } })], true);
    let one = updates(vec![set(doc! { "_id": 42 }, doc! { "$inc": { "n": 1 } })], true);
    let other = |byte| OperationContext { session: Some(SessionId([byte; 16])), ..retryable(1) };
    let repeat = async || {
        let reply = node.router.write(&other(1), all.clone()).await.expect("updates");
        assert_eq!((reply.n, reply.n_modified), (100, 100));
        let reply = node.router.write(&other(2), one.clone()).await.expect("updates");
        assert_eq!((reply.n, reply.n_modified), (1, 1));
        let numbers =
            node.all(doc! {}).await.iter().map(|one| one.get_i32("n").expect("a number")).sum::<i32>();
        assert_eq!(numbers, 101);
    };
    repeat().await;
    node.split_at(0).await;
    repeat().await;
    node.split_at(0).await;
    repeat().await;
    node.merge_all().await;
    repeat().await;
}

#[tokio::test]
async fn a_retried_insert_is_recognised_although_it_has_another_generated_id() {
    for key in [doc! { "_id": 1 }, doc! { "group": 1, "_id": 1 }, doc! { "group": 1 }] {
        let node = Node::new().await;
        node.shard_by(key.clone(), 5).await;
        let repeat = async || {
            for (session, count, ordered) in [(1, 1, true), (2, 30, true), (3, 30, false)] {
                let document = |n| doc! { "_id": node.router.new_object_id(), "group": session, "n": n };
                let statements = (0..count).map(|n| insertion(&document(n))).collect();
                let generated_ids = (0..count as usize).collect();
                let command =
                    WriteCommand { ordered, generated_ids, ..WriteCommand::new(things(), statements) };
                let cx = OperationContext { session: Some(SessionId([session as u8; 16])), ..retryable(1) };
                assert_eq!(node.router.write(&cx, command).await.expect("inserts").n, count as u64);
                let by_id = [doc! { "$match": { "group": session } }, doc! { "$sort": { "_id": 1 } }];
                let numbers = node.aggregate(by_id.into()).await.into_iter().flat_map(|one| one.get_i32("n"));
                assert_eq!(Vec::from_iter(numbers), Vec::from_iter(0..count), "{key}");
            }
        };
        repeat().await;
        repeat().await;
        node.split_at(0).await;
        repeat().await;
        node.reshard_by(doc! { "n": 1, "_id": 1 }, 7).await.expect("reshards");
        repeat().await;
    }
}

#[tokio::test]
async fn a_retry_is_refused_when_its_shard_gets_too_narrow_for_a_generated_id() {
    let node = Node::new().await;
    node.shard_by(doc! { "_id": 1 }, 2).await;
    let insert = async |number| {
        let statements = vec![insertion(&doc! { "_id": node.router.new_object_id() })];
        let command = WriteCommand { generated_ids: vec![0], ..WriteCommand::new(things(), statements) };
        node.router.write(&retryable(number), command).await.map(|reply| reply.n).map_err(|error| error.code)
    };
    assert_eq!(insert(1).await, Ok(1));
    // The hash by which the first statement of `retryable(1)` chooses its shard.
    let identity = [&[9; 16][..], &1_i64.to_le_bytes(), &0_i32.to_le_bytes()].concat();
    let selector = ShardSelector::Hash(document::key::hash(&identity));
    for _ in 0..6 {
        node.router.split_shard(&node.cx, &things(), &selector, 8).await.expect("splits");
    }
    assert_eq!(insert(1).await, Err(Code::QUERY_PLAN_KILLED));
    assert_eq!(insert(2).await, Ok(1));
    assert_eq!(node.aggregate(Vec::new()).await.len(), 2);
}

#[tokio::test]
async fn an_upsert_without_a_valid_document_stays_refused() {
    for is_unique in [false, true] {
        let node = Node::new().await;
        node.shard_by(doc! { "_id": 1 }, 4).await;
        node.create_index("tag", is_unique).await.expect("built");
        for tag in 1..4 {
            let upsert = UpdateStatement {
                upsert: true,
                ..set(doc! { "tag": tag }, doc! { "$push": { "tag": -tag } })
            };
            let attempt = async || {
                let reply =
                    node.router.write(&retryable(tag.into()), updates(vec![upsert.clone()], true)).await;
                Vec::from_iter(reply.expect("answers").write_errors.into_iter().map(|(_, error)| error.code))
            };
            assert_eq!(attempt().await, [Code::BAD_VALUE]);
            node.insert([doc! { "_id": tag, "tag": [tag] }]).await;
            assert_eq!(attempt().await, [Code::BAD_VALUE]);
        }
    }
}

#[tokio::test]
async fn a_cursor_returns_every_document_once_during_splits_merges_and_a_new_shard_key() {
    let node = Node::new().await;
    node.insert(numbers(0..400)).await;
    for sort in [None, Some(doc! { "_id": 1 }), Some(doc! { "group": -1 })] {
        let read = ReadSpec { sort: sort.as_ref().map(encode), ..ReadSpec::default() };
        let command = FindCommand { batch_size: Some(20), ..FindCommand::new(things(), read) };
        let first = node.find(command).await;
        let mut seen: Vec<Document> = first.batch.iter().map(DocBuf::to_document).collect();
        let mut cursor = first.cursor;
        for step in 0..6 {
            match step {
                0 | 1 => node.split_at(0).await,
                2 => node.merge_all().await,
                3 => node.shard_by(doc! { "_id": 1 }, 3).await,
                4 => node.reshard_by(doc! { "group": 1 }, 4).await.expect("resharded"),
                _ => node.reshard_by(doc! { "_id": 1 }, 1).await.expect("resharded"),
            }
            let id = cursor.expect("there is more");
            let command =
                GetMoreCommand { cursor: id, namespace: "shop.things".into(), batch_size: Some(31) };
            let next = node.router.get_more(&node.cx, command).await.expect("continues");
            seen.extend(next.batch.iter().map(DocBuf::to_document));
            cursor = next.cursor;
        }
        seen.extend(node.rest(cursor, 50).await);
        assert_eq!(ids(&seen), (0..400).collect::<Vec<_>>());
        if sort == Some(doc! { "_id": 1 }) {
            assert_eq!(seen, numbers(0..400));
        }
    }
    let open = (node.router.open_cursors(), node.router.open_cursor_parts());
    assert_eq!(open, (0, 0), "all cursors are closed");
}

#[tokio::test(start_paused = true)]
async fn a_cursor_without_its_view_continues_unless_a_document_may_have_changed_its_place() {
    for (nodes, shards, is_written) in [(1, 1, false), (1, 1, true), (3, 12, false), (3, 12, true)] {
        let cluster = Cluster::start(nodes, SUPPORTED).await;
        let (node, cx) = (cluster.node(1), &OperationContext::default());
        let request = ShardRequest {
            namespace: things(),
            key: doc! { "_id": 1 },
            shards: Some(shards),
            unique_ids: None,
        };
        node.router().shard_collection(cx, request).await.expect("is sharded");
        let indexes = vec![IndexSpec::new(vec![("a".to_owned(), SortDirection::Ascending)], false)];
        node.router()
            .create_indexes(cx, CreateIndexesCommand { namespace: things(), indexes })
            .await
            .expect("builds");
        let insert = async |documents: Vec<Document>| {
            let command = WriteCommand::new(things(), documents.iter().map(insertion).collect());
            node.router().write(cx, command).await.expect("inserts");
        };
        insert((0..2_000).map(|id| doc! { "_id": id, "a": id }).collect()).await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        let read = ReadSpec { sort: Some(encode(&doc! { "a": 1 })), ..matching(doc! { "a": { "$gte": 0 } }) };
        let command = FindCommand { batch_size: Some(2), ..FindCommand::new(things(), read) };
        let mut reply = node.router().find(cx, command).await.expect("finds");
        if is_written {
            insert(vec![doc! { "_id": 2_000, "a": [3_000, 4_000, 5_000] }]).await;
        }
        // Views are released only if the disk lacks space.
        (1..=nodes).for_each(|number| cluster.set_free_mib(number, 1));
        let mut pinned =
            Vec::from_iter((1..=nodes).map(|number| (number, cluster.node(number).router().pinned_memory())));
        tokio::time::sleep(Duration::from_millis(READ_VIEW_AGE_MS_MAX)).await;
        pinned.iter_mut().for_each(|(number, pinned)| cluster.node(*number).router().limit_pinned(pinned));
        let mut seen = Vec::from_iter(reply.batch.iter().map(DocBuf::to_document));
        let rest = async {
            while let Some(cursor) = reply.cursor {
                let command = GetMoreCommand { cursor, namespace: reply.namespace, batch_size: Some(500) };
                reply = node.router().get_more(cx, command).await.map_err(|error| error.code)?;
                seen.extend(reply.batch.iter().map(DocBuf::to_document));
            }
            Ok(ids(&seen))
        };
        let expected = if is_written { Err(Code::QUERY_PLAN_KILLED) } else { Ok(Vec::from_iter(0..2_000)) };
        assert_eq!(rest.await, expected, "{shards} shards");
    }
}

#[tokio::test]
async fn an_update_of_many_documents_changes_no_shard_key_in_any_number_of_shards() {
    for shards in [1, 12] {
        let node = Node::new().await;
        node.shard_by(doc! { "group": 1 }, shards).await;
        let documents = Vec::from_iter((0..120).map(|id| doc! { "_id": id, "group": id }));
        node.insert(documents.clone()).await;
        let reply = node.update(set_all(doc! {}, doc! { "$inc": { "group": 1 } })).await;
        assert_eq!(
            Vec::from_iter(reply.write_errors.iter().map(|(_, error)| error.code)),
            [Code::INVALID_OPTIONS]
        );
        assert_eq!(node.all(doc! {}).await, documents);
        let same = set_all(doc! { "group": 7 }, doc! { "$set": { "group": 7, "seen": true } });
        assert_eq!(node.update(same).await.write_errors, []);
    }
}

#[tokio::test]
async fn a_shard_key_may_be_in_a_reference_and_its_index_may_be_hinted() {
    let node = Node::new().await;
    node.shard_by(doc! { "owner.$id": "hashed" }, 4).await;
    node.insert((0..20).map(|id| doc! { "_id": id, "owner": { "$ref": "users", "$id": id % 5 } })).await;
    assert_eq!(node.shards_asked(doc! { "owner.$id": 3 }).await, 1);
    for hint in [Hint::Name("owner.$id_hashed".to_owned()), Hint::Key(doc! { "owner.$id": "hashed" })] {
        let read = ReadSpec { hint: Some(hint), ..matching(doc! { "owner.$id": 3 }) };
        assert_eq!(node.find(FindCommand::new(things(), read)).await.batch.len(), 4);
    }
}

#[tokio::test]
async fn an_impossible_reshard_is_aborted_and_the_old_shards_continue_to_serve() {
    let node = Node::new().await;
    node.shard_by(doc! { "_id": 1 }, 2).await;
    node.insert(numbers(0..50)).await;
    node.insert([doc! { "_id": 50, "group": [1, 2] }]).await;
    let refused = node.reshard_by(doc! { "group": 1 }, 3).await.expect_err("an array in the key");
    assert_eq!(refused.code, Code::SHARD_KEY_NOT_FOUND);
    assert_eq!(node.insert([doc! { "_id": 51 }]).await.n, 1);
    assert_eq!(node.all(doc! {}).await.len(), 52);
    node.reshard_by(doc! { "_id": 1 }, 3).await.expect("the next one begins");
    assert_eq!(node.all(doc! {}).await.len(), 52);
}

#[tokio::test]
async fn a_reshard_can_begin_immediately_after_an_aborted_one() {
    let node = Node::new().await;
    node.shard_by(doc! { "_id": 1 }, 2).await;
    node.insert([doc! { "_id": 50, "group": [1, 2] }]).await;
    for shards in [3, 2, 4, 1, 2] {
        let refused = node.reshard_by(doc! { "group": 1 }, 3).await.expect_err("an array in the key");
        assert_eq!(refused.code, Code::SHARD_KEY_NOT_FOUND);
        // The shards still record their changes for the previous reshard.
        node.reshard_by(doc! { "_id": 1 }, shards).await.expect("the next one succeeds");
    }
    assert_eq!(node.all(doc! {}).await.len(), 1);
}

#[tokio::test]
async fn a_unique_index_on_the_shard_key_is_enforced() {
    let node = Node::new().await;
    node.create_index("email", true).await.expect("is built");
    node.shard_by(doc! { "email": 1 }, 2).await;
    node.insert([doc! { "_id": 1, "email": "a" }]).await;
    let twice = node.insert([doc! { "_id": 2, "email": "a" }]).await;
    assert_eq!(twice.write_errors[0].1.code, Code::DUPLICATE_KEY);
    node.create_index("name", false).await.expect("every shard builds it");
    let found = node.all(doc! { "name": Bson::Null }).await;
    assert_eq!(found.len(), 1);
}

#[tokio::test]
async fn an_interrupted_reshard_continues_after_a_restart() {
    let node = Node::new().await;
    node.insert(numbers(0..3_000)).await;
    let router = node.router.clone();
    let splitting = tokio::spawn(async move {
        let cx = OperationContext::default();
        let _ = router.split_shard(&cx, &things(), &ShardSelector::Hash(0), 4).await;
    });
    tokio::time::sleep(Duration::from_millis(20)).await;
    splitting.abort();
    let node = node.crash_and_reopen().await;
    let found = loop {
        // The reshard continues without the client.
        if node.shards().await == 4 {
            break node.all(doc! {}).await;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    assert_eq!(found, numbers(0..3_000));
    node.validates().await;
}

#[tokio::test(start_paused = true)]
async fn a_source_is_not_sealed_while_few_large_writes_wait_to_be_copied() {
    const MIB: u64 = 1024 * 1024;
    let cluster = Cluster::start(1, SUPPORTED).await;
    let (node, cx) = (cluster.node(1), &OperationContext::default());
    let insert = async |id: i32| {
        let large = insertion(&doc! { "_id": id, "text": "x".repeat(MIB as usize) });
        node.router().write(cx, WriteCommand::new(things(), vec![large])).await.expect("inserts");
    };
    let copied = || node.router().copy_counts().bytes.load(Ordering::Relaxed) / MIB;
    for id in 0..8 {
        insert(id).await;
    }
    // Without a ceiling, the scan would take no simulated time.
    let ceiling = catalog::SettingChange::set("backgroundMaxMiBPerSecond", 48).expect("encodes");
    router::ClusterBackend::change_settings(node.router(), vec![ceiling]).await.expect("is set");
    let load = async {
        while copied() == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        // The scan has passed these ids.
        futures::future::join_all((-12..0).map(insert)).await;
        let catalog = node.host().catalog().expect("there");
        loop {
            let changed = catalog.changed(catalog.applied_index(), catalog.leader());
            let state = node.host().catalog_state().expect("there");
            let reshard = state.find(&things()).and_then(|record| record.reshard.as_deref());
            if reshard.is_none_or(|reshard| reshard.phase == ReshardPhase::Sealing) {
                return copied();
            }
            let _ = changed.await;
        }
    };
    let (namespace, first) = (things(), ShardSelector::Hash(0));
    let (split, before_the_seal) = tokio::join!(node.router().split_shard(cx, &namespace, &first, 2), load);
    split.expect("splits");
    assert_eq!((before_the_seal, copied()), (20, 20));
    cluster.kill(1);
}

/// Starts a reshard like the balancer, which does not wait for its end.
#[tokio::test]
async fn a_reshard_command_waits_for_a_reshard_of_the_balancer() {
    let node = Node::new().await;
    node.insert(numbers(0..3_000)).await;
    let state = node.host.catalog_state().expect("there");
    let record = state.find(&things()).expect("there");
    let (source, targets) = (record.shard_map.shards[0].shard, HashRange::WHOLE.split(2));
    let plan = ReshardPlan::of_key(record, vec![source], targets);
    let begin = Command::BeginReshard { collection: record.id, reshards_seen: record.reshards, plan };
    node.host.catalog().expect("there").write(begin).await.expect("begun");
    node.shard_by(doc! { "_id": "hashed" }, 5).await;
    assert_eq!(node.shards().await, 5);
    assert_eq!(node.all(doc! {}).await, numbers(0..3_000));
}

#[tokio::test]
async fn the_last_node_is_neither_drained_nor_removed() {
    let node = Node::new().await;
    node.insert([doc! { "_id": 1 }]).await;
    let first = NodeId(1);
    let refused = node.router.drain_node(first).await.expect_err("no other node could take over");
    assert_eq!(refused.code, Code::ILLEGAL_OPERATION);
    let refused = node.router.remove_node(&node.cx, first).await.expect_err("a node cannot remove itself");
    assert_eq!(refused.code, Code::ILLEGAL_OPERATION);
    let missing = node.router.drain_node(NodeId(7)).await.expect_err("there is none");
    assert_eq!(missing.code, Code::NODE_NOT_FOUND);
    node.router.cancel_drain(first).await.expect("there is nothing to cancel");
    let progress = node.router.node_progress(first).await.expect("known");
    assert_eq!((progress.state, progress.replicas, progress.replicas_total), (NodeState::InUse, 1, 1));
    assert!(progress.votes_in_catalog && !progress.is_dead);
}

#[test]
fn a_million_ids_are_distributed_evenly_within_five_percent() {
    let (shards, count) = (12, 1_000_000_u64);
    let spans = HashRange::WHOLE.split(shards);
    let even = count as f64 / shards as f64;
    let key = ShardKey::on_id();
    // The second kind looks random, but is the same in every run.
    let kinds: [fn(u64) -> u64; 2] =
        [|number| number, |number| number.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 1];
    for id in kinds {
        let mut held = vec![0_u64; shards];
        for number in 0..count {
            let document = doc! { "_id": i64::try_from(id(number)).expect("63 bits") };
            let hash = key.hash(document::DocRef::Tree(&document)).expect("no array");
            let position = spans.partition_point(|span| span.first <= hash) - 1;
            held[position] += 1;
        }
        let off = held.iter().map(|held| (*held as f64 - even).abs() / even).fold(0.0, f64::max);
        assert!(off < 0.05, "{off}: {held:?}");
    }
}

#[tokio::test]
async fn pages_have_one_order_whether_shards_are_read_together_or_apart() {
    for key in ["_id", "user"] {
        let node = Node::new().await;
        node.shard_by(doc! { key: "hashed" }, 5).await;
        node.insert((0..60).map(|id| doc! { "_id": id, "user": id, "a": id / 6, "same": 1 })).await;
        node.create_index("a", false).await.expect("is created");
        for (first, ids) in [
            (doc! { "$match": {} }, [4, 5, 6, 7]),
            (doc! { "$sort": { "same": 1 } }, [4, 5, 6, 7]),
            (doc! { "$sort": { "a": -1 } }, [55, 54, 53, 52]),
            (doc! { "$match": { "a": { "$in": [-1, 1, 1.5, 7, 20, 21] } } }, [10, 11, 42, 43]),
        ] {
            let page = node.aggregate(vec![first.clone(), doc! { "$skip": 4 }, doc! { "$limit": 4 }]).await;
            assert_eq!(
                Vec::from_iter(page.iter().flat_map(|row| row.get_i32("_id"))),
                ids,
                "{first} by {key}"
            );
        }
    }
}
