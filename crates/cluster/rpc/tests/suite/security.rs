//! Who gets an answer on the port for other nodes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{SystemTime, UNIX_EPOCH};

use base::{Code, NodeId};
use router::peer::{PeerFailure, PeerReply, PeerRequest, Peers};
use rpc::{MemberSecurity, NetworkOptions, Security, greet};
use tls::{Authority, Expected, NodeTls, node_name};
use tokio::task::JoinHandle;

use super::support::{LONG, NOW_MS, Node, clock, eventually, identity, patient, without_certificate};

fn now_s() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
    i64::try_from(since.as_secs()).expect("a small number")
}

fn authority() -> Authority {
    Authority::new("blue", now_s()).expect("an authority")
}

/// Gives a node a new certificate for the id `node`, signed by the last of the authorities that it trusts.
fn certify(security: &Security, trusted: &[&Authority], node: u32) {
    let issuer = trusted.last().expect("an authority");
    let credential = issuer.credential(vec![node_name("blue", NodeId(node))], now_s()).expect("issued");
    let trusted: Vec<_> = trusted.iter().map(|authority| authority.certificate.clone()).collect();
    security.tls().set(&credential, &trusted).expect("valid");
}

/// All nodes have certificates, and these have left the cluster.
fn without(removed: &[u32]) -> MemberSecurity {
    MemberSecurity { is_tls_only: true, removed: removed.iter().copied().map(NodeId).collect() }
}

/// The node `node`, with a certificate for the id `named`.
async fn certified(authority: &Authority, node: u32, named: u32) -> Node {
    let security = Arc::new(Security::new(NodeTls::new(None, now_s()).expect("a key")));
    certify(&security, &[authority], named);
    security.set_members(without(&[]));
    start(node, patient(), security).await
}

async fn start(node: u32, options: NetworkOptions, security: Arc<Security>) -> Node {
    let identity = identity("blue", node, u64::from(node));
    Node::start_with(identity, "127.0.0.1:0", options, clock(NOW_MS), security).await
}

async fn ask(from: &Node, to: NodeId) {
    let reply = from.network.call(to, PeerRequest::Status, LONG).await;
    assert!(matches!(reply, Ok(PeerReply::Status(_))), "{reply:?}");
}

/// Sends a request that waits until the gate of the other node is open.
async fn waiting_request(from: &Node, to: &Node) -> JoinHandle<Result<PeerReply, PeerFailure>> {
    let (network, id) = (from.network.clone(), to.id);
    let waiting = tokio::spawn(async move { network.call(id, PeerRequest::CatalogIndex, LONG).await });
    eventually(|| to.service.waiting.load(Ordering::Relaxed) == 1).await;
    waiting
}

/// Waits until a node has tried to connect and was refused for a reason that contains `words`.
async fn refused(from: &Node, to: NodeId, words: &str) {
    let says = |reason: String| reason != "not connected yet" && reason.contains(words);
    eventually(|| from.network.health().remove(&to).and_then(|health| health.reason).is_some_and(says)).await;
}

#[tokio::test]
async fn a_certificate_is_renewed_and_its_authority_replaced_while_requests_run() {
    let old = authority();
    let (one, two) = (certified(&old, 1, 1).await, certified(&old, 2, 2).await);
    one.knows([(two.id, two.address.as_str())]);
    one.connected_to(two.id).await;
    let waiting = waiting_request(&one, &two).await;
    let new = old.successor("blue", now_s()).expect("a successor");
    certify(&two.security, &[&old, &new], 2);
    ask(&one, two.id).await;
    two.service.gate.send_replace(true);
    waiting.await.expect("no panic").expect("the old connection is still open");

    // A new connection. Node 1 does not know the new authority yet, but the old one endorses it.
    one.knows([]);
    one.knows([(two.id, two.address.as_str())]);
    one.connected_to(two.id).await;
    ask(&one, two.id).await;
}

#[tokio::test]
async fn without_a_certificate_a_caller_can_only_greet_and_join() {
    let member = certified(&authority(), 1, 1).await;
    greet(&member.address, &without_certificate(), LONG).await.expect("it answers");
    let plain = Node::start(2).await;
    plain.knows([(member.id, member.address.as_str())]);
    let stranger = certified(&authority(), 3, 3).await;
    stranger.knows([(member.id, member.address.as_str())]);
    for other in [plain, stranger] {
        refused(&other, member.id, "").await;
    }
    assert!(member.service.received().is_empty());
}

#[tokio::test]
async fn only_the_certificate_of_a_node_can_ask_for_its_replacement() {
    let authority = authority();
    let (member, two) = (certified(&authority, 1, 1).await, certified(&authority, 2, 2).await);
    let ask = async |security: &Arc<Security>, expected: Expected, former: u32| {
        let request = super::members::request(None);
        format!(
            "{:?}",
            rpc::replace(&member.address, security, expected, NodeId(former), request, LONG).await
        )
    };
    let expected = Expected::Node(node_name("blue", member.id));
    let reaches_service = ask(&two.security, expected.clone(), 2).await;
    assert!(reaches_service.contains("cannot replace node #2"), "{reaches_service}");
    for refused in
        [ask(&two.security, expected, 3).await, ask(&without_certificate(), Expected::Anyone, 3).await]
    {
        assert!(refused.contains("the certificate is not that of node #3"), "{refused}");
    }
}

#[tokio::test]
async fn a_node_cannot_pass_for_another_one() {
    let authority = authority();
    let member = certified(&authority, 1, 1).await;
    let impostor = certified(&authority, 2, 3).await;
    impostor.knows([(member.id, member.address.as_str())]);
    refused(&impostor, member.id, "the certificate is not that of node #2").await;
}

#[tokio::test]
async fn a_removed_node_gets_no_answer_any_more() {
    let authority = authority();
    let member = certified(&authority, 1, 1).await;
    let other = certified(&authority, 2, 2).await;
    other.knows([(member.id, member.address.as_str())]);
    other.connected_to(member.id).await;
    ask(&other, member.id).await;
    member.security.set_members(without(&[2]));
    refused(&other, member.id, "node #2 was removed from the cluster").await;
    // Its clients are told at once to go to another node.
    let reply = other.network.call(member.id, PeerRequest::Status, LONG).await;
    let code = |failure| match failure {
        PeerFailure::Refused { error, .. } => Some(error.code),
        _ => None,
    };
    assert_eq!(reply.err().and_then(code), Some(Code::SHUTDOWN_IN_PROGRESS));
}

#[tokio::test]
async fn a_cluster_without_certificates_changes_over_node_by_node() {
    let authority = authority();
    let (one, two) = (Node::start(1).await, Node::start(2).await);
    one.knows([(two.id, two.address.as_str())]);
    two.knows([(one.id, one.address.as_str())]);
    ask(&one, two.id).await;

    // Node 1 has a certificate, and node 2 is still a program that knows none.
    certify(&one.security, &[&authority], 1);
    ask(&one, two.id).await;
    ask(&two, one.id).await;

    certify(&two.security, &[&authority], 2);
    let waiting = [waiting_request(&one, &two).await, waiting_request(&two, &one).await];
    for node in [&one, &two] {
        node.security.set_members(without(&[]));
    }
    for old in waiting {
        let lost = old.await.expect("no panic");
        assert!(matches!(lost, Err(PeerFailure::Lost(_))), "the connection without TLS ends: {lost:?}");
    }
    for (from, to) in [(&one, &two), (&two, &one)] {
        from.connected_to(to.id).await;
        ask(from, to.id).await;
    }
}
