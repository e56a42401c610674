//! Scenarios of snapshots. Invariant: a snapshot has every write that was acknowledged before, and never changes.

use std::collections::BTreeSet;
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::{Code, NodeId};
use router::peer::PeerRequest;
use router::read_time::{ReadAt, TransactionStatement};
use router::{FIRST_NODE, OperationContext, ReadBackend};

use super::Outcome;
use super::fixture::{
    ANCHOR_NODE, Fixture, PARTICIPANT, PARTICIPANT_NODE, ROUTER, Transaction, context_at, expect, find_all,
    increment,
};
use crate::cluster::check;
use crate::faults::isolation;
use crate::groups;
use crate::rpc::CallFailure;
use crate::world::gates::Effect;
use crate::world::sleep_ms;

/// How far a clock is ahead: further than the others get during an election.
pub(super) const AHEAD_MS: i64 = 60_000;
/// Longer than a router waits for a node that is not connected, and shorter than a connection may be silent.
const PAUSE_MS: u64 = 600;

/// Two of three voters acknowledge a write at a high time, and do not answer when the snapshot is chosen. Their replicas then move
/// to nodes that did answer.
pub(super) async fn silent_voters_are_replaced(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    let (answering, silent) =
        ([FIRST_NODE, ANCHOR_NODE], [fixture.join(6, true).await?, fixture.join(7, true).await?]);
    move_replicas(fixture, answering, silent).await?;
    fixture.move_primary(PARTICIPANT, 0, silent[0]).await?;
    let cut = silent.iter().flat_map(|node| isolation(world, *node));
    let cut: BTreeSet<_> = cut.filter(|(from, to)| silent.contains(from) != silent.contains(to)).collect();
    world.network.block(&cut);
    world.node(silent[0]).clock.set_ahead(AHEAD_MS);
    sleep_ms(3_000).await;
    fixture.write_with(silent[0], OperationContext::default(), PARTICIPANT, increment()).await?;
    let transaction = fixture.begin(1).await?;
    world.network.unblock(&cut);
    move_replicas(fixture, silent, answering).await?;
    fixture.move_primary(PARTICIPANT, 0, PARTICIPANT_NODE).await?;
    match transaction.read(PARTICIPANT).await {
        Err(CallFailure::Refused(error))
            if matches!(error.code, Code::SNAPSHOT_UNAVAILABLE | Code::SNAPSHOT_TOO_OLD) =>
        {
            Ok(())
        }
        read => expect("the snapshot", read?, vec![1]),
    }
}

pub(super) async fn move_replicas(fixture: &Fixture, from: [NodeId; 2], to: [NodeId; 2]) -> Outcome {
    for (from, to) in from.into_iter().zip(to) {
        fixture.move_replica(fixture.shard(PARTICIPANT)?, from, to).await?;
        sleep_ms(200).await;
        fixture.await_replicas().await?;
        // The catalog learns a moment later that the replica has left.
        sleep_ms(2_000).await;
    }
    Ok(())
}

/// The primary's clock is ahead, and its successor writes at a lower time than that of the snapshot.
pub(super) async fn an_isolated_primary_is_asked_for_a_snapshot(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    let node = groups::leader_node(world, CATALOG_SHARD).ok_or("the catalog has no leader")?;
    fixture.move_primary(PARTICIPANT, 0, node).await?;
    fixture.expect(PARTICIPANT, &[0]).await?;
    let cut = isolation(world, node);
    world.network.block(&cut);
    world.node(node).clock.set_ahead(AHEAD_MS);
    let time = world.node(node).process().ok_or("the node is down")?.host.clock().now();
    let read = || fixture.read(node, ReadAt::Snapshot(Some(time)), PARTICIPANT);
    let first = tokio::time::timeout(Duration::from_millis(200), read()).await;
    fixture.write(PARTICIPANT, increment()).await?;
    world.network.unblock(&cut);
    match (first, read().await) {
        (Ok(Ok(first)), Ok(second)) => expect("the second read of a snapshot", second, first),
        _ => Ok(()),
    }
}

