//! Scenarios of targets that are built from tables (`docs/decisions/123-targets-from-tables.md`). Each of the three nodes builds one.
//!
//! Invariants: the split ends, and the targets have every write. A target is born only with all its voters.

use std::sync::Arc;

use base::NodeId;
use bson::doc;
use catalog::{Command, ReshardStep};
use futures::join;
use router::peer::PeerRequest;
use router::{ShardSelector, ShardingBackend};

use super::Outcome;
use super::fixture::{ANCHOR_NODE, Fixture, OTHER_ROUTER, PARTICIPANT, expect, increment, insertion};
use crate::boot;
use crate::cluster::client::namespace;
use crate::cluster::{check, nodes};
use crate::faults::{self, Ending};
use crate::world::gates::{Effect, Gate};
use crate::world::sleep_ms;

pub(super) const DOCUMENTS: usize = 60;
/// Longer than a builder waits for the others.
const ALONE_MS: u64 = 7_000;
const AWAY_MS: u64 = 40_000;

pub(super) async fn prepare(fixture: &Fixture) -> Outcome {
    fixture.upgrade().await?;
    fixture.world.network.report_outages();
    for (node, _) in fixture.world.processes() {
        let configure = |router: Arc<router::Router>| async move {
            router.build_small_targets();
            router.copy_in_tiny_pieces();
            Ok(())
        };
        fixture.call(node, configure).await?;
    }
    for id in (1..).take(DOCUMENTS - 1) {
        fixture.write(PARTICIPANT, insertion(&doc! { "_id": id, "n": 0 })).await?;
    }
    Ok(())
}

pub(super) async fn split(fixture: &Fixture) -> Outcome {
    let (namespace, shard) = (namespace(PARTICIPANT), ShardSelector::Hash(0));
    fixture.command(|router, cx| async move { router.split_shard(&cx, &namespace, &shard, 3).await }).await
}

/// Stops the builders after their first page, except the one on the node of the source's primary.
pub(super) fn hold_pages(fixture: &Fixture) -> Arc<Gate> {
    fixture.world.gates.add(
        Effect::Hold,
        |_, request| matches!(request, PeerRequest::SourcePage(page) if !page.after.is_empty()),
    )
}

fn step_of(request: &PeerRequest) -> Option<&ReshardStep> {
    let PeerRequest::CatalogWrite(command) = request else { return None };
    let Command::StepReshard { step, .. } = &**command else { return None };
    Some(step)
}

fn hold_step(fixture: &Fixture, selects: fn(&ReshardStep) -> bool) -> Arc<Gate> {
    fixture.world.gates.add(Effect::Hold, move |_, request| step_of(request).is_some_and(selects))
}

/// One target has all its pages before a write, and the others get most of theirs from the next primary.
pub(super) async fn the_source_gets_another_primary_during_its_scan(fixture: &Fixture) -> Outcome {
    prepare(fixture).await?;
    let pages = hold_pages(fixture);
    let (split, moved) = join!(split(fixture), async move {
        pages.reached().await;
        sleep_ms(ALONE_MS).await;
        fixture.write(PARTICIPANT, increment()).await?;
        fixture.move_primary(PARTICIPANT, 0, ANCHOR_NODE).await
    });
    split.and(moved)?;
    fixture.expect(PARTICIPANT, &[1; DOCUMENTS]).await
}

pub(super) async fn a_builder_stays_away(fixture: &Fixture) -> Outcome {
    prepare(fixture).await?;
    let world = &fixture.world;
    let (pages, births) =
        (hold_pages(fixture), hold_step(fixture, |step| matches!(step, ReshardStep::Born { .. })));
    let split = async {
        split(fixture).await?;
        expect(
            "whether the split has waited for the node",
            world.node(ANCHOR_NODE).process().is_some(),
            false,
        )
    };
    let absence = async move {
        pages.reached().await;
        join!(
            faults::restart_after(world, ANCHOR_NODE, Ending::PowerOff, AWAY_MS),
            async move { drop(pages) }
        );
    };
    let voters = async move {
        let (_, request) = births.reached().await;
        let Some(&ReshardStep::Born { target }) = step_of(&request) else {
            unreachable!("the gate has selected it")
        };
        let replicas = world.processes().into_iter().filter_map(|(_, process)| process.host.shard(target));
        expect(
            "the voters at a birth",
            replicas.map(|replica| replica.membership().voters.len()).max(),
            Some(3),
        )?;
        fixture.write(PARTICIPANT, increment()).await.map(drop)
    };
    let (split, (), voters) = join!(split, absence, voters);
    voters.and(split)?;
    fixture.await_replicas().await?;
    fixture.expect(PARTICIPANT, &[1; DOCUMENTS]).await
}

/// The crashes begin during the scan, and later ones meet the snapshots, the changes or the seal.
pub(super) async fn nodes_crash_at_any_time(fixture: &Fixture) -> Outcome {
    prepare(fixture).await?;
    let (world, pages) = (&fixture.world, hold_pages(fixture));
    let crash = || fixture.crash(NodeId(world.pick(&[1, 2, 3])));
    let (split, written) = join!(split(fixture), async move {
        pages.reached().await;
        let mut held = Some(pages);
        for _ in 0..4 {
            fixture.write(PARTICIPANT, increment()).await?;
            drop(held.take());
            sleep_ms(world.choose(world.pick(&[20, 300, 3_000]))).await;
            crash().await;
        }
        Outcome::Ok(())
    });
    split.and(written)?;
    let leaderless = || check::catalog(world).is_none().then(|| "the catalog has no leader".to_owned());
    check::await_none(60, leaderless).await?;
    fixture.await_replicas().await?;
    fixture.expect(PARTICIPANT, &[4; DOCUMENTS]).await
}

/// The node builds one target and has replicas of the others. None of them has a group that could let it go.
pub(super) async fn a_builder_is_drained_during_a_pause(fixture: &Fixture) -> Outcome {
    prepare(fixture).await?;
    let (world, pages) = (&fixture.world, hold_pages(fixture));
    let pause = |paused| {
        fixture.command(move |router, cx| async move {
            router.pause_reshard(&cx, &namespace(PARTICIPANT), paused).await
        })
    };
    let (split, drained) = join!(split(fixture), async move {
        pages.reached().await;
        pause(true).await?;
        let machine = OTHER_ROUTER.get() + 1;
        nodes::join_with(world, machine, boot::facts(machine)).await;
        fixture.command(|router, _| async move { router.drain_node(ANCHOR_NODE).await }).await?;
        let left = || {
            let count = check::catalog(world).map(|catalog| catalog.replicas_on(ANCHOR_NODE).count());
            (count != Some(0)).then(|| format!("the drained node has {count:?} replicas"))
        };
        check::await_none(60, left).await?;
        drop(pages);
        fixture.write(PARTICIPANT, increment()).await?;
        pause(false).await
    });
    drained.and(split)?;
    fixture.expect(PARTICIPANT, &[1; DOCUMENTS]).await
}
