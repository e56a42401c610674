//! Unique indexes without the shard key, in collections with several shards.

use base::Code;
use bson::{Document, doc};
use futures::future::join_all;
use router::command::{UpdateSpec, UpdateStatement, WriteReply, WriteStatement};
use router::{DefinitionBackend, ShardRequest, ShardingBackend, TransactionBackend};

use crate::support::{Node, encode, insertion, one, set, set_all, things, updating};

/// Enough documents for every shard to have some.
const USERS: i32 = 16;

fn user(id: i32, mail: i32) -> Document {
    doc! { "_id": id, "team": id, "mail": mail }
}

fn codes(reply: &WriteReply) -> Vec<Code> {
    reply.write_errors.iter().map(|(_, error)| error.code).collect()
}

async fn users() -> Node {
    let node = Node::new().await;
    node.shard_by(doc! { "team": 1 }, 4).await;
    node.insert((0..USERS).map(|id| user(id, id))).await;
    node.create_index("mail", true).await.expect("is built");
    node
}

#[tokio::test]
async fn a_key_is_taken_in_every_layout_until_its_document_is_deleted() {
    let node = users().await;
    for (key, shards) in [("_id", 3), ("mail", 2), ("_id", 1), ("team", 5)] {
        node.reshard_by(doc! { key: 1 }, shards).await.expect("reshards");
        for id in 100..100 + USERS {
            let refused = node.insert([user(id, 7)]).await;
            let message =
                "E11000 duplicate key error collection: shop.things index: mail_1 dup key: { mail: 7 }";
            assert_eq!(refused.write_errors[0].1.message, message);
        }
    }
    for id in 1..USERS {
        let refused = node.update(set(doc! { "_id": id }, doc! { "$set": { "mail": [-1, 0.0] } })).await;
        assert_eq!(codes(&refused), [Code::DUPLICATE_KEY]);
    }
    node.write(vec![WriteStatement::Delete(Box::new(one(doc! { "mail": 7 })))]).await;
    assert_eq!(node.insert([user(100, 7)]).await.n, 1);
}

#[tokio::test]
async fn a_build_finds_duplicates_in_different_shards() {
    let node = users().await;
    for id in 1..6 {
        node.update(set(doc! { "_id": 0 }, doc! { "$set": { "rank": id } })).await;
        for other in 1..USERS {
            node.update(set(doc! { "_id": other }, doc! { "$set": { "rank": other } })).await;
        }
        assert_eq!(node.create_index("rank", true).await.expect_err("fails").code, Code::DUPLICATE_KEY);
    }
}

#[tokio::test]
async fn a_build_finds_one_duplicate_among_many_keys() {
    let node = Node::new().await;
    node.shard_by(doc! { "team": 1 }, 2).await;
    node.insert((0..1_400).map(|id| user(id, id))).await;
    // Some of these are in the shard of the first document with their key, and some are not.
    for (id, mail) in (2_000..).zip([0, 1, 700, 701, 1_398, 1_399]) {
        node.insert([user(id, mail)]).await;
        let refused = node.create_index("mail", true).await.expect_err("has a duplicate");
        assert!(refused.message.contains(&format!("{{ mail: {mail} }}")), "{refused}");
        node.write(vec![WriteStatement::Delete(Box::new(one(doc! { "_id": id })))]).await;
    }
    node.create_index("mail", true).await.expect("is built");
    node.validates().await;
}

#[tokio::test]
async fn of_concurrent_writes_of_one_key_exactly_one_succeeds() {
    let node = users().await;
    let inserts = join_all((100..100 + USERS).map(|id| node.insert([user(id, 50)]))).await;
    assert_eq!(inserts.iter().map(|reply| reply.n).sum::<u64>(), 1);
    node.update(set_all(doc! {}, doc! { "$set": { "mail": 60 } })).await;
    assert_eq!(node.all(doc! { "mail": 60 }).await.len(), 1);
}

#[tokio::test]
async fn an_upsert_that_loses_the_key_updates_the_winner() {
    let node = users().await;
    let upsert = |team| {
        let change = doc! { "$inc": { "n": 1 }, "$setOnInsert": { "team": team } };
        node.update(UpdateStatement { upsert: true, ..set(doc! { "mail": 50 }, change) })
    };
    join_all((0..USERS).map(upsert)).await;
    assert_eq!(node.all(doc! { "mail": 50, "n": USERS }).await.len(), 1);
}

