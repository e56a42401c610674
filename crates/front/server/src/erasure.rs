//! The background work that erases the values of removed replicas from the files that they have shared with other replicas
//! (`docs/decisions/108-erasing-removed-replicas.md`).
//!
//! One pass covers all removals before it. Invariants: passes take a bounded share of the time, however many replicas are removed. An
//! erasure that cannot end is a warning of the node. Entries that are kept for an absent replica delay an erasure, unless a placement
//! excludes this node. `history` erases the values of removed histories.

mod set_aside;
mod history;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use base::{NodeId, ReplicaId};
use parking_lot::Mutex;
use router::Host;
use storage::{DataDirectory, DiskStore, EngineRaftLog, FaultKind, LogErasure, TemporaryFiles};

use self::set_aside::{FormerData, is_excluded};
use crate::engines::Engines;
use crate::warnings::Warnings;

const INTERVAL: Duration = Duration::from_secs(1);
/// How soon temporary files follow a new placement.
const PLACEMENT_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after a step is this many times its duration. Writers wait during a part of the step.
const PAUSE_FACTOR: u32 = 20;
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// The least pause after the Raft log has replaced its files.
const PAUSE_AFTER_PASS: Duration = Duration::from_secs(4);
/// Longer than most reads take.
const WARN_AFTER: Duration = Duration::from_secs(120);
/// An erasure that may wait copies at most so many bytes of kept entries, because writers wait meanwhile.
const KEPT_BYTES_MAX: u64 = 4 << 20;
const WARNING: &str = "erasure";
const SET_ASIDE_WARNING: &str = "erasure of set-aside";

/// The erasure of one node.
pub(crate) struct Erasure {
    directory: Arc<DataDirectory>,
    store: Arc<DiskStore>,
    raft_log: Arc<EngineRaftLog>,
    host: Host,
    warnings: Arc<Warnings>,
    /// Locked during a step. `None` after the node has stopped.
    work: Mutex<Option<Work>>,
}

#[derive(Default)]
struct Work {
    /// The unfinished pass over the Raft log, with the last replica that it covers.
    pass: Option<(ReplicaId, LogErasure)>,
    /// Since when each step has left something.
    unfinished_since: Option<Instant>,
    former: FormerData,
}

impl Erasure {
    pub(crate) fn new(
        directory: Arc<DataDirectory>,
        engines: &Engines,
        host: Host,
        warnings: Arc<Warnings>,
    ) -> Arc<Erasure> {
        let (store, raft_log) = (engines.store.clone(), engines.raft_log.clone());
        Arc::new(Erasure {
            directory,
            store,
            raft_log,
            host,
            warnings,
            work: Mutex::new(Some(Work::default())),
        })
    }

    /// Runs until the node has a fault.
    pub(crate) async fn run(self: Arc<Erasure>) {
        let mut pause = INTERVAL;
        loop {
            tokio::time::sleep(pause).await;
            let (erasure, began) = (self.clone(), Instant::now());
            let stepped =
                tokio::task::spawn_blocking(move || erasure.step(erasure.work.lock().as_mut()?)).await;
            pause = (began.elapsed() * PAUSE_FACTOR).clamp(INTERVAL, PAUSE_MAX);
            if let Ok(Some(replica)) = stepped {
                pause = pause.max(PAUSE_AFTER_PASS);
                if self.host.note_erased(replica).await.is_err() {
                    return;
                }
            }
        }
    }

    /// Waits for the step of a task that was aborted, and takes a last step: a node that was drained may never start again.
    pub(crate) fn stop(&self) {
        let work = self.work.lock().take();
        if let Some(work) = work {
            self.step(&mut Work { pass: None, ..work });
        }
    }

    /// Returns the last replica of a pass over the Raft log that has ended.
    fn step(&self, work: &mut Work) -> Option<ReplicaId> {
        if self.host.fault_latch().get().is_some() {
            return None;
        }
        let catalog = self.host.catalog_state();
        let is_urgent = catalog
            .zip(self.directory.identity())
            .is_some_and(|(catalog, own)| is_excluded(&catalog, own.node_id));
        let (of_log, of_store) = (self.erase_log(&mut work.pass, is_urgent), self.store.erase_dropped());
        if let Some(damage) = of_log.as_ref().err().filter(|fault| fault.kind == FaultKind::Corruption) {
            self.host.fault_latch().set(damage.clone());
        }
        let obstacle = match (&of_log, of_store) {
            (Err(fault), _) => Some(fault.to_string()),
            (_, Err(fault)) => Some(fault.to_string()),
            (_, Ok(false)) => Some("a long read or a damaged replica uses these files".to_owned()),
            (Ok(Some(_)), _) => None,
            _ => self
                .host
                .unerased_removal()
                .ok()
                .flatten()
                .map(|_| "replicas that are behind need the old files of the Raft log".to_owned()),
        };
        work.unfinished_since = obstacle.as_ref().map(|_| work.unfinished_since.unwrap_or_else(Instant::now));
        let is_late = work.unfinished_since.is_some_and(|since| since.elapsed() > WARN_AFTER);
        let late = obstacle.filter(|_| is_late).map(|obstacle| {
            format!("files of this node may still have values of removed replicas, and are erased when this has ended: {obstacle}")
        });
        self.warn(WARNING, late);
        let doubt = work.former.warning(&self.directory, &self.host);
        let failed = |fault| {
            Some(format!("set-aside cannot be searched for data that a placement forbids here: {fault}"))
        };
        self.warn(SET_ASIDE_WARNING, doubt.unwrap_or_else(failed));
        of_log.ok().flatten()
    }

    fn erase_log(
        &self,
        pass: &mut Option<(ReplicaId, LogErasure)>,
        is_urgent: bool,
    ) -> storage::Result<Option<ReplicaId>> {
        // Otherwise each split, move or drop would cost an absent node snapshots of all its shards.
        let kept_bytes =
            self.host.metrics().kept_bytes.load(Ordering::Relaxed).max(self.host.witness_log().bytes);
        if !is_urgent && kept_bytes > KEPT_BYTES_MAX {
            *pass = None;
            return Ok(None);
        }
        if pass.is_none()
            && let Some(replica) = self.host.unerased_removal()?
        {
            self.store.remove_damaged_manifests()?;
            self.directory.remove_unfinished_replacement()?;
            *pass = Some((replica, self.raft_log.begin_erasure()?));
        }
        let Some((_, erasure)) = pass else { return Ok(None) };
        if !self.raft_log.finish_erasure(erasure)? {
            match is_urgent {
                true => self.host.release_logs("a placement requires an erasure"),
                false => self.host.compact_logs(),
            }
            return Ok(None);
        }
        Ok(pass.take().map(|(replica, _)| replica))
    }

    fn warn(&self, key: &str, text: Option<String>) {
        match text {
            Some(text) => self.warnings.set(key, text),
            None => self.warnings.clear(key),
        }
    }
}

/// Encrypts the temporary files of a node once a placement excludes it. It still sorts and groups the documents that its clients read.
pub(crate) async fn protect_temporary_files(files: &'static TemporaryFiles, host: Host, node: NodeId) {
    while !host.catalog_state().is_some_and(|catalog| is_excluded(&catalog, node)) {
        tokio::time::sleep(PLACEMENT_INTERVAL).await;
    }
    files.begin_encrypting();
}
