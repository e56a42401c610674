//! Decides what a fault of one replica stops: the replica alone, or its node (see [`crate::damage`]).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base::id::CATALOG_SHARD;
use storage::fault::FaultKind;
use storage::{Fault, KeyspaceName};

use crate::damage::Damage;
use crate::host_context::HostContext;
use crate::metrics::count;

/// The name by which `PSDB_LOG` selects the messages of this file.
const LOG_TARGET: &str = "replica::damage";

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
            tracing::error!(target: LOG_TARGET, %shard, %replica, %fault, "a replica is damaged, and is stopped");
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
