//! Writes and joins by a placement key: which shards they reach, and that strays and retries do not change their results.

use base::SessionId;
use bson::doc;
use document::ShardKey;
use router::command::{
    ExplainCommand, FindAndModifyCommand, UpdateSpec, UpdateStatement, Verbosity, WriteCommand,
    WriteStatement,
};
use router::{
    KeyRequest, OperationContext, ReadBackend, ShardSelector, ShardingBackend, TransactionBackend,
    WriteBackend,
};

use crate::directory::reached;
use crate::support::{Node, encode, insertion, matching, one, set, set_all, things, updating};

/// Ten users with two documents each, in six shards.
async fn placed() -> Node {
    let node = Node::new().await;
    node.insert((0..20).map(|id| doc! { "_id": id, "user": id % 10 })).await;
    node.router.set_shard_count(&node.cx, &things(), 6_u32.into()).await.expect("splits");
    place(&node, &[]).await;
    node
}

async fn place(node: &Node, large_users: &[i32]) {
    let hash = |user: &i32| {
        ShardKey::new(["user"]).hash(encode(&doc! { "user": user }).as_doc()).expect("is no array")
    };
    let (path, spread) = (Some("user".to_owned()), large_users.iter().map(hash).collect());
    let request = KeyRequest {
        namespace: things(),
        path,
        spread,
        reason: String::new(),
        is_pinned: true,
        judged: None,
    };
    node.router.choose_key(&node.cx, request).await.expect("places");
}

#[tokio::test]
async fn a_value_that_has_become_large_is_spread_and_the_others_keep_one_shard() {
    let node = placed().await;
    let inserted = async |ids: std::ops::Range<i32>| {
        let statements = ids.map(|id| insertion(&doc! { "_id": id, "user": 3 })).collect();
        let command = WriteCommand { ordered: false, ..WriteCommand::new(things(), statements) };
        assert_eq!(node.router.write(&node.cx, command).await.expect("writes").write_errors, []);
    };
    inserted(100..400).await;
    place(&node, &[3]).await;
    inserted(400..700).await;
    // Neither pinning the key again nor another number of shards gathers the value.
    place(&node, &[]).await;
    for shards in [6_u32, 4] {
        node.router.set_shard_count(&node.cx, &things(), shards.into()).await.expect("reshards");
        let read = ExplainCommand::Read { namespace: things(), read: matching(doc! { "user": 3 }) };
        let explained =
            node.router.explain(&node.cx, read, Verbosity::ExecutionStats).await.expect("explains");
        let asked =
            explained.get_document("psdb").and_then(|own| own.get_array("shardsAsked")).expect("has them");
        let rows = Vec::from_iter(asked.iter().filter_map(|shard| shard.as_document()?.get_i64("rows").ok()));
        assert_eq!((rows.len(), rows.iter().sum::<i64>()), (shards as usize, 602));
        assert!(rows.iter().all(|rows| *rows > 60), "{rows:?}");
        assert_eq!(
            reached(&node, async { assert_eq!(node.all(doc! { "user": 4 }).await.len(), 2) }).await,
            1
        );
    }
    assert_eq!(node.write(vec![counting_all(3)]).await.n, 602);
    node.update(set_all(doc! { "user": 3, "_id": { "$gte": 690 } }, doc! { "$set": { "user": 4 } })).await;
    assert_eq!(node.all(doc! { "user": 4 }).await.len(), 12);
}

fn counting(user: i32) -> UpdateStatement {
    set(doc! { "user": user }, doc! { "$inc": { "n": 1 } })
}

fn counting_all(user: i32) -> WriteStatement {
    updating(set_all(doc! { "user": user }, doc! { "$inc": { "n": 1 } }))
}

fn deletion(user: i32) -> WriteStatement {
    WriteStatement::Delete(Box::new(one(doc! { "user": user })))
}

/// Gives a user the documents 12 to 19, most of which become strays.
fn giving(user: i32) -> WriteStatement {
    updating(set_all(doc! { "_id": { "$gte": 12 } }, doc! { "$set": { "user": user } }))
}

