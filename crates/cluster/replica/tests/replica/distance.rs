//! Groups whose nodes are far apart.

use std::time::Duration;

use base::NodeId;
use raft::eraftpb::{Message, MessageType};

use crate::support::{Cluster, NODES, SHARD};

/// Waits for an election, and checks that its winner keeps leading and serves reads.
async fn lasting_leader(cluster: &Cluster) -> NodeId {
    tokio::time::sleep(Duration::from_secs(30)).await;
    let leader = cluster.nodes().find_map(|(node, _)| cluster.handle(node).leader_node()).expect("a leader");
    for _ in 0..20 {
        cluster.handle(leader).read().await.expect("it leads");
        assert!(cluster.nodes().all(|(node, _)| cluster.handle(node).leader_node() == Some(leader)));
    }
    leader
}

#[tokio::test(start_paused = true)]
async fn a_leader_is_elected_and_replaced_over_long_round_trips() {
    for round_trip_ms in [120, 280, 500, 900] {
        let mut cluster = Cluster::new(u64::MAX);
        cluster.set_round_trip(Duration::from_millis(round_trip_ms));
        cluster.start_group(&NODES).await;
        let first = lasting_leader(&cluster).await;
        cluster.crash(first);
        cluster.nodes().for_each(|(_, node)| node.host.peer_lost(first));
        assert_ne!(lasting_leader(&cluster).await, first);
    }
}

#[tokio::test(start_paused = true)]
async fn a_distant_group_quiesces_again_after_a_pre_vote() {
    for round_trip_ms in [120, 500, 700, 900] {
        let mut cluster = Cluster::new(u64::MAX);
        cluster.set_round_trip(Duration::from_millis(round_trip_ms));
        cluster.start_group(&NODES).await;
        let leader = lasting_leader(&cluster).await;
        tokio::time::sleep(Duration::from_secs(10)).await;
        let follower = NODES.into_iter().find(|node| *node != leader).expect("there are three");
        let pre_vote = Message {
            msg_type: MessageType::MsgRequestPreVote,
            from: Cluster::replica_on(follower).get(),
            to: Cluster::replica_on(leader).get(),
            term: cluster.handle(leader).term().get(),
            ..Message::default()
        };
        cluster.node(leader).host.receive(follower, SHARD, pre_vote);
        tokio::time::sleep(Duration::from_secs(20)).await;
        cluster.nodes().for_each(|(_, node)| drop(node.take_events()));
        tokio::time::sleep(Duration::from_secs(5)).await;
        for (id, node) in cluster.nodes() {
            let message = node.take_events().into_iter().find(|event| event.contains("->"));
            assert_eq!(message, None, "{id} with {round_trip_ms} ms");
            assert_eq!(node.handle().leader_node(), Some(leader));
        }
    }
}
