//! Records what all replicas log, commit, apply and lead, and compares it during the run.
//!
//! It processes every log write and every event of every replica. It checks these invariants:
//!
//! - A term has one leader, which starts to lead once.
//! - All replicas of a group commit the same entry at an index, and entry times ascend.
//! - All copies of a group with the same applied index have the same keys and values.
//! - In a whole cluster, enough disks have each acknowledged write ([`quorums`]).
//! - Either copy and the log of a witness have all committed entries ([`witnesses`]).

mod quorums;
mod witnesses;

use std::collections::BTreeMap;

use base::id::CATALOG_SHARD;
use base::{LogIndex, NodeId, ReplicaId, ShardId, Term, Timestamp};
use bytes::Bytes;
use replica::trace::Event;
use replica::{Membership, entry};
use storage::memory::{MemoryRaftLog, MemoryStore};
use storage::{Direction, KeyRange, KeyspaceName, LogBatch, LogEntry, RaftLog, ReplicaWrites, Store, View};

use self::quorums::Quorums;
use self::witnesses::Witnesses;
use crate::hash::fnv;
use crate::options::{Kind, Options};

/// States are compared if the applied index is a multiple of this.
const COMPARED_EVERY: u64 = 3;
/// The key of the membership, which is ignored because it includes information that only this replica has.
const MEMBERSHIP_KEY: &[u8] = b"\x01membership";

/// The records of all groups and replicas.
#[derive(Default)]
pub(crate) struct Ledger {
    groups: BTreeMap<ShardId, GroupLedger>,
    replicas: BTreeMap<ReplicaId, ReplicaLedger>,
    /// `None` in the runs that make groups without the catalog's log, or recover them.
    pub(crate) quorums: Option<Quorums>,
    pub(crate) witnesses: Witnesses,
}

/// What all replicas of a group must agree on.
#[derive(Default)]
struct GroupLedger {
    leaders: BTreeMap<Term, ReplicaId>,
    committed: BTreeMap<LogIndex, LogEntry>,
    /// The newest entry with a time, and its time.
    newest: Option<(LogIndex, Timestamp)>,
    applied: BTreeMap<LogIndex, (u64, ReplicaId)>,
}

/// The records of one replica.
struct ReplicaLedger {
    shard: ShardId,
    entries: BTreeMap<LogIndex, LogEntry>,
    committed: LogIndex,
    /// The first entry of its last term as a leader, if it has led since its process started.
    led_from: Option<LogIndex>,
    /// Whether it has led, and has since neither sent anything nor committed an entry of its term.
    is_silent: bool,
    /// The last membership that it has committed since it was opened.
    membership: Option<Membership>,
}

impl GroupLedger {
    /// Records the time of a committed entry. Returns a description if it is not later than the time of the previous
    /// entry.
    fn note_time(&mut self, index: LogIndex, entry: &LogEntry) -> Option<String> {
        let is_known = self.newest.is_some_and(|(newest, _)| index <= newest);
        if is_known || entry.kind != 0 || entry.data.is_empty() {
            return None;
        }
        // The replica reports a damaged entry when it applies it.
        let time = entry::check_header(&entry.data).ok()?;
        let (before, earlier) = self.newest.replace((index, time))?;
        (time <= earlier).then(|| format!("{index} of {time} after {before} of {earlier}"))
    }
}

impl ReplicaLedger {
    /// Whether others can learn from this event that the replica has led its last term.
    fn shows_its_term(&self, event: &Event) -> bool {
        self.led_from.is_some_and(|first| match event {
            Event::Sent { .. } => true,
            // After a start, a sole voter leads before it has replayed what earlier terms committed.
            Event::Committed { index } => *index >= first,
            _ => false,
        })
    }
}

impl Ledger {
    pub(crate) fn new(options: &Options) -> Ledger {
        let has_quorums = match options.kind() {
            Kind::Scenario => options.has_witnesses(),
            kind => matches!(kind, Kind::Cluster | Kind::Keys | Kind::Search | Kind::Month),
        };
        Ledger { quorums: has_quorums.then(Quorums::default), ..Ledger::default() }
    }

    /// Starts to check a replica.
    pub(crate) fn register(&mut self, replica: ReplicaId, shard: ShardId) {
        let ledger = ReplicaLedger {
            shard,
            entries: BTreeMap::new(),
            committed: LogIndex(0),
            led_from: None,
            is_silent: false,
            membership: None,
        };
        self.replicas.entry(replica).or_insert(ledger);
    }

