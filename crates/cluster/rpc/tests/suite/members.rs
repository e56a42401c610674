//! Joining and greeting.

use base::Code;
use base::versions::SUPPORTED;
use router::peer::PeerFailure;
use rpc::{JoinReply, JoinRequest, greet};
use tls::Expected;
use tokio::net::TcpListener;

use super::support::{LONG, Node, without_certificate};

pub(crate) fn request(cluster_name: Option<&str>) -> JoinRequest {
    JoinRequest {
        name: "new".to_owned(),
        listen: "a:1".to_owned(),
        peer: "a:2".to_owned(),
        roles: vec![],
        labels: [("zone".to_owned(), "x".to_owned())].into(),
        version: "0".to_owned(),
        cluster_name: cluster_name.map(str::to_owned),
        token: "t".to_owned(),
        versions: SUPPORTED,
        public_key: None,
        secret: None,
        protections: None,
    }
}

async fn join(address: &str, request: JoinRequest) -> Result<JoinReply, PeerFailure> {
    rpc::join(address, &without_certificate(), Expected::Anyone, request, LONG).await
}

#[tokio::test]
async fn a_node_joins_or_learns_why_it_was_refused() {
    let one = Node::start(1).await;
    let reply = join(&one.address, request(None)).await.expect("joined");
    assert_eq!((reply.node.get(), reply.cluster_id.as_str()), (7, "blue"));
    assert_eq!(reply.peers, [(one.id, "a:2".to_owned())].into());
    match join(&one.address, request(Some("other"))).await {
        Err(PeerFailure::Refused { error, .. }) => assert_eq!(error.code, Code::ILLEGAL_OPERATION),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_node_without_a_cluster_identifies_itself() {
    let one = Node::start(1).await;
    one.identity.send_replace(None);
    let greeting = greet(&one.address, &without_certificate(), LONG).await.expect("it answers");
    assert_eq!((greeting.name.as_str(), greeting.empty, greeting.node), ("node 1", true, None));
}

#[tokio::test]
async fn joining_and_greeting_fail_without_a_reply() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    // The listener accepts connections and never replies.
    let patience = std::time::Duration::from_millis(50);
    assert!(matches!(
        greet(&address, &without_certificate(), patience).await,
        Err(PeerFailure::Unreachable(_))
    ));
    drop(listener);
    for address in [address.as_str(), "no address", ""] {
        let joined = join(address, request(None)).await;
        assert!(matches!(joined, Err(PeerFailure::Unreachable(_))), "{joined:?}");
    }
}
