//! A scenario in which the balancer follows the work of a collection (`docs/decisions/074-gathered-primaries.md`). Invariant: reads
//! succeed while the primaries move.

use std::collections::BTreeSet;
use std::time::Duration;

use base::NodeId;
use bson::{Document, doc};
use document::DocBuf;
use router::read_time::ReadAt;
use router::{ClusterBackend, ReadBackend};
use tokio::time::Instant;

use super::Outcome;
use super::fixture::{
    ANCHOR, ANCHOR_NODE, Fixture, PARTICIPANT, PARTICIPANT_NODE, ROUTER, context_at, expect, find_all,
};
use crate::cluster::check;
use crate::world::sleep_ms;

const GATHERING_DELAY: Duration = Duration::from_secs(15);
const PHASE_MAX: Duration = Duration::from_secs(60);
/// Enough for the rates at which primaries gather and spread.
const READS_PER_ROUND: usize = 15;
const ROUND_MS: u64 = 100;

pub(super) async fn scattered_reads_gather_them_and_targeted_ones_spread_them(fixture: &Fixture) -> Outcome {
    fixture.upgrade().await?;
    fixture.split(PARTICIPANT).await?;
    fixture.move_primary(PARTICIPANT, 0, PARTICIPANT_NODE).await?;
    fixture.move_primary(PARTICIPANT, u64::MAX, ANCHOR_NODE).await?;
    fixture.move_primary(ANCHOR, 0, router::FIRST_NODE).await?;
    fixture.call(ROUTER, |router| async move { router.set_balancer(true).await }).await?;
    let gathered_after = read_until(fixture, &doc! { "n": 0 }, 1).await?;
    expect("whether a burst of reads has moved the primaries", gathered_after < GATHERING_DELAY / 2, false)?;
    read_until(fixture, &doc! { "_id": 0 }, 2).await.map(drop)
}

/// Reads until the two primaries are on so many nodes, and returns how long that took.
async fn read_until(fixture: &Fixture, filter: &Document, nodes: usize) -> Outcome<Duration> {
    let (begun, mut find) = (Instant::now(), find_all(PARTICIPANT));
    find.read.filter = Some(DocBuf::encode(filter).expect("a small filter"));
    while begun.elapsed() < PHASE_MAX {
        let read = |_| {
            let (cx, find) = (context_at(ReadAt::Now), find.clone());
            fixture.call(ROUTER, |router| async move { router.find(&cx, find).await })
        };
        for reply in futures::future::try_join_all((0..READS_PER_ROUND).map(read)).await? {
            expect("the number of documents", reply.batch.len(), 1)?;
        }
        if primaries(fixture)
            .is_some_and(|found| found.len() == 2 && BTreeSet::from_iter(found).len() == nodes)
        {
            return Ok(begun.elapsed());
        }
        sleep_ms(ROUND_MS).await;
    }
    Err(format!("reads by {filter} leave the primaries on {:?}", primaries(fixture)))
}

/// `None` during an election.
fn primaries(fixture: &Fixture) -> Option<Vec<NodeId>> {
    let (catalog, processes) = (check::catalog(&fixture.world)?, fixture.world.processes());
    let leader = |shard| {
        let leading = processes
            .iter()
            .find(|(_, process)| process.host.shard(shard).is_some_and(|replica| replica.is_leader()));
        leading.map(|(node, _)| *node)
    };
    catalog
        .find(&find_all(PARTICIPANT).namespace)?
        .shard_map
        .shards
        .iter()
        .map(|placement| leader(placement.shard))
        .collect()
}