#[tokio::test]
async fn a_key_may_be_a_time_or_a_random_number() {
    let node = users().await;
    let stamp = doc! { "$currentDate": { "mail": { "$type": "timestamp" } } };
    assert_eq!(node.update(set(doc! { "_id": 1 }, stamp)).await.n_modified, 1);
    let update = UpdateSpec::Pipeline(vec![encode(&doc! { "$set": { "mail": { "$rand": {} } } })]);
    assert_eq!(node.update(UpdateStatement { update, ..set_all(doc! {}, doc! {}) }).await.n_modified, 16);
}

#[tokio::test]
async fn an_ordered_insert_ends_at_the_first_duplicate() {
    let node = users().await;
    let reply = node.insert((100..140).map(|id| user(id, if id == 130 { 105 } else { id }))).await;
    assert_eq!((reply.n, reply.write_errors[0].0), (30, 30));
    assert_eq!(node.all(doc! { "_id": { "$gte": 100 } }).await.len(), 30);
}

#[tokio::test]
async fn a_document_keeps_its_key_when_it_moves() {
    let node = users().await;
    for team in 1..USERS {
        assert_eq!(
            node.update(set(doc! { "_id": 0 }, doc! { "$set": { "team": team } })).await.n_modified,
            1
        );
        assert_eq!(codes(&node.insert([user(100, 0)]).await), [Code::DUPLICATE_KEY]);
    }
}

