//! Reads the bases that are due, as ranges from short snapshots.
//!
//! Always holds: all documents with one `_id` come from the same snapshot, and so do all documents of a capped collection. No snapshot
//! is from before the position at which the log of its base begins.

use std::collections::VecDeque;
use std::time::Duration;

use base::{Code, EventPosition};
use document::{DocBuf, DocWriter, ShardKey, Value};
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Writer;
use crate::manifest::{Base, Range};
use crate::patience::Patience;
use crate::record::{self, id_key};
use crate::source::{Cursor, Read};
use crate::{Error, Result};

const COPYING: &str = "copying";
const BASES_AT_A_TIME: usize = 3;
/// How many ranges of a base are read, compressed and written at a time.
const RANGES_AT_A_TIME: usize = 2;
/// A larger range gets the memory of a whole file at once, instead of being copied as it grows.
const SMALL_RANGE_BYTES: usize = 1 << 20;
/// After this long a snapshot is given up, because the nodes keep old versions for it.
const SNAPSHOT_TIME_MAX: Duration = Duration::from_secs(10);
/// It is kept at least for this multiple of the wait for its first documents. A time series must be sorted for each one.
const OPENINGS_PER_SNAPSHOT: u32 = 10;
/// How often it looks for bases that have become due.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// A base by its generation and its position there.
#[derive(Clone, Copy)]
struct Job<'w> {
    writer: &'w Writer<'w>,
    generation: u64,
    position: usize,
    /// When the bytes that were read so far would have been read at the highest rate.
    paced: &'w Mutex<Instant>,
}

/// Reads the ranges of a base.
struct Scanner<'w> {
    job: Job<'w>,
    base: Base,
    /// The `_id` at the last boundary.
    after: Option<DocBuf>,
    snapshot: Option<Snapshot>,
    is_done: bool,
}

struct Snapshot {
    cursor: Box<dyn Cursor>,
    moment: EventPosition,
    /// When it is given up.
    until: Instant,
    documents: VecDeque<DocBuf>,
}

/// A range that is not stored yet.
struct Piece {
    content: Vec<u8>,
    documents: u64,
    moment: EventPosition,
    /// Whether it follows the last boundary, and so replaces the ranges after that.
    is_first: bool,
    is_boundary: bool,
    is_last: bool,
}

