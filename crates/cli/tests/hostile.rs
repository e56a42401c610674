//! What one client does must not hurt another one: real `psdb` processes with clients that misbehave.
//!
//! The clients speak the wire protocol directly, because no driver would do this. The tests check which operations of
//! others succeed, and what is left of the misbehaving ones. They never measure time.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use bson::{Bson, Document, bson, doc};

use crate::process::NodeProcess;

/// The opcode OP_MSG.
const OP_MSG: i32 = 2013;
/// The flag of a request that expects no reply.
const MORE_TO_COME: i32 = 2;
/// CPU ticks in a second.
const TICKS: u64 = 100;

/// A connection without a driver.
struct RawClient(TcpStream);

impl RawClient {
    fn connect(node: &NodeProcess) -> RawClient {
        let uri = node.uri();
        let address = uri.strip_prefix("mongodb://").expect("a connection string");
        RawClient(TcpStream::connect(address).expect("the node accepts connections"))
    }

    fn send(&mut self, command: &Document) {
        self.send_with_flags(0, command);
    }

    fn send_with_flags(&mut self, flags: i32, command: &Document) {
        let body = command.to_vec().expect("encodes");
        let length = i32::try_from(21 + body.len()).expect("a small command");
        let header = [length, 1, 0, OP_MSG, flags].map(i32::to_le_bytes).concat();
        self.0.write_all(&[&header[..], &[0], &body].concat()).expect("sends");
    }

    /// The next reply. `None` if the node has closed the connection.
    fn receive(&mut self) -> Option<Document> {
        let mut header = [0; 16];
        self.0.read_exact(&mut header).ok()?;
        let length = i32::from_le_bytes(header[..4].try_into().expect("four bytes"));
        let mut rest = vec![0; usize::try_from(length).expect("positive") - header.len()];
        self.0.read_exact(&mut rest).ok()?;
        Some(bson::deserialize_from_slice(&rest[5..]).expect("valid BSON"))
    }

    fn ask(&mut self, command: &Document) -> Document {
        self.send(command);
        self.receive().expect("a reply")
    }

    /// Sends the header and the first bytes of a message of 40 MB.
    fn send_half(&mut self, bytes: usize) {
        let header = [40_000_000, 1, 0, OP_MSG].map(i32::to_le_bytes).concat();
        self.0.write_all(&[header, vec![0; bytes]].concat()).expect("sends");
    }
}

