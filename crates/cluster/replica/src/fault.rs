//! The first storage fault of a node, which stops all its replicas.
//!
//! The log writer's callbacks, the apply side and the owner loops set it. The server waits for it and ends the process
//! with its message. Always holds: after a fault is set, no request is answered with success. The first fault is never
//! replaced.

use parking_lot::Mutex;
use storage::Fault;
use tokio::sync::Notify;

/// Holds the node's first fault.
#[derive(Debug, Default)]
pub struct FaultLatch {
    fault: Mutex<Option<Fault>>,
    is_set: std::sync::atomic::AtomicBool,
    set: Notify,
}

impl FaultLatch {
    /// Records a fault. Later ones are dropped, because they are most likely consequences of the first.
    pub fn set(&self, fault: Fault) {
        let mut held = self.fault.lock();
        if held.is_none() {
            tracing::error!(%fault, "storage fault: this node stops");
            *held = Some(fault);
            self.is_set.store(true, std::sync::atomic::Ordering::SeqCst);
        }
        drop(held);
        self.set.notify_waiters();
    }

    /// Whether there is a fault.
    pub fn is_set(&self) -> bool {
        self.is_set.load(std::sync::atomic::Ordering::SeqCst)
    }

    /// The fault, if there is one.
    pub fn get(&self) -> Option<Fault> {
        self.fault.lock().clone()
    }

    /// Resolves once there is a fault.
    pub async fn wait(&self) -> Fault {
        loop {
            let mut set = std::pin::pin!(self.set.notified());
            set.as_mut().enable();
            if let Some(fault) = self.get() {
                return fault;
            }
            set.await;
        }
    }
}
