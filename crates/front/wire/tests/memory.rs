//! A connection without memory for a message, and what `currentOp` shows of a connection.

use base::MemoryBudget;
use bson::{Bson, Document, doc};
use router::{ClientOperations, ClientRequest};
use wire::Settings;

use crate::support::client::Client;
use crate::support::messages::{frame, op_msg};
use crate::support::server::TestServer;

#[test]
fn a_message_without_memory_is_refused_and_the_connection_goes_on() {
    let memory = MemoryBudget::new(0);
    let server = TestServer::start(Settings { memory, ..Settings::default() });
    let large = doc! { "insert": "c", "documents": [{ "text": "x".repeat(1_000_000) }], "$db": "test" };
    let replies = server.runtime.block_on(async {
        // The message is refused after it has waited for memory.
        tokio::time::pause();
        let mut client = Client::connect(server.address).await.expect("connects");
        client.send(&frame(1, 2013, &op_msg(0, &large, &[]))).await.expect("sends");
        let refused = client.receive().await.expect("a reply");
        client
            .send(&frame(2, 2013, &op_msg(0, &doc! { "ping": 1, "$db": "test" }, &[])))
            .await
            .expect("sends");
        [refused, client.receive().await.expect("a reply")]
    });
    assert_eq!(replies.each_ref().map(|reply| reply.response_to), [1, 2]);
    assert_eq!(replies[0].body.get_i32("code").ok(), Some(146));
    assert_eq!(replies[1].body.get_f64("ok").ok(), Some(1.0));
    assert_eq!(memory.reserved(), 0);
}

#[test]
fn a_running_command_is_listed_and_an_idle_connection_only_on_request() {
    let server = TestServer::start(Settings::default());
    server.runtime.block_on(async {
        let mut client = Client::connect(server.address).await.expect("connects");
        let hello = |more: Document| {
            let mut hello = doc! { "hello": 1, "$db": "admin" };
            hello.extend(more);
            frame(1, 2013, &op_msg(0, &hello, &[]))
        };
        client.send(&hello(doc! {})).await.expect("sends");
        let reply = client.receive().await.expect("a reply");
        let list = |idle| server.state.execute(base::NodeId(3), &ClientRequest::List { idle });
        assert!(list(false).is_empty());
        assert_eq!(list(true).len(), 1);

        let version = reply.body.get("topologyVersion").cloned().expect("there");
        client
            .send(&hello(doc! { "topologyVersion": version, "maxAwaitTimeMS": 600_000 }))
            .await
            .expect("sends");
        let operation = loop {
            match list(false).pop() {
                Some(operation) => break operation,
                None => tokio::task::yield_now().await,
            }
        };
        let id = operation.get_str("opid").expect("an id");
        assert!(id.starts_with("n3:"), "{id}");
        assert_eq!(operation.get_str("ns").ok(), Some("admin.$cmd"));
        assert_eq!(operation.get("active"), Some(&Bson::Boolean(true)));
        assert!(operation.get_document("command").is_ok_and(|command| command.contains_key("hello")));
    });
}
