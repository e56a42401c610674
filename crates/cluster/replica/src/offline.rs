//! Reads the replicas of a stopped node, and writes the first state of replicas that continue them in a new group.
//!
//! The crate `recovery` calls it. Always holds: reading changes neither the store nor the Raft log. What is read is the state
//! after a prefix of the replica's log. That includes entries that it does not know to be committed, because the lost replicas
//! may have acknowledged them. If entries in between are lost, the later ones are still used, and the result says so. It also
//! names the keys whose deltas have lost their bases.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{LogIndex, ReplicaId, ShardId, Term, Timestamp};
use bytes::Bytes;
use storage::{
    Direction, KeyRange, KeyspaceName, KvBatch, LogBatch, LogEntry, RaftLog, ReplicaLogState, ReplicaWrites,
    Scan, Store, View,
};

use crate::entry::Entry;
use crate::group::INITIAL_INDEX;
use crate::membership::MEMBERSHIP_KEY;
use crate::open::{FIRST_GENERATION, state_before_log};
use crate::{Membership, clock_bound, entry};

/// Bytes of entries that are read at a time.
const CHUNK_BYTES: usize = 4 * 1024 * 1024;

/// An index after all entries.
pub const END: LogIndex = LogIndex(u64::MAX);

/// A replica as a stopped node has it.
pub struct StoredReplica {
    /// Its keyspace. `None` if the Raft log has everything.
    pub view: Option<Arc<dyn View>>,
    /// What the Raft log has beyond the keyspace: the new values of keys, and `None` for deleted ones.
    pub changes: BTreeMap<Bytes, Option<Bytes>>,
    /// The index of its last entry.
    pub index: LogIndex,
    /// The term of that entry. `None` if the Raft log could not be read to its end.
    pub term: Option<Term>,
    /// The time of its newest entry, as far as it is known.
    pub time: Timestamp,
    /// Whether entries before the last one are lost. Any key may then be outdated.
    pub lacks_entries: bool,
    /// The keys whose last change is a delta that does not fit what is stored. They have an older value, or none.
    pub outdated: BTreeSet<Bytes>,
}

/// The keyspaces of a node's replicas, and those that the Raft log has lost. A keyspace that a snapshot has not filled completely
/// is not among them.
pub fn keyspaces(store: &dyn Store, log: &dyn RaftLog) -> storage::Result<Vec<KeyspaceName>> {
    let mut names = BTreeMap::new();
    for name in store.keyspaces()? {
        if store.applied_index(name) != Ok(LogIndex(0)) {
            names.insert(name.replica, name);
        }
    }
    for replica in log.replicas()? {
        if let Ok(Some(ReplicaLogState { shard, generation, .. })) = log.state(replica) {
            let name = KeyspaceName { shard, replica, generation };
            // A damaged log may name a generation that a snapshot has replaced since.
            if store.contains(name)? || names.get(&replica).is_none_or(|stored| *stored < name) {
                names.insert(replica, name);
            }
        }
    }
    Ok(names.into_values().collect())
}

/// Whether the Raft log or the keyspace says that a replica is a witness.
pub fn is_witness(store: &dyn Store, log: &dyn RaftLog, name: KeyspaceName) -> bool {
    let logged = log.state(name.replica).ok().flatten().map(|state| state.membership);
    let stored = store.view(name).and_then(|view| view.get(MEMBERSHIP_KEY)).ok().flatten();
    let mut memberships =
        logged.into_iter().chain(stored).filter_map(|stored| Membership::decode(&stored).ok());
    memberships.any(|membership| membership.is_witness(name.replica))
}

/// Whether the entries after this index are all that a group ever had.
pub fn is_beginning(index: LogIndex) -> bool {
    index == INITIAL_INDEX
}

