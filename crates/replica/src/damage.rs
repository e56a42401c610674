//! Damaged replicas of shards: a node stops them, and goes on serving the others.
//!
//! A replica is damaged when something that was read for it is not what was written. Its owner loop ends, the host no
//! longer lists it, and messages for it get no answer. Its data stays. The router's controller decides what follows: if
//! the group has a majority without the replica, it is set aside and replaced; if it cannot have one, the node stops.
//!
//! Always holds: a replica that was set aside is never opened again. Until then nothing is recorded, so that the last
//! copy of a shard is opened again after a restart. Faults of other kinds, and all faults of the catalog's replica, stop
//! the node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base::id::CATALOG_SHARD;
use base::{MonoTime, ReplicaId, ShardId};
use parking_lot::Mutex;
use storage::fault::FaultKind;
use storage::{Fault, KeyspaceName, LogBatch, RaftLog, ReplicaLogState};
use tokio::sync::Notify;

use crate::host::HostOf;
use crate::host_context::HostContext;
use crate::machine::StateMachine;
use crate::metrics::count;
use crate::open::{self, Opened};

/// The key among the node's values in the Raft log that lists the replicas which were set aside.
const SET_ASIDE_KEY: &str = "set-aside";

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
    list: Mutex<BTreeMap<ReplicaId, Damage>>,
    found: Notify,
}

/// Where the faults of one replica go.
pub(crate) struct ReplicaFaults {
    context: Arc<HostContext>,
    pub(crate) name: KeyspaceName,
    is_damaged: AtomicBool,
    has_ended: AtomicBool,
}

impl ReplicaFaults {
    pub(crate) fn new(context: Arc<HostContext>, name: KeyspaceName) -> ReplicaFaults {
        ReplicaFaults { context, name, is_damaged: AtomicBool::new(false), has_ended: AtomicBool::new(false) }
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::SeqCst)
    }

    /// The owner loop has ended. Views may outlive it, but their faults say nothing about what replaces the replica.
    pub(crate) fn end(&self) {
        let _list = self.context.damages.list.lock();
        self.has_ended.store(true, Ordering::SeqCst);
    }

    /// Marks the replica as damaged if the fault concerns it alone. Returns whether it does.
    pub(crate) fn contain(&self, fault: &Fault) -> bool {
        if fault.kind != FaultKind::Corruption || self.name.shard == CATALOG_SHARD {
            return false;
        }
        let mut list = self.context.damages.list.lock();
        if !self.has_ended.load(Ordering::SeqCst) && !self.is_damaged.swap(true, Ordering::SeqCst) {
            let KeyspaceName { shard, replica, .. } = self.name;
            tracing::error!(%shard, %replica, %fault, "a replica is damaged, and is stopped");
            let (reason, since) = (fault.message.clone(), self.context.options.clock.monotonic());
            list.insert(replica, Damage { name: self.name, reason, since, is_set_aside: false });
            count(&self.context.metrics.damages_found, 1);
            self.context.read_times.forget(shard);
            self.context.damages.found.notify_waiters();
        }
        true
    }

    /// Stops the replica, or the node if the fault concerns more than the replica.
    pub(crate) fn report(&self, fault: Fault) {
        if !self.contain(&fault) {
            self.context.latch.set(fault);
        }
    }
}

/// The replicas that a node has set aside. Their data may be wrong although all its checksums are right.
pub fn replicas_set_aside(raft_log: &dyn RaftLog) -> storage::Result<BTreeSet<ReplicaId>> {
    let stored = raft_log.node_value(SET_ASIDE_KEY)?.unwrap_or_default();
    let (ids, []) = stored.as_chunks::<8>() else {
        return Err(Fault::corruption("the list of replicas that were set aside is cut short"));
    };
    Ok(ids.iter().map(|id| ReplicaId(u64::from_be_bytes(*id))).collect())
}

/// What is known of damage before a host opens its replicas.
pub(crate) struct KnownDamage {
    set_aside: BTreeSet<ReplicaId>,
    in_store: BTreeMap<KeyspaceName, Fault>,
}

impl KnownDamage {
    pub(crate) fn read(context: &HostContext) -> storage::Result<KnownDamage> {
        let set_aside = replicas_set_aside(context.options.raft_log.as_ref())?;
        Ok(KnownDamage { set_aside, in_store: context.options.store.damaged().into_iter().collect() })
    }

