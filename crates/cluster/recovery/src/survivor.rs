//! Reads the store and the Raft log of a stopped node.
//!
//! Invariant: damage never ends a report. A copy that cannot be read completely is reported as damaged, with what is left of it.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::id::CATALOG_SHARD;
use base::{LogIndex, NodeId, ReplicaId};
use catalog::Catalog;
use query::layered::EmptyView;
use replica::damage::replicas_set_aside;
use replica::offline;
use storage::{Fault, KeyspaceName, KvBatch, LostRange, RaftLog, Store, View};

use crate::outline::Outline;
use crate::replayed::Replayed;
use crate::report::Continuation;
use crate::witness_log::WitnessLog;
use crate::{Purpose, Report, ShardCopy, SpareCatalog, catalog_copy, shard_copy};

/// Bytes of the store that are checked at a time.
const VERIFIED_BYTES: u64 = 64 << 20;

/// A stopped node.
pub struct Survivor {
    /// The id of its cluster.
    pub cluster_id: String,
    /// Its id.
    pub node: NodeId,
    /// Its store.
    pub store: Arc<dyn Store>,
    /// Its Raft log, as far as it can be read.
    pub log: Arc<dyn RaftLog>,
    /// What else was found in its directory.
    pub findings: Findings,
}

/// What opening a directory has found besides its data.
#[derive(Default)]
pub struct Findings {
    /// What the views of the store leave out.
    pub lost_ranges: BTreeMap<KeyspaceName, Vec<LostRange>>,
    /// Sentences about damage that belongs to no single replica.
    pub notes: Vec<String>,
    /// The spare of its catalog.
    pub spare: Option<SpareCatalog>,
}

/// The keyspace of a replica, and the damage that the store has found in it.
pub(crate) struct Keyspace {
    pub(crate) name: KeyspaceName,
    lost_ranges: Vec<LostRange>,
}

impl Survivor {
    /// Reports what the node has. For a recovery, it reads and checks everything. `nonce` is a random number.
    pub fn report(&self, purpose: Purpose, nonce: u64) -> storage::Result<Report> {
        let mut clock = offline::clock(self.log.as_ref()).unwrap_or_default();
        let (mut catalog, mut shards, mut notes) = (None, Vec::new(), self.findings.notes.clone());
        // Damage that concerns no single keyspace shows when they are read.
        while purpose == Purpose::Recover && self.store.verify(VERIFIED_BYTES) == Ok(false) {}
        let set_aside = replicas_set_aside(self.log.as_ref()).unwrap_or_default();
        let mut witnesses = Vec::new();
        for keyspace in self.keyspaces()?.into_values() {
            let name = keyspace.name;
            if offline::is_witness(self.store.as_ref(), self.log.as_ref(), name) {
                if purpose == Purpose::Recover {
                    witnesses.extend(WitnessLog::read(self.node, &self.log, name.replica));
                }
                continue;
            }
            // Nothing is left of it.
            let Ok(mut replayed) = self.replay(&keyspace, offline::END) else { continue };
            clock = clock.max(replayed.time);
            if name.shard == CATALOG_SHARD {
                catalog = Some((name.replica, replayed));
                continue;
            }
            // Without damaged blocks, the reason may have been a difference from the other replicas.
            if set_aside.contains(&name.replica) && keyspace.lost_ranges.is_empty() {
                replayed
                    .lost_ranges
                    .push(LostRange::anywhere("its node has set it aside, and its documents may be wrong"));
            }
            let tail = self.tail(&keyspace, &replayed);
            let copy = ShardCopy { tail, ..shard_copy::read(self.node, name, replayed, purpose, &mut notes) };
            clock = clock.max(copy.time);
            shards.push(copy);
        }
        let (replica, stored) = catalog.unzip();
        let catalog = catalog_copy::read(stored.as_ref(), self.spare(replica).as_ref(), &mut notes);
        let catalog = Some(catalog).filter(|catalog| catalog.damage.is_none() || !shards.is_empty());
        let (cluster_id, node, nonce) = (self.cluster_id.clone(), self.node, nonce.cast_signed());
        let clock = witnesses.iter().map(|log| log.time).fold(clock, Ord::max);
        Ok(Report { cluster_id, node, nonce, clock, catalog, shards, notes, witnesses })
    }

