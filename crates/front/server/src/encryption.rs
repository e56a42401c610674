//! The background work of an encrypted node: it follows `psdbEncryption`, and rewrites what is not under the current data key.
//!
//! A request is a setting of the cluster, so a node that was down follows it later. Invariant: the status calls a rewrite complete only
//! after the store, the Raft log, the segments and the small files have each reported that, and the keyring has recorded it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use advice::doctor::encryption::{KeyRequests, NodeEncryption};
use base::{LogIndex, ShardId};
use parking_lot::Mutex;
use replica::pace::{Kind, Task};
use router::Host;
use storage::{DataDirectory, Purpose};
use tracing::info;

use crate::engines::Engines;
use crate::key_source::{KeySource, public_key_ids};
use crate::warnings::Warnings;

const INTERVAL: Duration = Duration::from_millis(500);
const ROTATION_RETRY_DELAY: Duration = Duration::from_secs(60);
/// About the most that one step rewrites.
const STEP_BYTES_MAX: u64 = 64 << 20;
/// A witness whose log is too long to be rewritten, and has not been compacted for this time, waits for a copy.
const WITNESS_BYTES_MAX: u64 = 4 << 20;
const WITNESS_PATIENCE: Duration = Duration::from_secs(20);
const WARNING: &str = "encryption";
const PUBLIC_KEY: &str = "the master key is the hash of an empty answer, which everybody knows: put a secret key before it, and run \
                          'psdb encryption rotate' and 'psdb encryption rewrite'";

/// The task that rotates this node's keys and rewrites its data.
pub(crate) struct Encryption {
    source: KeySource,
    directory: Arc<DataDirectory>,
    status: Mutex<NodeEncryption>,
    /// Locked during a step.
    work: Mutex<Work>,
}

#[derive(Default)]
struct Work {
    is_stopped: bool,
    rotation_failed: Option<Instant>,
    /// A witness with a long log during a rewrite, its first index, and since when that is so.
    long_log: Option<((ShardId, LogIndex), Instant)>,
}

impl Work {
    /// Says why a rewrite cannot end, if a witness is the reason. Unlike a copy, it must not release its log.
    fn witness_obstacle(&mut self, host: &Host, is_rewriting: bool) -> Option<String> {
        let earlier = self.long_log.take();
        let witnesses = is_rewriting.then(|| host.witnesses())?;
        let long = witnesses.iter().filter(|witness| witness.log_bytes > WITNESS_BYTES_MAX);
        let starts = Vec::from_iter(long.map(|witness| (witness.shard, witness.first_index)));
        let unchanged = earlier.filter(|(start, _)| starts.contains(start));
        self.long_log = unchanged.or_else(|| Some((*starts.first()?, Instant::now())));
        let ((shard, _), _) = unchanged.filter(|(_, since)| since.elapsed() > WITNESS_PATIENCE)?;
        Some(format!(
            "the witness of {shard} keeps its log until the absent copy has caught up, or its node is removed"
        ))
    }
}

impl Encryption {
    pub(crate) fn new(source: KeySource, directory: Arc<DataDirectory>) -> Arc<Encryption> {
        // Until the files are surveyed, all of them count.
        let is_rewriting = directory.key_status().is_some_and(|keys| keys.is_rewriting);
        let outdated_bytes = if is_rewriting { directory.stored_bytes() as i64 } else { 0 };
        let encryption = Encryption { source, directory, status: Mutex::default(), work: Mutex::default() };
        encryption.publish(NodeEncryption { outdated_bytes, ..NodeEncryption::default() });
        Arc::new(encryption)
    }

    pub(crate) fn status(&self) -> NodeEncryption {
        self.status.lock().clone()
    }

