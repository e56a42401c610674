//! Executes reads on a view of a shard: applies filter, sort, skip and limit to the documents of a plan.
//!
//! The router uses it for `find`, `aggregate`, `count`, `distinct` and the candidates of writes. A read is executed in
//! slices, so that no call takes long. Between calls, it can release its view and continue with a newer one. From its
//! position, a new executor can continue it on another node. The evaluation of a single document can take any time: the
//! operation's interrupt ends it, and callers can limit the steps of the first call. Always holds: a document that does
//! not match the filter costs no allocation here. Each document is returned at most once.

mod distinct;
mod duplicates;
mod expired;
mod sorter;
mod source;
mod validate;

use std::sync::Arc;

use base::{Code, StepCounter};
use bytes::Bytes;
use document::DocBuf;
use document::external_sort::ExternalSort;
use storage::{Direction, View};

use crate::Failure;
use crate::encoding::Count;
use crate::plan::{Access, IndexAccess, Plan};
use crate::position::{Mark, Place, Position, Rank, ScanPlace, Scanned};
use crate::read::ReadRequest;
use sorter::{Sorted, Sorter};
use source::{Found, Next, Source};

pub use crate::scope::HashScope;
pub use distinct::Distinct;
pub use duplicates::duplicates;
pub use expired::{expired, expiry_filter};
pub use validate::{ValidationReport, count_non_compliant, validate};

/// The steps for fetching a document, in addition to those for its bytes.
const FETCH_STEPS: usize = 8;
/// The number of bytes of a document that count as one step when it is fetched.
const FETCHED_BYTES_A_STEP: usize = 256;
/// The steps for finding the next document in sort order.
const SORT_STEPS: usize = 8;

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
    /// The number of documents and entries that takes about a millisecond to examine.
    pub const EXAMINED_DEFAULT: u64 = 1_000;

    /// The bytes of documents that one call returns if the caller does not limit them.
    const BYTES_DEFAULT: usize = 1024 * 1024;

    /// A slice that only limits the work of one call: the documents and entries to examine, and the bytes to return.
    pub fn examining(examined_max: u64) -> Slice {
        Slice { documents_max: usize::MAX, bytes_max: Slice::BYTES_DEFAULT, examined_max }
    }
}

/// Why a call returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The maximum number of documents or bytes was reached. There may be more documents.
    Full,
    /// The maximum number of entries or steps was reached. Call again after others had their turn.
    Paused,
    /// There are no more documents.
    Done,
}

/// The execution statistics of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Index entries visited.
    pub keys_examined: u64,
    /// Documents examined.
    pub docs_examined: u64,
    /// Documents that matched the filter.
    pub matched: u64,
    /// Documents returned.
    pub returned: u64,
}

/// A document with its key, for writes.
#[derive(Clone, Debug)]
pub struct Located {
    /// The document's key in the shard's keyspace.
    pub key: Bytes,
    /// The document.
    pub document: DocBuf,
}

/// A document with the keys by which the results of several shards are merged: the sort key, then the document's key.
#[derive(Clone, Debug)]
pub struct Ranked {
    /// The document.
    pub document: DocBuf,
    /// Its sort key, from `SortSpec::key`. Empty if the read has no sort.
    pub sort_key: Bytes,
    /// The document's key in the shard's keyspace.
    pub document_key: Bytes,
}

/// A running read.
pub struct FindExecutor {
    plan: Plan,
    request: Box<ReadRequest>,
    source: Source,
    stage: Stage,
    skipped: u64,
    passed: u64,
    counters: Counters,
    /// The index entries and the documents that [`FindExecutor::take_examined`] has reported.
    reported: (u64, u64),
    /// The document whose evaluation exceeded the step limit. It is evaluated again.
    unfinished: Option<Box<Found>>,
    /// A document that did not fit into the last slice.
    held: Option<Box<Given>>,
    /// The position of the last document that was returned.
    last: Option<At>,
}

/// The stage of a read.
enum Stage {
    /// Documents are returned in the order in which they are found.
    Streaming,
    /// Documents are collected for a sort. None is returned before all were examined.
    Collecting(Box<Sorter>),
    /// Sorted documents are returned. The view is not needed any more.
    Draining(ExternalSort<Sorted>),
}

/// A document to return.
struct Given {
    located: Located,
    at: At,
}

/// The position of a document, from which a [`Position`] is created.
#[derive(Clone)]
enum At {
    Scan(Mark),
    Sort(Rank),
}