/// Reads a replica, whose keyspace may be known to be damaged. It leaves out the entries after `until` that the keyspace has not
/// applied. Faults if neither the store nor the Raft log has any of it.
pub fn read(
    store: &dyn Store,
    log: &dyn RaftLog,
    name: KeyspaceName,
    is_damaged: bool,
    until: LogIndex,
) -> storage::Result<StoredReplica> {
    let stored = store.view(name).and_then(|view| Ok((view.applied_index()?, view)));
    let applied = stored.as_ref().map_or(LogIndex(0), |(applied, _)| *applied);
    let until = until.max(applied);
    // A log that was never compacted does not depend on the keyspace, which may be damaged or not durable yet.
    if (is_damaged || applied == LogIndex(0))
        && name.generation == FIRST_GENERATION
        && matches!(log.state(name.replica), Ok(Some(state)) if state.truncated_index == INITIAL_INDEX)
        && let Some(initial) =
            log.initial(name.replica).ok().flatten().and_then(|initial| entry::decode(&initial).ok())
    {
        let replica = read_after(log, name.replica, initial.batch, INITIAL_INDEX, until);
        if applied == LogIndex(0) || !replica.lacks_entries && replica.index >= applied {
            return Ok(replica);
        }
    }
    let mut replica = StoredReplica::at(stored.as_ref().ok().map(|(_, view)| view.clone()), applied);
    if is_damaged {
        replica.repeat_applied(log, name.replica);
    }
    replica.replay(log, name.replica, until);
    match stored {
        Err(fault) if replica.changes.is_empty() => Err(fault),
        _ => Ok(replica),
    }
}

/// Reads a replica without the store, from its whole state as of an index.
pub fn read_after(
    log: &dyn RaftLog,
    replica: ReplicaId,
    state: KvBatch,
    index: LogIndex,
    until: LogIndex,
) -> StoredReplica {
    let mut read = StoredReplica::at(None, index);
    read.add(state);
    read.replay(log, replica, until);
    read
}

impl StoredReplica {
    fn at(view: Option<Arc<dyn View>>, index: LogIndex) -> StoredReplica {
        StoredReplica {
            view,
            changes: BTreeMap::new(),
            index,
            term: None,
            time: Timestamp::default(),
            lacks_entries: false,
            outdated: BTreeSet::new(),
        }
    }

    fn add(&mut self, batch: KvBatch) {
        batch.deleted_ranges.iter().for_each(|range| self.changes.retain(|key, _| !range.contains(key)));
        self.view = self.view.take().map(|view| without(view, batch.deleted_ranges));
        self.changes.extend(batch.ops.iter().map(|op| (op.key().clone(), op.value().cloned())));
    }

    /// Adds the changes of an entry. The checksum of a delta tells whether its bases are the right versions.
    fn add_entry(&mut self, Entry { mut batch, deltas, .. }: Entry) {
        let stored = |key: &[u8]| match self.changes.get(key) {
            Some(changed) => Ok(changed.clone()),
            None => self.view.as_ref().map_or(Ok(None), |view| view.get(key)),
        };
        let mut outdated = Vec::new();
        for (key, delta) in deltas {
            match delta.rebuild(&stored) {
                Ok(value) => batch.put(key, value),
                Err(_) => outdated.push(key),
            }
        }
        for op in &batch.ops {
            self.outdated.remove(op.key());
        }
        self.outdated.extend(outdated);
        self.add(batch);
    }

    /// Adds the entries that the keyspace has already, because its damaged blocks may have had their changes. Only those count
    /// that reach its index without a break: a lost entry may have overwritten the others.
    fn repeat_applied(&mut self, log: &dyn RaftLog, replica: ReplicaId) {
        let mut repeated = StoredReplica::at(self.view.clone(), LogIndex(0));
        for Logged { index, entry, .. } in
            readable(log, replica, LogIndex(0)).take_while(|logged| logged.index <= self.index)
        {
            if index != repeated.index.next() {
                repeated = StoredReplica::at(self.view.clone(), index);
            }
            repeated.index = index;
            repeated.add_entry(entry);
        }
        if repeated.index == self.index {
            // The keyspace has the results of these deltas instead of their bases, or else they are among its known losses.
            for key in std::mem::take(&mut repeated.outdated) {
                repeated.changes.remove(&key);
            }
            *self = repeated;
        }
    }

    /// Adds the entries after its index, up to `until`.
    fn replay(&mut self, log: &dyn RaftLog, replica: ReplicaId, until: LogIndex) {
        let state = log.state(replica).ok().flatten();
        self.term = state
            .as_ref()
            .filter(|state| state.truncated_index == self.index)
            .map(|state| state.truncated_term);
        for Logged { index, term, entry, .. } in
            readable(log, replica, self.index).take_while(|logged| logged.index <= until)
        {
            if index > self.index {
                self.lacks_entries |= index != self.index.next();
                self.add_entry(entry);
            }
            (self.index, self.term) = (index, Some(term));
        }
        let last = log.bounds(replica).ok().flatten().map(|(_, last)| last);
        if Some(self.index) < last.max(state.as_ref().map(|state| state.commit)).min(Some(until)) {
            self.term = None;
        }
        let time =
            state.and_then(|state| crate::open::newest_timestamp(log, replica, &state, self.index).ok());
        self.time = time.unwrap_or_default();
    }
}

