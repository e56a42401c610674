//! Limits the snapshots that a node sends, or receives, at a time.
//!
//! A snapshot may take hours. So each [`Class`] has slots of its own, and the node's scheduler divides the pace among the snapshots that
//! run. Always holds: no snapshot waits for the slot of one that began in another class.

use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::limits::SNAPSHOTS_AT_A_TIME;
use replica::pace::Priority;
use replica::snapshot::{SnapshotHeader, SnapshotOffer};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

/// How often a waiting snapshot looks at its priority, or asks a busy receiver again.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A dropped collection withdraws many snapshots at once.
const QUESTIONS_MAX: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    /// A stream without chunks, which is answered at once.
    Question,
    Catalog,
    /// It has no data.
    Witness,
    Urgent,
    Repair,
    Other,
}

impl Class {
    pub(crate) fn of(header: &SnapshotHeader, priority: Option<Priority>) -> Class {
        match priority {
            _ if header.shard == CATALOG_SHARD => Class::Catalog,
            _ if header.is_for_witness() => Class::Witness,
            Some(Priority::Urgent) => Class::Urgent,
            Some(Priority::Repair) => Class::Repair,
            _ => Class::Other,
        }
    }
}

pub(crate) struct SnapshotSlots([Semaphore; Class::Other as usize + 1]);

impl SnapshotSlots {
    pub(crate) fn new() -> SnapshotSlots {
        SnapshotSlots(std::array::from_fn(|class| {
            Semaphore::new(if class == Class::Question as usize {
                QUESTIONS_MAX
            } else {
                SNAPSHOTS_AT_A_TIME
            })
        }))
    }

    pub(crate) fn try_acquire(&self, class: Class) -> Option<SemaphorePermit<'_>> {
        self.0[class as usize].try_acquire().ok()
    }

    /// Waits in the queue of the offer's class, which may change meanwhile. `None` after [`SnapshotSlots::close`].
    pub(crate) async fn acquire(&self, offer: &SnapshotOffer) -> Option<SemaphorePermit<'_>> {
        let current = || Class::of(&offer.header, Some(offer.task().priority()));
        loop {
            let class = current();
            let mut acquiring = std::pin::pin!(self.0[class as usize].acquire());
            while current() == class {
                if let Ok(acquired) = timeout(POLL_INTERVAL, &mut acquiring).await {
                    return acquired.ok();
                }
            }
        }
    }

    pub(crate) fn close(&self) {
        self.0.iter().for_each(Semaphore::close);
    }
}