/// Repeats a check until it succeeds.
fn eventually(mut is_true: impl FnMut() -> bool) {
    while !is_true() {
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// An aggregation that would take years.
fn endless() -> Document {
    let loops = (0..5).fold(
        Bson::Int32(1),
        |inner, _| bson!({ "$size": { "$map": { "input": { "$range": [0, 10_000] }, "in": inner } } }),
    );
    doc! { "aggregate": "one", "pipeline": [{ "$project": { "n": loops } }], "cursor": {}, "$db": "test" }
}

fn running(client: &mut RawClient) -> Vec<Bson> {
    let reply = client.ask(&doc! { "currentOp": 1, "ns": "test.one", "$db": "admin" });
    reply.get_array("inprog").expect("a list").clone()
}

/// The memory that clients have reserved, in MiB.
fn reserved(client: &mut RawClient) -> i64 {
    let status = client.ask(&doc! { "serverStatus": 1, "$db": "admin" });
    status.get_document("mem").and_then(|memory| memory.get_i64("requests")).expect("a number")
}

fn connections(client: &mut RawClient) -> usize {
    let reply = client.ask(&doc! { "currentOp": 1, "$all": true, "$db": "admin" });
    reply.get_array("inprog").expect("a list").len()
}

fn cpu_ticks(node: &NodeProcess) -> u64 {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", node.pid())).expect("the node runs");
    let (_, fields) = stat.rsplit_once(')').expect("the name of the program");
    fields.split_whitespace().skip(11).take(2).map(|ticks| ticks.parse::<u64>().expect("a number")).sum()
}

#[test]
fn absurd_queries_end_when_they_are_killed_or_their_clients_leave() {
    let node = NodeProcess::start(&[]);
    let mut other = RawClient::connect(&node);
    other.ask(&doc! { "insert": "one", "documents": [{ "_id": 1 }], "$db": "test" });
    let mut killed: Vec<RawClient> = (0..2).map(|_| RawClient::connect(&node)).collect();
    let mut leaving: Vec<RawClient> = (0..3).map(|_| RawClient::connect(&node)).collect();
    killed.iter_mut().chain(&mut leaving).for_each(|client| client.send(&endless()));
    // This client has sent further requests before it leaves.
    let ahead = doc! { "ping": 1, "text": "x".repeat(200_000), "$db": "test" };
    leaving.iter_mut().take(1).for_each(|client| client.send(&ahead));
    eventually(|| running(&mut other).len() == 5);
    for number in 0..100 {
        let reply = other.ask(&doc! { "insert": "more", "documents": [{ "_id": number }], "$db": "test" });
        assert_eq!(reply.get_i32("n").ok(), Some(1));
    }

    drop(leaving);
    eventually(|| running(&mut other).len() == 2);
    for operation in running(&mut other) {
        let id = operation.as_document().and_then(|operation| operation.get("opid")).expect("an id").clone();
        assert_eq!(other.ask(&doc! { "killOp": 1, "op": id, "$db": "admin" }).get_f64("ok").ok(), Some(1.0));
    }
    for mut client in killed {
        assert_eq!(client.receive().expect("a reply").get_i32("code").ok(), Some(11_601), "Interrupted");
    }
    eventually(|| running(&mut other).is_empty());
    let before = cpu_ticks(&node);
    std::thread::sleep(Duration::from_secs(1));
    assert!(cpu_ticks(&node) - before < TICKS / 2, "nothing goes on");
}

#[test]
fn unacknowledged_writes_get_no_reply_and_are_executed_after_their_client_has_left() {
    let node = NodeProcess::start(&[]);
    let (mut leaving, mut other) = (RawClient::connect(&node), RawClient::connect(&node));
    let insert = |document: Document| doc! { "insert": "one", "documents": [document], "$db": "test" };
    let too_deep = (0..250).fold(doc! {}, |inner, _| doc! { "a": inner });
    leaving.send_with_flags(MORE_TO_COME, &insert(too_deep));
    assert_eq!(leaving.ask(&insert(doc! { "_id": -1 })).get_i32("n").ok(), Some(1));
    // Neither a read that is cancelled nor a reply that cannot be sent ends the writes behind it.
    leaving.send(&endless());
    leaving.send(&insert(doc! { "_id": -2 }));
    (0..100).for_each(|number| leaving.send_with_flags(MORE_TO_COME, &insert(doc! { "_id": number })));
    drop(leaving);
    eventually(|| connections(&mut other) == 1);
    let found = other.ask(&doc! { "distinct": "one", "key": "_id", "$db": "test" });
    assert_eq!(found.get_array("values").expect("a list").len(), 102);
}

#[test]
fn a_write_without_its_client_keeps_its_connection_until_it_is_killed() {
    let node = NodeProcess::start(&[]);
    let mut other = RawClient::connect(&node);
    other.ask(&doc! { "insert": "one", "documents": [{ "_id": 1 }], "$db": "test" });
    let statement = doc! { "q": {}, "u": endless().get("pipeline"), "multi": true };
    let session = doc! { "id": bson::Uuid::from_bytes([7; 16]) };
    let update = doc! { "update": "one", "updates": [statement], "lsid": &session, "$db": "test" };
    let mut leaving = [RawClient::connect(&node), RawClient::connect(&node)];
    leaving[0].send(&update);
    leaving[1].send(&endless());
    eventually(|| running(&mut other).len() == 2);
    drop(leaving);
    other.ask(&doc! { "endSessions": [session], "$db": "admin" });
    eventually(|| connections(&mut other) <= 2);
    let left = running(&mut other);
    let write = left.first().and_then(Bson::as_document).expect("the write goes on");
    assert_eq!(write.get_str("op").ok(), Some("update"));
    other.ask(&doc! { "killOp": 1, "op": write.get("opid"), "$db": "admin" });
    eventually(|| connections(&mut other) == 1);

    let mut limited = update;
    limited.insert("maxTimeMS", 100);
    let mut half_closed = RawClient::connect(&node);
    half_closed.send(&limited);
    half_closed.0.shutdown(std::net::Shutdown::Write).expect("is connected");
    assert_eq!(half_closed.receive().expect("a reply").get_i32("code").ok(), Some(50), "MaxTimeMSExpired");
}

#[test]
fn half_sent_messages_leave_memory_for_others_and_return_theirs() {
    let node = NodeProcess::start(&["--request-memory", "67108864"]);
    let mut other = RawClient::connect(&node);
    let mut half: Vec<RawClient> = (0..15).map(|_| RawClient::connect(&node)).collect();
    half.iter_mut().for_each(|client| client.send_half(2_000_000));
    eventually(|| reserved(&mut other) >= 30);
    for number in 0..50 {
        let document = doc! { "_id": number, "text": "x".repeat(1_000_000) };
        let reply = other.ask(&doc! { "insert": "one", "documents": [document], "$db": "test" });
        assert_eq!(reply.get_i32("n").ok(), Some(1));
    }
    assert!(reserved(&mut other) <= 64);
    drop(half);
    eventually(|| reserved(&mut other) == 0);
}

#[test]
fn clients_that_never_read_their_replies_leave_memory_for_others() {
    let node = NodeProcess::start(&["--request-memory", "67108864"]);
    let mut other = RawClient::connect(&node);
    for number in 0..15 {
        let document = doc! { "_id": number, "text": "x".repeat(1_000_000) };
        other.ask(&doc! { "insert": "one", "documents": [document], "$db": "test" });
    }
    // With a cursor, so small a budget would cut the batch, and the cursors would outlive their clients.
    let find = doc! { "find": "one", "batchSize": 15, "singleBatch": true, "$db": "test" };
    let mut deaf: Vec<RawClient> = (0..20).map(|_| RawClient::connect(&node)).collect();
    deaf.iter_mut().for_each(|client| client.send(&find));
    eventually(|| reserved(&mut other) >= 15);
    for number in 0..100 {
        let read = doc! { "find": "one", "filter": { "_id": number % 15 }, "$db": "test" };
        assert_eq!(other.ask(&read).get_f64("ok").ok(), Some(1.0));
    }
    drop(deaf);
    eventually(|| reserved(&mut other) == 0);
    assert_eq!(other.ask(&find).get_f64("ok").ok(), Some(1.0));
}

#[test]
fn connections_beyond_the_limit_get_a_message() {
    let node = NodeProcess::start(&["--max-connections", "3"]);
    let ping = doc! { "ping": 1, "$db": "admin" };
    let mut served: Vec<RawClient> = (0..3).map(|_| RawClient::connect(&node)).collect();
    served.iter_mut().for_each(|client| assert_eq!(client.ask(&ping).get_f64("ok").ok(), Some(1.0)));
    let mut refused = RawClient::connect(&node);
    let reply = refused.ask(&ping);
    assert!(reply.get_str("errmsg").is_ok_and(|message| message.contains("--max-connections")), "{reply}");
    assert!(refused.receive().is_none(), "the connection was closed");
    served.pop();
    eventually(|| {
        let mut client = RawClient::connect(&node);
        client.ask(&ping).get_f64("ok").is_ok_and(|ok| ok == 1.0)
    });
}

/// Comparing all pairs of these names would take minutes.
#[test]
fn definitions_with_very_many_names_are_refused() {
    let node = NodeProcess::start(&[]);
    let list = |item: &str| {
        let items: Vec<String> = (0..30_000).map(|number| item.replace('#', &number.to_string())).collect();
        items.join(",")
    };
    for (command, error) in [
        (format!("createIndexes: 'c', indexes: [{}]", list("{key: {f#: 1}, name: 'f#'}")), "test.c: 65"),
        (format!("createIndexes: 'c', indexes: [{{name: 'a', key: {{{}}}}}]", list("f#: 1")), "at most 32"),
        (format!("dropIndexes: 'c', index: [{}]", list("'f#'")), "IndexNotFound"),
        (format!("createRole: 'r', privileges: [], roles: [{}]", list("'f#'")), "RoleNotFound"),
    ] {
        let output = node.shell(&[], &format!("db.runCommand({{{command}}})\n"));
        assert!(output.stderr.contains(error), "{}", output.stderr);
    }
    node.stop();
}
