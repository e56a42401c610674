//! Groups whose nodes are far apart.

use std::time::Duration;

use base::NodeId;

use crate::support::{Cluster, initial};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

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
        for node in NODES {
            cluster.start(node).await;
        }
        cluster.create(&NODES, &initial()).await;
        let first = lasting_leader(&cluster).await;
        cluster.crash(first);
        cluster.nodes().for_each(|(_, node)| node.host.peer_lost(first));
        assert_ne!(lasting_leader(&cluster).await, first);
    }
}
