//! A find by `_id` that has missed the caches (`docs/decisions/112-waiting-for-the-disk.md`).
//!
//! Such a read is cheap to repeat, so its task awaits the block and keeps no thread. Always holds: all attempts read the same view.

use std::sync::Arc;

use base::Result;
use cluster::OperationContext;
use document::DocBuf;
use query::Failure;
use query::execute::{Output, point_read};
use query::read::ReadRequest;
use storage::View;
use storage::misses::{self, Misses};
use tokio::sync::oneshot;

use super::Reader;
use crate::views::members::Members;

/// A point read after its first attempt.
pub(super) struct ColdRead {
    pub(super) key: Vec<u8>,
    pub(super) request: Box<ReadRequest>,
    pub(super) output: Output,
    pub(super) members: Members,
    pub(super) view: Arc<dyn View>,
    pub(super) misses: Misses,
}

impl ColdRead {
    fn attempt(&self) -> Result<Vec<DocBuf>, Failure> {
        point_read(&self.key, &self.request, &self.output, self.view.as_ref())
    }
}

impl Reader {
    /// Loads what the read has missed, and repeats the read.
    pub(super) async fn finish_cold(
        &self,
        cx: &OperationContext,
        mut cold: Box<ColdRead>,
    ) -> Result<Vec<DocBuf>> {
        let mut misses = std::mem::take(&mut cold.misses);
        for _ in 0..misses::LOOKUP_LOADS {
            misses = self.load_missed(cx, misses).await;
            let found = misses.collect(|| cold.attempt());
            if !misses.need_load() {
                return self.end_point_read(cx, &cold.members, found);
            }
        }
        self.end_point_read(cx, &cold.members, misses.hold(|| cold.attempt()))
    }

    /// Counts the result of the last attempt, or reports its fault.
    #[inline]
    pub(super) fn end_point_read(
        &self,
        cx: &OperationContext,
        members: &Members,
        found: Result<Vec<DocBuf>, Failure>,
    ) -> Result<Vec<DocBuf>> {
        let found = self.views.step_of(members, found)?;
        self.executor.counters.count_examined(cx, (found.len() as u64, found.len() as u64));
        Ok(found)
    }

    async fn load_missed(&self, cx: &OperationContext, mut misses: Misses) -> Misses {
        if misses.is_quick() {
            // The miss of the page cache has started the read, which can end while other tasks run.
            tokio::task::yield_now().await;
        } else if misses::has_free_read_thread() {
            let (sender, loaded) = oneshot::channel();
            self.cluster.spawner.read(Box::new(move || {
                misses.load();
                let _ = sender.send(misses);
            }));
            // If the load has panicked, so will the last attempt.
            return loaded.await.unwrap_or_default();
        }
        if misses::is_crowded() {
            self.cluster.threads.offload(cx).await;
        }
        misses.load();
        misses
    }
}
