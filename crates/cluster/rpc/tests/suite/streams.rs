//! Raft messages arrive, and only at the node for which they are meant.

use base::limits::{CLOCK_AHEAD_MS_MAX, PEER_MESSAGE_BYTES_MAX};
use base::{BootId, NodeId, ShardId};
use raft::eraftpb::{Message, MessageType};
use replica::{Transport, Urgency};
use router::peer::{PeerFailure, PeerReply, PeerRequest, Peers};
use tokio::time::Instant;

use super::support::{LONG, NOW_MS, Node, append, clock, eventually, identity, patient};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_arrive_in_order_both_ways() {
    let (one, two) = (Node::start(1).await, Node::start(2).await);
    one.knows([(one.id, one.address.as_str()), (two.id, two.address.as_str())]);
    two.knows([(one.id, one.address.as_str())]);
    one.connected_to(two.id).await;
    two.connected_to(one.id).await;
    for index in 0..1000 {
        let urgency = if index % 3 == 0 { Urgency::By(Instant::now()) } else { Urgency::Now };
        one.network.send(
            two.id,
            ShardId(5),
            vec![append(2 * index, 10), append(2 * index + 1, 5000)],
            urgency,
        );
        two.network.send(one.id, ShardId(6), vec![append(index, 0)], urgency);
    }
    eventually(|| two.service.received.lock().len() == 2000 && one.service.received.lock().len() == 1000)
        .await;
    let expected: Vec<_> = (0..2000).map(|index| (one.id, ShardId(5), index)).collect();
    assert_eq!(two.service.received(), expected);
    let expected: Vec<_> = (0..1000).map(|index| (two.id, ShardId(6), index)).collect();
    assert_eq!(one.service.received(), expected);
    let arrived = two.service.received.lock().pop().expect("arrived").2;
    assert_eq!(arrived, append(1999, 5000));
    let health = one.network.health();
    assert_eq!(health.keys().copied().collect::<Vec<_>>(), [two.id]);
    eventually(|| one.network.health().values().all(|health| health.round_trip.is_some())).await;
    assert_eq!(health.get(&two.id).and_then(|health| health.boot), Some(BootId(2)));
    one.stop().await;
    two.stop().await;
}

/// On a slow network, these entries take longer than an election timeout. In one queue, the heartbeat would arrive last.
#[tokio::test]
async fn heartbeats_and_votes_overtake_entries() {
    let (one, two) = (Node::start(1).await, Node::start(2).await);
    one.knows([(two.id, two.address.as_str())]);
    one.connected_to(two.id).await;
    let entries = Vec::from_iter((0..4).map(|index| append(index, 8 << 20)));
    one.network.send(two.id, ShardId(5), entries, Urgency::Now);
    let kinds = [MessageType::MsgHeartbeat, MessageType::MsgRequestVoteResponse, MessageType::MsgTimeoutNow];
    let small = kinds.map(|msg_type| Message { msg_type, from: 10, to: 20, ..Message::default() });
    one.network.send(two.id, ShardId(6), small.into(), Urgency::Now);
    eventually(|| two.service.received.lock().len() == 7).await;
    let arrived = Vec::from_iter(two.service.received.lock().iter().map(|(_, _, message)| message.msg_type));
    assert_eq!(arrived, [&kinds[..2], &[MessageType::MsgAppend; 4], &kinds[2..]].concat());
}

#[tokio::test]
async fn an_urgent_heartbeat_takes_waiting_entries_along() {
    let (one, two) = (Node::start(1).await, Node::start(2).await);
    one.knows([(two.id, two.address.as_str())]);
    one.connected_to(two.id).await;
    one.network.send(two.id, ShardId(5), vec![append(1, 0)], Urgency::By(Instant::now() + 2 * LONG));
    let heartbeat = Message { msg_type: MessageType::MsgHeartbeat, from: 10, to: 20, ..Message::default() };
    one.network.send(two.id, ShardId(5), vec![heartbeat], Urgency::Now);
    eventually(|| two.service.received.lock().len() == 2).await;
}

/// What replicas assume about tonic: it carries their largest entry, and never delivers a message above its limit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_largest_entry_arrives_and_a_message_above_the_limit_does_not() {
    let (one, two) = (Node::start(1).await, Node::start(2).await);
    one.knows([(two.id, two.address.as_str())]);
    one.connected_to(two.id).await;
    let send = |index, bytes| one.network.send(two.id, ShardId(5), vec![append(index, bytes)], Urgency::Now);
    let has_arrived = |index| two.service.received().contains(&(one.id, ShardId(5), index));
    send(1, replica::entry::SENDABLE_BYTES_MAX);
    eventually(|| has_arrived(1)).await;
    send(2, PEER_MESSAGE_BYTES_MAX);
    // Messages arrive in order, and are lost until the connection is back.
    eventually(|| {
        send(3, 10);
        has_arrived(3)
    })
    .await;
    assert!(!has_arrived(2));
}

#[tokio::test]
async fn a_node_of_another_cluster_is_refused() {
    let blue = Node::start(1).await;
    let green = Node::start_as(identity("green", 2, 2), "127.0.0.1:0", patient()).await;
    green.knows([(blue.id, blue.address.as_str())]);
    refused(&green, blue.id, "belongs to cluster blue, and node #2 to cluster green").await;
    assert!(blue.service.received().is_empty());
}

