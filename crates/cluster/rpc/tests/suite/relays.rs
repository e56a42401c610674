//! Two nodes whose link is broken, while a third one reaches both.

use std::sync::atomic::Ordering;

use base::ShardId;
use replica::{Transport, Urgency};
use router::peer::{PeerReply, PeerRequest, Peers};
use rpc::NetworkOptions;

use super::support::{LONG, Node, Proxy, append, eventually, identity};

#[tokio::test]
async fn a_third_node_relays_a_broken_link_until_it_works_again() {
    let one = Node::start_as(identity("blue", 1, 1), "127.0.0.1:0", NetworkOptions::default()).await;
    let (two, three) = (Node::start(2).await, Node::start(3).await);
    one.network.follow_cluster_version(base::versions::SUPPORTED.max);
    let link = Proxy::start(two.address.clone()).await;
    one.knows([(two.id, link.address.to_string().as_str()), (three.id, &three.address)]);
    three.knows([(two.id, two.address.as_str())]);
    one.connected_to(two.id).await;
    link.cut();
    two.service.status_bytes.store(3 << 20, Ordering::Relaxed);
    let status = loop {
        eventually(|| one.network.relay(two.id) == Some(three.id)).await;
        one.network.send(two.id, ShardId(5), vec![append(7, 3 << 20)], Urgency::Now);
        // A pause of this machine may end the connection.
        if let Ok(PeerReply::Status(status)) = one.network.call(two.id, PeerRequest::Status, LONG).await {
            break status;
        }
    };
    assert_eq!(
        (status.get_i32("from").ok(), status.get_str("filler").map(str::len).ok()),
        (Some(1), Some(3 << 20))
    );
    assert_eq!(
        (two.service.received().pop(), three.service.received()),
        (Some((one.id, ShardId(5), 7)), Vec::new())
    );
    link.mend();
    eventually(|| {
        one.network.health().get(&two.id).is_some_and(|link| link.connected && link.relay.is_none())
    })
    .await;
}