    /// Opens a replica that was there before the start. `None` if it is a damaged replica of a shard.
    pub(crate) fn open<M: StateMachine>(
        &self,
        context: &Arc<HostContext>,
        replica: ReplicaId,
        state: &ReplicaLogState,
    ) -> storage::Result<Option<Opened<M>>> {
        let name = KeyspaceName { shard: state.shard, replica, generation: state.generation };
        let is_set_aside = self.set_aside.contains(&replica);
        let opened = match self.in_store.get(&name) {
            Some(fault) => Err(fault.clone().context(format!("opening {replica} of {}", name.shard))),
            None if is_set_aside => Err(Fault::corruption("it was set aside before this node was restarted")),
            None => open::open(context, replica, state, true),
        };
        match opened {
            Ok(opened) => Ok(Some(opened)),
            Err(fault) if ReplicaFaults::new(context.clone(), name).contain(&fault) => {
                let mut list = context.damages.list.lock();
                list.entry(replica).and_modify(|damage| damage.is_set_aside = is_set_aside);
                Ok(None)
            }
            Err(fault) => Err(fault),
        }
    }
}

impl<S: StateMachine, C: StateMachine> HostOf<S, C> {
    /// The damaged replicas of this node, by id.
    pub fn damaged(&self) -> Vec<Damage> {
        self.inner.context.damages.list.lock().values().cloned().collect()
    }

    /// Whether this replica is damaged.
    pub fn is_damaged(&self, replica: ReplicaId) -> bool {
        self.inner.context.damages.list.lock().contains_key(&replica)
    }

    /// Waits until there are damaged replicas, and returns them.
    pub async fn await_damage(&self) -> Vec<Damage> {
        loop {
            let mut found = std::pin::pin!(self.inner.context.damages.found.notified());
            found.as_mut().enable();
            let damaged = self.damaged();
            if !damaged.is_empty() {
                return damaged;
            }
            found.await;
        }
    }

    /// Faults if replicas are damaged and this node has no catalog, through which they could be replaced.
    pub(crate) fn check_repairable(&self) -> storage::Result<()> {
        match self.damaged().into_iter().next() {
            Some(damage) if self.catalog().is_none() => Err(Fault::corruption(damage.reason)),
            _ => Ok(()),
        }
    }

    /// Records that these damaged replicas are never used again. The caller has proved that their groups have a majority
    /// without them. On return, the record is fsynced.
    pub async fn set_aside(&self, replicas: &[ReplicaId]) -> base::Result<()> {
        let _changing = self.inner.changing.lock().await;
        let is_meant = |damage: &Damage| damage.is_set_aside || replicas.contains(&damage.name.replica);
        let meant = self.damaged().into_iter().filter(is_meant);
        let stored: Vec<u8> = meant.flat_map(|damage| damage.name.replica.get().to_be_bytes()).collect();
        let batch = LogBatch { replicas: Vec::new(), node: vec![(SET_ASIDE_KEY.to_owned(), stored.into())] };
        self.inner.context.write_log(batch).await.map_err(|fault| self.fail(fault))?;
        for damage in self.inner.context.damages.list.lock().values_mut() {
            damage.is_set_aside = is_meant(damage);
        }
        Ok(())
    }

    /// Removes the data of a damaged replica. On return, the removal is fsynced. Does nothing if it is not damaged.
    pub async fn drop_damaged(&self, replica: ReplicaId) -> base::Result<()> {
        let context = &self.inner.context;
        let name = context.damages.list.lock().get(&replica).map(|damage| damage.name);
        let Some(name) = name else { return Ok(()) };
        // Ends its owner loop, if it was opened and nothing has taken its place.
        self.drop_this_replica(name.shard, replica).await?;
        let _changing = self.inner.changing.lock().await;
        self.inner.dropped.lock().insert(replica);
        open::remove(context, name).await.map_err(|fault| self.fail(fault))?;
        context.damages.list.lock().remove(&replica);
        Ok(())
    }

    /// Tells this node's replica of a shard that another replica has stopped. If that one led, there is an election.
    pub fn replica_lost(&self, shard: ShardId, lost: ReplicaId) {
        if let Some(replica) = self.shard(shard).filter(|replica| replica.leader() == Some(lost)) {
            replica.peer_lost();
        }
    }
}
