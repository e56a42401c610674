//! Requests get a reply, or fail as soon as it is certain that none will come.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::limits::{PEER_MESSAGE_BYTES_MAX, PEER_REQUEST_BYTES_MAX, PEER_REQUEST_BYTES_MIN};
use base::{BootId, Code, Error, LogIndex, Namespace, NodeId, RequestId, ShardId};
use bson::doc;
use document::DocBuf;
use futures::future::join_all;
use replica::{Transport, Urgency};
use router::command::{WriteCommand, WriteStatement};
use router::peer::{Operation, PeerFailure, PeerReply, PeerRequest, Peers, RemoteOperation};
use rpc::NetworkOptions;

use super::support::{LONG, Node, Proxy, append, eventually, identity};

async fn pair() -> (Node, Node) {
    let (one, two) = (Node::start(1).await, Node::start(2).await);
    one.knows([(two.id, two.address.as_str())]);
    one.connected_to(two.id).await;
    (one, two)
}

/// An insert of this many megabytes.
fn insert(megabytes: usize) -> PeerRequest {
    let document = DocBuf::encode(&doc! { "filler": "x".repeat(1024 * 1024) }).expect("encodes");
    let namespace = Namespace::new("a", "b").expect("valid");
    let insert = WriteCommand::new(namespace, vec![WriteStatement::Insert(document); megabytes]);
    PeerRequest::Operation(Box::new(RemoteOperation {
        shard: ShardId(3),
        timeout_ms: None,
        session: None,
        txn_number: None,
        identity: RequestId { boot: BootId(1), sequence: 1 },
        connection: 1,
        found: None,
        behind: None,
        operation: Operation::Write(insert),
        revision: None,
        bypasses_validator: false,
        at: None,
        cutoff: None,
        stamp: None,
        written: None,
        lock_wait_us: None,
        takes_vouch: None,
        wants_ages: None,
    }))
}

fn is_unreachable(answer: &Result<PeerReply, PeerFailure>) -> bool {
    matches!(answer, Err(PeerFailure::Unreachable(_)))
}

