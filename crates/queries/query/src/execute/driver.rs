//! Pulls the batches of a shard's tree, a slice at a time, and knows the position after the last row that it has handed out.

mod column_use;

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Reservation, StepCounter};
use bytes::Bytes;
use document::DocBuf;
use document::batch::Batch;
use document::pipeline::Row;
use document::pipeline::operator::{Context, Input};
use storage::{Direction, KeyRange, View};

use self::column_use::ColumnUse;
use super::compile::{Output, compile};
use super::context::{Counters, ShardContext, TopBound};
use super::count::collection_count;
use super::keys::{BatchKeys, RowKeys};
use super::scan::Yield;
use crate::plan::{Access, Plan};
use crate::position::{Bookmark, Mark, Position, Rank, ScanPlace, Scanned};
use crate::read::ReadRequest;
use crate::{Failure, encoding};

/// The most batches of a slice. The rows that a blocking operator has held examine nothing.
const SLICE_BATCHES_MAX: u32 = 32;

/// The limits of one call.
#[derive(Clone, Copy, Debug)]
pub struct Slice {
    /// The maximum number of documents to return.
    pub documents_max: usize,
    /// The maximum number of bytes of documents to return. The first document may exceed it.
    pub bytes_max: usize,
    /// The maximum number of documents and index entries to examine.
    pub examined_max: u64,
}

impl Slice {
    /// About a millisecond of work, whatever it returns.
    pub const DEFAULT: Slice = Slice::examining(1_000);

    /// A slice that only limits the documents and entries to examine.
    pub const fn examining(examined_max: u64) -> Slice {
        Slice { documents_max: usize::MAX, bytes_max: usize::MAX, examined_max }
    }
}

/// Why a call returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The maximum number of documents or bytes was reached. There may be more documents.
    Full,
    /// The slice has done its work. Call again after others had their turn.
    Paused,
    /// There are no more documents.
    Done,
}

/// A result of a read.
#[derive(Debug)]
pub struct Found<'a> {
    /// The document, or what the [`Output`] has made of it.
    pub document: DocBuf,
    /// Its key in the shard's keyspace.
    pub document_key: &'a [u8],
    /// Its sort key with what orders its ties, if the output is ranked. These never descend.
    pub sort_key: &'a [u8],
    /// The key by which the read orders rows with equal sort keys, and in which direction.
    tie: (&'a [u8], Direction),
}

impl Found<'_> {
    /// The key by which the router merges. Reads with an order of ties, or with equal plans, then have the order that one read of all their shards would have.
    pub fn rank(&self) -> Bytes {
        let mut rank = [self.sort_key, self.tie.0].concat();
        if self.tie.1 == Direction::Reverse {
            rank[self.sort_key.len()..].iter_mut().for_each(|byte| *byte = !*byte);
        }
        rank.into()
    }
}

/// A running read.
pub struct ShardRead {
    root: Input<ShardContext>,
    cx: ShardContext,
    /// The rows of the last batch that were not handed out, with their origins.
    ready: VecDeque<(DocBuf, usize)>,
    ready_memory: Reservation,
    /// The keys of the last row that was handed out.
    last: BatchKeys,
    batches_left: u32,
    is_annotated: bool,
    is_blocking: bool,
    computes: bool,
    is_metered: bool,
    /// The index entries and the documents that [`ShardRead::take_examined`] has reported.
    reported: (u64, u64),
    columns: Option<Box<ColumnUse>>,
}

impl ShardRead {
    /// Starts a read on `view`, with a plan that was made for this view. Boxed, because its callers move it several times.
    pub fn new(plan: Plan, request: Box<ReadRequest>, output: Output, view: Arc<dyn View>) -> Box<ShardRead> {
        ShardRead::of_partition(plan, request, output, view, None)
    }

    /// Divides a collection scan under a blocking stage into reads of `parts` ranges of similar sizes, which can run in parallel. Their
    /// results are merged like those of shards. Empty for another read, and for fewer documents than `documents_min`.
    pub fn partitioned(
        (plan, request, output): (&Plan, &ReadRequest, &Output),
        view: &Arc<dyn View>,
        parts: usize,
        documents_min: u64,
    ) -> Result<VecDeque<Box<ShardRead>>, Failure> {
        let ReadRequest { after, sort, skip, limit, context, .. } = request;
        let is_whole =
            matches!(plan.access, Access::Collection { direction: Direction::Forward, by_insertion: false })
                && (&after.0, sort, *skip, *limit) == (&Bookmark::Start, &None, 0, None);
        if parts < 2 || !is_whole || plan.series.is_some() || output.yields(request) != Yield::Fields {
            return Ok(VecDeque::new());
        }
        let (documents, all) = (collection_count(view.as_ref())?.documents, encoding::document_range());
        if documents < documents_min {
            return Ok(VecDeque::new());
        }
        let (count, random) = ((documents / 512).clamp(64, 1_024) as usize, document::Random::new(documents));
        let mut random = || context.steps.check().ok().map(|()| random.next_u64());
        let sample = view.sample(&all, count, &mut random)?.unwrap_or_default();
        let cuts = (1..parts).filter_map(|part| sample.get(part * sample.len() / parts).cloned());
        let ranges = std::iter::once(all.start).chain(cuts.clone()).zip(cuts.map(Some).chain([all.end]));
        let read = |(start, end)| {
            ShardRead::of_partition(
                plan.clone(),
                Box::new(request.clone()),
                output.clone(),
                Arc::clone(view),
                Some(KeyRange { start, end }),
            )
        };
        Ok(ranges.map(read).collect())
    }

