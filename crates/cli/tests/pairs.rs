//! Two nodes without a witness: a majority is both disks, until an operator gives one node up.

use std::time::Duration;

use bson::{Document, doc};
use client::{Client, ConnectionString};

use crate::process::{NodeFiles, NodeProcess};
use crate::recover::{ask, join, until};

/// The first node has a collection from before the second one has joined.
fn two_nodes() -> [NodeProcess; 2] {
    let first = NodeProcess::start(&[]);
    first.ok(&["insert", "shop.orders", "{_id: 0}"]);
    let second = join(&first, &NodeFiles::new());
    until("the second copies", || first.ok(&["status"]).contains("a write waits for both"));
    [first, second]
}

/// The message of the error, be it one of the write concern or of the command.
async fn error_of(node: &NodeProcess, command: Document) -> String {
    match ask(node, command).await {
        Ok(reply) => reply.get_document("writeConcernError").map(ToString::to_string).unwrap_or_default(),
        Err(error) => error.to_string(),
    }
}

#[tokio::test]
async fn only_w_1_or_an_operator_settles_for_one_disk() {
    let [first, second] = two_nodes();
    second.kill();
    for (collection, id) in [("orders", 1), ("new", 1)] {
        let insert = doc! { "insert": collection, "documents": [{ "_id": id }], "writeConcern": { "w": 1 } };
        assert_eq!(error_of(&first, insert).await, "");
    }
    let concern = doc! { "wtimeout": 200 };
    for command in [
        doc! { "insert": "orders", "documents": [{}], "writeConcern": &concern },
        doc! { "insert": "new", "documents": [{}], "writeConcern": { "w": 2, "wtimeout": 200 } },
        doc! { "findAndModify": "orders", "update": { "$inc": { "n": 1 } }, "writeConcern": &concern },
        doc! { "aggregate": "orders", "pipeline": [{ "$out": "copy" }], "cursor": {}, "writeConcern": &concern },
        doc! { "createIndexes": "orders", "indexes": [{ "key": { "n": 1 }, "name": "n" }], "writeConcern": &concern },
        doc! { "createRole": "clerk", "privileges": [], "roles": [], "writeConcern": &concern },
        doc! { "create": "empty", "writeConcern": &concern },
        doc! { "delete": "orders", "deletes": [{ "q": { "_id": 1 }, "limit": 1 }], "maxTimeMS": 2_000 },
        doc! { "find": "orders", "readConcern": { "level": "majority" }, "maxTimeMS": 1_000 },
        doc! { "drop": "copy", "writeConcern": &concern },
        doc! { "find": "copy", "readConcern": { "level": "majority" }, "maxTimeMS": 1_000 },
    ] {
        let error = error_of(&first, command.clone()).await;
        for advice in ["psdb node remove n2 --yes", "psdb node invite --witness"] {
            assert!(error.contains(advice), "{command}: {error}");
        }
    }
    for statement in ["insertOne({})", "findOne({})"] {
        let commit = format!(
            "const s = db.getMongo().startSession(); s.startTransaction({{writeConcern: {{w: 'majority', wtimeout: 200}}}}); \
             s.getDatabase('shop').orders.{statement}; s.commitTransaction()"
        );
        let committed = first.shell(&["--eval", &commit], "");
        assert!(
            committed.code != 0 && committed.stderr.contains("psdb node remove n2"),
            "{}",
            committed.stderr
        );
    }
    assert_eq!(first.ok(&["count", "shop.new"]), "2\n", "a plain read goes on");

    let unasked = first.run(&["node", "remove", "n2"], "");
    assert!(unasked.code == 1 && unasked.stderr.contains("by 1 instead of 2 disks"), "{}", unasked.stderr);
    first.ok(&["node", "remove", "n2", "--yes"]);
    first.ok(&["insert", "shop.orders", "{}"]);
}

#[tokio::test]
async fn a_write_still_waits_when_its_collection_is_renamed_or_dropped() {
    let [first, second] = two_nodes();
    second.kill();
    for (collection, id, change) in [
        (
            "orders",
            1,
            "db.getSiblingDB('admin').runCommand({renameCollection: 'shop.orders', to: 'shop.old', writeConcern: {w: 1}})",
        ),
        ("old", 2, "db.getSiblingDB('shop').runCommand({drop: 'old', writeConcern: {w: 1}})"),
    ] {
        let insert = doc! { "insert": collection, "documents": [{ "_id": id }] };
        let mut write = std::pin::pin!(error_of(&first, insert));
        let mut waits = async || tokio::time::timeout(Duration::from_millis(500), &mut write).await.is_err();
        while first.ok(&["count", &format!("shop.{collection}")]) != format!("{}\n", id + 1) {
            assert!(waits().await, "one disk has the write");
        }
        let changed = first.shell(&["--eval", change], "");
        assert_eq!(changed.code, 0, "{}", changed.stderr);
        assert!(waits().await, "{change} has ended the wait");
    }
}

#[tokio::test]
async fn a_majority_read_fails_if_a_collection_that_it_has_joined_is_dropped() {
    let [first, second] = two_nodes();
    first.ok(&["insert", "shop.items", "{_id: 0}"]);
    first.ok(&["insert", "shop.orders", "{_id: 1}"]);
    second.kill();
    let insert = doc! { "insert": "items", "documents": [{ "_id": 1 }], "writeConcern": { "w": 1 } };
    assert_eq!(error_of(&first, insert).await, "");
    let stage = doc! { "$lookup": { "from": "items", "pipeline": [], "as": "items" } };
    let join = doc! { "aggregate": "orders", "pipeline": [stage], "cursor": {}, "readConcern": { "level": "majority" } };
    let mut read = std::pin::pin!(ask(&first, join));
    assert!(tokio::time::timeout(Duration::from_secs(1), &mut read).await.is_err(), "one disk has the write");
    assert_eq!(error_of(&first, doc! { "drop": "items", "writeConcern": { "w": 1 } }).await, "");
    // A read that is repeated, or has begun late, finds no items.
    if let Ok(reply) = read.await {
        assert!(reply.to_string().contains(r#""items": []"#), "{reply}");
    }
}

#[tokio::test]
async fn a_stream_gets_an_event_when_both_disks_have_it() {
    let [first, second] = two_nodes();
    let client = Client::new(ConnectionString::parse(&first.uri()).expect("a connection string"));
    let watch = doc! { "aggregate": "orders", "pipeline": [{ "$changeStream": {} }], "cursor": {} };
    let mut stream = client.open_cursor("shop", watch).await.expect("opened");
    let files = second.stop();
    let insert = doc! { "insert": "orders", "documents": [{ "_id": 1 }], "writeConcern": { "w": 1 } };
    assert_eq!(error_of(&first, insert).await, "");
    let mut event = std::pin::pin!(stream.next_raw());
    assert!(
        tokio::time::timeout(Duration::from_secs(1), &mut event).await.is_err(),
        "one disk has the write"
    );
    let _second = join(&first, &files);
    let event = event.await.expect("no error").expect("an event").to_document();
    assert_eq!(event.get_document("documentKey").ok(), Some(&doc! { "_id": 1 }));
}
