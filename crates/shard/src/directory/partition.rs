//! A shard's leader as the directory shard of keys: it answers lookups from its tables.
//!
//! Always holds: a table that cannot record a new key is discarded before the writer gets its answer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::{Code, Error, IndexId, RequestId, Result, ShardId, Term, Timestamp};
use cluster::peer::{Attempt, Intent, KeyLookup, Layout, Listing};
use cluster::resolve::ShardRef;
use cluster::{OperationContext, ShardHandle};
use futures::FutureExt;
use parking_lot::{MappedMutexGuard, MutexGuard};
use query::directory::HINTED;
use query::evaluate::{Ballot, Probe, ShardCommand};
use query::execute::collection_count;
use replica::bugs::Bug;
use storage::View;

use super::Directory;
use super::entries::Entries;
use super::first_ballots::FirstBallots;

/// Most keys that are looked up on the threads that serve connections.
const SERVING_KEYS_MAX: usize = 1_000;
/// A table is built again when it has this many entries for each document of an average shard: most of its keys are gone.
const ENTRIES_PER_DOCUMENT_MAX: u64 = 2;
/// Hints come from a scan of all documents. It begins when the lookups without it have cost about as much: one for this many bytes.
const BYTES_PER_MISS: u64 = 256 * 1024;

/// What the leader of a shard knows in one term.
pub(super) struct Partition {
    pub(super) term: Term,
    pub(super) tables: BTreeMap<IndexId, Table>,
    pub(super) first_ballots: FirstBallots,
    /// The lookups of hints that found no table.
    misses: u64,
}

/// The locations of the keys of one index.
pub(super) struct Table {
    pub(super) build: RequestId,
    pub(super) layout: Layout,
    pub(super) entries: Entries,
    /// Since when it is complete.
    pub(super) since: Option<Timestamp>,
    /// The number of entries from which on it may be mostly garbage.
    pub(super) review_at: usize,
}

impl Table {
    /// Adds keys. Returns false if the table must be discarded.
    fn register(&mut self, lookup: &KeyLookup, shard: u16, view: &dyn View) -> bool {
        if self.layout != lookup.layout || !lookup.hashes.iter().all(|hash| self.entries.add(*hash, shard)) {
            return false;
        }
        let count = self.entries.count();
        if count < self.review_at {
            return true;
        }
        self.review_at = count + count / 4;
        // The directory shard's own shard stands for the average. A table of hints can also lack most keys.
        let documents = collection_count(view).map_or(0, |count| count.documents);
        count as u64 <= documents * ENTRIES_PER_DOCUMENT_MAX
            && (lookup.index != HINTED || documents <= 2 * count as u64)
    }

    fn list(&self, hashes: &[u64]) -> Listing {
        let locations = |(at, hash): (usize, &u64)| self.entries.shards(*hash).map(move |shard| (at, shard));
        Listing { build: self.build, locations: hashes.iter().enumerate().flat_map(locations).collect() }
    }
}

/// A term in which the replica has led and served after the call began, and a current view. Fails as stale otherwise.
pub(super) async fn serving(replica: &ShardHandle) -> Result<(Term, Arc<dyn View>)> {
    let term = replica.term();
    let (view, state) = replica.read_internal().await?;
    if state.serves() && replica.term() == term { Ok((term, view)) } else { Err(changed(replica.shard())) }
}

pub(super) fn changed(shard: ShardId) -> Error {
    Error::new(Code::STALE_CONFIG, format!("{shard} has a new primary, or its collection is being changed"))
}

