//! Whatever a peer sends, no replica stops: neither for messages that no correct replica can have sent, nor for those
//! that are only unexpected. The exception is a leader that keeps contradicting committed entries.

use std::time::Duration;

use base::{NodeId, ReplicaId, Timestamp};
use bytes::Bytes;
use futures::FutureExt;
use proptest::prelude::*;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use replica::entry::EntryBuilder;
use storage::KvBatch;

use crate::support::{Cluster, KvCommand, NODES, SHARD, run};

const HUGE: u64 = i64::MAX as u64;

/// The data of an entry that sets a key.
fn changes(key: &str, time_ms: i64) -> Vec<u8> {
    let mut batch = KvBatch::default();
    batch.put(key.to_owned(), "forged");
    let mut entry = EntryBuilder::default();
    entry.push(&batch);
    entry.finish(Timestamp::from_millis(time_ms))
}

/// Mostly numbers that the replicas use, too.
fn number() -> impl Strategy<Value = u64> {
    prop_oneof![8 => 0..14_u64, 1 => Just(HUGE), 1 => Just(1 << 40)]
}

fn replica() -> impl Strategy<Value = u64> {
    prop_oneof![8 => prop::sample::select(vec![10_u64, 20, 30]), 1 => number()]
}

fn data() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        Just(Vec::new()),
        Just(changes("forged", 1_000)),
        Just(changes("forged", i64::from(u32::MAX) * 1_000)),
        Just(changes("\0applied", 1_000)),
        Just(changes("\u{1}membership", 1_000)),
        prop::collection::vec(any::<u8>(), 0..40),
        // Changes of the membership as the library encodes them: a learner without a node, a removal, and a vote.
        Just(vec![0x12, 4, 0x08, 2, 0x10, 40]),
        Just(vec![0x12, 4, 0x08, 1, 0x10, 20]),
        Just(vec![0x12, 4, 0x08, 0, 0x10, 50]),
    ]
}

fn entry() -> impl Strategy<Value = Entry> {
    let kinds = [EntryType::EntryNormal, EntryType::EntryConfChange, EntryType::EntryConfChangeV2];
    (prop::sample::select(kinds.to_vec()), number(), number(), data()).prop_map(
        |(kind, term, index, data)| Entry {
            entry_type: kind,
            term,
            index,
            data: data.into(),
            ..Entry::default()
        },
    )
}

fn message() -> impl Strategy<Value = Message> {
    let kinds = vec![
        MessageType::MsgAppend,
        MessageType::MsgAppend,
        MessageType::MsgAppend,
        MessageType::MsgAppendResponse,
        MessageType::MsgRequestVote,
        MessageType::MsgRequestVoteResponse,
        MessageType::MsgHeartbeat,
        MessageType::MsgHeartbeatResponse,
        MessageType::MsgTransferLeader,
        MessageType::MsgTimeoutNow,
        MessageType::MsgReadIndex,
        MessageType::MsgReadIndexResp,
        MessageType::MsgRequestPreVote,
        MessageType::MsgRequestPreVoteResponse,
    ];
    let contexts = vec![&b""[..], b"sleep", b"CampaignTransfer", &[7; 17], &[7; 100]];
    let numbers = (number(), number(), number(), number(), number(), number());
    let others = (any::<bool>(), any::<bool>(), prop::sample::select(contexts), 0..40_i64);
    (
        prop::sample::select(kinds),
        (replica(), replica()),
        numbers,
        prop::collection::vec(entry(), 0..4),
        others,
    )
        .prop_map(|(kind, (from, to), numbers, mut entries, (is_consecutive, reject, context, rare))| {
            let (term, log_term, index, commit, commit_term, reject_hint) = numbers;
            if is_consecutive {
                for (entry, index) in entries.iter_mut().zip(index + 1..) {
                    (entry.index, entry.term) = (index, term);
                }
            }
            Message {
                msg_type: kind,
                from,
                to,
                term,
                log_term,
                index,
                entries: entries.into(),
                commit,
                commit_term,
                reject,
                reject_hint,
                context: Bytes::from_static(context),
                request_snapshot: u64::from(rare == 1),
                priority: i64::from(rare == 2),
                ..Message::default()
            }
        })
}

/// Starts a shard with a voter on each node, and writes to it.
async fn started() -> Cluster {
    let mut cluster = Cluster::new(4);
    cluster.start_group(&NODES).await;
    for value in 0..6 {
        write(&cluster, &value.to_string()).await;
    }
    cluster
}

/// Writes through whichever replica leads.
async fn write(cluster: &Cluster, value: &str) {
    let written = async {
        loop {
            for node in NODES {
                let replica = cluster.handle(node);
                let command = KvCommand::Set("own".to_owned(), value.to_owned());
                let written = tokio::time::timeout(Duration::from_secs(1), replica.write(command)).await;
                if matches!(written, Ok(Ok(_))) {
                    return;
                }
            }
            // The simulated time passes only while everything waits.
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), written).await.expect("the group has a leader again");
}

