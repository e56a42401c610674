//! Reads the replicas of a stopped node, and writes the first state of replicas that continue them in a new group.
//!
//! The crate `recovery` calls it. Always holds: reading changes neither the store nor the Raft log. What is read is the state
//! after a prefix of the replica's log. That includes entries that it does not know to be committed, because the lost replicas
//! may have acknowledged them.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{LogIndex, ReplicaId, ShardId, Term, Timestamp};
use bytes::Bytes;
use storage::{KeyspaceName, KvBatch, LogBatch, RaftLog, ReplicaLogState, ReplicaWrites, Store, View};

use crate::membership::MEMBERSHIP_KEY;
use crate::open::FIRST_GENERATION;
use crate::{Membership, clock_bound, entry};

/// Bytes of entries that are read at a time.
const CHUNK_BYTES: usize = 4 * 1024 * 1024;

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
}

/// The keyspaces of a node's replicas, and those that the Raft log has lost. A keyspace that a snapshot has not filled completely
/// is not among them.
pub fn keyspaces(store: &dyn Store, log: Option<&dyn RaftLog>) -> storage::Result<Vec<KeyspaceName>> {
    let mut names = BTreeMap::new();
    for name in store.keyspaces()? {
        if store.applied_index(name) != Ok(LogIndex(0)) {
            names.insert(name.replica, name);
        }
    }
    if let Some(log) = log {
        for replica in log.replicas()? {
            if let Ok(Some(ReplicaLogState { shard, generation, .. })) = log.state(replica) {
                names.insert(replica, KeyspaceName { shard, replica, generation });
            }
        }
    }
    Ok(names.into_values().collect())
}

/// Reads a replica, whose keyspace may be known to be damaged. Faults if neither the store nor the Raft log has its beginning.
pub fn read(
    store: &dyn Store,
    log: Option<&dyn RaftLog>,
    name: KeyspaceName,
    is_damaged: bool,
) -> storage::Result<StoredReplica> {
    let logged = log.and_then(|log| Some((log, log.state(name.replica).ok()??)));
    // A log that was never compacted does not depend on the keyspace, which may be damaged or not durable yet.
    let from_log = logged.as_ref().and_then(|(log, state)| {
        let mut replica = StoredReplica::at(None, state.truncated_index);
        replica.add(entry::decode(&log.initial(name.replica).ok()??).ok()?.batch);
        Some(replica)
    });
    let stored =
        store.view(name).and_then(|view| Ok(StoredReplica::at(Some(view.clone()), view.applied_index()?)));
    let mut replica = match (stored, from_log) {
        (Ok(stored), Some(from_log)) if stored.index < from_log.index || is_damaged => from_log,
        (Err(_), Some(from_log)) => from_log,
        (stored, _) => stored?,
    };
    if let Some((log, state)) = logged {
        replica.term = replica.replay(log, name.replica, &state).ok().flatten();
    }
    Ok(replica)
}

impl StoredReplica {
    fn at(view: Option<Arc<dyn View>>, index: LogIndex) -> StoredReplica {
        StoredReplica { view, changes: BTreeMap::new(), index, term: None, time: Timestamp::default() }
    }

    fn add(&mut self, batch: KvBatch) {
        self.changes.extend(batch.ops.iter().map(|op| (op.key().clone(), op.value().cloned())));
    }

    /// Adds the entries after the keyspace's. Returns the term of the last one, unless there is a gap between the two.
    fn replay(
        &mut self,
        log: &dyn RaftLog,
        replica: ReplicaId,
        state: &ReplicaLogState,
    ) -> storage::Result<Option<Term>> {
        let last =
            log.bounds(replica)?.map_or(state.truncated_index, |(_, last)| last.max(state.truncated_index));
        if self.index < state.truncated_index || self.index > last {
            return Ok(None);
        }
        while self.index < last {
            for logged in log.entries(replica, self.index.next(), last.next(), CHUNK_BYTES)? {
                // The other kinds change the membership, which ends with the group.
                if logged.kind == 0 && !logged.data.is_empty() {
                    self.add(entry::decode(&logged.data)?.batch);
                }
                self.index = logged.index;
            }
        }
        self.time = crate::open::newest_timestamp(log, replica, state, last)?;
        if last == state.truncated_index {
            return Ok(Some(state.truncated_term));
        }
        Ok(log.entries(replica, last, last.next(), CHUNK_BYTES)?.first().map(|logged| logged.term))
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
        let state = ReplicaLogState {
            shard: group.shard,
            term: group.term,
            vote: None,
            commit: group.index,
            generation: FIRST_GENERATION,
            truncated_index: group.index,
            truncated_term: group.term,
            membership: Membership { last_timestamp: clock, ..group.membership.clone() }.encode(),
        };
        (*replica, ReplicaWrites { state: Some(state), ..ReplicaWrites::default() })
    };
    log.write(LogBatch { replicas: replicas.iter().map(writes).collect(), ..clock_bound::log_batch(clock) })
}