impl FindExecutor {
    /// Starts a read on `view`, with a plan that was made for this view. Boxed, because its callers move it several times.
    /// Its request and its rare parts are boxed too: allocators are slow with blocks of more than a kilobyte.
    pub fn new(plan: Plan, request: Box<ReadRequest>, view: Arc<dyn View>) -> Box<FindExecutor> {
        let (mark, rank) = match &request.after.0 {
            Place::Start => (None, None),
            Place::Scan(place) => (Some(&place.mark), None),
            Place::Sort(rank) => (None, Some(rank.clone())),
        };
        let stage = match (&request.sort, plan.sort_needed) {
            (Some(sort), true) => {
                let keep = request.limit.map(|limit| limit.saturating_add(request.skip));
                Stage::Collecting(Box::new(Sorter::new(sort.clone(), keep, rank)))
            }
            _ => Stage::Streaming,
        };
        let source = Source::new(&plan.access, view, mark, request.context.memory.clone());
        Box::new(FindExecutor {
            plan,
            request,
            source,
            stage,
            skipped: 0,
            passed: 0,
            counters: Counters::default(),
            reported: (0, 0),
            unfinished: None,
            held: None,
            last: None,
        })
    }

    /// Assigns the read to another operation: the one that requests the next batch of the cursor.
    pub fn set_steps(&mut self, steps: StepCounter) {
        self.request.context.steps = steps;
    }

    /// Pauses the read after this many steps, even in the middle of a document. Applies once: the call that continues
    /// the read has no limit.
    pub fn pause_after(&self, steps: u64) {
        self.request.context.steps.set_limit(Some(steps));
    }

    /// Adds the next documents to `out`.
    pub fn next_batch(&mut self, slice: &Slice, out: &mut Vec<DocBuf>) -> Result<Progress, Failure> {
        self.fill(slice, &mut |given| out.push(given.located.document))
    }

    /// Adds the next documents to `out` with their keys. These are the candidates of a write.
    pub fn next_located_batch(&mut self, slice: &Slice, out: &mut Vec<Located>) -> Result<Progress, Failure> {
        self.fill(slice, &mut |given| out.push(given.located))
    }

    /// Adds the next documents to `out` with the keys by which they are merged. Sort keys never descend. Documents with
    /// equal sort keys are in the order of their own keys, or of the index that provides the sort order.
    pub fn next_ranked_batch(&mut self, slice: &Slice, out: &mut Vec<Ranked>) -> Result<Progress, Failure> {
        let (sort, collation) = (self.request.sort.clone(), self.request.collation().clone());
        let mut outcome = Ok(());
        let progress = self.fill(slice, &mut |Given { located, at }| {
            let sort_key = match (at, &sort) {
                (At::Sort(rank), _) => Ok(rank.sort_key),
                (At::Scan(_), Some(sort)) => {
                    sort.key_by(located.document.as_doc(), &collation).map(Bytes::from)
                }
                (At::Scan(_), None) => Ok(Bytes::new()),
            };
            match sort_key {
                Ok(sort_key) => {
                    out.push(Ranked { document: located.document, sort_key, document_key: located.key });
                }
                Err(error) => outcome = Err(error),
            }
        })?;
        outcome?;
        Ok(progress)
    }

    /// Counts the next documents without returning them. Reads only index entries if their bounds are equivalent to the
    /// filter.
    pub fn count_batch(&mut self, examined_max: u64) -> Result<(u64, Progress), Failure> {
        let mut counted = 0;
        if !self.counts_by_entries() {
            let progress = self.fill(&Slice::examining(examined_max), &mut |_| counted += 1)?;
            return Ok((counted, progress));
        }
        let stop_at = self.examined().saturating_add(examined_max);
        loop {
            match self.next_key(stop_at)? {
                Step::Document(mark) => self.last = Some(At::Scan(mark)),
                Step::Paused => return Ok((counted, Progress::Paused)),
                Step::Done => return Ok((counted, Progress::Done)),
            }
            counted += 1;
        }
    }

    /// The position after the last document that a call has returned or counted. If the read has only skipped
    /// documents, its position is the one where it started.
    pub fn position(&self) -> Position {
        match &self.last {
            None => self.request.after.clone(),
            Some(At::Scan(mark)) => Position::in_scan(&self.plan.access, mark),
            Some(At::Sort(rank)) => Position(Place::Sort(rank.clone())),
        }
    }

