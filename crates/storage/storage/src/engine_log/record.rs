//! The record of what the Raft log durably has: for each queue its first file, the lengths of its finished files, and the
//! point up to which it is synced. `check` compares the files with it.
//!
//! It is written each second while the log grows, and when the log closes. It has two copies, which are written in place one
//! after the other. Invariants: the record never claims more than is synced, and a file leaves the record before the engine
//! removes or recycles it.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::BufMut;
use parking_lot::Mutex;
use raft_engine::env::{FileSystem, Permission};

use super::format::{self, LogFolder, Point, QUEUES};
use super::padded::PaddedReader;
use super::waiting::{WaitingWriter, with_space};
use crate::codec::{self, Reader};
use crate::files::{PRIVATE_FILE, if_present, io, synced};
use crate::{DiskBudget, Fault, FaultKind, Result};

const COPIES: [&str; 2] = ["durable.1", "durable.2"];

/// What is durable, in the order of [`QUEUES`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) queues: [Span; 2],
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Span {
    /// The number of the first file that the log needs.
    pub(super) first: u64,
    /// The lengths of the files from there to the one before the durable point. A file that was cut between two batches looks whole.
    pub(super) finished: BTreeMap<u64, u64>,
    pub(super) durable: Point,
}

/// Writes the record.
pub(super) struct Recorder {
    folder: LogFolder,
    /// What the files have. `None` while the log has no record: an earlier program, which would not update it, may open the log.
    written: Mutex<Option<Record>>,
}

/// The file system of the engine. It takes files out of the record before they go, and waits for disk space.
pub(super) struct RecordedFiles<F> {
    pub(super) inner: Arc<F>,
    pub(super) recorder: Arc<Recorder>,
    pub(super) budget: DiskBudget,
    /// Whether the engine is open. It then reads only blocks that it knows.
    pub(super) is_recovered: AtomicBool,
}

impl Span {
    /// How many bytes of a file are known to be synced.
    pub(super) fn synced_bytes(&self, file: u64) -> u64 {
        if file == self.durable.file {
            self.durable.offset
        } else {
            self.finished.get(&file).copied().unwrap_or(0)
        }
    }

    fn begin_at(&mut self, first: u64) {
        self.first = self.first.max(first);
        self.finished = self.finished.split_off(&self.first);
    }
}

impl Recorder {
    /// Reads the record. Fails if it exists and no copy is intact.
    pub(super) fn open(folder: &LogFolder) -> Result<Recorder> {
        let recorder = Recorder { folder: folder.clone(), written: Mutex::new(None) };
        let copies = recorder.read_copies()?;
        let intact = copies.iter().flatten().find(|copy| copy.is_ok());
        *recorder.written.lock() = intact.or(copies.iter().flatten().next()).cloned().transpose()?;
        Ok(recorder)
    }

    /// Makes both copies durable. The last process may have left the second one torn, and the next write could tear the first.
    pub(super) fn confirm(&self) -> Result<()> {
        self.written.lock().iter().try_for_each(|record| self.write_copies(record))
    }

    pub(super) fn get(&self) -> Option<Record> {
        self.written.lock().clone()
    }

    /// Records the first file and the durable point of each queue. Without a record, only `begins` makes one.
    pub(super) fn write(&self, queues: [(u64, Point); 2], begins: bool) -> Result<()> {
        let mut written = self.written.lock();
        let empty = || begins.then(|| Record { queues: Default::default() });
        let Some(mut record) = written.clone().or_else(empty) else { return Ok(()) };
        for ((span, queue), (first, durable)) in record.queues.iter_mut().zip(QUEUES).zip(queues) {
            span.begin_at(first);
            for number in span.first.max(span.durable.file)..durable.file {
                let path = format::path_of(&self.folder, queue, number);
                let length = io("reading", &path, if_present(self.folder.system.file_bytes(&path)))?;
                let length = length.ok_or_else(|| format::missing(&path))?;
                span.finished.insert(number, length);
            }
            span.durable = span.durable.max(durable);
        }
        self.replace(&mut written, record)
    }

    /// Restores a copy that is damaged or missing.
    pub(super) fn verify(&self) -> Result<()> {
        let written = self.written.lock();
        let Some(record) = written.as_ref() else { return Ok(()) };
        for (name, copy) in COPIES.into_iter().zip(self.read_copies()?) {
            if copy.is_none_or(|copy| copy.as_ref() != Ok(record)) {
                self.folder.system.replace_file(
                    &self.folder.path.join(name),
                    &encode(record),
                    PRIVATE_FILE,
                )?;
            }
        }
        Ok(())
    }

