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
mod leg;
mod order;
mod search;
mod sorter;
mod source;
mod validate;

use std::ops::ControlFlow;
use std::sync::Arc;

use base::{Code, StepCounter};
use bytes::Bytes;
use document::filter::Node;
use document::path::{Leaf, Path, walk};
use document::{DocBuf, DocRef, EvalContext, Value};
use storage::{Direction, View};

use crate::Failure;
use crate::demand::Demand;
use crate::encoding::Count;
use crate::index::Cover;
use crate::plan::{Access, Plan};
use crate::position::{Mark, Place, Position, Rank, ScanPlace, Scanned};
use crate::read::ReadRequest;
use order::Stage;
use sorter::Verdict;
use source::{Found, Next, Reached, Source};

pub use crate::scope::HashScope;
pub use distinct::Distinct;
pub use duplicates::duplicates;
pub use expired::{expired, expiry_filter};
pub use validate::{ValidationReport, count_non_compliant, validate};

/// The steps for fetching a document, in addition to those for its bytes.
const FETCH_STEPS: usize = 8;
/// The number of bytes of a document that count as one step when it is fetched.
const FETCHED_BYTES_A_STEP: usize = 256;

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

impl Counters {
    #[inline]
    fn examined(&self) -> u64 {
        self.keys_examined + self.docs_examined
    }

