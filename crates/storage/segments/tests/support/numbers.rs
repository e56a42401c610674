//! The simplest kind of index, whose rows are the numbers in the field `n`, and checks of a replica that has it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base::Interrupt;
use bson::{Document, doc};
use document::{DocBuf, DocRef, Value};
use futures::FutureExt;
use parking_lot::Mutex;
use segments::{Builder, Kind, Output, Result, Snapshot};
use storage::file_system::FileSystem;
use storage::{Direction, KeyRange, View};

use crate::replica::Replica;

pub(crate) struct Numbers {
    rows_max: usize,
    /// The rows that were built, and the documents whose fingerprints were computed.
    built: AtomicUsize,
    examined: AtomicUsize,
    /// Runs in the middle of the next build, like another thread.
    pub(crate) meanwhile: Mutex<Option<Box<dyn FnOnce() + Send>>>,
}

impl Numbers {
    pub(crate) fn new(rows_max: usize) -> Arc<Numbers> {
        Arc::new(Numbers { rows_max, built: 0.into(), examined: 0.into(), meanwhile: Mutex::default() })
    }

    /// The rows built and the documents examined since the last call.
    pub(crate) fn take_work(&self) -> (usize, usize) {
        (self.built.swap(0, Ordering::Relaxed), self.examined.swap(0, Ordering::Relaxed))
    }
}

impl Kind for Numbers {
    fn reads(&self, field: &str) -> bool {
        self.examined.fetch_add((field == "n").into(), Ordering::Relaxed);
        field == "n"
    }

    fn builder(&self) -> Box<dyn Builder + '_> {
        Box::new(NumbersBuilder { kind: self, rows: 0 })
    }
}

struct NumbersBuilder<'a> {
    kind: &'a Numbers,
    rows: usize,
}

impl Builder for NumbersBuilder<'_> {
    fn add(&mut self, document: DocRef<'_>, out: &mut Output) -> Result<()> {
        self.rows += 1;
        self.kind.built.fetch_add(1, Ordering::Relaxed);
        out.append(&row_of(document))
    }

    fn is_full(&self) -> bool {
        self.rows == self.kind.rows_max
    }

    fn finish(self: Box<Self>, out: &mut Output) -> Result<()> {
        let meanwhile = self.kind.meanwhile.lock().take();
        meanwhile.into_iter().for_each(|other| other());
        out.check()
    }
}

fn row_of(document: DocRef<'_>) -> [u8; 4] {
    let Some(Value::Int32(number)) = document.get("n") else { panic!("a document has no number") };
    number.to_le_bytes()
}

/// The merge policy counts the padding, which the index does not read.
pub(crate) fn numbered(id: i32, number: i32, padding: usize) -> Document {
    doc! { "_id": id, "n": number, "padding": "x".repeat(padding) }
}

/// Panics unless the live rows are exactly the documents of the view.
pub(crate) fn check_rows(snapshot: &Snapshot, view: &dyn View) -> Result<()> {
    let (mut rows, mut bytes) = (Vec::new(), Vec::new());
    for segment in snapshot.segments() {
        assert_ne!(segment.live().count(), 0);
        segment.file().read_into(0, 4 * segment.rows() as usize, &mut bytes)?;
        for row in segment.live().iter() {
            rows.push((segment.key(row)?, bytes.as_chunks::<4>().0[row as usize]));
        }
    }
    rows.sort();
    let stored = view
        .scan(KeyRange::prefix(&b"d"[..]), Direction::Forward)
        .map(|pair| pair.expect("the store is sound"));
    assert_eq!(
        rows,
        Vec::from_iter(stored.map(|(key, value)| (key, row_of(DocBuf::from_validated(value).as_doc()))))
    );
    Ok(())
}

impl Replica {
    /// Takes a snapshot as a search does, and checks it. `None` if it would have to wait.
    pub(crate) fn read(&self, view: &Arc<dyn View>, interrupt: &Interrupt) -> Result<Option<Snapshot>> {
        let snapshot = match self.index.current(view)? {
            None => self.index.snapshot(self.kind.as_ref(), view, interrupt).now_or_never().transpose()?,
            current => current,
        };
        snapshot.map(|snapshot| check_rows(&snapshot, view.as_ref()).map(|()| snapshot)).transpose()
    }

    /// Checks the present documents, and returns the number of segments.
    pub(crate) fn check(&self) -> Result<usize> {
        Ok(self.read(&self.view(), &Interrupt::default())?.expect("nobody else works").segments().len())
    }

    /// Stops cleanly, and starts again.
    pub(crate) fn restart(&self) -> Replica {
        self.store.flush().expect("it is flushed");
        self.segments.close();
        Replica::open(self.kind.clone(), self.disk.clone(), self.files.crash())
    }

    pub(crate) fn set_full(&self, is_full: bool) {
        self.disk.set_free_bytes(if is_full { 0 } else { u64::MAX });
    }

    /// The files in the folder of segments.
    pub(crate) fn paths(&self) -> Vec<PathBuf> {
        self.files.list(Path::new("/segments")).unwrap_or_default()
    }

    /// Flips the bits of one byte, unless a planned accident prevents it.
    pub(crate) fn damage(&self, path: &Path, position: u64) -> std::io::Result<()> {
        let (file, mut byte) = (self.files.open_writable(path)?, [0]);
        let position = position % file.bytes()?.max(1);
        file.read_at(&mut byte, position)?;
        file.write_at(&[!byte[0]], position)
    }

    /// Panics unless the background work ends, and leaves only the manifest and its segments. Returns their number.
    pub(crate) fn check_settles(&self) -> usize {
        let is_quiet = || {
            let written = self.files.written_bytes();
            self.settle();
            self.files.written_bytes() == written
        };
        assert!((0..5).any(|_| is_quiet()), "merging does not end");
        let status = self.index.status();
        assert!(status.is_ready && status.failure.is_none(), "{status:?}");
        assert!(self.index.current(&self.view()).expect("the store is sound").is_some());
        assert_eq!(self.paths().len() as u64, status.segments + 1, "{:?}", self.paths());
        self.check().expect("nothing is damaged")
    }
}
