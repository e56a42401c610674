//! Limits how many operations work on shards with large documents at a time (`docs/decisions/021-memory-budget.md`).
//!
//! A small request can read, change and copy such a document, and its size is known only when it is in memory. So each operation on
//! such a shard counts as if it met the largest document.
//!
//! Always holds: operations are admitted in their order, and one always fits. Those on other shards never wait.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Error, HybridClock, MemoryBudget, Result, ShardId};
use futures::FutureExt;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::options::RouterOptions;
use crate::{Host, OperationContext};

/// A document is in memory about so many times: stored, changed, in the entry or the reply, and in a message.
const COPIES: usize = 4;
/// The memory that one permit stands for.
const UNIT_BYTES: usize = 64 * 1024;
/// An admitted operation may be waiting for a transaction whose next statement waits here.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Memory that is still taken after so long is not that of passing writes.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(1);
const MEMORY_LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// The room for operations on shards with large documents.
pub struct LargeDocuments {
    host: Arc<Host>,
    clock: Arc<HybridClock>,
    memory: MemoryBudget,
    units: u32,
    room: Semaphore,
}

impl LargeDocuments {
    pub(super) fn new(options: &RouterOptions) -> LargeDocuments {
        let units = u32::try_from(options.large_documents_bytes / UNIT_BYTES).unwrap_or(u32::MAX).max(1);
        let (host, room) = (Arc::clone(&options.host), Semaphore::new(units as usize));
        LargeDocuments { clock: Arc::clone(host.clock()), host, memory: options.memory, units, room }
    }

    /// Waits until an operation on these shards has room, which it keeps with the permit. Fails with `ExceededMemoryLimit` (146).
    #[inline]
    pub async fn admit(
        &self,
        cx: &OperationContext,
        shards: impl IntoIterator<Item = ShardId>,
    ) -> Result<Option<SemaphorePermit<'_>>> {
        match shards.into_iter().map(|shard| self.host.store().largest_value(shard)).max() {
            None | Some(0) => Ok(None),
            Some(bytes) => self.wait(cx, bytes).boxed().await.map(Some),
        }
    }

    /// Waits briefly while the process lacks the memory for the copies of so many bytes.
    pub async fn await_memory(&self, bytes: usize) {
        let end = tokio::time::Instant::now() + MEMORY_WAIT_MAX;
        while bytes > base::memory::SMALL_BYTES
            && self.memory.free_bytes() < bytes.saturating_mul(COPIES)
            && tokio::time::Instant::now() < end
        {
            tokio::time::sleep(MEMORY_LOOK_INTERVAL).await;
        }
    }

    async fn wait(&self, cx: &OperationContext, bytes: usize) -> Result<SemaphorePermit<'_>> {
        let units =
            u32::try_from(bytes * COPIES / UNIT_BYTES).map_or(self.units, |units| units.min(self.units));
        tokio::select! {
            biased;
            permit = self.room.acquire_many(units) => {
                // A change of a document has its old and its new version.
                self.await_memory(2 * bytes).await;
                Ok(permit.expect("it is never closed"))
            }
            reason = cx.cancelled(&self.clock) => Err(reason.error()),
            () = tokio::time::sleep(WAIT_MAX) => {
                let message = format!(
                    "This node has no memory for more operations on collections with documents of {} MiB. Retry in a moment, or give \
                     the node more memory",
                    bytes.div_ceil(1 << 20)
                );
                Err(Error::new(Code::EXCEEDED_MEMORY_LIMIT, message))
            }
        }
    }
}