    /// The fields of the index by which the read finds a document. Empty if it uses no index.
    pub fn index_key(&self, document_key: &[u8], document: &DocBuf) -> bson::Document {
        let access = match &self.plan.access {
            Access::Index(access) => access,
            Access::Document { id, .. } => return bson::doc! { "_id": id.clone() },
            Access::Union { accesses, .. } => {
                let finds = |access: &&IndexAccess| access.visits(document_key, document.as_doc(), None);
                let access = accesses.iter().find(finds);
                return access
                    .map(|access| access.index_key(document_key, document.as_doc()))
                    .unwrap_or_default();
            }
            Access::Nothing | Access::Collection { .. } => return bson::Document::new(),
        };
        access.index_key(document_key, document.as_doc())
    }

    /// Whether the read continues in a capped collection after a document that was removed meanwhile.
    pub fn has_lost_position(&self) -> Result<bool, Failure> {
        match &self.request.after.0 {
            Place::Scan(ScanPlace { scanned: Scanned::Insertions, mark, .. }) => {
                Ok(self.source.value(&mark.key)?.is_none())
            }
            _ => Ok(false),
        }
    }

    /// The position after all documents that a capped collection has in the view of the read. `None` if there are none. Call it
    /// after the read has returned all documents.
    pub fn end_of_insertions(&self) -> Result<Option<Position>, Failure> {
        let access = Access::Collection { direction: Direction::Forward, by_insertion: true };
        let newest = self.source.newest_place()?;
        Ok(newest.map(|key| Position::in_scan(&access, &Mark { branch: 0, key })))
    }

    /// The execution statistics.
    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// The numbers of index entries and of documents that were examined since the last call.
    pub fn take_examined(&mut self) -> (u64, u64) {
        let Counters { keys_examined, docs_examined, .. } = self.counters;
        let (keys, documents) = std::mem::replace(&mut self.reported, (keys_examined, docs_examined));
        (keys_examined - keys, docs_examined - documents)
    }

    /// The plan of the read.
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Releases the view. The read needs a new one to continue, unless it has finished sorting.
    pub fn release_view(&mut self) {
        self.source.release_view();
    }

    /// Whether the read has a view, or can continue without one.
    pub fn is_ready(&self) -> bool {
        self.source.has_view() || matches!(self.stage, Stage::Draining(_))
    }

    /// Continues with a newer view, directly after the last document or entry that was examined.
    pub fn resume(&mut self, view: Arc<dyn View>) {
        self.source.resume(view);
    }

    fn examined(&self) -> u64 {
        self.counters.keys_examined + self.counters.docs_examined
    }

    /// Whether index entries are sufficient to count documents. Scopes and an earlier position require the documents
    /// themselves.
    fn counts_by_entries(&self) -> bool {
        matches!(&self.plan.access, Access::Index(access) if access.is_exact)
            && matches!(self.stage, Stage::Streaming)
            && self.request.scopes.is_empty()
            && self.source.knows_by_entries()
    }

    /// Returns documents until the slice is full.
    fn fill(&mut self, slice: &Slice, give: &mut dyn FnMut(Given)) -> Result<Progress, Failure> {
        let (mut documents, mut bytes) = (0, 0);
        let stop_at = self.examined().saturating_add(slice.examined_max);
        while documents < slice.documents_max {
            let given = match self.next_given(stop_at)? {
                Step::Document(given) => given,
                Step::Paused => return Ok(Progress::Paused),
                Step::Done => return Ok(Progress::Done),
            };
            let length = given.located.document.bytes().len();
            if documents > 0 && length > slice.bytes_max.saturating_sub(bytes) {
                self.held = Some(Box::new(given));
                return Ok(Progress::Full);
            }
            documents += 1;
            bytes += length;
            self.counters.returned += 1;
            self.last = Some(given.at.clone());
            give(given);
        }
        Ok(Progress::Full)
    }

    /// The next document after sort, skip and limit.
    fn next_given(&mut self, stop_at: u64) -> Result<Step, Failure> {
        if let Some(held) = self.held.take() {
            return Ok(Step::Document(*held));
        }
        loop {
            if self.request.limit.is_some_and(|limit| self.passed >= limit) {
                return Ok(Step::Done);
            }
            let given = match self.next_ordered(stop_at)? {
                Step::Document(given) => given,
                step => return Ok(step),
            };
            if self.skipped < self.request.skip {
                self.skipped += 1;
                continue;
            }
            self.passed += 1;
            return Ok(Step::Document(given));
        }
    }