#[tokio::test]
async fn writes_and_joins_reach_only_the_shards_of_their_values() {
    let node = placed().await;
    let upsert = updating(UpdateStatement { upsert: true, ..counting(77) });
    for (statement, n) in [
        (updating(counting(1)), 1),
        (updating(counting(-1)), 0),
        (upsert, 1),
        (counting_all(2), 2),
        (deletion(3), 1),
    ] {
        let write = async { assert_eq!(node.write(vec![statement.clone()]).await.n, n) };
        assert_eq!(reached(&node, write).await, 1, "{statement:?}");
    }
    let command =
        FindAndModifyCommand { namespace: things(), statement: updating(counting(1)), return_new: true };
    let modify =
        async { assert_eq!(node.router.find_and_modify(&node.cx, command).await.expect("writes").n, 1) };
    assert_eq!(reached(&node, modify).await, 1);
    node.insert_into("people", [4, 5, 6].map(|id| doc! { "_id": id })).await;
    let join =
        doc! { "$lookup": { "from": "things", "localField": "_id", "foreignField": "user", "as": "own" } };
    let people = doc! { "$unionWith": { "coll": "people", "pipeline": [join, { "$unwind": "$own" }] } };
    let rows = async || node.aggregate(vec![doc! { "$match": { "user": 4 } }, people.clone()]).await.len();
    assert!(reached(&node, async { assert_eq!(rows().await, 2 + 6) }).await <= 3);
    node.write(vec![giving(5)]).await;
    assert_eq!(rows().await, 1 + 11);
}

#[tokio::test]
async fn a_retry_has_no_effect_after_strays_and_a_split() {
    let node = placed().await;
    node.write(vec![giving(50)]).await;
    let cx = OperationContext { session: Some(SessionId([1; 16])), txn_number: Some(1), ..node.cx.clone() };
    let delete = async || {
        let command =
            WriteCommand { ordered: false, ..WriteCommand::new(things(), [0, 50, 60].map(deletion).into()) };
        let reply = node.router.write(&cx, command).await.expect("writes");
        assert_eq!((reply.n, reply.write_errors.len(), node.all(doc! {}).await.len()), (2, 0, 18));
    };
    delete().await;
    for user in [0, 60] {
        node.write(vec![giving(user)]).await;
        delete().await;
        node.router.split_shard(&node.cx, &things(), &ShardSelector::Hash(0), 2).await.expect("splits");
        delete().await;
    }
    assert_eq!(node.write(vec![counting_all(60)]).await.n, 7);
}

#[tokio::test]
async fn a_retry_has_no_effect_after_a_merge_has_removed_the_strays() {
    let node = placed().await;
    node.write(vec![giving(5)]).await;
    let cx = OperationContext { session: Some(SessionId([1; 16])), txn_number: Some(1), ..node.cx.clone() };
    for shards in [6_u32, 2, 4] {
        node.router.set_shard_count(&node.cx, &things(), shards.into()).await.expect("reshards");
        let statements = vec![deletion(0), deletion(5), counting_all(1), counting_all(5)];
        let reply = node.router.write(&cx, WriteCommand::new(things(), statements)).await.expect("writes");
        let left = (node.all(doc! {}).await.len(), node.all(doc! { "n": 1 }).await.len());
        assert_eq!((reply.n, left), (2 + 10, (18, 10)), "{shards} shards");
    }
}

/// Without a value, the document goes to the shard of an `_id` that each attempt makes anew.
#[tokio::test]
async fn a_retried_upsert_for_many_documents_inserts_once_outside_of_its_home() {
    let always = doc! { "$set": { "user": null } };
    let by_chance =
        doc! { "$set": { "user": { "$cond": [{ "$gt": [{ "$rand": {} }, 0.5] }, null, "$user"] } } };
    for update in [UpdateSpec::Document(encode(&always)), UpdateSpec::Pipeline(vec![encode(&by_chance)])] {
        let node = placed().await;
        let cx =
            OperationContext { session: Some(SessionId([1; 16])), txn_number: Some(1), ..node.cx.clone() };
        let release = |user: i32| {
            let statement = set_all(doc! { "user": user }, always.clone());
            updating(UpdateStatement { upsert: true, update: update.clone(), ..statement })
        };
        for attempt in 0..3 {
            let command = WriteCommand::new(things(), (70..100).map(release).collect());
            let reply = node.router.write(&cx, command).await.expect("writes");
            assert_eq!((reply.n, node.all(doc! {}).await.len()), (30, 50), "attempt {attempt}");
        }
    }
}

#[tokio::test]
async fn a_transaction_writes_its_own_strays_and_earlier_ones() {
    let node = placed().await;
    for (number, statements, n) in
        [(1, vec![giving(0), counting_all(0)], 8 + 10), (2, vec![counting_all(0)], 10)]
    {
        let (cx, reply) = node.begin(number, statements).await;
        assert_eq!(reply.n, n);
        node.router.commit_transaction(&cx, None).await.expect("commits");
    }
    assert_eq!(node.all(doc! { "n": 2 }).await.len(), 10);
}
