//! Makes segments of documents.
//!
//! Invariant: builds that need much memory take turns, segment by segment. So their memory is bounded, and none starves.

use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Weak};

use base::Interrupt;
use bytes::Bytes;
use document::DocBuf;
use storage::{Cursor, Store, View};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::file::Files;
use crate::keys::KeyWriter;
use crate::kind::fingerprint;
use crate::segment::Facts;
use crate::{Bitmap, Documents, Kind, Output, Result, Segment};

/// The documents of a segment in each [`Lane`].
pub(crate) const SMALL_BYTES_MAX: u64 = 256 << 10;
pub(crate) const MEDIUM_BYTES_MAX: u64 = 16 << 20;
const KEY_BYTES_MAX: usize = 32 << 20;

/// The queue in which a segment waits for its turn.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// It does not wait.
    Small,
    /// For catching up, which readers may wait for. Two at a time.
    Medium,
    /// As large as its kind allows. One at a time.
    Large,
}

/// What all indexes of a node share.
pub(crate) struct Node {
    pub(crate) files: Arc<Files>,
    pub(crate) store: Weak<dyn Store>,
    pub(crate) documents: Documents,
    pub(crate) journal_bytes: Arc<AtomicUsize>,
    /// Apart from the others, because optional indexes let their journals fill up.
    pub(crate) optional_journal_bytes: Arc<AtomicUsize>,
    medium: Semaphore,
    large: Semaphore,
}

impl Node {
    pub(crate) fn new(files: Files, store: &Arc<dyn Store>, documents: Documents) -> Node {
        Node {
            files: Arc::new(files),
            store: Arc::downgrade(store),
            documents,
            journal_bytes: Arc::default(),
            optional_journal_bytes: Arc::default(),
            medium: Semaphore::new(2),
            large: Semaphore::new(1),
        }
    }
}

/// Returns documents with their keys, which ascend.
pub(crate) type Source<'a> = dyn FnMut() -> Result<Option<(Bytes, DocBuf)>> + Send + 'a;

/// The key of a document, and the document if it was already fetched.
pub(crate) type Wanted = (Bytes, Option<DocBuf>);

/// Work on one index with the documents of one view.
pub(crate) struct Job<'a> {
    pub(crate) node: &'a Node,
    pub(crate) kind: &'a dyn Kind,
    pub(crate) view: &'a Arc<dyn View>,
    /// That of the index, and that of the reader.
    pub(crate) interrupts: [Interrupt; 2],
    /// Whether all segments must be files afterwards.
    pub(crate) needs_files: bool,
    /// The documents that a scan has passed.
    pub(crate) scanned: &'a AtomicU64,
}

impl Job<'_> {
    pub(crate) fn check(&self) -> Result<()> {
        Ok(self.interrupts.iter().try_for_each(Interrupt::check)?)
    }

    pub(crate) fn fetch(&self, cursor: &mut dyn Cursor, key: &[u8]) -> Result<Option<DocBuf>> {
        self.check()?;
        Ok(cursor.get(key)?.map(|value| (self.node.documents.decode)(key, &value)).transpose()?)
    }

    /// The segments of those documents of the view whose keys `next_key` returns.
    pub(crate) async fn segments_of(
        &self,
        lane: Lane,
        next_key: &mut (dyn FnMut() -> Result<Option<Wanted>> + Send),
    ) -> Result<Vec<Segment>> {
        let (mut cursor, mut built) = (Arc::clone(self.view).cursor(), Vec::new());
        let mut source = || {
            while let Some((key, known)) = next_key()? {
                self.check()?;
                if let Some(document) =
                    if known.is_some() { known } else { self.fetch(cursor.as_mut(), &key)? }
                {
                    return Ok(Some((key, document)));
                }
            }
            Ok(None)
        };
        while let Some(segment) = self.next_segment(lane, &mut source).await? {
            built.push(segment);
        }
        Ok(built)
    }

    /// A segment of the next documents. `None` if there are none.
    pub(crate) async fn next_segment(&self, lane: Lane, source: &mut Source<'_>) -> Result<Option<Segment>> {
        let Some(first) = source()? else { return Ok(None) };
        let _turn = self.turn(lane).await;
        self.write(first, source, if lane == Lane::Medium { MEDIUM_BYTES_MAX } else { u64::MAX }).map(Some)
    }

    pub(crate) async fn turn(&self, lane: Lane) -> Option<SemaphorePermit<'_>> {
        match lane {
            Lane::Small => None,
            Lane::Medium => self.node.medium.acquire().await.ok(),
            Lane::Large => self.node.large.acquire().await.ok(),
        }
    }

    /// The same segment in a file.
    pub(crate) fn copy_to_file(&self, segment: &Segment) -> Result<Segment> {
        let mut out = Output::new(&self.node.files, self.interrupts.clone());
        out.append(&segment.stored.read(0, segment.stored.bytes as usize)?)?;
        Ok(Segment::new(out.finish(true)?, segment.facts, segment.live().clone()))
    }

    fn write(&self, first: (Bytes, DocBuf), source: &mut Source<'_>, bytes_max: u64) -> Result<Segment> {
        let mut out = Output::new(&self.node.files, self.interrupts.clone());
        let borrower = self.node.files.cache.loan.begin_build();
        let (mut builder, mut keys) = (self.kind.builder(), KeyWriter::default());
        let (mut next, mut input_bytes, mut is_full) = (Some(first), 0, false);
        while let Some((key, document)) = next {
            builder.add(document.as_doc(), &mut out)?;
            keys.add(&key, fingerprint(self.kind, document.as_doc()));
            input_bytes += document.bytes().len() as u64;
            borrower.cover(document.bytes().len() as u64);
            is_full = builder.is_full() || keys.bytes >= KEY_BYTES_MAX;
            next = if is_full || input_bytes >= bytes_max { None } else { source()? };
        }
        builder.finish(&mut out)?;
        let revision = Some(self.kind.revision()).filter(|revision| *revision > 0);
        let facts = Facts { rows: keys.rows, kind_bytes: out.position(), input_bytes, is_full, revision };
        keys.finish(&mut out)?;
        Ok(Segment::new(out.finish(self.needs_files || is_full)?, facts, Bitmap::full(facts.rows)))
    }
}
