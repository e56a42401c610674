//! Scenarios in which nodes are lost for good, and the survivors are recovered.
//!
//! Invariants: the recovered cluster serves, and grows to three copies again. If a majority of each shard survives, it has every
//! acknowledged write, and all or nothing of each transaction.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Entropy, NodeId};
use bson::doc;
use catalog::{Command, ReshardStep};
use futures::future::join_all;
use futures::join;
use recovery::{Plan, Purpose, Report, Survivor};
use router::peer::PeerRequest;
use router::read_time::ReadAt;
use router::{FIRST_NODE, OperationContext};
use storage::{MemoryDisk, Store};

use super::Outcome;
use super::fixture::{
    ANCHOR, ANCHOR_NODE, Fixture, OTHER_ROUTER, PARTICIPANT, PARTICIPANT_NODE, ROUTER, expect, increment,
    insertion,
};
use crate::cluster::{check, nodes};
use crate::faults;
use crate::ledger::Ledger;
use crate::world::gates::Effect;
use crate::world::{World, sleep_ms};

const STORING: [NodeId; 3] = [FIRST_NODE, ANCHOR_NODE, PARTICIPANT_NODE];
/// Longer than any message is on its way. The handshake of real nodes keeps messages from before a recovery out.
const QUIET_MS: u64 = 5_000;

/// A primary is cut off and logs writes that are never committed, while its successor commits fewer.
pub(super) async fn the_longest_log_is_not_the_newest(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    let others = world.members().into_iter().filter(|node| *node != PARTICIPANT_NODE);
    let cut: BTreeSet<_> =
        others.flat_map(|node| [(node, PARTICIPANT_NODE), (PARTICIPANT_NODE, node)]).collect();
    world.network.block(&cut);
    let uncommitted = join_all((1..=8_i32).map(|id| async move {
        sleep_ms(30 * u64::from(id.unsigned_abs())).await;
        let statement = insertion(&doc! { "_id": id, "n": 100 });
        fixture.write_with(PARTICIPANT_NODE, OperationContext::default(), PARTICIPANT, statement).await
    }));
    let committed = async {
        sleep_ms(QUIET_MS).await;
        fixture.write(PARTICIPANT, increment()).await
    };
    tokio::select! {
        biased;
        written = committed => drop(written?),
        _ = uncommitted => return Err("a primary without a majority has answered".to_owned()),
    }
    recover(world, &[world.pick(&[FIRST_NODE, ANCHOR_NODE])]).await?;
    fixture.expect(PARTICIPANT, &[1]).await?;
    grow(fixture).await
}

/// The power fails at any moment of transactions, and perhaps of a split. One or two of the three nodes with data never return.
pub(super) async fn nodes_are_lost_during_transactions_and_a_split(fixture: &Fixture) -> Outcome {
    let (world, acknowledged) = (&fixture.world, Cell::new(0));
    let transactions = async {
        for number in 1.. {
            if let Ok(transaction) = fixture.increment_both(number).await {
                acknowledged.set(acknowledged.get() + i32::from(transaction.outcome().await));
            }
            sleep_ms(1).await;
        }
    };
    let split = async {
        world.pause(300).await;
        // It may find the shard busy.
        let _ = fixture.split(world.pick(&[ANCHOR, PARTICIPANT])).await;
    };
    tokio::select! {
        biased;
        () = world.pause(world.pick(&[300, 600, 1_500])) => {}
        _ = async { join!(transactions, split) } => {}
    }
    let (chosen, keeps_majority) = (world.pick(&STORING), world.chance(60));
    let lost: Vec<NodeId> = STORING.into_iter().filter(|node| (*node == chosen) == keeps_majority).collect();
    recover(world, &lost).await?;
    let read = |collection| fixture.read(OTHER_ROUTER, ReadAt::Now, collection);
    let (participant, anchor) = (read(PARTICIPANT).await?, read(ANCHOR).await?);
    if keeps_majority {
        expect("the counter of the participant", &participant, &anchor)?;
        // The outcome of the last transaction is unknown.
        let possible = [vec![acknowledged.get()], vec![acknowledged.get() + 1]];
        expect(&format!("whether {anchor:?} is one of {possible:?}"), possible.contains(&anchor), true)?;
    }
    for (collection, before) in [(PARTICIPANT, participant), (ANCHOR, anchor)] {
        fixture.write(collection, increment()).await?;
        fixture.expect(collection, &before.iter().map(|counter| counter + 1).collect::<Vec<_>>()).await?;
    }
    fixture.split(ANCHOR).await?;
    grow(fixture).await
}