/// An entry of a Raft log.
pub struct Logged {
    /// Its index.
    pub index: LogIndex,
    /// Its term.
    pub term: Term,
    /// Its changes.
    pub entry: Entry,
    /// Their stored form. Empty if it has none.
    pub data: Bytes,
}

/// The entries from an index on, without those that cannot be read.
pub fn readable(log: &dyn RaftLog, replica: ReplicaId, from: LogIndex) -> impl Iterator<Item = Logged> {
    let (mut next, end) = log
        .bounds(replica)
        .ok()
        .flatten()
        .map_or((from, from), |(first, last)| (first.max(from), last.next()));
    let chunks = std::iter::from_fn(move || {
        let chunk = (next < end).then(|| log.entries(replica, next, end, CHUNK_BYTES).unwrap_or_default())?;
        next = chunk.last().map_or(next, |last| last.index).next();
        Some(chunk)
    });
    chunks.flatten().filter_map(|LogEntry { index, term, kind, data }| {
        // The other kinds change the membership, which ends with the group.
        let data = if kind == 0 { data } else { Bytes::new() };
        let entry = if data.is_empty() { Entry::default() } else { entry::decode(&data).ok()? };
        Some(Logged { index, term, entry, data })
    })
}

/// A view without the keys in some ranges.
pub fn without(view: Arc<dyn View>, ranges: Vec<KeyRange>) -> Arc<dyn View> {
    ranges.into_iter().fold(view, |view, hidden| Arc::new(Without { view, hidden }))
}

struct Without {
    view: Arc<dyn View>,
    hidden: KeyRange,
}

impl View for Without {
    fn get(&self, key: &[u8]) -> storage::Result<Option<Bytes>> {
        if self.hidden.contains(key) { Ok(None) } else { self.view.get(key) }
    }

    fn scan(&self, range: KeyRange, direction: Direction) -> Scan {
        let hidden = self.hidden.clone();
        Box::new(
            self.view
                .scan(range, direction)
                .filter(move |pair| !pair.as_ref().is_ok_and(|(key, _)| hidden.contains(key))),
        )
    }

    fn applied_index(&self) -> storage::Result<LogIndex> {
        self.view.applied_index()
    }
}

/// Whether a key of a keyspace belongs to the replica's group, and not to its state machine.
pub fn is_of_group(key: &[u8]) -> bool {
    key.first() == MEMBERSHIP_KEY.first()
}

/// A time that the node's clock has not passed.
pub fn clock(log: &dyn RaftLog) -> storage::Result<Timestamp> {
    clock_bound::stored(log)
}

/// The beginning of a new group whose replicas already have a state.
#[derive(Clone, Debug)]
pub struct NewGroup {
    /// Its shard.
    pub shard: ShardId,
    /// Its members.
    pub membership: Membership,
    /// The index after which its log begins.
    pub index: LogIndex,
    /// The term of that index.
    pub term: Term,
}

impl NewGroup {
    /// The keyspace of a member.
    pub fn keyspace(&self, replica: ReplicaId) -> KeyspaceName {
        KeyspaceName { shard: self.shard, replica, generation: FIRST_GENERATION }
    }

    /// Completes the keyspace of a member with its last batch.
    pub fn complete(&self, store: &dyn Store, replica: ReplicaId, mut last: KvBatch) -> storage::Result<()> {
        last.put(MEMBERSHIP_KEY, self.membership.encode());
        store.apply(self.keyspace(replica), &last, self.index)
    }
}

/// Writes the Raft log of a node whose keyspaces are complete and durable. No time in them is after `clock`.
pub fn begin(
    log: &dyn RaftLog,
    replicas: &[(ReplicaId, &NewGroup)],
    clock: Timestamp,
) -> storage::Result<()> {
    let writes = |(replica, group): &(ReplicaId, &NewGroup)| {
        let membership = Membership { last_timestamp: clock, ..group.membership.clone() }.encode();
        let state = state_before_log(group.keyspace(*replica), group.index, group.term, membership);
        (*replica, ReplicaWrites { state: Some(state), ..ReplicaWrites::default() })
    };
    log.write(LogBatch { replicas: replicas.iter().map(writes).collect(), ..clock_bound::log_batch(clock) })
}
