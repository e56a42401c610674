//! The work on the files of an open Raft log: purging old ones, recording what is durable, and reading them for the scrub.
//!
//! Invariant: only one of the three happens at a time. So the rewrite queue is synced whenever it is recorded or read.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use raft_engine::env::FileSystem;
use raft_engine::internals::LogQueue;

use super::format::{self, FILE_HEADER_BYTES, LogFile, LogFolder, Point, QUEUES};
use super::record::{RecordedFiles, Recorder};
use super::{caught, check};
use crate::files::{if_present, io, synced};
use crate::{Fault, Result};

/// After a crash, damage in what was written for this long before it cannot be told from a torn write.
const RECORD_INTERVAL: Duration = Duration::from_secs(1);
/// The engine gives it to the files that wait to be recycled when it closes.
const RESERVED_EXTENSION: &str = "reserved";
/// After this step of a rewrite, the engine has begun a new file and has copied no entry.
const STEP_OF_ROTATION: u64 = 1;

/// The engine with what is known about its files.
pub(super) struct LogFiles<F: FileSystem> {
    pub(super) engine: raft_engine::Engine<RecordedFiles<F>>,
    folder: LogFolder,
    recorder: Arc<Recorder>,
    /// The end of the synced batches of the append queue.
    appended: Mutex<Point>,
    upkeep: Mutex<Upkeep>,
    /// The fault that has ended writing.
    poison: OnceLock<Fault>,
}

struct Upkeep {
    /// The end of the rewrite queue.
    rewritten: Point,
    /// Where the scrub continues: a position in [`QUEUES`], and a point there.
    verified: (usize, Point),
}

/// The thread that writes the record. Dropping it writes the record a last time.
pub(super) struct RecordThread {
    stop: Option<mpsc::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl<F: FileSystem + 'static> LogFiles<F> {
    pub(super) fn new(
        engine: raft_engine::Engine<RecordedFiles<F>>,
        folder: LogFolder,
        recorder: Arc<Recorder>,
        [appended, rewritten]: [Point; 2],
    ) -> LogFiles<F> {
        let upkeep = Mutex::new(Upkeep { rewritten, verified: Default::default() });
        LogFiles { engine, folder, recorder, appended: Mutex::new(appended), upkeep, poison: OnceLock::new() }
    }

    /// Appends a batch and syncs it. Only one thread may do that at a time.
    pub(super) fn append(&self, batch: &mut raft_engine::LogBatch) -> Result<()> {
        let bytes = self.poison_on_fault(caught("writing", || self.engine.write(batch, true)))?;
        let file = self.engine.file_span(LogQueue::Append).1;
        let mut appended = self.appended.lock();
        let start = if appended.file == file { appended.offset } else { FILE_HEADER_BYTES };
        *appended = Point { file, offset: start + bytes as u64 };
        Ok(())
    }

    /// The same for a batch that replaces old entries. The engine panics if that happens while a purge is copying them.
    pub(super) fn append_between_purges(&self, batch: &mut raft_engine::LogBatch) -> Result<()> {
        let _no_purge = self.upkeep.lock();
        self.append(batch)
    }

    /// Removes old files, after rewriting their live entries. Returns the regions that keep files from being removed.
    pub(super) fn purge(&self) -> Result<Vec<u64>> {
        let mut upkeep = self.upkeep.lock();
        let behind =
            self.poison_on_fault(caught("removing old files of", || self.engine.purge_expired_files()))?;
        self.note_rewritten(&mut upkeep)?;
        Ok(behind)
    }

    /// Begins a new file of the append queue, and returns the number of the ended one. No batch may be appended meanwhile.
    pub(super) fn end_file(&self) -> Result<u64> {
        let ended = self.engine.file_span(LogQueue::Append).1;
        self.rotate(&mut self.upkeep.lock(), || ()).map(|()| ended)
    }

    /// Copies what is live in the rewrite queue, and in the append queue up to the file `last` or to its end, and removes these files.
    /// No batch may be appended meanwhile.
    pub(super) fn replace_files(&self, last: Option<u64>) -> Result<()> {
        let mut upkeep = self.upkeep.lock();
        let last = last.unwrap_or_else(|| self.engine.file_span(LogQueue::Append).1);
        // Otherwise a recycled file would become the new one. The present file may be recycled too: its end cuts off the old bytes.
        self.remove_spares(&upkeep)?;
        self.rotate(&mut upkeep, || {
            self.engine.purge_manager().must_rewrite_rewrite_queue();
            self.engine.purge_manager().must_rewrite_append_queue(Some(last), None);
        })?;
        self.remove_spares(&upkeep)
    }

    /// Begins a new file of the append queue, and then lets the engine `rewrite`.
    fn rotate(&self, upkeep: &mut Upkeep, rewrite: impl FnOnce()) -> Result<()> {
        self.check_poison()?;
        self.poison_on_fault(caught("rewriting", || {
            self.engine.purge_manager().must_rewrite_append_queue(None, Some(STEP_OF_ROTATION));
            rewrite();
            Ok(())
        }))?;
        *self.appended.lock() =
            Point { file: self.engine.file_span(LogQueue::Append).1, offset: FILE_HEADER_BYTES };
        self.note_rewritten(upkeep)
    }

    /// Removes the files that wait to be recycled. The engine creates a new file for each that it misses. No batch may be appended
    /// meanwhile.
    pub(super) fn remove_spare_files(&self) -> Result<()> {
        self.remove_spares(&self.upkeep.lock())
    }