/// The other nodes have opened the time of a snapshot, but their clocks never hear of it.
pub(super) async fn a_primary_is_lost_after_it_has_closed_its_shard_alone(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    let node = groups::leader_node(world, CATALOG_SHARD).ok_or("the catalog has no leader")?;
    fixture.move_primary(PARTICIPANT, 0, node).await?;
    world.node(node).clock.set_ahead(AHEAD_MS);
    sleep_ms(1_000).await;
    // This wakes the shard and the catalog, so both have a lease.
    fixture.read(node, ReadAt::Snapshot(None), PARTICIPANT).await?;
    let (cut, cutting) = (isolation(world, node), world.clone());
    let read = |starts| ReadAt::Transaction(TransactionStatement { number: 1, starts });
    let (cx, command) = (context_at(read(true)), find_all(PARTICIPANT));
    let first = fixture.call(node, |router| async move {
        let reply = router.find(&cx, command).await;
        cutting.network.block(&cut);
        reply
    });
    first.await?;
    fixture.write(PARTICIPANT, increment()).await?;
    world.network.unblock(&isolation(world, node));
    // The transaction may read its node's own replica, which must have the write by then.
    sleep_ms(1_000).await;
    match fixture.read(node, read(false), PARTICIPANT).await {
        Ok(second) => expect("the second read of a snapshot", second, vec![0]),
        Err(_) => Ok(()),
    }
}

/// The router reaches all nodes, but the former primary has not heard of its successor.
pub(super) async fn a_replaced_primary_is_asked_for_a_promised_snapshot(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    fixture.read(ROUTER, ReadAt::Now, PARTICIPANT).await?;
    let mut cut = isolation(world, PARTICIPANT_NODE);
    cut.retain(|(from, to)| *from != ROUTER && *to != ROUTER);
    world.network.block(&cut);
    let former = world.node(PARTICIPANT_NODE).process().ok_or("the node is down")?;
    former.pause();
    fixture.write(PARTICIPANT, increment()).await?;
    former.resume();
    let read = fixture.read(ROUTER, ReadAt::Snapshot(None), PARTICIPANT).await;
    world.network.unblock(&cut);
    read.map_or(Ok(()), |read| expect("the snapshot", read, vec![1]))
}

/// The primary has written at a time that the router's clock has not heard of, so it refuses the router's first proposal.
pub(super) async fn a_router_with_a_slow_clock_reads_after_a_write(fixture: &Fixture) -> Outcome {
    for round in 1..=3 {
        fixture.world.node(PARTICIPANT_NODE).clock.set_ahead(AHEAD_MS * i64::from(round));
        fixture.write_with(PARTICIPANT_NODE, OperationContext::default(), PARTICIPANT, increment()).await?;
        expect("the snapshot", fixture.begin(round.into()).await?.read(PARTICIPANT).await?, vec![round])?;
    }
    Ok(())
}

/// The state at a snapshot is kept while another node is down or starts, even if the primary's node pauses.
pub(super) async fn a_shard_changes_before_its_first_read(fixture: &Fixture) -> Outcome {
    let gate = |effect, node| {
        let selects = move |to, request: &_| to == node && matches!(request, &PeerRequest::OpenReadTime(_));
        fixture.world.gates.add(effect, selects)
    };
    let down = gate(Effect::LoseRequest, FIRST_NODE);
    expect_kept_state(fixture, fixture.begin(1).await?, 0).await?;

    fixture.world.network.report_outages();
    let paused = gate(Effect::Hold, PARTICIPANT_NODE);
    let resume = async move {
        sleep_ms(PAUSE_MS).await;
        drop(paused);
    };
    let (transaction, ()) = tokio::join!(fixture.begin(2), resume);
    expect_kept_state(fixture, transaction?, 1).await?;

    drop(down);
    let _starting = gate(Effect::Refuse, FIRST_NODE);
    expect_kept_state(fixture, fixture.begin(3).await?, 2).await
}

/// Increments the counter, and checks that the transaction still reads its value from before.
async fn expect_kept_state(fixture: &Fixture, transaction: Transaction<'_>, counter: i32) -> Outcome {
    // The client's own write has a later time than its snapshot.
    fixture.write_with(ROUTER, OperationContext::default(), PARTICIPANT, increment()).await?;
    fixture.expect(PARTICIPANT, &[counter + 1]).await?;
    expect("the snapshot", transaction.read(PARTICIPANT).await?, vec![counter])
}

/// In the snapshot, the document is only prepared. It is read when the commit record is gone and the session has moved on.
pub(super) async fn a_prepared_document_is_read_after_the_anchor_has_forgotten(fixture: &Fixture) -> Outcome {
    let withheld = fixture.withhold_outcomes();
    fixture.increment_both(1).await?.commit().await?;
    let reader = fixture.begin(2).await?;
    drop(withheld);
    check::await_none(30, || check::open_transaction(&fixture.world)).await?;
    expect("the snapshot", reader.read(PARTICIPANT).await?, vec![1])
}
