//! Small documents with large index entries: every path that writes them makes Raft entries that can be sent.
//!
//! The tests use several hundred megabytes, because the limits are real.

use std::sync::atomic::Ordering;

use base::Code;
use bson::{Document, doc};
use catalog::IndexSpec;
use document::sort::SortDirection::Ascending;
use router::DefinitionBackend;
use router::command::{CreateIndexesCommand, WriteReply, WriteStatement};

use crate::support::{Node, matching, set, things};

/// A document whose entries in an index on `tags` and `text` have about this many megabytes.
fn tagged(id: i32, megabytes: i32) -> Document {
    doc! { "_id": id, "tags": Vec::from_iter(0..megabytes * 20), "text": "x".repeat(50_000) }
}

async fn build(node: &Node, paths: &[&str]) -> base::Result<()> {
    let index =
        IndexSpec::new(paths.iter().map(|path| ((*path).to_owned(), Ascending)).collect::<Vec<_>>(), false);
    node.router
        .create_indexes(&node.cx, CreateIndexesCommand { namespace: things(), indexes: vec![index] })
        .await
        .map(drop)
}

fn codes(reply: &WriteReply) -> Vec<Code> {
    reply.write_errors.iter().map(|(_, error)| error.code).collect()
}

#[tokio::test]
async fn inserts_updates_and_builds_refuse_a_document_whose_keys_are_too_large() {
    let node = Node::new().await;
    node.insert([tagged(1, 4_000)]).await;
    let refused = build(&node, &["tags", "text"]).await.expect_err("is refused");
    assert_eq!(refused.code, Code::CANNOT_BUILD_INDEX_KEYS, "{refused}");
    node.update(set(doc! {}, tagged(1, 1))).await;
    build(&node, &["tags", "text"]).await.expect("is built");
    assert_eq!(codes(&node.insert([tagged(2, 4_000)]).await), [Code::CANNOT_BUILD_INDEX_KEYS]);
    assert_eq!(codes(&node.update(set(doc! {}, tagged(1, 40))).await), [Code::CANNOT_BUILD_INDEX_KEYS]);
    assert_eq!(node.all(doc! { "tags": 3 }).await, [tagged(1, 1)]);
}

#[tokio::test]
async fn builds_and_copies_spread_many_documents_over_several_entries() {
    let node = Node::new().await;
    node.insert((0..6).map(|id| tagged(id, 7))).await;
    let proposed = || node.host.metrics().entries_proposed.load(Ordering::Relaxed);
    let before = proposed();
    build(&node, &["tags", "text"]).await.expect("is built");
    assert!(proposed() - before >= 6 + 2, "one for each document, and two for the state of the index");
    node.shard_by(doc! { "text": 1 }, 2).await;
    assert_eq!(node.all(doc! { "tags": 139 }).await.len(), 6);
}

#[tokio::test]
async fn a_stored_document_beyond_the_limit_can_be_updated_resharded_and_deleted() {
    let node = Node::new().await;
    node.insert([tagged(1, 33)]).await;
    // A build limits only its own index. Together, these entries do not fit into a message.
    build(&node, &["tags", "text"]).await.expect("is built");
    build(&node, &["text", "tags"]).await.expect("is built");
    assert_eq!(codes(&node.update(set(doc! {}, doc! { "$push": { "tags": -1 } })).await), []);
    assert_eq!(codes(&node.update(set(doc! {}, tagged(1, 60))).await), [Code::CANNOT_BUILD_INDEX_KEYS]);
    node.shard_by(doc! { "_id": 1 }, 2).await;
    let node = node.crash_and_reopen().await;
    assert_eq!(node.all(doc! { "tags": -1 }).await.len(), 1);
    let deleted = node.write(vec![WriteStatement::Delete(Box::new(matching(doc! {})))]).await;
    assert_eq!((deleted.n, codes(&deleted)), (1, vec![]));
    assert_eq!(node.all(doc! { "tags": { "$gte": -1 } }).await, []);
}