    fn remove_spares(&self, _no_purge: &Upkeep) -> Result<()> {
        let LogFolder { system, path: folder } = &self.folder;
        let first = self.engine.file_span(LogQueue::Append).0;
        for path in system.list_folder(folder)? {
            let is_purged = format::number_of(&path, LogQueue::Append).is_some_and(|number| number < first);
            if is_purged || path.extension().is_some_and(|extension| extension == RESERVED_EXTENSION) {
                io("releasing", &path, self.recorder.release(&path))?;
                let file = io("opening", &path, system.open_writable(&path))?;
                system.remove_if_present(&path)?;
                // An empty file that came back after a crash would be damage.
                synced(folder, system.sync_folder(folder))?;
                // The engine has it open, so only this frees its space.
                io("truncating", &path, file.resize(0))?;
            }
        }
        Ok(())
    }

    /// Removes the copies of torn ends.
    pub(super) fn remove_torn(&self) -> Result<()> {
        let paths = self.folder.system.list_folder(&self.folder.path)?;
        let mut torn = paths.iter().filter(|path| {
            path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(check::TORN_PREFIX))
        });
        torn.try_for_each(|path| self.folder.system.remove_if_present(path))
    }

    /// The size of the engine's files.
    pub(super) fn stored_bytes(&self) -> Result<u64> {
        let LogFolder { system, path: folder } = &self.folder;
        let mut paths = system.list_folder(folder)?;
        paths.retain(|path| {
            QUEUES.iter().any(|queue| format::number_of(path, *queue).is_some())
                || path.extension().is_some_and(|extension| extension == RESERVED_EXTENSION)
        });
        paths
            .iter()
            .map(|path| Ok(io("reading", path, if_present(system.file_bytes(path)))?.unwrap_or(0)))
            .sum()
    }

    fn note_rewritten(&self, upkeep: &mut Upkeep) -> Result<()> {
        let number = self.engine.file_span(LogQueue::Rewrite).1;
        let start = if upkeep.rewritten.file == number { upkeep.rewritten.offset } else { 0 };
        let offset = LogFile::open(&self.folder, LogQueue::Rewrite, number)?.intact_end(start, u64::MAX)?;
        upkeep.rewritten = upkeep.rewritten.max(Point { file: number, offset });
        Ok(())
    }

    /// Runs a read again after a failure, while no purge runs. The engine looks up where entries are, and reads them after it
    /// has released its lock. A purge in between moves them, and removes or recycles their file.
    pub(super) fn read<T>(&self, read: impl Fn() -> Result<T>) -> Result<T> {
        crate::blocking(|| {
            read().or_else(|_| {
                let _no_purge = self.upkeep.lock();
                read()
            })
        })
    }

    /// Writes the record of what is durable. If the log has none, only `begins` makes one.
    pub(super) fn record(&self, begins: bool) -> Result<()> {
        let upkeep = self.upkeep.lock();
        self.check_poison()?;
        let spans = [0, 1].map(|position| self.span(position, &upkeep));
        self.poison_on_fault(self.recorder.write(spans, begins))
    }

    /// Checks the next batches. Returns whether a pass is complete.
    pub(super) fn verify(&self, mut bytes_left: u64) -> Result<bool> {
        let mut upkeep = self.upkeep.lock();
        let recorded = self.recorder.get();
        while let Some(&queue) = QUEUES.get(upkeep.verified.0) {
            let (position, point) = upkeep.verified;
            let (first, end) = self.span(position, &upkeep);
            let Point { file: number, offset } = point.max(Point { file: first, offset: 0 });
            if number > end.file {
                upkeep.verified = (position + 1, Point::default());
                continue;
            }
            let mut file = LogFile::open(&self.folder, queue, number)?;
            let known = recorded.as_ref().map_or(0, |record| record.queues[position].synced_bytes(number));
            let length = if number == end.file { end.offset } else { file.bytes.max(known) };
            if let Some(offset) = check::check_file(&mut file, offset, Some(length), bytes_left)? {
                upkeep.verified.1 = Point { file: number, offset };
                return Ok(false);
            }
            bytes_left = bytes_left.saturating_sub(length.saturating_sub(offset));
            upkeep.verified.1 = Point { file: number + 1, offset: 0 };
        }
        upkeep.verified = Default::default();
        self.poison_on_fault(self.recorder.verify()).map(|()| true)
    }

    pub(super) fn check_poison(&self) -> Result<()> {
        self.poison.get().cloned().map_or(Ok(()), Err)
    }

    pub(super) fn poison_on_fault<T>(&self, result: Result<T>) -> Result<T> {
        result.map_err(|fault| self.poison.get_or_init(|| fault).clone())
    }

    /// The first file and the durable end of the queue at a position of [`QUEUES`].
    fn span(&self, position: usize, upkeep: &Upkeep) -> (u64, Point) {
        let queue = QUEUES[position];
        let end = if queue == LogQueue::Append { *self.appended.lock() } else { upkeep.rewritten };
        (self.engine.file_span(queue).0, end)
    }
}

impl RecordThread {
    pub(super) fn start<F: FileSystem + 'static>(files: Arc<LogFiles<F>>) -> Result<RecordThread> {
        let (stop, stopped) = mpsc::channel();
        // After a fault, the next write returns it.
        let run = move || loop {
            let is_last = stopped.recv_timeout(RECORD_INTERVAL) != Err(RecvTimeoutError::Timeout);
            if files.record(false).is_err() || is_last {
                return;
            }
        };
        let thread = std::thread::Builder::new().name("raft-log-record".to_owned()).spawn(run);
        let thread = thread
            .map_err(|error| Fault::io(format!("starting a thread of the Raft log failed: {error}")))?;
        Ok(RecordThread { stop: Some(stop), thread: Some(thread) })
    }
}

impl Drop for RecordThread {
    fn drop(&mut self) {
        drop(self.stop.take());
        drop(self.thread.take().map(JoinHandle::join));
    }
}
