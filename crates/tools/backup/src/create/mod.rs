//! `psdb backup create`: follows the log, and meanwhile reads the bases that are due.
//!
//! Only `log` writes segments and manifests. `base` writes ranges, and adds them to the manifest in memory. So do `check` and `scrub` with
//! the damage that they find.
//!
//! Always holds: whenever the process ends, the next one continues from the files. The cluster's hold is never ahead of what is durable.

mod base;
mod beside;
mod check;
mod log;
mod retention;
mod scrub;
mod start;

use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::{BoxFuture, Shared, pending};
use job::{Progress, Selection};
use parking_lot::Mutex;

use self::start::Start;
use crate::files::{Files, Head, read_manifest};
use crate::manifest::Manifest;
use crate::source::{Report, Source};
use crate::{Error, Location, Result, notes};

/// How often a running writer replaces the head.
const HEAD_INTERVAL: Duration = Duration::from_secs(2);
/// For how long a writer that was stopped waits for its storage.
const STOPPING_MAX: Duration = Duration::from_secs(15);

/// What the operator wants.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Whether it goes on until it is stopped.
    pub follows: bool,
    /// Whether it begins a generation, although the log could continue.
    pub is_full: bool,
    /// Whether it does without the collections that have no log.
    pub skips_unlogged: bool,
    /// Whether a new backup of an encrypted cluster may have no key.
    pub allows_clear_text: bool,
    /// If it follows, it prunes the moments that are older than this.
    pub keep: Option<Duration>,
    /// Most bytes of documents that it reads in a second.
    pub bytes_per_second_max: Option<u64>,
    /// The size from which a file takes nothing more, before compression.
    pub file_bytes: usize,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            follows: false,
            is_full: false,
            skips_unlogged: false,
            allows_clear_text: false,
            keep: None,
            bytes_per_second_max: None,
            file_bytes: 16 << 20,
        }
    }
}

/// What a run has done.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// The documents that it has copied.
    pub documents: u64,
    /// The changes that it has stored.
    pub changes: u64,
    /// The size of both before compression.
    pub bytes: u64,
    /// The last millisecond that can be restored.
    pub newest_ms: Option<i64>,
    /// Whether it was stopped before it had all collections.
    pub is_unfinished: bool,
    /// The damage that it has found, in sentences.
    pub damage: Vec<String>,
}

/// A backup that is being written.
struct Writer<'w> {
    files: Files,
    source: &'w dyn Source,
    options: Options,
    progress: &'w Progress,
    /// This process, and the writer before it.
    writers: [String; 2],
    /// The cluster's time when it began.
    started: ::base::Timestamp,
    manifest: Mutex<Manifest>,
    /// The number of the last manifest that is durable, and whether bases or checks have got further since.
    saved: Mutex<(u64, bool)>,
    summary: Mutex<Summary>,
}

/// Extends the backup in a location, or begins one. Ends early when `stop` resolves.
pub async fn create(
    location: &Location,
    source: &dyn Source,
    options: Options,
    progress: &Progress,
    stop: BoxFuture<'_, ()>,
) -> Result<Summary> {
    let stop = stop.shared();
    let start = tokio::select! {
        biased;
        start = start::start(location, source, options, progress).boxed() => start?,
        () = stop.clone() => return Ok(Summary { is_unfinished: true, ..Summary::default() }),
    };
    let writer = match start {
        Start::Writing(writer) => writer,
        Start::Done(summary) => return Ok(summary),
    };
    let is_finished = tokio::select! {
        biased;
        is_finished = writer.run(stop.clone()).boxed() => is_finished?,
        () = stop.then(|()| tokio::time::sleep(STOPPING_MAX)) => {
            return Err(Error::Storage(format!("the backup was stopped while it waited; the same command continues {}", location.name)));
        }
    };
    let newest_ms = newest_ms(&writer.manifest.lock());
    let is_unfinished = !(is_finished || options.follows && newest_ms.is_some());
    Ok(Summary { newest_ms, is_unfinished, ..writer.summary.into_inner() })
}

/// The last millisecond that can be restored.
fn newest_ms(manifest: &Manifest) -> Option<i64> {
    manifest.newest_period(&Selection::default()).map(|period| manifest.dates_of(&period).1)
}

