//! A whole node in this process: commands over a socket, a clean stop, a restart with the same data, and refusals.

use crate::support::{self, ask, options, send};
use bson::{Bson, Document, bson, doc};
use server::{Failure, Options, Server};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

async fn start(options: &Options) -> Result<Server, Failure> {
    Server::start(options.resolve().expect("valid options")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_writes_survive_a_restart() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let options = options(&directory.path().join("data"));

    let server = start(&options).await.expect("starts");
    let mut stream = TcpStream::connect(server.address()).await.expect("connects");
    let reply =
        ask(&mut stream, "test", doc! { "insert": "c", "documents": [{ "_id": 1, "a": "x" }, { "_id": 2 }] })
            .await;
    assert_eq!(reply, doc! { "n": 2, "ok": 1.0 });
    crate::support::stop_and_release(server, &directory.path().join("data")).await;
    assert_eq!(stream.read(&mut [0; 1]).await.ok(), Some(0), "an idle connection is closed at a stop");

    let server = start(&options).await.expect("starts again");
    let mut stream = TcpStream::connect(server.address()).await.expect("connects");
    let reply = ask(&mut stream, "test", doc! { "find": "c", "filter": { "a": "x" } }).await;
    let batch = reply.get_document("cursor").and_then(|cursor| cursor.get_array("firstBatch"));
    assert_eq!(batch.expect("a cursor"), &vec![bson::bson!({ "_id": 1, "a": "x" })]);
    server.stop().await.expect("stops again");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_its_raft_log_does_not_start() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let data = directory.path().join("data");
    start(&options(&data)).await.expect("starts").stop().await.expect("stops");
    for part in ["raft", "store"] {
        std::fs::remove_dir_all(data.join(part)).expect("removes");
    }
    let failure = start(&options(&data)).await.err().expect("refused").to_string();
    assert!(failure.contains("has no Raft log any more"), "{failure}");
}

#[tokio::test(flavor = "multi_thread")]
async fn below_the_disk_reserve_only_writes_are_refused() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let options = Options { disk_reserve_bytes: Some(u64::MAX), ..options(directory.path()) };
    let server = start(&options).await.expect("starts");
    let mut stream = TcpStream::connect(server.address()).await.expect("connects");
    let refused = loop {
        let reply = ask(&mut stream, "test", doc! { "insert": "c", "documents": [{ "a": 1 }] }).await;
        // The first check of the disk is concurrent with the first commands.
        if reply.get_f64("ok").ok() == Some(0.0) {
            break reply;
        }
    };
    assert_eq!(refused.get_i32("code").ok(), Some(14_031));
    assert!(refused.get_str("errmsg").expect("a sentence").contains("reserve"), "{refused}");
    assert_eq!(ask(&mut stream, "test", doc! { "find": "c" }).await.get_f64("ok").ok(), Some(1.0));
    server.stop().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_node_at_a_time_can_use_a_data_directory() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let options = options(directory.path());
    let server = start(&options).await.expect("starts");
    let failure = start(&options).await.err().expect("the directory is in use");
    assert!(matches!(&failure, Failure::Storage(fault) if fault.message.contains("in use")), "{failure}");
    server.stop().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_names_a_port_that_is_in_use() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let taken = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("binds");
    let address = taken.local_addr().expect("an address").to_string();
    let options = Options { listen: Some(address.clone()), ..options(directory.path()) };
    let failure = start(&options).await.err().expect("the port is taken");
    assert!(failure.to_string().contains(&address), "{failure}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_port_file_is_written_when_the_node_accepts_connections() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let port_file = directory.path().join("port");
    let options = Options { port_file: Some(port_file.clone()), ..options(&directory.path().join("data")) };
    let server = start(&options).await.expect("starts");
    let written = std::fs::read_to_string(&port_file).expect("written");
    assert_eq!(written, format!("{}\n", server.address().port()));
    server.stop().await.expect("stops");
}

/// An expression that takes hours for any document.
fn endless() -> Bson {
    let many = bson!({ "$range": [0, 200_000] });
    bson!({ "$size": { "$filter": { "input": many.clone(), "cond": { "$in": ["$$this", many] } } } })
}

/// Commands that take hours on a collection `c` with a document whose `_id` is 1.
fn endless_commands() -> Vec<Document> {
    let condition = doc! { "$expr": { "$eq": [endless(), 1] } };
    let stages = vec![doc! { "$set": { "a": endless() } }];
    vec![
        doc! { "aggregate": "c", "pipeline": [{ "$project": { "a": endless() } }], "cursor": {} },
        doc! { "find": "c", "filter": condition.clone() },
        doc! { "find": "c", "projection": { "a": endless() } },
        doc! { "find": "c", "let": { "a": endless() } },
        doc! { "count": "c", "query": condition.clone() },
        doc! { "distinct": "c", "key": "a", "query": condition.clone() },
        doc! { "explain": { "find": "c", "filter": condition.clone() } },
        doc! { "update": "c", "updates": [{ "q": { "_id": 1 }, "u": stages.clone() }] },
        doc! { "update": "c", "updates": [{ "q": { "_id": 2 }, "u": stages.clone(), "upsert": true }] },
        doc! { "delete": "c", "deletes": [{ "q": condition, "limit": 1 }] },
        doc! { "findAndModify": "c", "query": { "_id": 1 }, "update": stages },
    ]
}

/// A node whose runtime has a single thread, so that blocking it would block all connections.
async fn node_with_a_document(directory: &tempfile::TempDir) -> (Server, TcpStream) {
    let server = start(&options(directory.path())).await.expect("starts");
    let mut client = TcpStream::connect(server.address()).await.expect("connects");
    let reply = ask(&mut client, "test", doc! { "insert": "c", "documents": [{ "_id": 1 }] }).await;
    assert_eq!(reply.get_f64("ok").ok(), Some(1.0), "{reply}");
    (server, client)
}

async fn connect(server: &Server) -> TcpStream {
    TcpStream::connect(server.address()).await.expect("connects")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn commands_that_would_take_hours_end_at_their_deadline_and_do_not_delay_others() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (server, mut client) = node_with_a_document(&directory).await;
    let mut waiting = Vec::new();
    for command in endless_commands() {
        let mut stream = connect(&server).await;
        let mut limited = command.clone();
        limited.insert("maxTimeMS", 500);
        send(&mut stream, "test", limited).await;
        waiting.push((command, stream));
    }
    let others = [
        doc! { "ping": 1 },
        doc! { "find": "c", "filter": { "_id": 1 } },
        doc! { "insert": "c", "documents": [{ "b": 1 }] },
        doc! { "update": "c", "updates": [{ "q": { "_id": 1 }, "u": { "$inc": { "n": 1 } } }] },
        doc! { "aggregate": "c", "pipeline": [{ "$count": "n" }], "cursor": {} },
    ];
    for command in others {
        let reply = ask(&mut client, "test", command).await;
        assert_eq!(reply.get_f64("ok").ok(), Some(1.0), "{reply}");
    }
    for (command, mut stream) in waiting {
        let reply = support::reply(&mut stream).await;
        assert_eq!(reply.get_i32("code").ok(), Some(50), "{command}: {reply}");
    }
    server.stop().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_read_ends_when_its_client_disconnects_and_a_write_at_its_deadline() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (server, mut client) = node_with_a_document(&directory).await;
    for mut command in endless_commands() {
        if ["update", "delete", "findAndModify"]
            .iter()
            .any(|name| command.keys().next().is_some_and(|first| first == name))
        {
            command.insert("maxTimeMS", 300);
        }
        send(&mut connect(&server).await, "test", command).await;
    }
    // The connection is counted until its command has ended.
    loop {
        let status = ask(&mut client, "admin", doc! { "serverStatus": 1 }).await;
        let connections = status.get_document("connections").expect("they are counted");
        if connections.get_i32("current").ok() == Some(1) {
            break;
        }
        tokio::task::yield_now().await;
    }
    server.stop().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_command_ends_when_its_session_is_killed() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (server, mut client) = node_with_a_document(&directory).await;
    let id = bson::Binary { subtype: bson::spec::BinarySubtype::Uuid, bytes: vec![7; 16] };
    let session = doc! { "id": id };
    let mut stream = connect(&server).await;
    let command =
        doc! { "find": "c", "filter": { "$expr": { "$eq": [endless(), 1] } }, "lsid": session.clone() };
    send(&mut stream, "test", command).await;
    let reply = loop {
        // The command may not have started yet.
        ask(&mut client, "admin", doc! { "killSessions": [session.clone()] }).await;
        let soon = std::time::Duration::from_millis(20);
        if let Ok(reply) = tokio::time::timeout(soon, support::reply(&mut stream)).await {
            break reply;
        }
    };
    assert_eq!(reply.get_i32("code").ok(), Some(11_601), "{reply}");
    server.stop().await.expect("stops");
}