#[tokio::test]
async fn a_node_follows_the_clocks_of_others_unless_they_are_far_ahead() {
    let start = |node: u32, ahead_ms: i64| {
        let clock = clock(NOW_MS + ahead_ms);
        let started = Node::start_at(identity("blue", node, 1), "127.0.0.1:0", patient(), clock.clone());
        async { (started.await, clock) }
    };
    let ((slow, slow_clock), (fast, _)) = (start(1, 0).await, start(2, 4_000).await);
    slow.knows([(fast.id, fast.address.as_str())]);
    slow.connected_to(fast.id).await;
    assert_eq!(slow_clock.ahead_ms(), 4_000, "the reply to its hello contained this clock");

    let (wrong, _) = start(3, CLOCK_AHEAD_MS_MAX + 5_000).await;
    wrong.knows([(slow.id, slow.address.as_str())]);
    refused(&wrong, slow.id, "the clock of node #3 is 601 s ahead of that of node #1").await;
    slow.knows([(wrong.id, wrong.address.as_str())]);
    refused(&slow, wrong.id, "the clock of node #3 is 601 s ahead of that of node #1").await;
    assert_eq!(slow_clock.ahead_ms(), 4_000);
}

#[tokio::test]
async fn a_new_node_follows_timestamps_that_a_corrected_clock_has_left_ahead() {
    let ahead = base::Timestamp::from_millis(NOW_MS + 1_000 * CLOCK_AHEAD_MS_MAX);
    for (caller, callee) in [(0, 1), (1, 0)] {
        let clocks = [clock(NOW_MS), clock(NOW_MS)];
        clocks[0].begin(ahead, None);
        clocks.iter().for_each(|clock| {
            clock.raise_bound(base::Timestamp::from_millis(ahead.millis() + CLOCK_AHEAD_MS_MAX))
        });
        let one =
            Node::start_at(identity("blue", 1, 1), "127.0.0.1:0", patient(), clocks[caller].clone()).await;
        let two =
            Node::start_at(identity("blue", 2, 1), "127.0.0.1:0", patient(), clocks[callee].clone()).await;
        one.knows([(two.id, two.address.as_str())]);
        one.connected_to(two.id).await;
        assert!(clocks[1].now() >= ahead);
    }
}

#[tokio::test]
async fn a_node_with_a_new_id_receives_nothing_for_its_old_id() {
    let (one, three) = (Node::start(1).await, Node::start(3).await);
    one.knows([(NodeId(2), three.address.as_str())]);
    refused(&one, NodeId(2), "this is node #3, and node #1 meant node #2").await;
    assert!(three.service.received().is_empty());
}

#[tokio::test]
async fn a_node_refuses_a_peer_with_its_own_id() {
    let one = Node::start(1).await;
    let twin = Node::start_as(identity("blue", 1, 5), "127.0.0.1:0", patient()).await;
    twin.knows([(one.id, one.address.as_str()), (NodeId(2), one.address.as_str())]);
    assert_eq!(twin.network.health().keys().copied().collect::<Vec<_>>(), [NodeId(2)]);
    refused(&twin, NodeId(2), "meant node #2").await;
}

/// Checks that `node` cannot reach `to`, and that the reason contains `sentence`.
async fn refused(node: &Node, to: NodeId, sentence: &str) {
    let reason = || node.network.health().get(&to).and_then(|health| health.reason.clone());
    eventually(|| reason().is_some_and(|reason| reason.contains(sentence))).await;
    node.network.send(to, ShardId(1), vec![append(1, 1)], Urgency::Now);
    match node.network.call(to, PeerRequest::Status, LONG).await {
        Err(PeerFailure::Unreachable(reason)) => assert!(reason.contains(sentence), "{reason}"),
        other => panic!("{other:?}"),
    }
    let health = node.network.health();
    let health = health.get(&to).expect("it has an address");
    assert!(!health.connected && health.dropped_messages > 0, "{health:?}");
}

#[tokio::test]
async fn a_node_is_connected_as_soon_as_it_belongs_to_a_cluster() {
    let (one, two) = (Node::start(1).await, Node::start(2).await);
    let identity = two.identity.send_replace(None);
    one.knows([(two.id, two.address.as_str())]);
    refused(&one, two.id, "belongs to no cluster yet").await;
    two.identity.send_replace(identity);
    one.connected_to(two.id).await;
}

#[tokio::test]
async fn a_restarted_node_is_reconnected_and_its_new_process_is_known() {
    let (one, two) = (Node::start(1).await, Node::start(2).await);
    one.knows([(two.id, two.address.as_str())]);
    one.connected_to(two.id).await;
    let (id, address) = (two.id, two.address.clone());
    two.stop().await;
    eventually(|| one.network.health().values().all(|health| !health.connected)).await;
    let two = Node::start_as(identity("blue", 2, 22), &address, patient()).await;
    one.connected_to(id).await;
    let boot = one.network.health().get(&id).and_then(|health| health.boot);
    assert_eq!(boot, Some(BootId(22)));
    one.network.send(id, ShardId(1), vec![append(3, 3)], Urgency::Now);
    eventually(|| two.service.received() == [(one.id, ShardId(1), 3)]).await;
}

#[tokio::test]
async fn a_node_that_moved_is_found_at_its_new_address_and_one_that_left_is_forgotten() {
    let (one, two) = (Node::start(1).await, Node::start(2).await);
    let moved = Node::start_as(identity("blue", 2, 22), "127.0.0.1:0", patient()).await;
    one.knows([(two.id, two.address.as_str())]);
    one.connected_to(two.id).await;
    one.knows([(two.id, moved.address.as_str())]);
    eventually(|| one.network.health().values().all(|health| health.boot == Some(BootId(22)))).await;
    let answered = one.network.call(two.id, PeerRequest::Status, LONG).await;
    assert!(matches!(answered, Ok(PeerReply::Status(_))), "{answered:?}");
    one.knows([]);
    assert!(one.network.health().is_empty());
    let failed = one.network.call(two.id, PeerRequest::Status, LONG).await;
    assert!(matches!(failed, Err(PeerFailure::Unreachable(_))), "{failed:?}");
}
