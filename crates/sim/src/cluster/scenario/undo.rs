//! Scenarios in which an undo is sent until it succeeds, while nodes crash. Invariant: it takes each write back once, and no later one.

use std::sync::Arc;

use base::{Author, NodeId, Stamp};
use bson::doc;
use catalog::settings::{HISTORY_DROP_MIN_SECONDS, HISTORY_ENABLED};
use catalog::{CollectionOptions, Command};
use futures::join;
use router::command::CreateCommand;
use router::command::history::UndoCommand;
use router::peer::{Operation, OperationReply, PeerReply, PeerRequest};
use router::{DefinitionBackend, HistoryBackend, OperationContext, Router};

use super::Outcome;
use super::fixture::{
    ANCHOR, ANCHOR_NODE, Fixture, OTHER_ROUTER, PARTICIPANT, PARTICIPANT_NODE, ROUTER, expect, increment,
    insertion, open_after,
};
use crate::cluster::client::{namespace, undo_command, update_statement};
use crate::world::gates::{Effect, Gate};
use crate::world::sleep_ms;

pub(super) async fn it_is_repeated_during_crashes_and_a_split(fixture: &Fixture) -> Outcome {
    keep_everything(fixture).await?;
    // In a cluster that has just got its change log, an undo withholds what has replaced a zero.
    fixture.write(PARTICIPANT, increment()).await?;
    for id in 1..8 {
        fixture.write(PARTICIPANT, insertion(&doc! { "_id": id, "n": id })).await?;
    }
    let (mistake, stamp) = stamped(fixture).await?;
    fixture.write_with(ROUTER, mistake, PARTICIPANT, increment()).await?;
    for (id, change) in [(1, doc! { "n": 100 }), (2, doc! { "other": 1 })] {
        let later = update_statement(doc! { "_id": id }, doc! { "$set": change }, false);
        fixture.write_with(ROUTER, stamped(fixture).await?.0, PARTICIPANT, later).await?;
    }
    let (split, undone, ()) = join!(fixture.split(PARTICIPANT), undo(fixture, &stamp), crash_soon(fixture));
    split.and(undone)?;
    let mut counters = fixture.read(OTHER_ROUTER, OperationContext::default().at, PARTICIPANT).await?;
    counters.sort_unstable();
    expect("the counters", counters, vec![1, 2, 3, 4, 5, 6, 7, 100])
}

/// A vacated source must not answer with an empty page, which would mean the end of its documents.
pub(super) async fn its_pages_are_read_during_a_split(fixture: &Fixture) -> Outcome {
    keep_everything(fixture).await?;
    fixture.move_primary(PARTICIPANT, 0, PARTICIPANT_NODE).await?;
    let vacate_small = |router: Arc<Router>| async move {
        router.copy_in_tiny_pieces();
        Ok(())
    };
    fixture.call(PARTICIPANT_NODE, vacate_small).await?;
    // The request of a write has the address of the source.
    let gate = fixture.gate(Effect::Hold, |_, operation| matches!(operation, Operation::Write(_)));
    let (written, (_, request)) =
        join!(fixture.write(PARTICIPANT, increment()), async move { gate.reached().await });
    written?;
    let PeerRequest::Operation(mut remote) = request else {
        return Err("a write has several shards".to_owned());
    };
    remote.operation = Operation::ReadStored { after: Vec::new(), settled: false };
    let page_len = || async {
        let request = (PARTICIPANT_NODE, PeerRequest::Operation(remote.clone()));
        let PeerReply::Operation(executed) = fixture.deliver_late(request).await? else { return None };
        let OperationReply::Stored(page) = executed.reply else { return None };
        Some(page.len())
    };
    expect("the page before the split", page_len().await, Some(1))?;
    fixture.split(PARTICIPANT).await?;
    while let Some(len) = page_len().await {
        expect("a page of the replaced shard", len, 1)?;
        sleep_ms(50).await;
    }
    Ok(())
}

pub(super) async fn a_dropped_collection_comes_back_during_crashes(fixture: &Fixture) -> Outcome {
    keep_everything(fixture).await?;
    fixture.split(PARTICIPANT).await?;
    for round in 0..2 {
        let (cx, stamp) = stamped(fixture).await?;
        let drop = |router: Arc<Router>| async move {
            router.drop_collection(&cx, namespace(PARTICIPANT)).await.map(drop)
        };
        fixture.call(ROUTER, drop).await?;
        fixture.expect(PARTICIPANT, &[]).await?;
        // Long enough, at times, for the archive to have its log.
        sleep_ms(fixture.world.pick(&[0, 20_000])).await;
        join!(undo(fixture, &stamp), crash_soon(fixture)).0?;
        fixture.expect(PARTICIPANT, &[round]).await?;
        fixture.write(PARTICIPANT, increment()).await?;
    }
    fixture.await_replicas().await
}

