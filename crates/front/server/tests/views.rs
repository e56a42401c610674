//! What idle cursors keep of a real store.

use bson::doc;
use server::{Options, Server};
use tokio::net::TcpStream;

use crate::support::{ask, options, parts};

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_cursor_that_pins_too_much_keeps_its_view() {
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
    for ids in [1..100, 100..200, 200..300, 300..400] {
        // The node looks at what is pinned four times a second.
        tokio::time::sleep(std::time::Duration::from_millis(300)).await;
        let reply =
            ask(client, "t", doc! { "getMore": cursor, "collection": "c", "batchSize": ids.end - ids.start })
                .await;
        let batch = parts(reply.get_document("cursor").expect("continues"), "nextBatch");
        assert_eq!(
            Vec::from_iter(batch.iter().map(ToString::to_string)),
            Vec::from_iter(ids.map(|id: i32| doc! { "_id": id }.to_string()))
        );
    }
    server.stop().await.expect("stops");
}
