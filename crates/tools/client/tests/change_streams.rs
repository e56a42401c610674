//! Change streams with servers that lose their cursors.

use bson::{Bson, Document, bson, doc};
use client::{ChangeStream, Client, ConnectionString};

use crate::support::scripted::{Action, ScriptedServer};

fn batch(name: &str, id: i64, events: Vec<Document>, token: &str) -> Action {
    let cursor =
        doc! { "id": id, "ns": "shop.orders", name: events, "postBatchResumeToken": { "_data": token } };
    Action::Reply(doc! { "ok": 1, "cursor": cursor })
}

#[tokio::test]
async fn a_lost_stream_continues_on_another_server_after_its_last_batch() {
    let [one, two] = ["01", "03"].map(|token| doc! { "_id": { "_data": token } });
    let mut first =
        ScriptedServer::start([batch("firstBatch", 7, vec![one.clone()], "02"), Action::Close]).await;
    let mut second = ScriptedServer::start([batch("firstBatch", 0, vec![two.clone()], "03")]).await;
    let uri = format!("mongodb://{},{}", first.address, second.address);
    let client = Client::new(ConnectionString::parse(&uri).expect("a valid connection string"));
    let start = doc! { "startAtOperationTime": bson::Timestamp { time: 1, increment: 0 }, "fullDocument": "required" };
    let mut stream =
        ChangeStream::new(client, ("shop", Some("orders")), start.clone(), vec![bson!({ "$match": {} })]);

    assert_eq!(stream.next_batch().await.expect("opens"), Some(vec![one]));
    assert!(stream.next_batch().await.expect_err("the connection is closed").is_resumable());
    assert_eq!(stream.token(), Some(&doc! { "_data": "02" }));
    assert_eq!(stream.next_batch().await.expect("resumes"), Some(vec![two]));
    assert_eq!(stream.next_batch().await.expect("has ended"), None);

    let resumed = doc! { "fullDocument": "required", "startAfter": { "_data": "02" } };
    for (server, options) in [(&mut first, start), (&mut second, resumed)] {
        let expected: Bson = bson!([{ "$changeStream": options }, { "$match": {} }]);
        assert_eq!(server.command().await.get("pipeline"), Some(&expected));
    }
}

#[tokio::test]
async fn a_stream_is_not_open_while_a_server_defers_it() {
    let server = ScriptedServer::start([
        batch("firstBatch", i64::MAX, Vec::new(), "01"),
        Action::Reply(doc! { "ok": 0, "code": 43 }),
        batch("firstBatch", 7, Vec::new(), "02"),
    ])
    .await;
    let options = ConnectionString::parse(&format!("mongodb://{}", server.address)).expect("valid");
    let start = doc! { "resumeAfter": { "_data": "01" } };
    let mut stream = ChangeStream::new(Client::new(options), ("shop", Some("orders")), start, Vec::new());
    assert_eq!(stream.next_batch().await.expect("opens"), Some(Vec::new()));
    assert_eq!(stream.token(), Some(&doc! { "_data": "02" }));
}

#[tokio::test]
async fn only_some_errors_are_resumable() {
    for (code, labels, expected) in [
        (43, vec![], true),
        (91, vec![], true),
        (24, vec!["ResumableChangeStreamError"], true),
        (286, vec![], false),
        (13, vec![], false),
    ] {
        let refusal = doc! { "ok": 0, "code": code, "errorLabels": labels };
        let server =
            ScriptedServer::start([batch("firstBatch", 7, Vec::new(), "01"), Action::Reply(refusal)]).await;
        let options = ConnectionString::parse(&format!("mongodb://{}", server.address)).expect("valid");
        let mut stream = ChangeStream::new(Client::new(options), ("shop", None), Document::new(), Vec::new());
        assert_eq!(stream.next_batch().await.expect("opens"), Some(Vec::new()));
        assert_eq!(stream.next_batch().await.expect_err("refused").is_resumable(), expected, "{code}");
    }
}
