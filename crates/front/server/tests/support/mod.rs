//! Shared helpers for tests of whole nodes: options for a small node on free ports, and a client for a minimal part of
//! the protocol.

use std::path::Path;
use std::time::{Duration, Instant};

use bson::{Bson, Document, bson, doc};
use server::{Options, Server};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// A node on free ports of this machine, with its data in `data`.
pub(crate) fn options(data: &Path) -> Options {
    Options {
        data: Some(data.to_owned()),
        listen: Some("127.0.0.1:0".to_owned()),
        admin: Some("off".to_owned()),
        cache_bytes: Some(8 << 20),
        disk_reserve_bytes: Some(0),
        ..Options::default()
    }
}

/// Sends one command to `database` and waits for its reply.
pub(crate) async fn ask(stream: &mut TcpStream, database: &str, command: Document) -> Document {
    send(stream, database, command).await;
    reply(stream).await
}

/// Sends one command to `database`.
pub(crate) async fn send(stream: &mut TcpStream, database: &str, mut command: Document) {
    command.insert("$db", database);
    let body = bson::serialize_to_vec(&command).expect("encodes");
    let length = i32::try_from(body.len() + 21).expect("short");
    let mut message = Vec::new();
    for number in [length, 1, 0, 2013, 0] {
        message.extend_from_slice(&number.to_le_bytes());
    }
    message.push(0);
    message.extend_from_slice(&body);
    stream.write_all(&message).await.expect("sends");
}

/// Waits for a reply.
pub(crate) async fn reply(stream: &mut TcpStream) -> Document {
    let length = stream.read_i32_le().await.expect("a reply");
    let mut reply = vec![0; usize::try_from(length).expect("a length") - 4];
    stream.read_exact(&mut reply).await.expect("the whole reply");
    bson::deserialize_from_slice(&reply[17..]).expect("valid BSON")
}

/// The documents of an array.
pub(crate) fn parts<'d>(document: &'d Document, name: &str) -> Vec<&'d Document> {
    document.get_array(name).into_iter().flatten().filter_map(Bson::as_document).collect()
}

/// Repeats a command on `admin` until its reply is as wanted.
pub(crate) async fn await_reply(
    server: &Server,
    command: Document,
    is_wanted: &dyn Fn(&Document) -> bool,
) -> Document {
    let mut client = TcpStream::connect(server.address()).await.expect("connects");
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        let reply = ask(&mut client, "admin", command.clone()).await;
        if is_wanted(&reply) {
            return reply;
        }
        assert!(Instant::now() < deadline, "the last reply to {command} was {reply}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// A read of the collection `c` that takes the cube of each document's `n` in steps.
pub(crate) fn endless_read() -> Document {
    let repeat =
        |inner, _| bson!({ "$reduce": { "input": { "$range": [0, "$n"] }, "initialValue": 0, "in": inner } });
    doc! { "find": "c", "filter": { "$expr": (0..3).fold(bson!("$$this"), repeat) } }
}

/// Stops a node so that another one can open its directory. Requests that it has spawned keep its files open until they notice the stop.
/// Outside of tests, the end of the process closes them.
pub(crate) async fn stop_and_release(server: Server, data: &Path) {
    server.stop().await.expect("stops cleanly");
    let deadline = Instant::now() + Duration::from_secs(60);
    for lock in ["lock", "raft/LOCK"] {
        while std::fs::File::open(data.join(lock)).expect("a lock file").try_lock().is_err() {
            assert!(Instant::now() < deadline, "a task of the stopped node never releases {lock}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}
