//! Tests of `loadBalanced=true`: which commands share a connection.

use bson::oid::ObjectId;
use bson::{Document, doc};
use client::{Client, ClientError, ConnectionString};

use crate::support::scripted::{Action, ScriptedServer};

async fn start(actions: impl IntoIterator<Item = Action>) -> (ScriptedServer, Client) {
    let hello = doc! { "isWritablePrimary": true, "serviceId": ObjectId::from_bytes([7; 12]) };
    let server = ScriptedServer::start_as(hello, actions).await;
    let client = client(&server, "maxPoolSize=1");
    (server, client)
}

fn client(server: &ScriptedServer, options: &str) -> Client {
    let uri = format!("mongodb://{}/?loadBalanced=true&{options}", server.address);
    Client::new(ConnectionString::parse(&uri).expect("a valid connection string"))
}

fn batch(name: &str, id: i64) -> Action {
    Action::Reply(doc! { "cursor": { "id": id, "ns": "a.b", name: [Document::new()] }, "ok": 1 })
}

fn ok() -> Action {
    Action::Reply(doc! { "ok": 1 })
}

async fn ping(client: &Client) {
    client.run_command("a", doc! { "ping": 1 }).await.expect("answered");
}

#[tokio::test]
async fn a_cursor_has_its_connection_to_itself_until_its_last_batch() {
    let (server, client) = start([batch("firstBatch", 5), ok(), batch("nextBatch", 0)]).await;
    let mut cursor = client.open_cursor("a", doc! { "find": "b" }).await.expect("opens");
    ping(&client).await;
    while cursor.next().await.expect("reads").is_some() {}
    ping(&client).await;
    assert_eq!(server.connections(), [0, 1, 0, 0]);
}

#[tokio::test]
async fn a_cursor_is_closed_on_its_connection() {
    let (server, client) = start([batch("firstBatch", 5)]).await;
    let cursor = client.open_cursor("a", doc! { "find": "b" }).await.expect("opens");
    ping(&client).await;
    cursor.close().await;
    ping(&client).await;
    assert_eq!(server.connections(), [0, 1, 0, 0]);
}

#[tokio::test]
async fn a_transaction_shares_its_connection_with_its_cursors_and_returns_it_only_after_its_end() {
    let (server, client) = start([batch("firstBatch", 5), ok(), batch("nextBatch", 0)]).await;
    let mut transaction = client.transaction();
    let cursor = transaction.open_cursor("a", doc! { "find": "b" }).await.expect("opens");
    ping(&client).await;
    cursor.collect().await.expect("reads");
    transaction.commit().await.expect("commits");
    let mut dropped = client.transaction();
    dropped.run_command("a", doc! { "insert": "b" }).await.expect("answered");
    drop(dropped);
    ping(&client).await;
    assert_eq!(server.connections(), [0, 1, 0, 0, 0, 1]);
}

#[tokio::test]
async fn a_transaction_does_not_continue_on_another_connection() {
    let (server, client) = start([Action::Close]).await;
    let mut transaction = client.transaction();
    transaction.run_command("a", doc! { "insert": "b" }).await.expect_err("there is no reply");
    assert!(matches!(transaction.commit().await, Err(ClientError::Lost(_))));
    ping(&client).await;
    assert_eq!(server.connections(), [0, 1]);
}

#[tokio::test]
async fn a_server_without_a_service_id_gets_no_command() {
    let mut server = ScriptedServer::start([]).await;
    let mut options = client(&server, "").options().clone();
    options.waits_for_start = false;
    let error = Client::new(options).run_command("a", doc! { "ping": 1 }).await.expect_err("refused");
    assert!(error.to_string().contains("does not support loadBalanced=true"), "{error}");
    assert!(server.has_no_command());
}