impl Writer<'_> {
    /// Returns whether the backup is complete, and false if it was stopped.
    async fn run(&self, stop: Shared<BoxFuture<'_, ()>>) -> Result<bool> {
        let (running, ended) = oneshot::channel::<()>();
        let work = async {
            let _running = running;
            tokio::select! {
                biased;
                checked = self.check_at_start().boxed() => checked?,
                () = stop.clone() => return Ok(false),
            }
            let is_finished = tokio::select! {
                biased;
                followed = log::follow(self, stop.boxed()).boxed() => followed?,
                Err(error) = base::read_all(self).boxed() => return Err(error),
                never = self.maintain().boxed() => never,
            };
            self.check_at_end().boxed().await.map(|()| is_finished)
        };
        // A head that was being written must not land after the last one.
        let (outcome, ()) = futures::join!(work, self.keep_head(ended));
        let is_replaced =
            outcome.as_ref().is_err_and(|error| error.to_string() == self.files.second_writer().to_string());
        let closed = if is_replaced { Ok(()) } else { self.close().await };
        outcome.and_then(|is_finished| closed.map(|()| is_finished))
    }

    /// What a writer that follows does besides writing. Never returns.
    async fn maintain(&self) -> bool {
        if self.options.follows {
            futures::join!(
                self.keep_checking(),
                self.keep_reading_notes(),
                self.keep_scrubbing(),
                self.keep_pruning()
            );
        }
        pending().await
    }

    fn wall_ms(&self) -> i64 {
        self.files.location.surroundings.wall_ms()
    }

    /// Makes `log` write a manifest soon.
    fn request_save(&self) {
        self.saved.lock().1 = true;
    }

    async fn keep_head(&self, mut ended: oneshot::Receiver<()>) {
        while tokio::time::timeout(HEAD_INTERVAL, &mut ended).await.is_err() {
            // The other files fail too, and say why.
            let _ = self.write_head(true).await;
        }
    }

    fn head(&self, is_running: bool) -> Head {
        let (manifest, log) = (self.saved.lock().0, self.manifest.lock().log.clone());
        Head { manifest, log, is_running, reads_notes: self.options.follows, wall_ms: self.wall_ms() }
    }

    async fn write_head(&self, is_running: bool) -> Result<()> {
        self.files.write_head(&self.head(is_running)).await
    }

    /// Writes the manifest. `prune` may have written one meanwhile.
    async fn save(&self) -> Result<()> {
        self.saved.lock().1 = false;
        let mut manifest = self.manifest.lock().clone();
        manifest.number += 1;
        while !self.files.write_manifest(&manifest).await? {
            let other = read_manifest(&self.files.location).await?.filter(|(files, other, _)| {
                files.id() == self.files.id() && self.writers.contains(&other.writer)
            });
            let (_, other, _) = other.ok_or_else(|| self.files.second_writer())?;
            let first = other.oldest().number;
            self.manifest.lock().keep_from(first);
            manifest.keep_from(first);
            manifest.number = other.number + 1;
        }
        (self.manifest.lock().number, self.saved.lock().0) = (manifest.number, manifest.number);
        notes::remove(&self.files, &manifest.notes).await;
        Ok(())
    }

    /// Tells the cluster how far the durable files are. Returns the version of its users, roles and search indexes.
    async fn report(&self) -> Result<i64> {
        self.write_head(true).await?;
        self.source.hold(self.describe()).await
    }

    fn describe(&self) -> Report {
        let manifest = self.manifest.lock();
        let restorable = manifest.newest_period(&Selection::default()).map(|period| period.until.time);
        let reported =
            manifest.checks.damage.values().filter_map(|damage| Some((damage.reported?, &damage.reason)));
        // A writer that finds the head without its manifest continues a little earlier.
        let held = ::base::Timestamp::from_millis(manifest.log.until.time.millis() - 10_000);
        Report {
            id: self.files.id(),
            location: self.files.location.name.clone(),
            held,
            restorable,
            follows: self.options.follows,
            is_encrypted: Some(self.files.location.secret.is_some()),
            verified_ms: manifest.checks.verified_ms,
            damage: reported
                .max()
                .map(|(time, reason)| (time, reason.clone()))
                .max(manifest.checks.broken_end.clone()),
        }
    }

    async fn close(&self) -> Result<()> {
        self.save().await?;
        self.write_head(false).await?;
        // The files are complete without it.
        let _ = tokio::time::timeout(Duration::from_secs(5), self.source.hold(self.describe())).await;
        Ok(())
    }
}