    /// The node's copy of the catalog, if that is whole. It reads no shard.
    pub fn catalog(&self) -> Option<Catalog> {
        let keyspace =
            self.keyspaces().ok()?.into_values().find(|keyspace| keyspace.name.shard == CATALOG_SHARD)?;
        catalog_copy::whole(&self.replay(&keyspace, offline::END).ok()?).ok()?.load().ok()
    }

    pub(crate) fn keyspaces(&self) -> storage::Result<BTreeMap<ReplicaId, Keyspace>> {
        let names = offline::keyspaces(self.store.as_ref(), self.log.as_ref())?;
        let damaged: BTreeMap<KeyspaceName, Fault> = self.store.damaged().into_iter().collect();
        let keyspace = |name: KeyspaceName| {
            let known = self.findings.lost_ranges.get(&name).into_iter().flatten().cloned();
            (
                name.replica,
                Keyspace {
                    name,
                    lost_ranges: known.chain(damaged.get(&name).map(LostRange::anywhere)).collect(),
                },
            )
        };
        Ok(names.into_iter().map(keyspace).collect())
    }

    fn replay(
        &self,
        Keyspace { name, lost_ranges }: &Keyspace,
        until: LogIndex,
    ) -> storage::Result<Replayed> {
        let stored =
            offline::read(self.store.as_ref(), self.log.as_ref(), *name, !lost_ranges.is_empty(), until)?;
        Ok(Replayed::new(stored, lost_ranges))
    }

    /// The outline of the entries that a copy does not know to be committed. `whole` is the copy with them.
    fn tail(&self, keyspace: &Keyspace, whole: &Replayed) -> Option<Outline> {
        let begin = |copy: &Replayed| Outline::new(copy.position, |key| copy.view.get(key).ok().flatten());
        let replica = keyspace.name.replica;
        let commit = self.log.state(replica).ok().flatten().map_or(LogIndex(0), |state| state.commit);
        if commit >= whole.position.index {
            return Some(begin(whole));
        }
        let mut tail = begin(&self.replay(keyspace, commit).ok()?);
        for logged in offline::readable(self.log.as_ref(), replica, tail.after.index.next()) {
            if logged.index == tail.last().index.next() {
                tail.push(logged.term, &logged.entry.batch);
            }
        }
        Some(tail)
    }

    /// The contents of a copy of a plan, before any entries of a witness. Its replica has this keyspace.
    pub(crate) fn contents(
        &self,
        copy: &ShardCopy,
        keyspace: Option<&Keyspace>,
    ) -> storage::Result<Arc<dyn View>> {
        let until = match &copy.continuation {
            Some(Continuation { log, .. }) if log.replica == copy.replica => return Ok(Arc::new(EmptyView)),
            Some(Continuation { after, .. }) => *after,
            None => offline::END,
        };
        let gone = || Fault::corruption(format!("the copy of {} is no longer there", copy.shard));
        Ok(self.replay(keyspace.ok_or_else(gone)?, until)?.view)
    }

    /// The spare of the catalog with the later entries, unless it is from before a rebuild or a recovery.
    fn spare(&self, replica: Option<ReplicaId>) -> Option<Replayed> {
        let spare = self.findings.spare.as_ref()?;
        let is_own = (&spare.cluster_id, spare.node) == (&self.cluster_id, self.node)
            && replica.is_none_or(|replica| replica == spare.replica);
        let mut state = KvBatch::default();
        spare.pairs.iter().for_each(|(key, value)| state.put(key.bytes.clone(), value.bytes.clone()));
        is_own.then(|| {
            Replayed::new(
                offline::read_after(self.log.as_ref(), spare.replica, state, spare.index, offline::END),
                &[],
            )
        })
    }
}