pub(super) async fn a_write_arrives_before_the_fence(fixture: &Fixture) -> Outcome {
    let (stamp, gate) =
        drop_and_create(fixture, |command| matches!(command, Command::FenceCollections { .. })).await?;
    let (undone, written) = join!(undo(fixture, &stamp), async move {
        gate.reached().await;
        let paid = insertion(&doc! { "_id": 7, "n": 7 });
        Outcome::Ok(fixture.write_with(OTHER_ROUTER, stamped(fixture).await?.0, PARTICIPANT, paid).await?)
    });
    undone.and(written)?;
    fixture.expect(PARTICIPANT, &[7]).await
}

/// The fenced shard learns only later that the transaction was committed.
pub(super) async fn a_transaction_is_prepared_before_the_fence(fixture: &Fixture) -> Outcome {
    let (stamp, gate) =
        drop_and_create(fixture, |command| matches!(command, Command::FenceCollections { .. })).await?;
    let (undone, committed) = join!(undo(fixture, &stamp), async move {
        gate.reached().await;
        let mut transaction = fixture.begin(1).await?;
        transaction.write(PARTICIPANT, insertion(&doc! { "_id": 7, "n": 7 })).await?;
        transaction.write(ANCHOR, increment()).await?;
        let outcomes = fixture.withhold_outcomes();
        let release = async move {
            outcomes.reached().await;
            drop(gate);
            open_after(outcomes, fixture.world.pick(&[500, 15_000])).await;
        };
        join!(transaction.commit(), release).0
    });
    undone.and(committed)?;
    fixture.expect(PARTICIPANT, &[7]).await
}

/// Nobody repeats the undo, and the collection must open by itself.
pub(super) async fn its_node_crashes_behind_the_fence(fixture: &Fixture) -> Outcome {
    let (stamp, gate) =
        drop_and_create(fixture, |command| matches!(command, Command::Rearrange { .. })).await?;
    let late = tokio::select! {
        biased;
        request = gate.reached() => request,
        _ = undo(fixture, &stamp) => return Err("the undo has not tried to take the name".to_owned()),
    };
    fixture.crash(ROUTER).await;
    fixture.write(PARTICIPANT, insertion(&doc! { "_id": 7, "n": 7 })).await?;
    drop(gate);
    fixture.deliver_late(late).await;
    fixture.expect(PARTICIPANT, &[7]).await
}

/// Drops the collection, and creates it again without documents. Returns the stamp of the drop, and a gate that holds commands of the catalog.
async fn drop_and_create(fixture: &Fixture, is_held: fn(&Command) -> bool) -> Outcome<(Stamp, Arc<Gate>)> {
    keep_everything(fixture).await?;
    let (cx, stamp) = stamped(fixture).await?;
    let replace = |router: Arc<Router>| async move {
        let plain = OperationContext::default();
        // Of two shards, a transaction prepares the older one.
        for (cx, name) in [(&cx, PARTICIPANT), (&plain, ANCHOR)] {
            router.drop_collection(cx, namespace(name)).await?;
            router
                .create(
                    &plain,
                    CreateCommand { namespace: namespace(name), options: CollectionOptions::default() },
                )
                .await?;
        }
        Ok(())
    };
    fixture.call(ROUTER, replace).await?;
    fixture.write(ANCHOR, insertion(&doc! { "_id": 0, "n": 0 })).await?;
    fixture.move_primary(PARTICIPANT, 0, PARTICIPANT_NODE).await?;
    fixture.move_primary(ANCHOR, 0, ANCHOR_NODE).await?;
    let gate = fixture.world.gates.add(Effect::Hold, move |_, request| {
        matches!(request, PeerRequest::CatalogWrite(command) if is_held(command.unstamped().0))
    });
    Ok((stamp, gate))
}

/// Turns the history on, also in an upgraded cluster.
async fn keep_everything(fixture: &Fixture) -> Outcome {
    fixture.upgrade().await?;
    fixture.set(HISTORY_ENABLED.name, true).await?;
    fixture.set(HISTORY_DROP_MIN_SECONDS.name, 0).await
}

async fn stamped(fixture: &Fixture) -> Outcome<(OperationContext, Stamp)> {
    let make = |router: Arc<Router>| async move {
        let author = || Author::new("", "scenario", "updateMany({}, { $inc: { n: ? } })");
        Ok(router.new_stamp(&OperationContext::default(), &author))
    };
    let stamp = fixture.call(OTHER_ROUTER, make).await?.ok_or("the cluster keeps no history")?;
    Ok((OperationContext { stamp: Some(stamp.clone()), ..OperationContext::default() }, stamp))
}

async fn crash_soon(fixture: &Fixture) {
    sleep_ms(fixture.world.choose(200)).await;
    fixture.crash(fixture.world.pick(&[ROUTER, PARTICIPANT_NODE, NodeId(1)])).await;
}

async fn undo(fixture: &Fixture, stamp: &Stamp) -> Outcome {
    let command = UndoCommand { is_atomic: fixture.world.pick(&[None, Some(false)]), ..undo_command(stamp) };
    for node in [ROUTER].into_iter().chain([OTHER_ROUTER; 20]) {
        let (cx, command) = (stamped(fixture).await?.0, command.clone());
        match fixture.call(node, |router| async move { router.undo(&cx, command, None).await }).await {
            Ok(_) => return Ok(()),
            Err(_) => sleep_ms(500).await,
        }
    }
    Err("the undo keeps failing".to_owned())
}
