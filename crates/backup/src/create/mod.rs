//! `psdb backup create`: follows the log, and meanwhile reads the bases that are due.
//!
//! Only `log` writes segments and manifests. `base` writes ranges, and adds them to the manifest in memory. Always holds: whenever
//! the process ends, the next one continues from the files. The cluster's hold is never ahead of what is durable.

mod base;
mod log;
mod start;

use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::BoxFuture;
use job::{Progress, Selection};
use parking_lot::Mutex;

use crate::manifest::Manifest;
use crate::repository::{Files, Head, read_manifest};
use crate::source::{Report, Source};
use crate::{Location, Result, Wanted};

/// How often a running writer replaces the head.
const HEAD_INTERVAL: Duration = Duration::from_secs(2);

/// What the operator wants.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Whether it goes on until it is stopped.
    pub follows: bool,
    /// Whether it begins a generation, although the log could continue.
    pub is_full: bool,
    /// Whether it does without the collections that have no log.
    pub skips_unlogged: bool,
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
            bytes_per_second_max: None,
            file_bytes: 16 << 20,
        }
    }
}

/// What a run has done.
#[derive(Clone, Copy, Debug, Default)]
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
}

/// A backup that is being written.
struct Writer<'w> {
    files: Files,
    source: &'w dyn Source,
    options: Options,
    progress: &'w Progress,
    /// This process, and the writer before it.
    writers: [String; 2],
    manifest: Mutex<Manifest>,
    /// The number of the last manifest that is durable, and whether bases have got further since.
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
    let writer = tokio::select! {
        biased;
        writer = start::take_over(location, source, options, progress).boxed() => writer?,
        () = stop.clone() => return Ok(Summary { is_unfinished: true, ..Summary::default() }),
    };
    let (running, ended) = oneshot::channel::<()>();
    let work = async {
        let _running = running;
        tokio::select! {
            biased;
            followed = log::follow(&writer, stop.boxed()).boxed() => followed,
            Err(error) = base::read_all(&writer).boxed() => Err(error),
        }
    };
    // A head that was being written must not land after the last one.
    let (outcome, ()) = futures::join!(work, writer.keep_head(ended));
    let is_replaced =
        outcome.as_ref().is_err_and(|error| error.to_string() == writer.files.second_writer().to_string());
    let closed = if is_replaced { Ok(()) } else { writer.close().await };
    let is_finished = outcome?;
    closed?;
    let manifest = writer.manifest.lock();
    let newest_ms = manifest
        .periods(&Selection::default())
        .iter()
        .max_by_key(|period| (period.generation, period.until))
        .map(|period| manifest.dates_of(period).1);
    let is_unfinished = !(is_finished || options.follows && newest_ms.is_some());
    Ok(Summary { newest_ms, is_unfinished, ..*writer.summary.lock() })
}

impl Writer<'_> {
    async fn keep_head(&self, mut ended: oneshot::Receiver<()>) {
        while tokio::time::timeout(HEAD_INTERVAL, &mut ended).await.is_err() {
            // The other files fail too, and say why.
            let _ = self.write_head(true).await;
        }
    }

    async fn write_head(&self, is_running: bool) -> Result<()> {
        let (manifest, log) = (self.saved.lock().0, self.manifest.lock().log.clone());
        self.files
            .write_head(&Head {
                manifest,
                log,
                is_running,
                wall_ms: self.files.location.surroundings.wall_ms(),
            })
            .await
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
            let first = other.generations.first().map_or(0, |generation| generation.number);
            self.manifest.lock().keep_from(first);
            manifest.keep_from(first);
            manifest.number = other.number + 1;
        }
        (self.manifest.lock().number, self.saved.lock().0) = (manifest.number, manifest.number);
        Ok(())
    }

    /// Tells the cluster how far the durable files are. Returns the version of its users, roles and search indexes.
    async fn report(&self) -> Result<i64> {
        self.write_head(true).await?;
        self.source.hold(self.describe()).await
    }

    fn describe(&self) -> Report {
        let manifest = self.manifest.lock();
        let restorable =
            manifest.choose(Wanted::Newest, &Selection::default()).ok().map(|moment| moment.position.time);
        // A writer that finds the head without its manifest continues a little earlier.
        let held = ::base::Timestamp::from_millis(manifest.log.until.time.millis() - 10_000);
        Report {
            id: self.files.id(),
            location: self.files.location.name.clone(),
            held,
            restorable,
            follows: self.options.follows,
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