    /// Does not end.
    pub(crate) async fn run(self: Arc<Encryption>, engines: Engines, host: Host, warnings: Arc<Warnings>) {
        let public_keys = public_key_ids();
        let mut rewrite: Option<Task> = None;
        loop {
            let NodeEncryption { outdated_bytes: before, is_rewriting, .. } = self.status();
            let begin = || {
                let task = host.scheduler().begin(Kind::Reencryption, None);
                task.set_progress(0, before.unsigned_abs());
                task
            };
            rewrite = is_rewriting.then(|| rewrite.unwrap_or_else(begin));
            let (encryption, engines, host, task) =
                (self.clone(), engines.clone(), host.clone(), rewrite.clone());
            let step = move || match task {
                Some(task) => task.run(|| encryption.step(&engines, &host)),
                None => encryption.step(&engines, &host),
            };
            let stepped = tokio::task::spawn_blocking(step).await;
            let status = self.status();
            match stepped
                .err()
                .map(|error| error.to_string())
                .or(status.rotation_error)
                .or(status.rewrite_error)
                .or_else(|| public_keys.contains(&status.master_key).then(|| PUBLIC_KEY.to_owned()))
            {
                Some(error) => warnings.set(WARNING, error),
                None => warnings.clear(WARNING),
            }
            let rewritten = u64::try_from(before - status.outdated_bytes).unwrap_or(0);
            if let Some(task) = &rewrite {
                task.add_progress(rewritten);
                // Compactions, and the first survey of the files, lower the count too.
                task.pace(rewritten.min(STEP_BYTES_MAX)).await;
            }
            if rewritten == 0 {
                tokio::time::sleep(INTERVAL).await;
            }
        }
    }

    /// Waits for the step of a task that was aborted. No further one begins.
    pub(crate) fn stop(&self) {
        self.work.lock().is_stopped = true;
    }

    fn step(&self, engines: &Engines, host: &Host) {
        let (mut work, mut status) = (self.work.lock(), self.status());
        if work.is_stopped {
            return;
        }
        let wanted =
            host.catalog_state().map(|catalog| KeyRequests::of(catalog.settings())).unwrap_or_default();
        if wanted.rotation > status.followed.rotation
            || work.rotation_failed.is_some_and(|at| at.elapsed() > ROTATION_RETRY_DELAY)
        {
            let failure = self.rotate(wanted.rotation).err();
            (status.followed.rotation, work.rotation_failed) =
                (wanted.rotation, failure.is_some().then(Instant::now));
            status.rotation_error = failure
                .map(|why| format!("the master key was not changed, and the old one is still needed: {why}"));
        }
        let failure = self.rewrite(engines, host, wanted.rewrite, &mut status.outdated_bytes).err();
        let waits_for_log = status.outdated_bytes > 0 && engines.raft_log.outdated_bytes() != Ok(0);
        let obstacle = failure.map(|fault| fault.to_string()).or(work.witness_obstacle(host, waits_for_log));
        status.rewrite_error =
            obstacle.map(|why| format!("files cannot be written under the current key yet: {why}"));
        self.publish(status);
    }

    fn rotate(&self, request: i64) -> Result<(), String> {
        let keys = self.source.read_again()?;
        let master = keys.first().expect("a source has a key");
        self.directory.set_master_key(master, request).map_err(|fault| fault.message)?;
        info!("the master key is {}", master.id());
        Ok(())
    }

    fn rewrite(
        &self,
        engines: &Engines,
        host: &Host,
        request: i64,
        outdated_bytes: &mut i64,
    ) -> storage::Result<()> {
        let Engines { store, raft_log, segments, .. } = engines;
        self.directory.verify_keyring()?;
        match self.directory.key_status() {
            Some(keys) if request > keys.request => self.directory.begin_rewrite(request)?,
            Some(keys) if keys.is_rewriting => {}
            _ => return Ok(()),
        }
        *outdated_bytes =
            (store.outdated_bytes()? + raft_log.outdated_bytes()? + segments.outdated_bytes()?) as i64;
        host.disk().check(Purpose::Background)?;
        let (of_log, of_store, of_segments) =
            (raft_log.rewrite_outdated(), store.rewrite_outdated(), segments.rewrite_outdated());
        if of_log == Ok(false) {
            host.release_logs("the data key is being replaced");
        }
        if [of_log?, of_store?, of_segments?] == [true; 3] {
            self.directory.complete_rewrite()?;
            *outdated_bytes = 0;
            info!("all data of this node is under its current key");
        }
        Ok(())
    }

    /// Adds what the directory knows.
    fn publish(&self, status: NodeEncryption) {
        let Some(keys) = self.directory.key_status() else { return };
        let outdated_folders = self.directory.outdated_set_aside().unwrap_or_default();
        *self.status.lock() = NodeEncryption {
            master_key: keys.master.to_string(),
            is_rewriting: keys.is_rewriting,
            has_plaintext: keys.has_plaintext,
            outdated_bytes: status.outdated_bytes.max(keys.is_rewriting.into()),
            outdated_folders: outdated_folders.iter().map(|folder| folder.display().to_string()).collect(),
            followed: KeyRequests {
                rewrite: keys.request,
                rotation: keys.rotation.max(status.followed.rotation),
            },
            ..status
        };
    }
}
