//! Elections in which two voters campaign at about the same moment, and elections that an idle group must not have.

use std::time::Duration;

use base::NodeId;
use raft::eraftpb::{Message, MessageType};

use crate::support::{Cluster, KvCommand, NODES, SHARD};

const LEADER: NodeId = NodeId(1);
const FOLLOWERS: [NodeId; 2] = [NodeId(2), NodeId(3)];
const FIRST_TERM: u64 = 2;

#[tokio::test(start_paused = true)]
async fn the_two_voters_that_are_left_do_not_split_their_votes() {
    for (first, second) in [(NodeId(1), NodeId(2)), (NodeId(2), NodeId(1))] {
        for delay_ms in 0..8 {
            let mut cluster = Cluster::new(u64::MAX);
            cluster.set_round_trip(Duration::from_millis(4));
            cluster.start_group(&NODES).await;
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

async fn quiesced_group() -> Cluster {
    let mut cluster = Cluster::new(u64::MAX);
    cluster.start_group(&NODES).await;
    cluster.handle(LEADER).campaign().await;
    assert_quiesces_in_the_first_term(&cluster).await;
    cluster
}

async fn assert_quiesces_in_the_first_term(cluster: &Cluster) {
    tokio::time::sleep(Duration::from_secs(8)).await;
    cluster.nodes().for_each(|(_, node)| drop(node.take_events()));
    tokio::time::sleep(Duration::from_secs(2)).await;
    for (id, node) in cluster.nodes() {
        assert_eq!(node.handle().term().get(), FIRST_TERM, "{id}");
        assert_eq!(node.take_events().into_iter().find(|event| event.contains("->")), None, "{id}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_that_the_last_heartbeat_has_overtaken_causes_no_election() {
    for msg_type in [MessageType::MsgHeartbeat, MessageType::MsgAppend] {
        let cluster = quiesced_group().await;
        let last = cluster.handle(LEADER).applied_index().get();
        for node in FOLLOWERS {
            let late = Message {
                msg_type,
                from: Cluster::replica_on(LEADER).get(),
                to: Cluster::replica_on(node).get(),
                term: FIRST_TERM,
                log_term: if msg_type == MessageType::MsgAppend { FIRST_TERM } else { 0 },
                index: last,
                commit: last,
                ..Message::default()
            };
            cluster.node(node).host.receive(LEADER, SHARD, late);
        }
        assert_quiesces_in_the_first_term(&cluster).await;
    }
}

#[tokio::test(start_paused = true)]
async fn followers_that_cannot_quiesce_before_they_have_applied_keep_their_leader() {
    let cluster = quiesced_group().await;
    FOLLOWERS.into_iter().for_each(|node| cluster.node(node).hold_applying(true));
    cluster.handle(LEADER).write(KvCommand::Set("a".into(), "x".repeat(17_000))).await.expect("written");
    tokio::time::sleep(Duration::from_secs(20)).await;
    FOLLOWERS.into_iter().for_each(|node| cluster.node(node).apply());
    assert_quiesces_in_the_first_term(&cluster).await;
}
