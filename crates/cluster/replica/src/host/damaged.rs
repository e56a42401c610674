//! What a host does with damaged replicas: it leaves them closed at its start, sets them aside, and drops them.
//!
//! [`crate::damage`] has the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{ReplicaId, ShardId};
use storage::{Fault, KeyspaceName, LogBatch, ReplicaLogState};

use super::HostOf;
use crate::damage::{DIVERGED_KEY, Damage, SET_ASIDE_KEY, divergence, listed_replicas, replicas_set_aside};
use crate::handle::ReplicaHandle;
use crate::host_context::HostContext;
use crate::machine::StateMachine;
use crate::open;
use crate::shared::ReplicaFaults;

/// What is known of damage before a host opens its replicas.
pub(crate) struct KnownDamage {
    set_aside: BTreeSet<ReplicaId>,
    diverged: BTreeSet<ReplicaId>,
    in_store: BTreeMap<KeyspaceName, Fault>,
}

impl KnownDamage {
    pub(crate) fn read(context: &HostContext) -> storage::Result<KnownDamage> {
        let set_aside = replicas_set_aside(context.options.raft_log.as_ref())?;
        let diverged = listed_replicas(context.options.raft_log.as_ref(), DIVERGED_KEY)?;
        Ok(KnownDamage {
            set_aside,
            diverged,
            in_store: context.options.store.damaged().into_iter().collect(),
        })
    }

    /// Opens a replica that was there before the start. `None` if it is a damaged replica of a shard.
    pub(crate) fn open<M: StateMachine>(
        &self,
        context: &Arc<HostContext>,
        replica: ReplicaId,
        state: &ReplicaLogState,
    ) -> storage::Result<Option<ReplicaHandle<M>>> {
        let name = open::keyspace_of(replica, state);
        let is_set_aside = self.set_aside.contains(&replica);
        let opened = match self.in_store.get(&name) {
            _ if self.diverged.contains(&replica) => Err(divergence(&format!(
                "{replica} of {} differed from the other copies before this node was restarted",
                name.shard
            ))),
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

    /// Whether this node's replica of a shard has diverged. Nothing may remove it then, or take its place.
    pub(crate) fn has_diverged(&self, shard: ShardId) -> bool {
        let list = self.inner.context.damages.list.lock();
        list.values().any(|damage| damage.name.shard == shard && damage.has_diverged())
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
        let meant = Vec::from_iter(self.damaged().into_iter().filter(is_meant));
        let list = |key: &str, is_listed: fn(&Damage) -> bool| {
            let listed = meant.iter().filter(|damage| is_listed(damage));
            let ids = Vec::from_iter(listed.flat_map(|damage| damage.name.replica.get().to_be_bytes()));
            (key.to_owned(), bytes::Bytes::from(ids))
        };
        let node = vec![list(SET_ASIDE_KEY, |_| true), list(DIVERGED_KEY, Damage::has_diverged)];
        let batch = LogBatch { replicas: Vec::new(), node };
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
        if let Some(witness) = self.witness_handle(shard).filter(|witness| witness.leader() == Some(lost)) {
            witness.peer_lost();
        }
    }
}