    /// As `next_given`, without reading the documents.
    fn next_key(&mut self, stop_at: u64) -> Result<Step<Mark>, Failure> {
        loop {
            if self.request.limit.is_some_and(|limit| self.passed >= limit) {
                return Ok(Step::Done);
            }
            match self.source.next_key(&mut self.counters, stop_at)? {
                Next::Paused => return Ok(Step::Paused),
                Next::Done => return Ok(Step::Done),
                Next::Found(_) if self.skipped < self.request.skip => self.skipped += 1,
                Next::Found(mark) => {
                    self.passed += 1;
                    self.counters.matched += 1;
                    self.counters.returned += 1;
                    return Ok(Step::Document(mark));
                }
            }
        }
    }

    /// The next document in the order of the sort.
    fn next_ordered(&mut self, stop_at: u64) -> Result<Step, Failure> {
        if matches!(self.stage, Stage::Draining(_))
            && self.within_steps(self.request.context.step(SORT_STEPS))?.is_none()
        {
            return Ok(Step::Paused);
        }
        if let Stage::Draining(sorted) = &mut self.stage {
            return Ok(sorted.next_item()?.map_or(Step::Done, Step::of_sorted));
        }
        loop {
            if let Stage::Collecting(sorter) = &self.stage
                && let Some(last) = sorter.last_key()
            {
                self.source.end_before(last);
            }
            let given = match self.next_matching(stop_at)? {
                Step::Document(given) => given,
                Step::Paused => return Ok(Step::Paused),
                Step::Done => return self.finish_sort(),
            };
            match &mut self.stage {
                Stage::Collecting(sorter) => {
                    let is_beyond = sorter.push(given.located, &self.request)?;
                    if let (true, At::Scan(mark)) = (is_beyond, &given.at) {
                        self.source.end_ordered(mark.branch);
                    }
                }
                _ => return Ok(Step::Document(given)),
            }
        }
    }

    /// Ends the input of the sort, if there is one, and returns its first document.
    fn finish_sort(&mut self) -> Result<Step, Failure> {
        let Stage::Collecting(sorter) = std::mem::replace(&mut self.stage, Stage::Streaming) else {
            return Ok(Step::Done);
        };
        let mut sorted = sorter.finish()?;
        let first = sorted.next_item()?;
        self.stage = Stage::Draining(sorted);
        self.source.release_view();
        Ok(first.map_or(Step::Done, Step::of_sorted))
    }

    /// The next document that is in all scopes and matches the filter.
    fn next_matching(&mut self, stop_at: u64) -> Result<Step, Failure> {
        loop {
            let found = match self.unfinished.take() {
                Some(found) => *found,
                None => match self.source.next(&mut self.counters, stop_at)? {
                    Next::Found(found) => found,
                    Next::Paused => return Ok(Step::Paused),
                    Next::Done => return Ok(Step::Done),
                },
            };
            let Some(matches) = self.within_steps(self.is_wanted(&found.document))? else {
                self.unfinished = Some(Box::new(found));
                return Ok(Step::Paused);
            };
            if matches {
                self.counters.matched += 1;
                let Found { key, document, mark } = found;
                return Ok(Step::Document(Given { located: Located { key, document }, at: At::Scan(mark) }));
            }
        }
    }

    fn is_wanted(&self, document: &DocBuf) -> base::Result<bool> {
        let ReadRequest { filter, scopes, context, .. } = &*self.request;
        context.step(FETCH_STEPS + document.bytes().len() / FETCHED_BYTES_A_STEP)?;
        // Such a plan is only for a filter that asks for nothing but this `_id`.
        let is_by_id = matches!(self.plan.access, Access::Document { .. });
        Ok(scopes.iter().all(|scope| scope.contains(document.as_doc()))
            && (is_by_id || filter.matches(document.as_doc(), context)?))
    }

    /// `None` if the step limit was exceeded.
    fn within_steps<T>(&self, outcome: base::Result<T>) -> base::Result<Option<T>> {
        match outcome {
            Err(error) if error.code == Code::STEP_LIMIT_EXCEEDED => {
                self.request.context.steps.set_limit(None);
                Ok(None)
            }
            outcome => outcome.map(Some),
        }
    }
}

/// A document, or the reason why there is none now.
enum Step<T = Given> {
    Document(T),
    Paused,
    Done,
}

impl Step {
    fn of_sorted(sorted: Sorted) -> Step {
        let located = Located { key: sorted.rank.document_key.clone(), document: sorted.document };
        Step::Document(Given { located, at: At::Sort(sorted.rank) })
    }
}

/// The number of documents in the shard and their size, without a scan.
pub fn collection_count(view: &dyn View) -> Result<Count, Failure> {
    Ok(Count::decode(view.get(crate::encoding::COUNT_KEY)?.as_deref())?)
}