    /// Starts to check the replicas of these keyspaces.
    pub(crate) fn register_all(&mut self, keyspaces: &[KeyspaceName]) {
        keyspaces.iter().for_each(|name| self.register(name.replica, name.shard));
    }

    /// The group of a registered replica.
    pub(crate) fn shard_of(&self, replica: ReplicaId) -> Option<ShardId> {
        self.replicas.get(&replica).map(|ledger| ledger.shard)
    }

    /// Reads the log from a disk when a process starts, because a crash may have lost logged entries.
    pub(crate) fn read_disk(&mut self, node: NodeId, log: &MemoryRaftLog) -> storage::Result<()> {
        for replica in log.replicas()? {
            let Some(ledger) = self.replicas.get_mut(&replica) else { continue };
            ledger.entries.clear();
            if let Some((first, last)) = log.bounds(replica)? {
                let entries = log.entries(replica, first, last.next(), usize::MAX)?;
                ledger.entries.extend(entries.into_iter().map(|entry| (entry.index, entry)));
            }
            let found = ReplicaWrites {
                clean: true,
                entries: ledger.entries.values().cloned().collect(),
                state: log.state(replica)?,
                initial: log.initial(replica)?,
                compact_to: None,
            };
            if let Some(quorums) = &mut self.quorums {
                quorums.note_durable(node, ledger.shard, &found);
            }
            self.witnesses.note_synced(ledger.shard, replica, &found);
        }
        Ok(())
    }

    /// Records a write to the log.
    pub(crate) fn note_logged(&mut self, batch: &LogBatch) {
        for (replica, writes) in &batch.replicas {
            let Some(ledger) = self.replicas.get_mut(replica) else { continue };
            if writes.clean {
                ledger.entries.clear();
            }
            if let Some(first) = writes.entries.first() {
                ledger.entries.split_off(&first.index);
            }
            ledger.entries.extend(writes.entries.iter().map(|entry| (entry.index, entry.clone())));
        }
    }

    /// Records that a node has fsynced a write to its log.
    pub(crate) fn note_synced(&mut self, node: NodeId, batch: &LogBatch) {
        for (replica, writes) in &batch.replicas {
            let Some(shard) = self.shard_of(*replica) else { continue };
            self.witnesses.note_synced(shard, *replica, writes);
            if let Some(quorums) = &mut self.quorums {
                quorums.note_durable(node, shard, writes);
            }
        }
    }

    /// Checks the disks of a group against the membership of a replica, if that replica has applied the newest change.
    pub(crate) fn check_witness(
        &mut self,
        shard: ShardId,
        applied: LogIndex,
        membership: &Membership,
    ) -> Result<(), String> {
        let mut later = self.groups.entry(shard).or_default().committed.range(applied.next()..);
        if later.any(|(_, entry)| entry.kind != 0) { Ok(()) } else { self.witnesses.check(shard, membership) }
    }

    /// Records an event. Fails with a description if the event contradicts earlier ones.
    pub(crate) fn observe(
        &mut self,
        replica: ReplicaId,
        event: &Event,
        store: &MemoryStore,
        log: &MemoryRaftLog,
    ) -> Result<(), String> {
        let Some(shard) = self.shard_of(replica) else { return Ok(()) };
        self.replicas.entry(replica).and_modify(|ledger| ledger.is_silent &= !ledger.shows_its_term(event));
        if let (Some(own), Some(quorums)) = (self.replicas.get(&replica), &mut self.quorums) {
            quorums.observe((shard, replica), event, &own.entries)?;
        }
        self.witnesses.observe(replica, event)?;
        match event {
            Event::Leads { term, first } => self.note_leader(shard, replica, *term, *first),
            Event::Committed { index } => self.note_committed(shard, replica, *index),
            Event::Applied { last, .. } if last.get().is_multiple_of(COMPARED_EVERY) => {
                self.note_applied(shard, replica, *last, store, log)
            }
            Event::Changed { membership } => {
                self.replicas
                    .entry(replica)
                    .and_modify(|ledger| ledger.membership = Some(membership.clone()));
                Ok(())
            }
            // A witness counts as the second disk of this answer only if its log continues that of each copy.
            Event::Answered { index, .. } if self.witnesses.is_in(shard) => {
                let membership = self.replicas.get(&replica).and_then(|ledger| ledger.membership.clone());
                membership.map_or(Ok(()), |membership| self.check_witness(shard, *index, &membership))
            }
            Event::Opened { applied, .. } => {
                self.replicas.entry(replica).and_modify(|ledger| {
                    ledger.committed = *applied;
                    ledger.led_from = None;
                    ledger.membership = None;
                });
                self.note_applied(shard, replica, *applied, store, log)
            }
            _ => Ok(()),
        }
    }