    fn of_partition(
        plan: Plan,
        request: Box<ReadRequest>,
        output: Output,
        view: Arc<dyn View>,
        partition: Option<KeyRange>,
    ) -> Box<ShardRead> {
        Box::new(ShardRead {
            is_annotated: output.is_annotated,
            is_blocking: output.part.is_blocking(),
            computes: output.computes(&request),
            is_metered: output.is_metered(&request),
            columns: ColumnUse::of(&output, partition.as_ref()),
            root: Input::new(compile(&plan, &request, output, partition)),
            ready: VecDeque::new(),
            ready_memory: request.context.memory.clone(),
            last: BatchKeys::default(),
            batches_left: 0,
            reported: (0, 0),
            cx: ShardContext {
                request,
                plan,
                view: Some(view),
                needs_view: true,
                columns: None,
                is_unordered: false,
                has_fallen_back: false,
                has_newer_view: false,
                counters: Counters::default(),
                stop_at: 0,
                is_paused: false,
                keys: BatchKeys::default(),
                top: TopBound::default(),
            },
        })
    }

    /// Passes the next results to `take`.
    pub fn pull(
        &mut self,
        slice: &Slice,
        take: &mut dyn FnMut(Found<'_>) -> base::Result<()>,
    ) -> Result<Progress, Failure> {
        self.begin(slice);
        let (mut documents, mut bytes) = (0, 0);
        while documents < slice.documents_max {
            let progress = self.prepare(slice.documents_max - documents)?;
            if progress != Progress::Full {
                return Ok(progress);
            }
            let mut last = None;
            while let Some((document, origin)) = self.ready.pop_front_if(|(next, _)| {
                documents < slice.documents_max
                    && (documents == 0 || bytes + next.bytes().len() <= slice.bytes_max)
            }) {
                (documents, bytes) = (documents + 1, bytes + document.bytes().len());
                self.cx.counters.returned += 1;
                let keys = last.insert(self.cx.keys.get(origin));
                let tie = tie_of(&self.cx, keys);
                take(Found { document, document_key: keys.document, sort_key: keys.sort, tie })?;
            }
            let Some(last) = last else { break };
            self.last.clear();
            self.last.push(last);
        }
        self.ready_memory.set(self.ready.iter().map(|(document, _)| document.bytes().len()).sum())?;
        Ok(Progress::Full)
    }

    /// Only counts the next results, in [`Counters::returned`]. They do not advance the position.
    pub fn count(&mut self, slice: &Slice) -> Result<Progress, Failure> {
        self.begin(slice);
        while let Some(batch) = self.next_batch(usize::MAX)? {
            self.cx.counters.returned += batch.len() as u64;
        }
        Ok(self.paused_or_done())
    }

    /// Works towards the next result without handing it out. `Full` means that there is one.
    pub fn prefetch(&mut self, slice: &Slice) -> Result<Progress, Failure> {
        self.begin(slice);
        self.prepare(1)
    }

    fn begin(&mut self, slice: &Slice) {
        self.cx.stop_at = self.cx.counters.examined().saturating_add(slice.examined_max);
        self.stop_after_probe();
        (self.cx.is_paused, self.batches_left) = (false, SLICE_BATCHES_MAX);
    }

    /// Pulls batches until a row is ready.
    fn prepare(&mut self, wanted: usize) -> Result<Progress, Failure> {
        while self.ready.is_empty() {
            let Some(batch) = self.next_batch(wanted.min(Batch::ROWS_MAX))? else {
                return Ok(self.paused_or_done());
            };
            let origins: Vec<usize> = (0..batch.len()).map(|row| batch.origin(row)).collect();
            self.ready.reserve(origins.len());
            // Each document that was fetched by its key keeps another block in memory.
            let keeps_blocks = self.cx.counters.returned >= Batch::ROWS_MAX as u64
                && !matches!(self.cx.plan.access, Access::Collection { .. });
            for (row, origin) in batch.into_rows().into_iter().zip(origins) {
                let mut document =
                    if self.is_annotated { Row::into_message(row)? } else { row.into_docbuf()? };
                if keeps_blocks {
                    document.unshare();
                }
                self.ready.push_back((document, origin));
            }
        }
        Ok(Progress::Full)
    }

    /// `None` at the end of the read or of the slice.
    fn next_batch(&mut self, wanted: usize) -> Result<Option<Batch>, Failure> {
        if self.root.is_done() || self.cx.is_spent() || self.batches_left == 0 {
            return Ok(None);
        }
        self.batches_left -= 1;
        let batch = match self.root.next_now(&mut self.cx, wanted) {
            Err(Failure::Error(error)) if self.restart_on_documents(&error) => Batch::default(),
            batch => batch?,
        };
        if self.is_blocking && (!batch.is_empty() || self.root.is_done()) {
            self.cx.finish_reading();
        }
        Ok(Some(batch))
    }

    fn paused_or_done(&self) -> Progress {
        if self.root.is_done() { Progress::Done } else { Progress::Paused }
    }

    /// Assigns the read to another operation: the one that requests the next batch of the cursor.
    pub fn set_steps(&mut self, steps: StepCounter) {
        self.cx.request.context.steps = steps;
    }

    /// Pauses the read once after this many steps, even in the middle of a document. Has no effect if it has stages or computes.
    pub fn pause_after(&self, steps: Option<u64>) {
        self.cx.eval().steps.set_limit(steps.filter(|_| !self.computes));
    }

    /// Whether a single row may take long without a pause.
    pub fn computes(&self) -> bool {
        self.computes && !self.is_metered
    }

    /// Whether it has stages that pause once, at the end of their quota.
    pub fn is_metered(&self) -> bool {
        self.is_metered
    }

    /// The position after the last row that was handed out. `None` with a blocking stage, whose rows count only if all arrive.
    pub fn position(&self) -> Option<Position> {
        let (last, copy) = (self.last.get(0), Bytes::copy_from_slice);
        Some(match (last.document, last.entry) {
            _ if self.is_blocking => return None,
            ([], _) => self.cx.request.after.clone(),
            (key, _) if self.cx.plan.sort_needed || self.cx.plan.sorts_ties(&self.cx.request) => {
                Position(Bookmark::Sort(Rank { sort_key: copy(last.sort), document_key: copy(key) }))
            }
            (key, []) | (_, key) => {
                Position::in_scan(&self.cx.plan.access, &Mark { branch: last.branch, key: copy(key) })
            }
        })
    }

    /// Whether the read continues in a capped collection after a document that was removed meanwhile.
    pub fn has_lost_position(&self) -> Result<bool, Failure> {
        match (self.position(), &self.cx.view) {
            (
                Some(Position(Bookmark::Scan(ScanPlace { scanned: Scanned::Insertions, mark, .. }))),
                Some(view),
            ) => Ok(view.get(&mark.key)?.is_none()),
            _ => Ok(false),
        }
    }

    /// The position after all documents that a capped collection has in the view of the read. `None` if there are none.
    pub fn end_of_insertions(&self) -> Result<Option<Position>, Failure> {
        let access = Access::Collection { direction: Direction::Forward, by_insertion: true };
        let newest = self
            .cx
            .view
            .as_ref()
            .and_then(|view| view.scan(encoding::order_range(), Direction::Reverse).next());
        Ok(newest.transpose()?.map(|(key, _)| Position::in_scan(&access, &Mark { branch: 0, key })))
    }

    /// The execution statistics.
    pub fn counters(&self) -> Counters {
        self.cx.counters
    }

    /// The numbers of index entries and of documents that were examined since the last call.
    pub fn take_examined(&mut self) -> (u64, u64) {
        let Counters { keys_examined, docs_examined, .. } = self.cx.counters;
        let (keys, documents) = std::mem::replace(&mut self.reported, (keys_examined, docs_examined));
        (keys_examined - keys, docs_examined - documents)
    }

    /// What is read.
    pub fn request(&self) -> &ReadRequest {
        &self.cx.request
    }

    /// The plan of the read.
    pub fn plan(&self) -> &Plan {
        &self.cx.plan
    }

    /// Releases the view. Returns it, because dropping it may take time.
    pub fn release_view(&mut self) -> Option<Arc<dyn View>> {
        self.root.suspend();
        self.release_columns();
        self.cx.view.take()
    }

    /// Whether the read has a view, or can continue without one.
    pub fn is_ready(&self) -> bool {
        self.cx.view.is_some() || !self.cx.needs_view
    }

    /// Continues with a newer view, directly after the last document or entry that was examined.
    pub fn resume(&mut self, view: Arc<dyn View>) {
        self.root.suspend();
        self.release_columns();
        (self.cx.view, self.cx.has_newer_view) = (Some(view), true);
    }
}

/// See [`Found::tie`].
#[inline]
fn tie_of<'a>(
    ShardContext { plan, request, .. }: &ShardContext,
    keys: &RowKeys<'a>,
) -> (&'a [u8], Direction) {
    let scanned = if keys.entry.is_empty() { keys.document } else { keys.entry };
    match &plan.access {
        _ if plan.sort_needed || request.ties.is_some() => (keys.document, Direction::Forward),
        Access::Collection { direction, .. } => (scanned, *direction),
        Access::Index(scan) => (scanned, scan.direction),
        _ => (scanned, Direction::Forward),
    }
}
