//! A group that begins with tables: one node fills a keyspace, and then founds the group on it as the sole voter
//! (`docs/decisions/123-targets-from-tables.md`). Its other replicas join from snapshots.
//!
//! The keyspace is installed like a snapshot at the initial index. Always holds: until one fsynced write of the Raft log names the
//! keyspace, there is no replica, and a drop or the next start removes the keyspace. It never replaces a replica.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::{Code, Error, NodeId, ReplicaId, ShardId};
use storage::{Fault, FaultKind, KeyspaceName, KvBatch, Purpose};

use super::{HostOf, list};
use crate::group::INITIAL_INDEX;
use crate::host_context::HostContext;
use crate::machine::StateMachine;
use crate::membership::Membership;
use crate::open::{self, FIRST_GENERATION, INITIAL_TERM};
use crate::snapshot::SnapshotHeader;

/// The keyspace of a replica that does not exist yet.
pub struct SeedKeyspace {
    context: Arc<HostContext>,
    name: KeyspaceName,
    is_installed: bool,
}

impl SeedKeyspace {
    /// Adds values whose keys ascend over all calls. Blocks on disk. Fails with `OutOfDiskSpace` (14031).
    pub fn add(&self, batch: &KvBatch) -> base::Result<()> {
        if batch.is_empty() {
            return Ok(());
        }
        self.context.disk.check(Purpose::Background).map_err(|shortage| shortage.error(self.refusal()))?;
        *self.context.receiving.lock().entry(self.name).or_default() += batch.size_bytes() as u64;
        self.context
            .options
            .store
            .ingest(self.name, batch, Purpose::Background)
            .map_err(|fault| self.give_up(fault))
    }

    fn refusal(&self) -> String {
        format!("the new shard {} cannot be written", self.name.shard)
    }

    fn give_up(&self, fault: Fault) -> Error {
        let message = format!("{}: {}", self.refusal(), fault.message);
        match fault.kind {
            FaultKind::Full => Error::new(Code::OUT_OF_DISK_SPACE, message),
            FaultKind::Corruption => Error::new(Code::INTERNAL_ERROR, message),
            _ => {
                self.context.latch.set(fault);
                Error::new(Code::INTERRUPTED_AT_SHUTDOWN, message)
            }
        }
    }
}

impl Drop for SeedKeyspace {
    fn drop(&mut self) {
        self.context.receiving.lock().remove(&self.name);
        if self.is_installed {
            return;
        }
        let (context, name) = (self.context.clone(), self.name);
        self.context.options.spawner.blocking(Box::new(move || {
            if let Err(fault) = context.options.store.drop_keyspace(name) {
                context.latch.set(fault.context("removing an unfinished shard"));
            }
        }));
    }
}

impl<S: StateMachine, C: StateMachine> HostOf<S, C> {
    /// An empty keyspace for the first replica of a new shard.
    pub async fn begin_seed(&self, shard: ShardId, replica: ReplicaId) -> base::Result<SeedKeyspace> {
        self.check_unfounded(shard, replica)?;
        let name =
            KeyspaceName { shard, replica, generation: self.inner.new_generation(replica, FIRST_GENERATION) };
        let seed = SeedKeyspace { context: self.inner.context.clone(), name, is_installed: false };
        seed.context
            .blocking(move |store| store.create_keyspace(name))
            .await
            .map_err(|fault| self.fail(fault))?;
        Ok(seed)
    }

    /// Makes the keyspace the state of a group whose only member is on `node`, which is this one. On return, the replica is fsynced and
    /// runs. The caller must wait for that.
    pub async fn found_group(&self, mut seed: SeedKeyspace, node: NodeId) -> base::Result<()> {
        let (context, name @ KeyspaceName { shard, replica, .. }) = (&self.inner.context, seed.name);
        context
            .blocking(move |store| store.finish_ingestion(name))
            .await
            .map_err(|fault| seed.give_up(fault))?;
        // The installation would wait for space, and no replica could be dropped meanwhile.
        context.disk.check(Purpose::Background).map_err(|shortage| shortage.error(seed.refusal()))?;
        let _changing = self.inner.changing.lock().await;
        self.check_unfounded(shard, replica)?;
        let membership =
            Membership { last_timestamp: self.clock().now(), ..Membership::sole_voter(replica, node) };
        let header = SnapshotHeader {
            shard,
            from: replica,
            to: replica,
            term: INITIAL_TERM,
            index: INITIAL_INDEX,
            index_term: INITIAL_TERM,
            membership: membership.encode(),
        };
        seed.is_installed = true;
        let opened = open::replace(context, name, &header)
            .await
            .and_then(|state| open::open(context, replica, &state, false));
        list(&self.inner.shards, shard, opened.map_err(|fault| self.fail(fault))?);
        Ok(())
    }

    fn check_unfounded(&self, shard: ShardId, replica: ReplicaId) -> base::Result<()> {
        let is_known = self.shard(shard).is_some() || self.is_dropped(replica);
        if is_known || self.inner.context.stopping.load(Ordering::SeqCst) || self.inner.context.latch.is_set()
        {
            return Err(Error::new(
                Code::ILLEGAL_OPERATION,
                format!("this node cannot begin shard {shard} any more"),
            ));
        }
        Ok(())
    }
}