    fn note_leader(
        &mut self,
        shard: ShardId,
        replica: ReplicaId,
        term: Term,
        first: LogIndex,
    ) -> Result<(), String> {
        let Some(own) = self.replicas.get_mut(&replica) else { return Ok(()) };
        let leaders = &mut self.groups.entry(shard).or_default().leaders;
        // A sole voter may lead a term twice, if it crashed before its vote was durable and before it sent any message.
        own.led_from = Some(first);
        let was_silent = std::mem::replace(&mut own.is_silent, true);
        match leaders.insert(term, replica) {
            Some(other) if other == replica && was_silent => Ok(()),
            Some(other) => Err(format!("{replica} leads {term} of {shard}, and {other} did before")),
            None => Ok(()),
        }
    }

    fn note_committed(&mut self, shard: ShardId, replica: ReplicaId, index: LogIndex) -> Result<(), String> {
        let Some(own) = self.replicas.get_mut(&replica) else { return Ok(()) };
        let group = self.groups.entry(shard).or_default();
        let mut next = own.committed.next();
        own.committed = own.committed.max(index);
        while next <= index {
            let Some(entry) = own.entries.get(&next) else {
                return Err(format!("{replica} committed {next}, which it does not have"));
            };
            if let Some(quorums) = &mut self.quorums
                && shard == CATALOG_SHARD
                && !group.committed.contains_key(&next)
            {
                quorums.follow_catalog(entry).map_err(|fault| format!("{next} of the catalog: {fault}"))?;
            }
            let agreed = group.committed.entry(next).or_insert_with(|| entry.clone());
            if agreed != entry {
                let (term, other) = (entry.term, agreed.term);
                return Err(format!("{replica} committed {next} of {term}, and others one of {other}"));
            }
            if let Some(what) = group.note_time(next, entry) {
                return Err(format!("{shard} has {what}"));
            }
            next = next.next();
        }
        Ok(())
    }

    fn note_applied(
        &mut self,
        shard: ShardId,
        replica: ReplicaId,
        applied: LogIndex,
        store: &MemoryStore,
        log: &MemoryRaftLog,
    ) -> Result<(), String> {
        // A process that is ending cannot read its log.
        let Ok(Some(state)) = log.state(replica) else { return Ok(()) };
        let name = KeyspaceName { shard, replica, generation: state.generation };
        let Ok(view) = store.view(name) else { return Ok(()) };
        if view.applied_index() != Ok(applied) {
            return Ok(());
        }
        let data = KeyRange { start: Bytes::from_static(&[2]), end: None };
        let Ok(first) = view.scan(data, Direction::Forward).next().transpose() else { return Ok(()) };
        // The catalog has no witnesses, and begins empty.
        let is_copy = first.is_some() || shard == CATALOG_SHARD;
        self.witnesses.note_store(shard, replica, is_copy)?;
        if !is_copy {
            return Ok(());
        }
        let Ok(hash) = hash_of(view.as_ref()) else { return Ok(()) };
        let group = self.groups.entry(shard).or_default();
        let (agreed, other) = *group.applied.entry(applied).or_insert((hash, replica));
        if agreed != hash {
            return Err(format!("{replica} and {other} hold different states at {applied}"));
        }
        Ok(())
    }

    /// The data of the entries that a group committed up to `last`, without membership changes.
    pub(crate) fn committed(&self, shard: ShardId, last: LogIndex) -> Vec<(LogIndex, Bytes)> {
        let Some(group) = self.groups.get(&shard) else { return Vec::new() };
        let normal = group.committed.range(..=last).filter(|(_, entry)| entry.kind == 0);
        normal.map(|(index, entry)| (*index, entry.data.clone())).collect()
    }
}

/// A hash of all keys and values, except those of the store itself.
fn hash_of(view: &dyn View) -> storage::Result<u64> {
    let mut hash = 0xCBF2_9CE4_8422_2325;
    for pair in view.scan(KeyRange::prefix(Bytes::new()), Direction::Forward) {
        let (key, value) = pair?;
        if key != MEMBERSHIP_KEY {
            hash = fnv(fnv(hash, &key), &value);
        }
    }
    Ok(hash)
}
