//! Damaged replicas of shards: a node stops them, and goes on serving the others.
//!
//! A replica is damaged when something that was read for it is not what was written. Its owner loop ends, the host no
//! longer lists it, and messages for it get no answer. Its data stays. `controller` decides what follows: if
//! the group has a majority without the replica, it is set aside and replaced; if it cannot have one, the node stops.
//!
//! Always holds: a replica that was set aside is never opened again. Until then nothing is recorded, so that the last
//! copy of a shard is opened again after a restart. Faults of other kinds, and all faults of the catalog's replica, stop
//! the node.

use std::collections::{BTreeMap, BTreeSet};

use base::{MonoTime, ReplicaId};
use parking_lot::Mutex;
use storage::{Fault, KeyspaceName, RaftLog};
use tokio::sync::Notify;

/// The key among the node's values in the Raft log that lists the replicas which were set aside.
pub(crate) const SET_ASIDE_KEY: &str = "set-aside";

/// A damaged replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// Shard, replica and generation.
    pub name: KeyspaceName,
    /// What was found.
    pub reason: String,
    /// When this process found it.
    pub since: MonoTime,
    /// Whether it is recorded that the replica is never used again.
    pub is_set_aside: bool,
}

/// The damaged replicas of a node.
#[derive(Default)]
pub(crate) struct Damages {
    pub(crate) list: Mutex<BTreeMap<ReplicaId, Damage>>,
    pub(crate) found: Notify,
}

/// The replicas that a node has set aside. Their data may be wrong although all its checksums are right.
pub fn replicas_set_aside(raft_log: &dyn RaftLog) -> storage::Result<BTreeSet<ReplicaId>> {
    let stored = raft_log.node_value(SET_ASIDE_KEY)?.unwrap_or_default();
    let (ids, []) = stored.as_chunks::<8>() else {
        return Err(Fault::corruption("the list of replicas that were set aside is cut short"));
    };
    Ok(ids.iter().map(|id| ReplicaId(u64::from_be_bytes(*id))).collect())
}