#[tokio::test]
async fn a_transaction_sees_the_keys_of_its_snapshot_and_its_own() {
    let node = users().await;
    let insert = |mail| (100..100 + USERS).map(|id| insertion(&user(id, mail))).collect();
    assert_eq!(node.begin(1, insert(7)).await.1.n, 0);
    assert_eq!(node.begin(2, insert(50)).await.1.n, 1);
    // Each document takes the key that the one before has given up.
    let shift = |id| updating(set(doc! { "_id": id }, doc! { "$inc": { "mail": -1 } }));
    let (cx, _) = node.begin(3, (0..USERS).map(shift).collect()).await;
    node.router.commit_transaction(&cx, None).await.expect("commits");
    assert_eq!(node.all(doc! {}).await, (0..USERS).map(|id| user(id, id - 1)).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_transaction_conflicts_if_its_key_was_taken_since_its_snapshot() {
    let node = users().await;
    for session in 100..110 {
        let id = i32::from(session);
        let (cx, _) = node.begin(session, vec![insertion(&user(id, id))]).await;
        assert_eq!(node.insert([user(-id, id)]).await.n, 1);
        let refused = node.router.commit_transaction(&cx, None).await.expect_err("the key is taken");
        assert_eq!(refused.code, Code::WRITE_CONFLICT);
    }
}

#[tokio::test]
async fn ids_that_are_equal_under_the_collation_are_refused_in_every_shard() {
    let node = Node::new().await;
    let ignores_case = encode(&doc! { "locale": "en", "strength": 2 });
    let collation = document::Collation::parse(ignores_case.as_doc()).expect("valid");
    let options = catalog::CollectionOptions { collation, ..Default::default() };
    let create = router::command::CreateCommand { namespace: things(), options };
    node.router.create(&node.cx, create).await.expect("creates");
    node.shard_by(doc! { "_id": 1 }, 4).await;
    assert_eq!(node.insert(('a'..='p').map(|id| doc! { "_id": id.to_string() })).await.n, 16);
    for id in 'A'..='P' {
        assert_eq!(codes(&node.insert([doc! { "_id": id.to_string() }]).await), [Code::DUPLICATE_KEY]);
    }
}

#[tokio::test]
async fn an_index_with_prepare_unique_is_built_over_duplicates_and_refuses_new_ones() {
    let node = Node::new().await;
    node.insert([user(1, 7), user(2, 7)]).await;
    let mut index =
        catalog::IndexSpec::new(vec![("mail".to_owned(), document::sort::SortDirection::Ascending)], false);
    index.options.prepare_unique = true;
    let create = router::command::CreateIndexesCommand { namespace: things(), indexes: vec![index] };
    node.router.create_indexes(&node.cx, create).await.expect("is built");
    assert_eq!(codes(&node.insert([user(3, 7)]).await), [Code::DUPLICATE_KEY]);
}

fn by_team(shards: u32, unique_ids: bool) -> ShardRequest {
    ShardRequest {
        namespace: things(),
        key: doc! { "team": 1 },
        shards: Some(shards),
        unique_ids: Some(unique_ids),
    }
}

/// Tries to insert an `_id` into every shard at once. Returns how many have taken it.
async fn copies_taken(node: &Node, id: impl Into<bson::Bson>) -> u64 {
    let id = id.into();
    let replies =
        join_all((0..USERS).map(|team| node.insert([doc! { "_id": id.clone(), "team": team }]))).await;
    for (_, error) in replies.iter().flat_map(|reply| &reply.write_errors) {
        assert!(error.message.contains("shop.things index: _id_ dup key: { _id: "), "{error}");
    }
    replies.iter().map(|reply| reply.n).sum()
}

#[tokio::test]
async fn ids_stay_unique_in_every_layout_until_the_option_is_removed() {
    let node = Node::new().await;
    node.insert((0..USERS).map(|id| user(id, id))).await;
    node.router.shard_collection(&node.cx, by_team(4, true)).await.expect("is sharded");
    assert_eq!(node.router.list_indexes(&node.cx, things()).await.expect("lists").len(), 1);
    node.router
        .drop_indexes(&node.cx, things(), router::command::IndexSelector::All)
        .await
        .expect("drops none");
    for (id, (key, shards)) in (100..).zip([("team", 4), ("_id", 2), ("team", 1), ("team", 3)]) {
        node.reshard_by(doc! { key: 1 }, shards).await.expect("reshards");
        assert_eq!((copies_taken(&node, 7.0).await, copies_taken(&node, id).await), (0, 1));
    }
    node.validates().await;
    node.router.reshard_collection(&node.cx, by_team(3, false)).await.expect("removes the option");
    assert_eq!(copies_taken(&node, 200).await, 3);
}

#[tokio::test]
async fn unique_ids_are_refused_while_two_shards_have_the_same_id() {
    let node = Node::new().await;
    node.shard_by(doc! { "team": 1 }, 2).await;
    assert_eq!(copies_taken(&node, 1).await, 2);
    let refused =
        node.router.reshard_collection(&node.cx, by_team(4, true)).await.expect_err("has duplicates");
    assert!(refused.code == Code::DUPLICATE_KEY && refused.message.contains("{ _id: 1 }"), "{refused}");
    assert_eq!(copies_taken(&node, 2).await, 2, "neither the rule nor the shards have changed");
    for id in [1, 2] {
        node.write(vec![WriteStatement::Delete(Box::new(one(doc! { "_id": id })))]).await;
    }
    node.router.reshard_collection(&node.cx, by_team(4, true)).await.expect("reshards");
    assert_eq!(copies_taken(&node, 1).await, 0);
}

#[tokio::test]
async fn ids_stay_unique_through_moves_upserts_and_transactions() {
    let node = Node::new().await;
    node.router.shard_collection(&node.cx, by_team(4, true)).await.expect("is created");
    let upsert = |team| {
        let change = doc! { "$inc": { "n": 1 }, "$setOnInsert": { "team": team } };
        node.update(UpdateStatement { upsert: true, ..set(doc! { "_id": 0 }, change) })
    };
    join_all((0..USERS).map(upsert)).await;
    assert_eq!(node.all(doc! { "n": USERS }).await.len(), 1);
    for session in 100..106 {
        let id = i32::from(session);
        assert_eq!(node.update(set(doc! { "_id": 0 }, doc! { "$set": { "team": id } })).await.n_modified, 1);
        assert_eq!(copies_taken(&node, 0).await, 0);
        let everywhere = |id| (0..USERS).map(|team| insertion(&doc! { "_id": id, "team": team })).collect();
        assert_eq!(node.begin(session, everywhere(0)).await.1.n, 0);
        assert_eq!(node.begin(session + 10, everywhere(id)).await.1.n, 1);
    }
    assert_eq!(copies_taken(&node, "x".repeat(32_000)).await, 1);
    assert_eq!(copies_taken(&node, doc! { "parts": [1, 2] }).await, 1);
}

#[tokio::test]
async fn an_insert_that_only_another_index_refuses_takes_no_key() {
    let node = users().await;
    crate::plans::create_indexes(&node, &[(&[("a", 1), ("b", 1)], Default::default())]).await;
    let refused = node.insert([doc! { "_id": 100, "mail": 100, "a": [1, 2], "b": [1, 2] }]).await;
    assert_eq!(codes(&refused), [Code(171)]);
    let accepted = doc! { "_id": 101, "team": 1, "mail": 100, "a": 1, "b": 1 };
    assert_eq!(node.insert([accepted.clone()]).await.n, 1);
    assert_eq!(node.all(doc! { "a": 1 }).await, [accepted]);
}
