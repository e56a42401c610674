//! Frees the space of what a replica has replaced or deleted, on request.
//!
//! A replica that is removed meanwhile has nothing to free. A compaction that is refused does not stop the replica.

use base::{Code, Error};
use storage::{Fault, FaultKind};
use tokio::sync::oneshot;

use super::ReplicaHandle;
use crate::machine::StateMachine;

impl<M: StateMachine> ReplicaHandle<M> {
    /// About what [`ReplicaHandle::compact`] would free.
    pub async fn unused_bytes(&self) -> base::Result<u64> {
        let name = self.shared.name;
        let unused =
            self.context.blocking(move |store| store.flush().and_then(|()| store.unused_bytes(name)));
        unused.await.or_else(|fault| self.nothing_or_error(fault))
    }

    /// Frees the space of what the applied entries have replaced or deleted, and returns by how much the keyspace has shrunk. Fails
    /// with `OutOfDiskSpace` if the disk has no room for what stays.
    pub async fn compact(&self) -> base::Result<u64> {
        let (name, (tell, told)) = (self.shared.name, oneshot::channel());
        let begun = self.context.blocking(move |store| {
            store.flush()?;
            let before = store.size_bytes(name)?;
            // The caller may have stopped waiting.
            store.compact(name, Box::new(move |outcome| drop(tell.send(outcome))));
            Ok(before)
        });
        let before = match begun.await {
            Ok(before) => before,
            Err(fault) => return self.nothing_or_error(fault),
        };
        match told.await {
            Ok(Ok(())) => match self.context.options.store.size_bytes(name) {
                Ok(after) => Ok(before.saturating_sub(after)),
                Err(fault) => self.nothing_or_error(fault),
            },
            Ok(Err(fault)) if fault.kind == FaultKind::Io => {
                Err(Error::new(Code::OUT_OF_DISK_SPACE, fault.to_string()))
            }
            Ok(Err(fault)) => self.nothing_or_error(fault),
            Err(_) => self.nothing_or_error(Fault::io("the store has given up a compaction")),
        }
    }

    fn nothing_or_error(&self, fault: Fault) -> base::Result<u64> {
        match self.context.options.store.contains(self.shared.name) {
            Ok(false) => Ok(0),
            _ if fault.kind == FaultKind::Full => Err(Error::new(Code::OUT_OF_DISK_SPACE, fault.to_string())),
            // The store reports its own faults to the next flush.
            _ => Err(Error::new(Code::OPERATION_FAILED, fault.to_string())),
        }
    }
}