fn assert_runs(cluster: &Cluster) {
    for (node, running) in cluster.nodes() {
        let fault = running.host.faulted().now_or_never();
        assert!(fault.is_none(), "{node} has stopped: {fault:?}");
        assert!(!cluster.handle(node).is_stopped(), "the replica on {node} has ended");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    #[test]
    fn no_message_of_a_peer_stops_a_replica(
        messages in prop::collection::vec((prop::sample::select(NODES.to_vec()), message(), 0..80_u64), 1..40),
    ) {
        run(async {
            let cluster = started().await;
            for (from, message, pause_ms) in messages {
                for (_, node) in cluster.nodes() {
                    node.host.receive(from, SHARD, message.clone());
                }
                tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            }
            tokio::time::sleep(Duration::from_secs(3)).await;
            assert_runs(&cluster);
        });
    }
}

/// Messages that stopped a node or disabled its group before they were checked.
#[test]
fn a_group_serves_on_after_messages_that_cannot_be() {
    let to = |msg_type, term| Message { msg_type, from: 20, term, ..Message::default() };
    let forged = |entry_type, data: Vec<u8>| {
        let entry = Entry { entry_type, term: 9, index: 9, data: data.into(), ..Entry::default() };
        Message { log_term: 2, index: 8, entries: vec![entry].into(), ..to(MessageType::MsgAppend, 9) }
    };
    let attacks = [
        Message { commit: HUGE, ..to(MessageType::MsgHeartbeat, 9) },
        to(MessageType::MsgHeartbeat, HUGE),
        to(MessageType::MsgRequestVote, 0),
        Message { context: "CampaignTransfer".into(), ..to(MessageType::MsgRequestVote, HUGE) },
        Message { reject: true, ..to(MessageType::MsgRequestPreVoteResponse, HUGE) },
        to(MessageType::MsgAppendResponse, HUGE),
        Message { index: HUGE, ..to(MessageType::MsgAppendResponse, 2) },
        Message { index: 1_000, ..to(MessageType::MsgAppend, 9) },
        forged(EntryType::EntryNormal, b"no entry".to_vec()),
        forged(EntryType::EntryNormal, changes("\0applied", 1_000)),
        forged(EntryType::EntryConfChange, Vec::new()),
        forged(EntryType::EntryConfChangeV2, vec![0x12, 4, 0x08, 1, 0x10, 10]),
    ];
    run(async {
        let cluster = started().await;
        for (number, attack) in attacks.into_iter().enumerate() {
            for (node, running) in cluster.nodes() {
                let to = Cluster::replica_on(node).get();
                running.host.receive(NodeId(2), SHARD, Message { to, ..attack.clone() });
            }
            write(&cluster, &format!("after {number}")).await;
            assert_runs(&cluster);
            let highest = cluster.nodes().map(|(node, _)| cluster.handle(node).term().get()).max();
            assert!(highest < Some(1_000), "attack {number} has raised the term to {highest:?}");
        }
    });
}

#[tokio::test(start_paused = true)]
async fn a_message_in_the_name_of_a_replica_on_another_node_is_refused() {
    let cluster = started().await;
    let first = cluster.node(NodeId(1));
    first.take_events();
    let to = Cluster::replica_on(NodeId(1)).get();
    let vote =
        Message { msg_type: MessageType::MsgRequestVote, from: 20, to, term: 50, ..Message::default() };
    first.host.receive(NodeId(3), SHARD, vote);
    tokio::time::sleep(Duration::from_millis(1)).await;
    let refused = first.take_events().into_iter().find(|event| event.starts_with("refused"));
    let expected = format!("it is in the name of {}, which is on n2", ReplicaId(20));
    assert!(refused.as_ref().is_some_and(|event| event.ends_with(&expected)), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn a_replica_has_diverged_if_its_leader_keeps_contradicting_what_it_has_committed() {
    let cluster = started().await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    let leader = cluster.handle(NodeId(1)).leader_node().expect("elected");
    let node = NODES.into_iter().find(|node| *node != leader).expect("one of three");
    let (host, term) = (&cluster.node(node).host, cluster.handle(node).term().get());
    let (from, to) = (Cluster::replica_on(leader).get(), Cluster::replica_on(node).get());
    let (index, log_term) = (cluster.handle(node).commit_index().get() - 1, term - 1);
    let append =
        Message { msg_type: MessageType::MsgAppend, from, to, term, index, log_term, ..Message::default() };
    let send = async |count: usize| {
        (0..count).for_each(|_| host.receive(leader, SHARD, append.clone()));
        tokio::time::sleep(Duration::from_millis(1)).await;
    };
    for _ in 0..4 {
        send(4).await;
        write(&cluster, "fits").await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_runs(&cluster);
    send(16).await;
    assert_eq!(Vec::from_iter(host.damaged().iter().map(|damage| damage.has_diverged())), [true]);
}
