//! Erases the values of removed histories from all files of this node (`docs/decisions/143-forgetting.md`).
//!
//! 1. The router rewrites the replicas that may have the values, and their derived indexes.
//! 2. The Raft logs of these replicas drop their entries up to the removal.
//! 3. The Raft log and the store replace the files in which other replicas have kept those entries and tables.
//!
//! Invariant: a request is recorded as done only after all three steps. So a node that was down, or stops in between, does them at its start.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::ShardId;
use catalog::ErasureRequest;
use router::{PurgeProgress, Router};

use super::{Erasure, INTERVAL, PAUSE_FACTOR, PAUSE_MAX, WARN_AFTER};

/// The least pause before a step that had to wait is repeated.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const WARNING: &str = "erasure of a history";

impl Erasure {
    /// Runs until the node has a fault.
    pub(crate) async fn erase_histories(self: Arc<Erasure>, router: Arc<Router>) {
        while let Ok(done) = self.host.erased_histories() {
            let done = ErasureRequest::decode_all(&done);
            let requests =
                self.host.catalog_state().map(|catalog| catalog.forgotten().erasures()).unwrap_or_default();
            let due = Vec::from_iter(requests.iter().copied().filter(|request| request.is_due(&done)));
            if due.is_empty() {
                tokio::time::sleep(INTERVAL).await;
                continue;
            }
            self.carry_out(&router, &due).await;
            self.warn(WARNING, None);
            if self.host.note_erased_histories(ErasureRequest::encode_all(&requests).into()).await.is_err() {
                return;
            }
        }
    }

    async fn carry_out(self: &Arc<Erasure>, router: &Router, due: &[ErasureRequest]) {
        let (began, mut purged) = (Instant::now(), PurgeProgress::default());
        // First, so that no replica gets the entries from this node any more.
        self.host.release_logs("a history was removed");
        let shards: BTreeSet<ShardId> = loop {
            match router.purge(due, &mut purged).await {
                Ok(shards) => break shards,
                Err(error) => self.wait(began, INTERVAL, &error.message).await,
            }
        };
        let (own, time) = (shards.clone(), due.iter().map(|request| request.time).max().unwrap_or_default());
        self.repeat(began, move |erasure| {
            erasure.host.want_flush();
            erasure.host.release_logs("a history was removed");
            let has_entries = erasure.host.has_entry_until(&own, time)?;
            Ok(has_entries.then_some("a witness or a primary keeps Raft entries for a copy that is behind"))
        })
        .await;
        let (mut of_log, mut is_log_erased, mut of_store) = (None, false, None);
        self.repeat(began, move |Erasure { directory, store, raft_log, host, .. }| {
            if !is_log_erased {
                store.remove_damaged_manifests()?;
                directory.remove_unfinished_replacement()?;
                let pass = match &mut of_log {
                    Some(pass) => pass,
                    none => none.insert(raft_log.begin_erasure()?),
                };
                is_log_erased = raft_log.finish_erasure(pass)?;
            }
            let pass = match &mut of_store {
                Some(pass) => pass,
                none => none.insert(store.begin_erasure(&shards)?),
            };
            let is_store_erased = store.finish_erasure(pass)?;
            if !is_log_erased {
                host.want_flush();
                host.compact_logs();
                return Ok(Some("replicas that are behind need the old files of the Raft log"));
            }
            Ok((!is_store_erased).then_some("a long compaction or a damaged replica uses these files"))
        })
        .await;
    }

    /// Repeats a step that blocks on disk until it names no obstacle.
    async fn repeat<F>(self: &Arc<Erasure>, began: Instant, step: F)
    where
        F: FnMut(&Erasure) -> storage::Result<Option<&'static str>> + Send + 'static,
    {
        let step = Arc::new(parking_lot::Mutex::new(step));
        loop {
            let (erasure, step, attempted) = (self.clone(), step.clone(), Instant::now());
            let attempt = move || -> Option<String> {
                let work = erasure.work.lock();
                if work.is_none() || erasure.host.fault_latch().get().is_some() {
                    return Some("the node stops".to_owned());
                }
                (*step.lock())(&erasure)
                    .map_or_else(|fault| Some(fault.to_string()), |left| left.map(str::to_owned))
            };
            let outcome = tokio::task::spawn_blocking(attempt).await;
            let Some(obstacle) = outcome.unwrap_or_else(|panic| Some(panic.to_string())) else { return };
            // An obstacle that lasts must not cost a flush five times a second.
            let pause = (attempted.elapsed() * PAUSE_FACTOR / 4).max(began.elapsed() / PAUSE_FACTOR);
            self.wait(began, pause.clamp(PAUSE_MIN, PAUSE_MAX), &obstacle).await;
        }
    }

    async fn wait(&self, began: Instant, pause: Duration, obstacle: &str) {
        tracing::debug!(obstacle, "the erasure of a history waits");
        if began.elapsed() > WARN_AFTER {
            let text = format!(
                "files of this node may still have values of a removed history, and are erased when this has ended: {obstacle}"
            );
            self.warn(WARNING, Some(text));
        }
        tokio::time::sleep(pause).await;
    }
}
