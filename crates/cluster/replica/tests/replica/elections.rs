//! Elections in which two voters campaign at about the same moment.

use std::time::Duration;

use base::NodeId;

use crate::support::{Cluster, initial};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

#[tokio::test(start_paused = true)]
async fn the_two_voters_that_are_left_do_not_split_their_votes() {
    for (first, second) in [(NodeId(1), NodeId(2)), (NodeId(2), NodeId(1))] {
        for delay_ms in 0..8 {
            let mut cluster = Cluster::new(u64::MAX);
            cluster.set_round_trip(Duration::from_millis(4));
            for node in NODES {
                cluster.start(node).await;
            }
            cluster.create(&NODES, &initial()).await;
            cluster.crash(NodeId(3));
            cluster.handle(first).campaign().await;
            tokio::time::sleep(Duration::from_millis(delay_ms)).await;
            cluster.handle(second).campaign().await;
            // Far less than an election timeout.
            tokio::time::sleep(Duration::from_millis(100)).await;
            assert!(
                cluster.handle(first).leader_node().is_some(),
                "{second} began {delay_ms} ms after {first}"
            );
        }
    }
}
