//! Changes of collections: their names and options.

use base::{Code, Namespace};
use bson::doc;
use router::command::{FindCommand, GetMoreCommand, ReadSpec, RenameCommand, RenameTarget, WriteCommand};
use router::{CursorBackend, DefinitionBackend, WriteBackend};

use crate::support::{Node, insertion, things};

fn archive() -> Namespace {
    Namespace::new("old", "things").expect("valid")
}

async fn rename(node: &Node, from: Namespace, to: Namespace, target: RenameTarget) -> base::Result<()> {
    node.router.rename_collection(&node.cx, RenameCommand { from, to, target }).await
}

async fn count(node: &Node, namespace: Namespace) -> usize {
    node.find(FindCommand::new(namespace, ReadSpec::default())).await.batch.len()
}

#[tokio::test]
async fn a_renamed_collection_keeps_its_documents_and_its_former_name_is_free() {
    let node = Node::new().await;
    node.insert([doc! { "_id": 1 }, doc! { "_id": 2 }]).await;
    rename(&node, things(), archive(), RenameTarget::Keep).await.expect("renamed");
    assert_eq!((count(&node, things()).await, count(&node, archive()).await), (0, 2));
    node.insert([doc! { "_id": 1 }]).await;
    assert_eq!((count(&node, things()).await, count(&node, archive()).await), (1, 2));
}

#[tokio::test]
async fn a_rename_replaces_an_existing_collection_only_on_request() {
    let node = Node::new().await;
    node.insert([doc! { "_id": 1 }]).await;
    let other =
        WriteCommand::new(archive(), vec![insertion(&doc! { "_id": 7 }), insertion(&doc! { "_id": 8 })]);
    node.router.write(&node.cx, other).await.expect("written");
    let refusal = rename(&node, things(), archive(), RenameTarget::Keep).await.expect_err("it exists");
    assert_eq!(refusal.code, Code::NAMESPACE_EXISTS);
    let wrong = RenameTarget::DropWithUuid([0; 16]);
    let refusal = rename(&node, things(), archive(), wrong).await.expect_err("it has another UUID");
    assert_eq!(refusal.code, Code::COLLECTION_UUID_MISMATCH);
    rename(&node, things(), archive(), RenameTarget::Drop).await.expect("renamed");
    assert_eq!((count(&node, things()).await, count(&node, archive()).await), (0, 1));
    let refusal = rename(&node, things(), archive(), RenameTarget::Drop).await.expect_err("it is gone");
    assert_eq!(refusal.code, Code::NAMESPACE_NOT_FOUND);
}

#[tokio::test]
async fn a_rename_ends_the_cursors_of_the_collection() {
    let node = Node::new().await;
    node.insert((0..10).map(|id| doc! { "_id": id })).await;
    let find = FindCommand { batch_size: Some(2), ..FindCommand::new(things(), ReadSpec::default()) };
    let cursor = node.find(find).await.cursor.expect("there are more documents");
    rename(&node, things(), archive(), RenameTarget::Keep).await.expect("renamed");
    let command = GetMoreCommand { cursor, namespace: things().full_name(), batch_size: None };
    let ended = node.router.get_more(&node.cx, command).await.expect_err("the cursor is closed");
    assert_eq!(ended.code, Code::QUERY_PLAN_KILLED);
}
