//! Notices that the runtime of a node stands still. The health checks run on a thread of their own, and would pass otherwise.
//!
//! Invariant: a beat needs a worker of the runtime and its timers, as every command does.

use std::sync::{Arc, Weak};
use std::time::Duration;

use base::{Clock, MonoTime};
use parking_lot::Mutex;

use crate::runtime::spawn;

const INTERVAL: Duration = Duration::from_millis(500);
/// Other nodes have taken over the node's shards by then.
pub(crate) const UNREADY_AFTER: Duration = Duration::from_secs(3);
/// A failed check of the health makes a supervisor kill the node.
pub(crate) const UNHEALTHY_AFTER: Duration = Duration::from_secs(60);

pub(crate) struct Heartbeat {
    clock: Arc<dyn Clock>,
    last: Mutex<MonoTime>,
}

impl Heartbeat {
    /// Beats in the current runtime until it is dropped.
    pub(crate) fn start(clock: Arc<dyn Clock>) -> Arc<Heartbeat> {
        let heartbeat = Arc::new(Heartbeat { last: Mutex::new(clock.monotonic()), clock });
        spawn(beat(Arc::downgrade(&heartbeat)));
        heartbeat
    }

    /// Fails with a sentence if there was no beat for this long.
    pub(crate) fn check(&self, limit: Duration) -> Result<(), String> {
        match self.clock.monotonic().since(*self.last.lock()) {
            silence if silence < limit => Ok(()),
            silence => {
                Err(format!("the threads that serve clients have stood still for {} s", silence.as_secs()))
            }
        }
    }
}

async fn beat(heartbeat: Weak<Heartbeat>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(heartbeat) = heartbeat.upgrade() else { return };
        *heartbeat.last.lock() = heartbeat.clock.monotonic();
    }
}
