//! A directory shard's leader answers lookups from its tables, and starts the builds that they need.
//!
//! Always holds: a table that cannot record a new key stops answering for it before the writer gets its answer.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::Result;
use cluster::OperationContext;
use cluster::peer::{Intent, KeyLookup, Layout, Listing, Location};
use cluster::resolve::{ShardRef, has_many_shards};
use futures::FutureExt;
use query::directory::HINTED;
use query::execute::collection_count;
use replica::bugs::Bug;
use storage::View;

use super::Directory;
use super::build::{AWAITED, Job};
use super::partition::{Partition, changed, serving};

/// Most keys that are looked up on the threads that serve connections.
const SERVING_KEYS_MAX: usize = 1_000;
/// Hints come from a scan of all documents. It begins when the lookups without it have cost about as much: one for this many bytes.
const BYTES_PER_MISS: u64 = 256 * 1024;
/// A lookup may wait for an inheritance that fails, and then for a scan.
const WAITS_MAX: u32 = 2;

impl Directory {
    /// Answers a lookup. `None` if any shard may have the keys.
    pub(super) async fn answer(
        self: &Arc<Self>,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        lookup: &KeyLookup,
    ) -> Result<Option<Listing>> {
        let replica = self.cluster.replicas.shard_of(shard_ref)?;
        if lookup.hashes.len() > SERVING_KEYS_MAX {
            self.cluster.threads.offload(cx).await;
        }
        // Positions mean something only in the sender's shard map.
        let (mut own, mut shards) = (shard_ref.clone(), Layout::shards_of(&shard_ref.record));
        if shards < lookup.layout.shards
            && let Some(catalog) = self.cluster.catalog.if_reachable().boxed().await
            && let Some((record, placement)) = catalog.placement(own.shard)
        {
            (own, shards) = (ShardRef::of_placement(record, placement), Layout::shards_of(record));
        }
        if shards > lookup.layout.shards {
            return Err(changed(own.shard));
        }
        // Once the directory shard is closed, keys that it or its successors register are written after the time of the read.
        if let Some(at) = cx.at.chosen() {
            self.cluster.snapshots.read_at(cx, &replica, at).boxed().await?;
        } else if let Some(time) = cx.reads.cutoff.time() {
            self.cluster.cutoffs.close_on(cx, self.cluster.node, own.shard, time).boxed().await?;
        }
        // With many shards, operations that ask all of them would take the CPU from a build. But a build waits for prepared
        // transactions, which may be registering. And its table is too new for a snapshot.
        let registers = matches!(lookup.intent, Intent::Register(_));
        let may_wait =
            has_many_shards(&own.record) && lookup.index != HINTED && !registers && cx.at.chosen().is_none();
        let mut waits_left = if may_wait { WAITS_MAX } else { 0 };
        let listing = loop {
            let (term, view) = serving(&replica).await?;
            let (listing, job) = {
                let mut partition = self.partition(&own, term)?;
                if shards < lookup.layout.shards {
                    partition.tables.retain(|index, _| !registers || *index != lookup.index);
                    break None;
                }
                let listing = self.consult(cx, &own, &mut partition, lookup, view.as_ref());
                (listing, self.job_for(&own, &mut partition, lookup, view.as_ref()))
            };
            drop(view);
            self.make_room();
            let awaited = job.and_then(|job| self.start_build(own.record.id, lookup.index, job));
            let Some(awaited) = awaited.filter(|_| waits_left > 0 && job.is_some_and(Job::is_awaited)) else {
                break listing;
            };
            let wait = cx.at_most(AWAITED, self.cluster.clock.monotonic());
            let _ = tokio::time::timeout(wait, awaited).boxed().await;
            waits_left -= 1;
        };
        if listing.is_some() { &self.answered } else { &self.unanswered }.fetch_add(1, Ordering::Relaxed);
        Ok(listing)
    }

    /// Lists the keys, and does what the lookup intends. A claim has no effect without a complete table.
    fn consult(
        &self,
        cx: &OperationContext,
        own: &ShardRef,
        partition: &mut Partition,
        lookup: &KeyLookup,
        view: &dyn View,
    ) -> Option<Listing> {
        let table = partition.tables.get_mut(&lookup.index)?;
        let is_old_enough = |(_, since)| {
            cx.at.time().is_none_or(|time| since <= time)
                || self.cluster.host.has_bug(Bug::TableNewerThanSnapshot)
        };
        let fits = table.layout.indexes == lookup.layout.indexes;
        let answers = fits && table.built.is_some_and(is_old_enough);
        let listing = answers.then(|| table.list(&own.record, &lookup.hashes)).flatten();
        match &lookup.intent {
            Intent::Read => listing,
            Intent::Register(position) => {
                // The directory shard's own shard stands for the average.
                let documents = || collection_count(view).map_or(0, |count| count.documents);
                let writer = own.record.shard_map.shards.get(usize::from(*position)).filter(|_| fits);
                let is_recorded =
                    writer.is_some_and(|writer| table.add(Location::of(writer), &lookup.hashes));
                // Until it is refined, a table can have a key both under a source and under its target.
                let is_refined = table.layout.shards >= lookup.layout.shards;
                if !is_recorded || is_refined && table.is_outworn(lookup.index == HINTED, documents) {
                    partition.tables.remove(&lookup.index);
                }
                listing
            }
            Intent::Claim(attempt) => listing.filter(|_| {
                partition.first_ballots.claim(attempt, self.cluster.clock.monotonic())
                    || self.cluster.host.has_bug(Bug::FirstBallotForRetry)
            }),
        }
    }

    /// The build that the table of a lookup needs, if it pays.
    fn job_for(
        &self,
        own: &ShardRef,
        partition: &mut Partition,
        lookup: &KeyLookup,
        view: &dyn View,
    ) -> Option<Job> {
        let job = self.needed_job(own.shard, partition.tables.get(&lookup.index), &lookup.layout);
        if lookup.index == HINTED {
            partition.misses = if job == Some(Job::Fill) { partition.misses + 1 } else { 0 };
        }
        let pays =
            || collection_count(view).is_ok_and(|count| count.bytes / BYTES_PER_MISS < partition.misses);
        job.filter(|job| {
            lookup.layout.indexes.contains(&lookup.index)
                && ((lookup.index, *job) != (HINTED, Job::Fill) || pays())
        })
    }
}