    #[inline]
    fn count_document(&mut self, through_index: bool) {
        self.keys_examined += u64::from(through_index);
        self.docs_examined += 1;
    }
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
    /// Whether every document that the scan reaches is one of the read.
    is_exact: bool,
    searching: Option<Box<search::Searching>>,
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
        let stage = Stage::first(&plan, &request, rank);
        let source = Source::new(&plan.access, view, mark, &request);
        Box::new(FindExecutor {
            is_exact: is_exact(&plan.access, &request, &source),
            searching: search::Searching::of(&plan, &request),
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
        self.fill(slice, &mut |located, _| {
            out.push(located.document);
            Ok(true)
        })
    }

    /// Adds the next documents to `out` with their keys. These are the candidates of a write.
    pub fn next_located_batch(&mut self, slice: &Slice, out: &mut Vec<Located>) -> Result<Progress, Failure> {
        self.fill(slice, &mut |located, _| {
            out.push(located);
            Ok(true)
        })
    }

    /// Adds the next documents to `out` with the keys by which they are merged.
    pub fn next_ranked_batch(&mut self, slice: &Slice, out: &mut Vec<Ranked>) -> Result<Progress, Failure> {
        self.visit(slice, true, |ranked| {
            out.push(ranked);
            Ok(true)
        })
    }

    /// Passes the next documents to `take`, one by one while they are in the CPU's cache, until it returns false.
    ///
    /// They have their sort keys if `ranked` is set. These never descend. Documents with equal sort keys are in the order of
    /// their own keys, or of the index that provides the sort order.
    pub fn visit(
        &mut self,
        slice: &Slice,
        ranked: bool,
        mut take: impl FnMut(Ranked) -> base::Result<bool>,
    ) -> Result<Progress, Failure> {
        let sort =
            self.request.sort.clone().filter(|_| ranked).map(|sort| (sort, self.request.collation().clone()));
        self.fill(slice, &mut |Located { key, document }, at| {
            let sort_key = match (at, &sort) {
                (_, None) => Bytes::new(),
                (At::Sort(rank), _) => rank.sort_key.clone(),
                (At::Scan(_), Some((sort, collation))) => sort.key_by(document.as_doc(), collation)?.into(),
            };
            take(Ranked { document, sort_key, document_key: key })
        })
    }

    /// Counts the next documents without returning them. Reads only index entries if their bounds are equivalent to the
    /// filter.
    pub fn count_batch(&mut self, examined_max: u64) -> Result<(u64, Progress), Failure> {
        let mut counted = 0;
        if !(self.is_exact && matches!(self.stage, Stage::Streaming)) {
            let progress = self.fill(&Slice::examining(examined_max), &mut |_, _| {
                counted += 1;
                Ok(true)
            })?;
            return Ok((counted, progress));
        }
        let stop_at = self.counters.examined().saturating_add(examined_max);
        while self.request.limit.is_none_or(|limit| self.passed < limit) {
            match self.next_unread(stop_at)? {
                Next::Found(_) if self.skipped < self.request.skip => self.skipped += 1,
                Next::Found(reached) => {
                    (self.passed, counted) = (self.passed + 1, counted + 1);
                    self.counters.returned += 1;
                    self.last = Some(At::Scan(reached.mark));
                }
                Next::Paused => return Ok((counted, Progress::Paused)),
                Next::Done => break,
            }
        }
        Ok((counted, Progress::Done))
    }

    /// Keys that divide a read of the whole collection, in any order, into this many parts of similar sizes. Empty if it is another
    /// read, or has fewer documents than `documents_min`. Call it before the first batch.
    pub fn dividing_keys(&self, parts: usize, documents_min: u64) -> Result<Vec<Bytes>, Failure> {
        let ReadRequest { after, sort, skip, limit, context, .. } = &*self.request;
        let is_whole = matches!(
            self.plan.access,
            Access::Collection { direction: Direction::Forward, by_insertion: false }
        ) && (&after.0, sort, *skip, *limit) == (&Place::Start, &None, 0, None);
        let Some(view) = self.source.view().filter(|_| is_whole) else { return Ok(Vec::new()) };
        let documents = collection_count(view.as_ref())?.documents;
        let (count, random) = ((documents / 512).clamp(64, 1_024) as usize, document::Random::new(documents));
        let mut random = || context.steps.check().ok().map(|()| random.next_u64());
        let keys = match documents >= documents_min {
            true => view.sample(&crate::encoding::document_range(), count, &mut random)?.unwrap_or_default(),
            false => Vec::new(),
        };
        Ok((1..parts).filter_map(|part| keys.get(part * keys.len() / parts).cloned()).collect())
    }

    /// Restricts such a read to the documents from one of these keys on, and before another.
    pub fn restrict(&mut self, start: Option<&Bytes>, end: Option<&Bytes>) {
        self.source.restrict(start, end);
    }

    /// The number of all documents of the read, if the shard's counter has it. Call it before the first batch.
    pub fn stored_count(&self) -> Result<Option<u64>, Failure> {
        let ReadRequest { after, skip, limit, .. } = &*self.request;
        let is_whole =
            self.is_exact && matches!(self.plan.access, Access::Collection { .. }) && after.0 == Place::Start;
        let count = self
            .source
            .view()
            .filter(|_| is_whole)
            .map(|view| collection_count(view.as_ref()))
            .transpose()?;
        Ok(count.map(|count| count.documents.saturating_sub(*skip).min(limit.unwrap_or(u64::MAX))))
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
        let scan = match &self.plan.access {
            Access::Index(scan) => Some(scan),
            Access::Document { id, .. } => return bson::doc! { "_id": id.clone() },
            other => other.scans().iter().find(|scan| scan.visits(document_key, document.as_doc(), None)),
        };
        scan.map(|scan| scan.index_key(document_key, document.as_doc())).unwrap_or_default()
    }

    /// Whether the read continues in a capped collection after a document that was removed meanwhile.
    pub fn has_lost_position(&self) -> Result<bool, Failure> {
        match (self.position().0, self.source.view()) {
            (Place::Scan(ScanPlace { scanned: Scanned::Insertions, mark, .. }), Some(view)) => {
                Ok(view.get(&mark.key)?.is_none())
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

    /// What is read.
    pub fn request(&self) -> &ReadRequest {
        &self.request
    }

    /// The plan of the read.
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Releases the view. The read needs a new one to continue, unless it has finished sorting.
    /// Returns it, because dropping it may take time.
    pub fn release_view(&mut self) -> Option<Arc<dyn View>> {
        let view = self.source.view().cloned();
        self.source.release_view();
        view
    }

    /// Whether the read has a view, or can continue without one.
    pub fn is_ready(&self) -> bool {
        self.source.view().is_some() || matches!(self.stage, Stage::Draining(_))
    }

    /// Continues with a newer view, directly after the last document or entry that was examined.
    pub fn resume(&mut self, view: Arc<dyn View>) {
        self.source.resume(view);
    }

    /// Returns documents until the slice is full, or `give` returns false.
    fn fill(
        &mut self,
        slice: &Slice,
        give: &mut dyn FnMut(Located, &At) -> base::Result<bool>,
    ) -> Result<Progress, Failure> {
        let (mut documents, mut bytes) = (0, 0);
        let stop_at = self.counters.examined().saturating_add(slice.examined_max);
        while documents < slice.documents_max {
            let given = match self.next_given(stop_at)? {
                Next::Found(given) => given,
                Next::Paused => return Ok(Progress::Paused),
                Next::Done => return Ok(Progress::Done),
            };
            let length = given.located.document.bytes().len();
            if documents > 0 && length > slice.bytes_max.saturating_sub(bytes) {
                self.held = Some(Box::new(given));
                return Ok(Progress::Full);
            }
            documents += 1;
            bytes += length;
            self.counters.returned += 1;
            if !give(given.located, self.last.insert(given.at))? {
                break;
            }
        }
        Ok(Progress::Full)
    }

    /// The next document after sort, skip and limit.
    #[inline]
    fn next_given(&mut self, stop_at: u64) -> Result<Next<Given>, Failure> {
        if let Some(held) = self.held.take() {
            return Ok(Next::Found(*held));
        }
        while self.request.limit.is_none_or(|limit| self.passed < limit) {
            if self.skipped < self.request.skip && self.is_exact && matches!(self.stage, Stage::Streaming) {
                match self.next_unread(stop_at)? {
                    Next::Found(_) => self.skipped += 1,
                    Next::Paused => return Ok(Next::Paused),
                    Next::Done => break,
                }
                continue;
            }
            match self.next_ordered(stop_at)? {
                Next::Found(_) if self.skipped < self.request.skip => self.skipped += 1,
                Next::Found(given) => {
                    self.passed += 1;
                    return Ok(Next::Found(given));
                }
                other => return Ok(other),
            }
        }
        Ok(Next::Done)
    }

    /// The next document of an exact scan, which is not fetched.
    #[inline]
    fn next_unread(&mut self, stop_at: u64) -> Result<Next<Reached>, Failure> {
        let next = self.source.next(&mut self.counters, stop_at, &self.request.context, &mut |_| true)?;
        self.counters.matched += u64::from(matches!(next, Next::Found(_)));
        Ok(next)
    }

    /// The next document that is in all scopes and matches the filter, except for those that a sort has ranked by their entries.
    #[inline]
    fn next_matching(&mut self, stop_at: u64) -> Result<Next<Given>, Failure> {
        // Such a plan is only for a filter that asks for nothing but this `_id`.
        let is_by_id = matches!(self.plan.access, Access::Document { .. });
        loop {
            let mut sifted = None;
            let found = match self.unfinished.take() {
                Some(found) => *found,
                None => {
                    let request = &*self.request;
                    let mut sieve = |document: DocRef<'_>| match is_wanted(request, document, false) {
                        Ok(false) => false,
                        outcome => {
                            sifted = Some(outcome);
                            true
                        }
                    };
                    let reached =
                        match self.source.next(&mut self.counters, stop_at, &request.context, &mut sieve)? {
                            Next::Found(reached) => reached,
                            Next::Paused => return Ok(Next::Paused),
                            Next::Done => return Ok(Next::Done),
                        };
                    if self.is_ranked_by_entry(&reached)? {
                        continue;
                    }
                    let Some(found) = self.source.fetch(reached, &mut self.counters)? else {
                        match within_steps(&self.request.context, sifted.transpose())? {
                            Some(_) => continue,
                            None => return Ok(Next::Paused),
                        }
                    };
                    found
                }
            };
            let outcome =
                sifted.unwrap_or_else(|| is_wanted(&self.request, found.document.as_doc(), is_by_id));
            let Some(matches) = within_steps(&self.request.context, outcome)? else {
                self.unfinished = Some(Box::new(found));
                return Ok(Next::Paused);
            };
            if matches {
                self.counters.matched += 1;
                self.pass_value(&found);
                let Found { key, document, mark } = found;
                return Ok(Next::Found(Given { located: Located { key, document }, at: At::Scan(mark) }));
            }
        }
    }

    /// Offers the entry of a document to the sort. Returns whether the document need not be fetched now.
    #[inline]
    fn is_ranked_by_entry(&mut self, reached: &Reached) -> base::Result<bool> {
        let (Stage::Collecting(sorter), Some(entry)) = (&mut self.stage, reached.entry()) else {
            return Ok(false);
        };
        let verdict = sorter.push_entry(reached.mark.branch, entry, self.is_exact, &self.request.context)?;
        match verdict {
            Verdict::Unknown => {}
            Verdict::Handled => self.counters.matched += 1,
            Verdict::Beyond => self.source.end_ordered(reached.mark.branch),
        }
        Ok(verdict != Verdict::Unknown)
    }

    /// Lets a scan that needs one document for each value pass over the other entries with the value of this one.
    #[inline]
    fn pass_value(&mut self, found: &Found) {
        let Access::Index(scan) = &self.plan.access else { return };
        let Some(field) = scan.distinct_field else { return };
        let entry = crate::encoding::IndexEntry::of_key(&found.mark.key, found.key.len().saturating_sub(1));
        let Some((before, value)) = scan.field(field, entry.fields) else { return };
        // The index has a missing field as null and an empty array as undefined, but they are no values.
        if let Demand::Values(path) = &self.request.demand
            && let Some(nullish) = scan.nullish(field, value)
            && !has_value(found.document.as_doc(), path, &nullish)
        {
            return;
        }
        self.source.pass([before, value].concat());
    }
}

/// Whether the keys of a scan are exactly those of the read's documents. Scopes and an earlier position require the documents
/// themselves.
fn is_exact(access: &Access, request: &ReadRequest, source: &Source) -> bool {
    let is_exact = match access {
        Access::Index(scan) => scan.is_exact && scan.distinct_field.is_none(),
        Access::Collection { .. } => matches!(request.filter.root(), Node::True),
        _ => false,
    };
    is_exact && request.scopes.is_empty() && source.knows_by_entries()
}

/// Whether index entries have all that a read with this plan needs. It still fetches a document whose entry does not give a value back.
pub(crate) fn is_covered(plan: &Plan, request: &ReadRequest) -> bool {
    if matches!(&plan.access, Access::Index(scan) if scan.is_exact && scan.distinct_field.is_none() && !scan.is_on_id())
    {
        match Stage::first(plan, request, None) {
            Stage::Streaming if request.demand == Demand::Number => return true,
            Stage::Collecting(sorter) if sorter.ranks_entries() => return false,
            _ => {}
        }
    }
    let (scans, Some(fields)) = (plan.access.scans(), &request.fields) else { return false };
    !scans.is_empty()
        && scans.iter().all(|scan| {
            let mut key = scan.index.spec.key.iter().zip(&scan.index.multikey);
            let needs_arrays = key.any(|((path, _), arrays)| !arrays.is_empty() && fields.contains(path));
            scan.is_plain()
                && !scan.is_on_id()
                && !needs_arrays
                && Cover::new(&scan.index.spec, fields).is_some()
        })
}

/// Whether a document is in all scopes of a read, and matches its filter.
#[inline]
fn is_wanted(request: &ReadRequest, document: DocRef<'_>, matches: bool) -> base::Result<bool> {
    let ReadRequest { filter, scopes, context, .. } = request;
    let bytes = if let DocRef::Raw(raw) = document { raw.bytes().len() } else { 0 };
    context.step(FETCH_STEPS + bytes / FETCHED_BYTES_A_STEP)?;
    Ok(scopes.iter().all(|scope| scope.contains(document))
        && (matches || filter.matches(document, context)?))
}

/// Whether a document has null or undefined at a path.
fn has_value(document: DocRef<'_>, path: &str, nullish: &Value<'_>) -> bool {
    let found = walk(document, Path::parse(path).parts(), Leaf::Traverse, None, &mut |value, _| match value
        .is_some_and(|value| value.kind() == nullish.kind())
    {
        true => ControlFlow::Break(()),
        false => ControlFlow::Continue(()),
    });
    found.is_break()
}

/// `None` if the step limit was exceeded. It is lifted then.
#[inline]
fn within_steps<T>(cx: &EvalContext, outcome: base::Result<T>) -> base::Result<Option<T>> {
    match outcome {
        Err(error) if error.code == Code::STEP_LIMIT_EXCEEDED => {
            cx.steps.set_limit(None);
            Ok(None)
        }
        outcome => outcome.map(Some),
    }
}

/// The number of documents in the shard and their size, without a scan.
pub fn collection_count(view: &dyn View) -> Result<Count, Failure> {
    Ok(Count::decode(view.get(crate::encoding::COUNT_KEY)?.as_deref())?)
}