    /// Takes a file, and those before it, out of the record.
    pub(super) fn release(&self, path: &Path) -> std::io::Result<()> {
        let mut written = self.written.lock();
        let Some(mut record) = written.clone() else { return Ok(()) };
        for (span, queue) in record.queues.iter_mut().zip(QUEUES) {
            span.begin_at(format::number_of(path, queue).map_or(0, |number| number + 1));
        }
        self.replace(&mut written, record).map_err(std::io::Error::other)
    }

    fn replace(&self, written: &mut Option<Record>, record: Record) -> Result<()> {
        if written.as_ref() == Some(&record) {
            return Ok(());
        }
        self.write_copies(&record)?;
        *written = Some(record);
        Ok(())
    }

    fn write_copies(&self, record: &Record) -> Result<()> {
        let contents = encode(record);
        for path in COPIES.map(|name| self.folder.path.join(name)) {
            let file = io("opening", &path, if_present(self.folder.system.open_writable(&path)))?;
            let Some(file) = file else {
                self.folder.system.replace_file(&path, &contents, PRIVATE_FILE)?;
                continue;
            };
            io("writing", &path, file.write_at(&contents, 0))?;
            synced(&path, file.sync())?;
        }
        Ok(())
    }

    /// Each copy or its damage; `None` for a missing one.
    fn read_copies(&self) -> Result<Vec<Option<Result<Record>>>> {
        let read = |name: &&str| {
            let path = self.folder.path.join(name);
            match self.folder.system.read_if_present(&path)?.map(|contents| decode(contents, &path)) {
                Some(Err(fault)) if fault.kind != FaultKind::Corruption => Err::<_, Fault>(fault),
                copy => Ok(copy),
            }
        };
        COPIES.iter().map(read).collect()
    }
}

/// A sealed record after its length. The file may have more bytes, of a longer record.
fn encode(record: &Record) -> Vec<u8> {
    let mut body = Vec::new();
    for span in &record.queues {
        let numbers = [span.first, span.durable.file, span.durable.offset, span.finished.len() as u64];
        let lengths = span.finished.iter().flat_map(|(number, length)| [*number, *length]);
        numbers.into_iter().chain(lengths).for_each(|number| body.put_u64_le(number));
    }
    let mut out = Vec::new();
    codec::put_blob(&mut out, &codec::seal(&body));
    out
}

fn decode(contents: Vec<u8>, path: &Path) -> Result<Record> {
    let what = path.display().to_string();
    let mut reader = Reader::new(codec::unseal(Reader::new(contents.into(), &what).blob()?, &what)?, &what);
    let mut span = || -> Result<Span> {
        let (first, durable) = (reader.u64()?, Point { file: reader.u64()?, offset: reader.u64()? });
        let finished =
            (0..reader.u64()?).map(|_| Ok((reader.u64()?, reader.u64()?))).collect::<Result<_>>()?;
        Ok(Span { first, finished, durable })
    };
    Ok(Record { queues: [span()?, span()?] })
}

impl<F: FileSystem> FileSystem for RecordedFiles<F> {
    type Handle = F::Handle;
    type Reader = PaddedReader<F::Reader>;
    type Writer = WaitingWriter<F::Writer>;

    fn create<P: AsRef<Path>>(&self, path: P) -> std::io::Result<F::Handle> {
        with_space(&self.budget, || self.inner.create(path.as_ref()))
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> std::io::Result<F::Handle> {
        self.inner.open(path, permission)
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> std::io::Result<()> {
        self.recorder.release(path.as_ref())?;
        if_present(self.inner.delete(path)).map(drop)
    }

    /// The engine recycles a file by renaming it.
    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> std::io::Result<()> {
        self.recorder.release(from.as_ref())?;
        match self.inner.rename(from.as_ref(), to.as_ref()) {
            // It was removed to free space. The engine would create a file too, after logging errors.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => self.create(to).map(drop),
            renamed => renamed,
        }
    }

    fn new_reader(&self, handle: Arc<F::Handle>) -> std::io::Result<Self::Reader> {
        Ok(PaddedReader {
            inner: self.inner.new_reader(handle)?,
            pads: self.is_recovered.load(Ordering::Relaxed),
        })
    }

    fn new_writer(&self, handle: Arc<F::Handle>) -> std::io::Result<Self::Writer> {
        Ok(WaitingWriter { inner: self.inner.new_writer(handle)?, budget: self.budget.clone() })
    }
}
