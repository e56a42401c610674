//! What idle cursors keep of a real store.

use bson::doc;
use server::{Options, Server};
use tokio::net::TcpStream;

use crate::support::{ask, options, parts};

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_cursor_that_pins_too_much_continues_on_a_newer_view() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let options = Options { request_memory: Some(16 << 20), ..options(directory.path()) };
    let server = Server::start(options.resolve().expect("valid options")).await.expect("starts");
    let client = &mut TcpStream::connect(server.address()).await.expect("connects");
    let documents: Vec<_> = (0..400).map(|id| doc! { "_id": id }).collect();
    ask(client, "t", doc! { "insert": "c", "documents": documents }).await;
    // After this flush, the cursor and the next writes share a memtable.
    ask(client, "t", doc! { "compact": "c" }).await;
    let opened = ask(client, "t", doc! { "find": "c", "batchSize": 1 }).await;
    let cursor = opened.get_document("cursor").and_then(|cursor| cursor.get_i64("id")).expect("a cursor");
    ask(client, "t", doc! { "insert": "c", "documents": [{ "_id": -1, "text": "x".repeat(3 << 20) }] }).await;
    ask(
        client,
        "t",
        doc! { "update": "c", "updates": [{ "q": {}, "u": { "$set": { "new": true } }, "multi": true }] },
    )
    .await;
    ask(client, "t", doc! { "compact": "c" }).await;
    for id in 1.. {
        let reply = ask(client, "t", doc! { "getMore": cursor, "collection": "c", "batchSize": 1 }).await;
        let batch =
            parts(reply.get_document("cursor").expect("the view is replaced before the end"), "nextBatch");
        assert_eq!(batch[0].get_i32("_id").ok(), Some(id));
        if batch[0].contains_key("new") {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    server.stop().await.expect("stops");
}