impl Directory {
    /// Locks the state of a shard that this node leads in this term.
    pub(super) fn partition(&self, shard: ShardId, term: Term) -> Result<MappedMutexGuard<'_, Partition>> {
        let new = || Partition {
            term,
            tables: BTreeMap::new(),
            first_ballots: FirstBallots::new(self.mark_memory.share()),
            misses: 0,
        };
        let mut partition =
            MutexGuard::map(self.partitions.lock(), |partitions| partitions.entry(shard).or_insert_with(new));
        if self.cluster.has_bug(Bug::TableOfEarlierTerm) {
            partition.term = term;
        }
        if partition.term < term {
            *partition = new();
        }
        if partition.term == term { Ok(partition) } else { Err(changed(shard)) }
    }

    /// Answers a lookup. `None` if any shard may have the keys.
    pub(super) async fn answer(
        self: &Arc<Self>,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        lookup: &KeyLookup,
    ) -> Result<Option<Listing>> {
        let replica = self.cluster.shard_of(shard_ref)?;
        if lookup.hashes.len() > SERVING_KEYS_MAX {
            self.cluster.offload(cx).await;
        }
        // A build waits for prepared transactions, which may be registering. And its table is too new for a snapshot.
        if !matches!(lookup.intent, Intent::Register(_))
            && cx.at.chosen().is_none()
            && self.lacks_table(&replica, lookup)
        {
            self.await_build(cx, &shard_ref.record, lookup.index).boxed().await;
        }
        // Once the directory shard is closed, keys that it or its successors register are written after the time of the read.
        if let Some(at) = cx.at.chosen() {
            self.cluster.read_at(cx, &replica, at).boxed().await?;
        } else if let Some(time) = cx.reads.cutoff.time() {
            self.cluster.close_on(cx, self.cluster.node, shard_ref.shard, time).boxed().await?;
        }
        let (term, view) = serving(&replica).await?;
        let mut partition = self.partition(shard_ref.shard, term)?;
        let is_old_enough = |since| {
            cx.at.time().is_none_or(|time| since <= time) || self.cluster.has_bug(Bug::TableNewerThanSnapshot)
        };
        let table = partition.tables.get(&lookup.index).filter(|table| table.layout == lookup.layout);
        let is_missing = table.is_none();
        let mut listing = table
            .filter(|table| table.since.is_some_and(is_old_enough))
            .map(|table| table.list(&lookup.hashes));
        match &lookup.intent {
            Intent::Read => {}
            Intent::Register(shard) => {
                if partition
                    .tables
                    .get_mut(&lookup.index)
                    .is_some_and(|table| !table.register(lookup, *shard, view.as_ref()))
                {
                    partition.tables.remove(&lookup.index);
                }
            }
            Intent::Claim(attempt) => {
                let now = self.cluster.clock.monotonic();
                listing = listing.filter(|_| {
                    partition.first_ballots.claim(attempt, now)
                        || self.cluster.has_bug(Bug::FirstBallotForRetry)
                });
            }
        }
        if lookup.index == HINTED {
            partition.misses = if is_missing { partition.misses + 1 } else { 0 };
        }
        let misses = partition.misses;
        drop(partition);
        if is_missing && lookup.layout.indexes.contains(&lookup.index) {
            let pays =
                || collection_count(view.as_ref()).is_ok_and(|count| count.bytes / BYTES_PER_MISS < misses);
            if lookup.index != HINTED || pays() {
                self.start_build(shard_ref.record.id, lookup.index);
            }
        }
        if listing.is_some() { &self.answered } else { &self.unanswered }.fetch_add(1, Ordering::Relaxed);
        Ok(listing)
    }

    /// Whether the replica leads, and could have a complete table for the lookup but has none.
    fn lacks_table(&self, replica: &ShardHandle, lookup: &KeyLookup) -> bool {
        let is_complete = |partition: &Partition| {
            let table = partition.tables.get(&lookup.index);
            partition.term == replica.term()
                && table.is_some_and(|table| table.since.is_some() && table.layout == lookup.layout)
        };
        let has_table = self.partitions.lock().get(&replica.shard()).is_some_and(is_complete);
        !has_table && lookup.layout.indexes.contains(&lookup.index) && self.cluster.is_here(replica)
    }

    /// Discards those tables of a shard that fail a test.
    pub(super) fn retain(&self, shard: ShardId, keeps: impl Fn(&Table) -> bool) {
        if let Some(partition) = self.partitions.lock().get_mut(&shard) {
            partition.tables.retain(|_, table| keeps(table));
        }
    }

    /// Notes a writer that does not know yet that the cluster has a directory. It asks every shard, so its directory shards too.
    pub(crate) fn note_unregistered(&self, shard: ShardId) {
        self.retain(shard, |_| false);
    }

    /// Called before a shard evaluates a probe. If another router has a grant, the prober's round may have begun before that was
    /// given. New fences make it begin again.
    pub(crate) async fn note_probe(&self, shard_ref: &ShardRef, probe: &Probe) -> Result<()> {
        let Probe { session, txn, ballot, .. } = *probe;
        let ids = || probe.stmt_ids.iter().copied();
        let Some(statements) = ids().min().zip(ids().max()).filter(|_| txn > 0 && ballot != Ballot::FIRST)
        else {
            return Ok(());
        };
        let (attempt, now) =
            (Attempt { session, txn, statements, router: ballot.boot }, self.cluster.clock.monotonic());
        let met = self
            .partitions
            .lock()
            .get_mut(&shard_ref.shard)
            .and_then(|partition| partition.first_ballots.note_probe(&attempt, now));
        if let Some(grant) = met {
            self.cluster.shard_of(shard_ref)?.write_internal(ShardCommand::RenewFences).boxed().await?;
            if let Some(partition) = self.partitions.lock().get_mut(&shard_ref.shard) {
                partition.first_ballots.settle(session, grant);
            }
        }
        Ok(())
    }
}