/// The survivor has prepared a transaction that its anchor has committed and forgotten.
pub(super) async fn a_prepared_shard_is_older_than_its_anchor(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    let withheld = fixture.withhold_outcomes();
    fixture.increment_both(1).await?.commit().await?;
    sleep_ms(500).await;
    world.network.block(&BTreeSet::from([(PARTICIPANT_NODE, FIRST_NODE)]));
    drop(withheld);
    let (anchor, survivor) =
        (fixture.shard(ANCHOR)?, world.node(FIRST_NODE).process().ok_or("it has ended")?);
    let is_open =
        || survivor.host.shard(anchor).is_none_or(|replica| replica.state().has_open_transactions());
    check::await_none(60, || is_open().then(|| "the anchor does not forget the transaction".to_owned()))
        .await?;
    drop(survivor);
    recover(world, &[ANCHOR_NODE, PARTICIPANT_NODE]).await?;
    fixture.expect_both(1).await?;
    grow(fixture).await
}

/// The survivor has the targets of a split, with a later write, but its catalog does not know that the split has ended.
pub(super) async fn the_catalog_is_older_than_the_shards(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    let sealed = world.gates.add(Effect::Hold, |_, request| {
        matches!(request, PeerRequest::CatalogWrite(command)
            if matches!(**command, Command::StepReshard { step: ReshardStep::Complete { .. }, .. }))
    });
    let behind = async {
        sealed.reached().await;
        world.network.withhold_catalog_from(Some(ANCHOR_NODE));
        drop(sealed);
        fixture.write(PARTICIPANT, increment()).await?;
        sleep_ms(500).await;
        Outcome::Ok(())
    };
    tokio::select! {
        biased;
        written = behind => written?,
        // The split may wait for the node that is behind.
        () = async { drop(fixture.split(PARTICIPANT).await); std::future::pending().await } => {}
    }
    recover(world, &[FIRST_NODE, PARTICIPANT_NODE, ROUTER, OTHER_ROUTER]).await?;
    expect("the counter", fixture.read(ANCHOR_NODE, ReadAt::Now, PARTICIPANT).await?, vec![1])?;
    grow(fixture).await
}

/// Cuts the power of all nodes, recovers those that are not lost, and starts them.
pub(super) async fn recover(world: &Arc<World>, lost: &[NodeId]) -> Outcome {
    world.schedule(&format!("all nodes stop, and {lost:?} are lost"));
    world.members().into_iter().for_each(|node| world.node(node).power_off(world));
    for node in lost {
        world.remove_member(*node);
    }
    world.network.heal();
    world.network.withhold_catalog_from(None);
    sleep_ms(QUIET_MS).await;
    // The new groups do not continue the histories of the lost replicas.
    *world.ledger.lock() = Ledger::default();
    replace_disks(world).map_err(|fault| format!("the recovery has failed: {fault}"))?;
    for node in world.members() {
        faults::start(world, node).await;
    }
    let serves = |node: &NodeId| world.node(*node).process().and_then(|process| process.router()).is_some();
    check::await_none(60, || {
        (!world.members().iter().all(serves)).then(|| "a survivor does not serve".to_owned())
    })
    .await
}

/// Each survivor plans for itself, with the reports in another order.
fn replace_disks(world: &World) -> Result<(), Box<dyn std::error::Error>> {
    let (mut survivors, mut reports) = (Vec::new(), Vec::new());
    for node in world.members() {
        let (store, log) = world.node(node).disk().open()?;
        let survivor = Survivor {
            cluster_id: "sim".to_owned(),
            node,
            store: Arc::new(store),
            log: Arc::new(log),
            findings: Default::default(),
        };
        let mut stored = Vec::new();
        Report::write(&[survivor.report(Purpose::Recover, world.next_u64())?], &mut stored)?;
        reports.extend(Report::decode(&stored)?);
        survivors.push(survivor);
    }
    for survivor in survivors {
        reports.rotate_left(1);
        let plan = Plan::new(&reports, Purpose::Recover, world.options.bug)?;
        world.trace(&format!("{} follows a plan that loses {:?}", survivor.node, plan.losses));
        let disk = MemoryDisk::new();
        let (store, log) = disk.open()?;
        plan.write(&survivor, &store, &log)?;
        world.ledger.lock().register_all(&store.keyspaces()?);
        drop((store, log));
        disk.crash(&mut |bound| world.choose(bound));
        world.node(survivor.node).replace_disk(disk);
    }
    Ok(())
}

/// Replaces the lost nodes, and waits until every shard has three copies.
async fn grow(fixture: &Fixture) -> Outcome {
    let members = fixture.world.members();
    for lost in STORING.into_iter().filter(|node| !members.contains(node)) {
        nodes::join(&fixture.world, lost.get()).await;
    }
    fixture.await_replicas().await?;
    expect(
        "the number of copies",
        check::catalog(&fixture.world).map(|catalog| catalog.replicas_wanted()),
        Some(3),
    )
}
