//! Damaged replicas of shards: a node stops them, and goes on serving the others.
//!
//! A replica is damaged when something that was read for it is not what was written. Its owner loop ends, the host no
//! longer lists it, and messages for it get no answer. Its data stays. `controller` decides what follows: if
//! the group has a majority without the replica, it is set aside and replaced; if it cannot have one, the node stops.
//!
//! A replica has *diverged* if it can be read, but differs from its group. It may be right where the others are wrong, after a fork that
//! `crate::history` has missed. So it is never removed: its whole node is rebuilt, which keeps the data.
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
/// The key that lists those of them which have diverged.
pub(crate) const DIVERGED_KEY: &str = "diverged";
/// Marks the fault of a diverged replica. It is text, because that is all that the next program of a process gets.
const DIVERGENCE: &str = "it may have the only copy of acknowledged writes";

/// The fault of a replica that has diverged.
pub fn divergence(finding: &str) -> Fault {
    Fault::corruption(format!("{finding}, so {DIVERGENCE}"))
}

/// Whether this is the message of such a fault.
pub fn is_divergence(message: &str) -> bool {
    message.contains(DIVERGENCE)
}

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

impl Damage {
    /// Whether the replica can be read, but differs from its group.
    pub fn has_diverged(&self) -> bool {
        is_divergence(&self.reason)
    }
}

/// The damaged replicas of a node.
#[derive(Default)]
pub(crate) struct Damages {
    pub(crate) list: Mutex<BTreeMap<ReplicaId, Damage>>,
    pub(crate) found: Notify,
}

/// The replicas that a node has set aside. Their data may be wrong although all its checksums are right.
pub fn replicas_set_aside(raft_log: &dyn RaftLog) -> storage::Result<BTreeSet<ReplicaId>> {
    listed_replicas(raft_log, SET_ASIDE_KEY)
}

pub(crate) fn listed_replicas(raft_log: &dyn RaftLog, key: &str) -> storage::Result<BTreeSet<ReplicaId>> {
    let stored = raft_log.node_value(key)?.unwrap_or_default();
    let (ids, []) = stored.as_chunks::<8>() else {
        return Err(Fault::corruption("the list of replicas that were set aside is cut short"));
    };
    Ok(ids.iter().map(|id| ReplicaId(u64::from_be_bytes(*id))).collect())
}
