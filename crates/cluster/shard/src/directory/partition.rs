//! What a shard's leader keeps as the directory shard of keys, in one term.
//!
//! Always holds: a shard has one partition for a term. It exists before the first lookup of that term is answered. If it has
//! predecessors, it also exists before the first probe. A closed partition records nothing, so it refuses all requests but those of heirs.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Code, Epoch, Error, IndexId, Result, ShardId, Term};
use cluster::ShardHandle;
use cluster::peer::{Attempt, Layout, Location, Predecessor};
use cluster::resolve::ShardRef;
use futures::FutureExt;
use parking_lot::{MappedMutexGuard, MutexGuard};
use query::evaluate::{Ballot, Probe, ShardCommand};
use replica::bugs::Bug;
use storage::View;

use super::Directory;
use super::first_ballots::FirstBallots;
use super::quota::Quota;
use super::table::Table;

/// The directory tables of one shard's leader, by index.
pub(super) struct Partition {
    pub(super) term: Term,
    pub(super) tables: BTreeMap<IndexId, Table>,
    pub(super) first_ballots: FirstBallots,
    /// The last partitions before this one that have answered for its hashes, by their first hashes.
    pub(super) predecessors: BTreeMap<u64, Predecessor>,
    /// Whether an heir has asked for one of its tables.
    pub(super) is_closed: bool,
    /// Whether it was out of use at the last sweep.
    pub(super) was_former: bool,
    /// The lookups of hints that found no table.
    pub(super) misses: u64,
}

impl Partition {
    /// Opens the tables that a predecessor will fill. The partition must not have answered anything yet.
    pub(super) fn add_predecessor(&mut self, own: &ShardRef, predecessor: Predecessor, memory: &Arc<Quota>) {
        // The predecessor may know older shards.
        let layout = Layout { shards: Epoch(0), ..Layout::of(&own.record) };
        for index in &layout.indexes {
            let mut table = Table::new(layout.clone(), own.placement().hashes, memory);
            table.is_heir = true;
            self.tables.insert(*index, table);
        }
        self.predecessors.insert(predecessor.location.hashes.first, predecessor);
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
    pub(super) fn partition(&self, own: &ShardRef, term: Term) -> Result<MappedMutexGuard<'_, Partition>> {
        let mut partitions = self.partitions.lock();
        match partitions.get_mut(&own.shard) {
            Some(known) if known.term >= term => {}
            Some(known) if self.cluster.host.has_bug(Bug::TableOfEarlierTerm) => {
                (known.term, known.is_closed) = (term, false);
            }
            _ => drop(partitions.insert(own.shard, self.new_partition(own, term)?)),
        }
        MutexGuard::try_map(partitions, |partitions| {
            partitions.get_mut(&own.shard).filter(|known| known.term == term && !known.is_closed)
        })
        .map_err(|_| changed(own.shard))
    }

    fn new_partition(&self, own: &ShardRef, term: Term) -> Result<Partition> {
        let replica = self.cluster.replicas.shard_of(own)?;
        // A sweep may have removed the partition of an earlier term.
        if replica.term() != term {
            return Err(changed(own.shard));
        }
        let mut partition = Partition {
            term,
            tables: BTreeMap::new(),
            first_ballots: FirstBallots::new(self.mark_memory.share()),
            predecessors: BTreeMap::new(),
            is_closed: false,
            was_former: false,
            misses: 0,
        };
        if let Some((term, node)) = replica.transferred_from(term) {
            let predecessor = Predecessor { location: Location::of(own.placement()), term, node };
            partition.add_predecessor(own, predecessor, &self.table_memory);
        }
        Ok(partition)
    }

    /// Whether this node's replica is still in a term, and if so, whether it is sealed.
    fn is_sealed_in(&self, shard: ShardId, term: Term) -> Option<bool> {
        self.cluster
            .host
            .shard(shard)
            .filter(|replica| replica.term() == term)
            .map(|replica| replica.state().sealed)
    }

    /// Forgets idle sessions, and the tables that heirs have had since the last call to ask for.
    pub(super) fn sweep_partitions(&self) {
        let now = self.cluster.clock.monotonic();
        self.partitions.lock().retain(|shard, partition| {
            let is_sealed = self.is_sealed_in(*shard, partition.term);
            let is_former = is_sealed != Some(false);
            let is_over = std::mem::replace(&mut partition.was_former, is_former) && is_former;
            if partition.first_ballots.expire(now) || is_over {
                partition.tables.clear();
            }
            // A sealed shard can be reopened in the same term.
            !is_over || is_sealed.is_some()
        });
    }

    /// Truncates tables until they fit into their quota: first those that only heirs need, and then the largest.
    pub(super) fn make_room(&self) {
        while self.table_memory.is_exceeded() {
            let mut partitions = self.partitions.lock();
            let tables = partitions.iter_mut().flat_map(|(shard, partition)| {
                let is_former = self.is_sealed_in(*shard, partition.term) != Some(false);
                partition.tables.values_mut().map(move |table| (is_former, *shard, table))
            });
            let filled = tables.filter(|(_, _, table)| table.count() > 0);
            let Some((is_former, shard, table)) =
                filled.max_by_key(|(is_former, _, table)| (*is_former, table.count()))
            else {
                return;
            };
            if !is_former && table.records_all() {
                tracing::warn!(
                    %shard,
                    "The key directory has no memory for some keys of an index, so operations by these keys ask all shards. \
                     Add nodes, or start this one with a larger --request-memory"
                );
            }
            table.shed();
        }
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
        let replica = self.cluster.replicas.shard_of(shard_ref)?;
        let term = replica.term();
        let exists = self.partitions.lock().get(&shard_ref.shard).is_some_and(|known| known.term == term);
        // Any other table is opened later, and its build invalidates the fence of this probe.
        if !exists && replica.transferred_from(term).is_none() {
            return Ok(());
        }
        let met = {
            let mut partition = self.partition(shard_ref, term)?;
            let is_used = !partition.tables.is_empty() || !partition.first_ballots.is_empty();
            is_used.then(|| partition.first_ballots.note_probe(&attempt, now)).flatten()
        };
        if let Some(grant) = met {
            replica.write_internal(ShardCommand::RenewFences).boxed().await?;
            if let Some(partition) = self.partitions.lock().get_mut(&shard_ref.shard) {
                partition.first_ballots.settle(session, grant);
            }
        }
        Ok(())
    }
}