fn is_lost(answer: &Result<PeerReply, PeerFailure>) -> bool {
    matches!(answer, Err(PeerFailure::Lost(_)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_request_delays_nothing_else() {
    let (one, two) = pair().await;
    let (network, to) = (one.network.clone(), two.id);
    let slow = tokio::spawn(async move { network.call(to, PeerRequest::CatalogIndex, LONG).await });
    eventually(|| two.service.waiting.load(Ordering::Relaxed) == 1).await;
    for answer in join_all((0..500).map(|_| one.network.call(two.id, PeerRequest::Status, LONG))).await {
        let Ok(PeerReply::Status(status)) = answer else { panic!("{answer:?}") };
        assert_eq!(status, doc! { "node": 2u32, "from": 1u32, "filler": "x" });
    }
    one.network.send(two.id, ShardId(1), vec![append(1, 1)], Urgency::Now);
    eventually(|| two.service.received().len() == 1).await;
    two.service.gate.send_replace(true);
    let answer = slow.await.expect("no panic");
    assert!(matches!(answer, Ok(PeerReply::Index(LogIndex(7)))), "{answer:?}");
}

#[tokio::test]
async fn an_outage_tells_a_stopped_node_from_other_failures() {
    let (one, two) = pair().await;
    assert!(one.network.outage(two.id).is_none());
    // Something listens at this address, but not the expected node.
    let three = NodeId(3);
    one.knows([(three, two.address.as_str())]);
    let outage = || one.network.outage(three).expect("there is no connection");
    eventually(|| outage().reason != "not connected yet").await;
    assert!(!outage().is_refused, "{:?}", outage());
    two.stop().await;
    eventually(|| outage().is_refused).await;
}

#[tokio::test]
async fn refusals_arrive_unchanged() {
    let (one, two) = pair().await;
    let error = Error::new(Code::NOT_WRITABLE_PRIMARY, "not here");
    let expected = PeerFailure::Refused { error, primary: Some(NodeId(9)) };
    // As large as the largest command of a client.
    let answer = one.network.call(two.id, insert(45), LONG).await;
    assert_eq!(answer.expect_err("refused"), expected);
}

#[tokio::test]
async fn a_message_that_is_too_large_is_refused_and_the_connection_stays() {
    let (one, two) = pair().await;
    let megabytes = PEER_MESSAGE_BYTES_MAX / 1024 / 1024;
    let answer = one.network.call(two.id, insert(megabytes), LONG).await;
    assert!(too_large(&answer), "{answer:?}");
    two.service.status_bytes.store(PEER_MESSAGE_BYTES_MAX, Ordering::Relaxed);
    let answer = one.network.call(two.id, PeerRequest::Status, LONG).await;
    assert!(too_large(&answer), "{answer:?}");
    two.service.status_bytes.store(16 * 1024 * 1024, Ordering::Relaxed);
    let answer = one.network.call(two.id, PeerRequest::Status, LONG).await;
    assert!(matches!(answer, Ok(PeerReply::Status(_))), "{answer:?}");
}

fn too_large(answer: &Result<PeerReply, PeerFailure>) -> bool {
    let Err(PeerFailure::Refused { error, .. }) = answer else { return false };
    error.code == Code::BSON_OBJECT_TOO_LARGE
}

#[tokio::test]
async fn a_request_without_a_reply_ends_at_its_timeout_or_panic() {
    let (one, two) = pair().await;
    let answer = one.network.call(two.id, PeerRequest::CatalogIndex, Duration::from_millis(1)).await;
    assert!(is_unreachable(&answer), "{answer:?}");
    let forget = catalog::Command::DropCollection { collection: base::CollectionId(1) };
    let answer = one.network.call(two.id, PeerRequest::CatalogWrite(Box::new(forget)), LONG).await;
    assert!(is_lost(&answer), "{answer:?}");
    let answer = one.network.call(NodeId(77), PeerRequest::Status, LONG).await;
    assert!(is_unreachable(&answer), "{answer:?}");
}

#[tokio::test]
async fn a_slow_request_has_no_timeout_while_its_peer_is_alive() {
    let (one, two) = pair().await;
    let call = one.network.call(two.id, PeerRequest::CatalogIndex, Duration::MAX);
    let dead_after = NetworkOptions::default().dead_after;
    let open = async {
        eventually(|| two.service.waiting.load(Ordering::Relaxed) == 1).await;
        // The peer answers pings during this time.
        tokio::time::sleep(3 * dead_after).await;
        two.service.gate.send_replace(true);
    };
    let (answer, ()) = futures::join!(call, open);
    assert!(answer.is_ok(), "{answer:?}");
}

#[tokio::test]
async fn an_abandoned_request_is_interrupted() {
    let (one, two) = pair().await;
    let mut call = Box::pin(one.network.call(two.id, PeerRequest::ShardIndex(ShardId(1)), LONG));
    let begun = eventually(|| two.service.waiting.load(Ordering::Relaxed) == 1);
    tokio::select! {
        answer = &mut call => panic!("the request is still running: {answer:?}"),
        () = begun => {}
    }
    drop(call);
    eventually(|| two.service.waiting.load(Ordering::Relaxed) == 0).await;
    let answer = one.network.call(two.id, PeerRequest::Status, LONG).await;
    assert!(answer.is_ok(), "the connection still works: {answer:?}");
}

#[tokio::test]
async fn requests_fail_when_their_peer_stops() {
    let (one, two) = pair().await;
    let to = two.id;
    let calls = (0..10).map(|_| one.network.call(to, PeerRequest::CatalogIndex, LONG));
    let stop = async {
        eventually(|| two.service.waiting.load(Ordering::Relaxed) == 10).await;
        two.stop().await;
    };
    let (answers, ()) = futures::join!(join_all(calls), stop);
    assert!(answers.iter().all(is_lost), "{answers:?}");
}

#[tokio::test]
async fn requests_fail_when_their_peer_becomes_silent() {
    let two = Node::start(2).await;
    let proxy = Proxy::start(two.address.clone()).await;
    let options = NetworkOptions::default();
    let one = Node::start_as(identity("blue", 1, 1), "127.0.0.1:0", options).await;
    let address = proxy.address.to_string();
    one.knows([(two.id, address.as_str())]);
    one.connected_to(two.id).await;
    let call = one.network.call(two.id, PeerRequest::CatalogIndex, LONG);
    let cut = async {
        eventually(|| two.service.waiting.load(Ordering::Relaxed) > 0).await;
        proxy.cut();
    };
    let (answer, ()) = futures::join!(call, cut);
    assert!(is_lost(&answer), "{answer:?}");
}

#[tokio::test]
async fn a_node_that_stops_fails_its_own_requests() {
    let (one, two) = pair().await;
    let call = one.network.call(two.id, PeerRequest::CatalogIndex, LONG);
    let stop = async {
        eventually(|| two.service.waiting.load(Ordering::Relaxed) == 1).await;
        one.network.stop();
    };
    let (answer, ()) = futures::join!(call, stop);
    assert!(is_lost(&answer), "{answer:?}");
    one.knows([(two.id, two.address.as_str())]);
    assert!(one.network.health().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_number_of_concurrent_requests_is_limited_and_all_get_replies() {
    let (one, two) = pair().await;
    let at_a_time = PEER_REQUEST_BYTES_MAX / PEER_REQUEST_BYTES_MIN;
    let calls = (0..2 * at_a_time + 10).map(|_| one.network.call(two.id, PeerRequest::CatalogIndex, LONG));
    let open = async {
        eventually(|| two.service.waiting.load(Ordering::Relaxed) == at_a_time).await;
        two.service.gate.send_replace(true);
    };
    let (answers, ()) = futures::join!(join_all(calls), open);
    assert!(answers.iter().all(Result::is_ok));
    assert!(two.service.waiting_max.load(Ordering::Relaxed) <= at_a_time);
}