/// Returns only with an error.
pub(super) async fn read_all(writer: &Writer<'_>) -> Result<()> {
    let paced = &Mutex::new(Instant::now());
    loop {
        let (generation, due, left) = {
            let manifest = writer.manifest.lock();
            let due = || manifest.newest().bases.iter().enumerate().filter(|(_, base)| base.is_due());
            let left = |base: &Base| {
                base.expected.saturating_sub(base.ranges.iter().map(|range| range.documents).sum())
            };
            (
                manifest.newest().number,
                Vec::from_iter(due().map(|(position, _)| position)),
                due().map(|(_, base)| left(base)).sum(),
            )
        };
        if !due.is_empty() {
            writer.progress.begin(COPYING, left, "documents");
            let jobs = Vec::from_iter(
                due.into_iter().map(|position| Job { writer, generation, position, paced }.run()),
            );
            futures::stream::iter(jobs).buffer_unordered(BASES_AT_A_TIME).try_collect::<()>().await?;
            writer.progress.begin("", 0, "");
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

impl Job<'_> {
    /// Uses the base, unless the log has shown meanwhile that it is of no use.
    fn with_base<T>(&self, action: impl FnOnce(&mut Base) -> T) -> Option<T> {
        let mut manifest = self.writer.manifest.lock();
        let generation = Some(manifest.newest_mut()).filter(|newest| newest.number == self.generation)?;
        generation.bases.get_mut(self.position).filter(|base| base.is_due()).map(action)
    }

    async fn run(self) -> Result<()> {
        let Some(base) = self.with_base(|base| base.clone()) else { return Ok(()) };
        let (files, mut after) = (&self.writer.files, None);
        if let Some(Range { file, .. }) = base.ranges.iter().rfind(|range| range.is_boundary) {
            match files.read_stored(file).await {
                Err(error) if error.is_damage() => {
                    self.writer.progress.say(format!("{error}; {} is copied from its start", base.name()));
                    self.with_base(|base| base.ranges.clear());
                }
                content => {
                    after = record::documents(&file.name, content?).last().transpose()?.as_ref().map(id_of)
                }
            }
        }
        let scanner = Scanner { job: self, base, after, snapshot: None, is_done: false };
        let pieces = futures::stream::try_unfold(scanner, |mut scanner| async move {
            Ok::<_, Error>(scanner.next().await?.map(|piece| (piece, scanner)))
        });
        let store = |mut piece: Piece| async move {
            let (content, Piece { documents, moment, is_boundary, .. }) =
                (std::mem::take(&mut piece.content), &piece);
            let bytes = content.len() as u64;
            let file = if bytes > 0 {
                Some(files.write_stored(self.generation, content.into()).await?)
            } else {
                None
            };
            Ok::<_, Error>((
                file.map(|file| Range {
                    file,
                    moment: *moment,
                    documents: *documents,
                    bytes,
                    is_boundary: *is_boundary,
                }),
                piece,
            ))
        };
        let mut stored = pieces.map_ok(store).try_buffered(RANGES_AT_A_TIME).boxed();
        while let Some((range, piece)) = stored.try_next().await? {
            self.add(range, &piece);
        }
        Ok(())
    }

    fn add(&self, range: Option<Range>, piece: &Piece) {
        let bytes = range.as_ref().map_or(0, |range| range.bytes);
        self.with_base(|base| {
            while base.ranges.pop_if(|range| piece.is_first && !range.is_boundary).is_some() {}
            base.ranges.extend(range);
            if piece.is_last {
                let until =
                    base.ranges.iter().map(|range| range.moment).fold(piece.moment, EventPosition::max);
                (base.until, base.is_complete) = (Some(until), true);
            }
        });
        self.writer.request_save();
        self.writer.progress.add(COPYING, piece.documents, bytes);
        let mut summary = self.writer.summary.lock();
        (summary.documents, summary.bytes) = (summary.documents + piece.documents, summary.bytes + bytes);
    }

    async fn pace(&self, bytes: usize) {
        let asked =
            self.writer.manifest.lock().renewal.filter(|renewal| renewal.generation == self.generation);
        let asked = asked.and_then(|renewal| renewal.bytes_per_second_max);
        let Some(rate) = asked.or(self.writer.options.bytes_per_second_max) else { return };
        let until = {
            let mut paced = self.paced.lock();
            *paced = Instant::now().max(*paced + Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64));
            *paced
        };
        tokio::time::sleep_until(until).await;
    }
}

impl Scanner<'_> {
    async fn next(&mut self) -> Result<Option<Piece>> {
        let mut patience = Patience::new(self.job.writer.progress, self.job.writer.options.follows);
        while !self.is_done && self.job.with_base(|_| ()).is_some() {
            match self.read().await {
                Ok(piece) => {
                    self.job.pace(piece.content.len()).await;
                    return Ok(Some(piece));
                }
                // If the collection was dropped, the log will say so.
                Err(error) => patience.bear(error).await?,
            }
        }
        Ok(None)
    }

    async fn open(&mut self) -> Result<Snapshot> {
        let read = Read::Scan { collection: self.base.collection, after: self.after.clone() };
        let asked = Instant::now();
        let mut cursor = self.job.writer.source.open(read).await?;
        let batch = cursor.next().await?.unwrap_or_default();
        let moment = batch.time.map(EventPosition::first_after).filter(|moment| *moment > self.base.from);
        let old = || Error::Cluster {
            code: Code::SNAPSHOT_TOO_OLD,
            message: "a snapshot is older than the log".to_owned(),
        };
        Ok(Snapshot {
            cursor,
            moment: moment.ok_or_else(old)?,
            until: Instant::now() + SNAPSHOT_TIME_MAX.max(asked.elapsed() * OPENINGS_PER_SNAPSHOT),
            documents: batch.documents.into(),
        })
    }

    async fn read(&mut self) -> Result<Piece> {
        let is_first = self.snapshot.is_none();
        let mut snapshot = match self.snapshot.take() {
            Some(snapshot) => snapshot,
            None => self.open().await?,
        };
        let (mut content, mut documents, mut last) = (Vec::new(), 0, None);
        let next = loop {
            match snapshot.documents.pop_front() {
                Some(document)
                    if !content.is_empty()
                        && content.len() + document.bytes().len() > self.job.writer.options.file_bytes =>
                {
                    break Some(document);
                }
                Some(document) => {
                    if content.len() >= SMALL_RANGE_BYTES {
                        content
                            .reserve_exact(self.job.writer.options.file_bytes.saturating_sub(content.len()));
                    }
                    content.extend_from_slice(document.bytes());
                    (documents, last) = (documents + 1, Some(document));
                }
                None => match snapshot.cursor.next().await? {
                    Some(batch) => snapshot.documents = batch.documents.into(),
                    None => break None,
                },
            }
        };
        let is_boundary = !self.base.is_capped && last.as_ref().map(key_of) != next.as_ref().map(key_of);
        let piece = Piece {
            content,
            documents,
            moment: snapshot.moment,
            is_first,
            is_boundary,
            is_last: next.is_none(),
        };
        if is_boundary {
            self.after = last.as_ref().map(id_of);
        }
        self.is_done = piece.is_last;
        next.into_iter().for_each(|next| snapshot.documents.push_front(next));
        self.snapshot = Some(snapshot).filter(|snapshot| !is_boundary || Instant::now() < snapshot.until);
        Ok(piece)
    }
}

fn key_of(document: &DocBuf) -> Vec<u8> {
    let mut key = Vec::new();
    id_key(document.as_raw(), &mut key);
    key
}

/// The `_id` is copied as it is, because a writer cannot encode values of all types.
fn id_of(document: &DocBuf) -> DocBuf {
    match document.as_raw().get("_id") {
        Some(_) => ShardKey::on_id().document_key(document.as_raw()),
        None => DocWriter::of([("_id", Value::Null)]).expect("it is a constant"),
    }
}
