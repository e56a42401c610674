//! The leaf of most reads: returns the documents of an access path that match the filter.
//!
//! A range of documents is filtered a chunk at a time, in the blocks of the store, so a document that does not match is never copied or
//! shared. Index entries are taken one by one, because a fetch costs far more than its filter, unless that runs a script.
//! Always holds: a scan neither counts the documents after the last row that is wanted, nor fails for them.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use document::batch::{Batch, RowError};
use document::filter::Node;
use document::path::{Leaf, Path, walk};
use document::pipeline::Row;
use document::pipeline::operator::{Context, Flow, NextBatch, Operator};
use document::{DocBuf, DocRef, RawDoc, Value};

use super::context::{ShardContext, fetch_steps};
use super::keys::{BatchKeys, RowKeys};
use super::narrow::narrowed;
use super::source::{Next, Repeats, Source};
use crate::Failure;
use crate::demand::Demand;
use crate::index::Cover;
use crate::plan::{Access, EntryOrder, IndexAccess, Plan};
use crate::position::Bookmark;
use crate::read::ReadRequest;

const EMPTY_DOCUMENT: &[u8] = &[5, 0, 0, 0, 0];

/// What a scan returns of each match.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Yield {
    /// The document and its keys.
    Documents,
    /// The document, for stages whose rows have no position.
    Fields,
    /// An empty row with its keys, also the sort key. The scan must be exact, and have an [`EntryOrder`].
    Ranks,
    /// An empty row.
    Nothing,
}

/// For each branch of an access path that has the sort keys in its entries: its scan, and how it has them.
pub(super) type EntryOrders = Vec<Option<(Arc<IndexAccess>, EntryOrder)>>;

/// The operator that reads and filters the documents of an access path.
pub(super) struct Scan {
    pub(super) source: Source,
    rows: Rows,
    is_exact: bool,
    /// For each branch, how documents are made of its entries, if these have the fields that the read needs.
    covers: Vec<Option<Cover>>,
    orders: EntryOrders,
    sort_key: Vec<u8>,
    /// The document whose filter has exceeded the step limit.
    unfinished: Option<DocBuf>,
    /// The documents since the last match. A chunk may be as long, so that a rare match is searched in whole chunks too.
    misses: usize,
    selected: Vec<u32>,
    /// Only for a filter with a script.
    candidates: Option<Box<Candidates>>,
}

/// Fetched documents that are filtered together. There are none between two batches.
#[derive(Default)]
struct Candidates {
    documents: Batch,
    keys: BatchKeys,
}

/// The batch that a scan is filling.
struct Rows {
    yields: Yield,
    /// The matches that are still to be passed over.
    skip: u64,
    batch: Batch,
    /// The number of rows, also of empty ones.
    len: usize,
    /// That of the last batch, which the next one probably has too.
    last_len: usize,
}

impl Rows {
    /// Adds a match. `document` is called only if it is needed.
    #[inline]
    fn add(
        &mut self,
        cx: &mut ShardContext,
        keys: RowKeys<'_>,
        document: impl FnOnce(&ReadRequest) -> DocBuf,
    ) {
        if !self.count(cx) {
            return;
        }
        if matches!(self.yields, Yield::Documents | Yield::Ranks) {
            cx.keys.push(keys);
        }
        if self.yields != Yield::Nothing {
            if self.batch.is_empty() {
                self.batch = Batch::with_capacity(self.last_len);
            }
            self.batch.push(Row::Raw(document(&cx.request)));
        }
    }

    /// Counts a match. Returns false if it is skipped.
    #[inline]
    fn count(&mut self, cx: &mut ShardContext) -> bool {
        cx.counters.matched += 1;
        let is_returned = self.skip == 0;
        self.skip = self.skip.saturating_sub(1);
        self.len += usize::from(is_returned);
        is_returned
    }

    fn take(&mut self) -> Batch {
        self.last_len = std::mem::take(&mut self.len);
        if self.yields == Yield::Nothing {
            Batch::of_empty(self.last_len)
        } else {
            std::mem::take(&mut self.batch)
        }
    }
}

impl Scan {
    /// A scan that passes over its first `skip` matches. If it is exact, it does not fetch them.
    pub(super) fn new(
        plan: &Plan,
        request: &ReadRequest,
        yields: Yield,
        skip: u64,
        orders: EntryOrders,
    ) -> Scan {
        let access = &plan.access;
        let covers = match request.fields.as_ref().filter(|_| entries_suffice(access, request)) {
            Some(fields) => {
                let has_entries = |scan: &&Arc<IndexAccess>| scan.is_plain() && !scan.is_on_id();
                access
                    .scans()
                    .iter()
                    .map(|scan| Cover::new(&Some(scan).filter(has_entries)?.index.spec, fields))
                    .collect()
            }
            None => Vec::new(),
        };
        // To pass over the entries of a value, a scan must know at once whether a document matches.
        let collects =
            request.filter.has_script() && access.scans().iter().all(|scan| scan.distinct_field.is_none());
        Scan {
            source: Source::new(access, request),
            rows: Rows { yields, skip, batch: Batch::default(), len: 0, last_len: request.expected_rows() },
            is_exact: is_exact(access, request),
            covers,
            orders,
            sort_key: Vec::new(),
            unfinished: None,

            misses: 0,
            selected: Vec::new(),
            candidates: collects.then(Box::default),
        }
    }

    /// See [`Source::rest`]. `None` in the middle of a document.
    pub(super) fn rest(&mut self) -> Option<storage::KeyRange> {
        self.source.rest().filter(|_| self.unfinished.is_none())
    }

    pub(super) fn fill(&mut self, cx: &mut ShardContext, wanted: usize) -> Result<(Batch, Flow), Failure> {
        cx.keys.clear();
        if std::mem::take(&mut cx.top.is_exceeded) {
            self.source.end_ordered();
        }
        if let Some(document) = self.unfinished.take() {
            self.offer(cx, document)?;
        }
        let mut flow = Flow::More;
        while self.rows.len < wanted && !self.rows.batch.is_full() {
            if let Some(Candidates { documents, .. }) = self.candidates.as_deref()
                && (documents.is_full() || self.rows.len + documents.len() >= wanted)
            {
                self.filter_candidates(cx)?;
                if self.rows.len > 0 {
                    break;
                }
            }
            if self.source.cursor.wants_ahead > 0 {
                // As many documents as have not matched so far may follow before the next match.
                let unmatched = cx.counters.docs_examined.saturating_sub(cx.counters.matched);
                let further = usize::try_from(unmatched.saturating_add(self.rows.skip)).unwrap_or(usize::MAX);
                self.source.fetch_ahead(cx, (wanted - self.rows.len).saturating_add(further));
            }
            match self.source.next(cx)? {
                Next::Entry | Next::Place
                    if (self.rows.skip > 0 || self.rows.yields == Yield::Nothing)
                        && (self.is_exact || self.is_in_exact_branch(cx)) =>
                {
                    self.rows.count(cx);
                }
                Next::Entry => self.take_entry(cx)?,
                Next::Place => {
                    let document = self.source.fetch(cx)?;
                    self.offer(cx, document)?;
                }
                Next::Document(document) => self.offer(cx, document)?,
                Next::Documents { through_index } => {
                    self.filter_candidates(cx)?;
                    self.take_chunk(cx, wanted, through_index)?;
                    // To fill the batch up would take ever shorter chunks.
                    if self.rows.len >= Batch::ROWS_MAX / 4 {
                        break;
                    }
                }
                Next::Paused => break,
                Next::Done => {
                    flow = Flow::Done;
                    break;
                }
            }
        }
        self.filter_candidates(cx)?;
        Ok((self.rows.take(), flow))
    }

    /// Adds the candidates that match.
    fn filter_candidates(&mut self, cx: &mut ShardContext) -> Result<(), Failure> {
        let Some(candidates) = self.candidates.as_deref_mut() else { return Ok(()) };
        let Candidates { documents, keys } = std::mem::take(candidates);
        self.selected.clear();
        cx.request
            .filter
            .select(&documents, cx.eval(), &mut self.selected)
            .map_err(|failure| failure.error)?;
        for &row in &self.selected {
            let document = documents.row(row as usize).into_owned().into_docbuf()?;
            self.rows.add(cx, keys.get(row as usize), |_| document);
        }
        Ok(())
    }

    /// Whether the entry that was reached in a union shows that its document matches.
    fn is_in_exact_branch(&self, cx: &ShardContext) -> bool {
        let Access::Union { accesses, .. } = &cx.plan.access else { return false };
        accesses.get(usize::from(self.source.reached.branch)).is_some_and(|scan| scan.is_exact)
            && entries_suffice(&cx.plan.access, &cx.request)
    }

    /// Decides on the document of an index entry, and fetches it only if the entry does not tell enough.
    #[inline]
    fn take_entry(&mut self, cx: &mut ShardContext) -> Result<(), Failure> {
        let reached = &self.source.reached;
        let (entry, branch) = (reached.entry(), usize::from(reached.branch));
        if let Some(Some((access, order))) = self.orders.get(branch)
            && let Some(length) = order.sort_key(access, entry, &mut self.sort_key)
        {
            if cx.top.excludes(&self.sort_key[..length]) {
                self.source.end_ordered();
                return Ok(());
            }
            if order.is_complete() && cx.top.excludes_tie(&self.sort_key, &reached.document_key) {
                return Ok(());
            }
            if self.rows.yields == Yield::Ranks {
                self.rows.add(cx, RowKeys { sort: &self.sort_key, ..reached.keys() }, |_| {
                    DocBuf::from_validated(Bytes::from_static(EMPTY_DOCUMENT))
                });
                return Ok(());
            }
        }
        let document = match self.covers.get_mut(branch).and_then(|cover| cover.as_mut()?.document(entry)) {
            Some(document) => document,
            None => {
                cx.counters.docs_examined += 1;
                self.source.fetch(cx)?
            }
        };
        self.offer(cx, document)
    }

    /// Adds the document that the source has reached, if it matches.
    #[inline]
    fn offer(&mut self, cx: &mut ShardContext, document: DocBuf) -> Result<(), Failure> {
        if self.source.repeats.came_earlier(&self.source.reached.document_key, document.as_doc()) {
            return Ok(());
        }
        // With a step limit, the first script pauses the read instead.
        if let Some(candidates) = &mut self.candidates
            && cx.eval().steps.for_blocking().is_ok()
        {
            if cx.is_in_scopes(document.as_doc())? {
                candidates.keys.push(self.source.reached.keys());
                candidates.documents.push(Row::Raw(document));
            }
            return Ok(());
        }
        match cx.is_wanted(&document, self.needs_no_filter(cx))? {
            Some(true) => {
                self.pass_value(cx, document.as_doc());
                let narrows = self.rows.yields == Yield::Documents;
                self.rows.add(cx, self.source.reached.keys(), |request| {
                    narrows.then(|| narrowed(document.as_raw(), request)).flatten().unwrap_or(document)
                });
            }
            Some(false) => {}
            None => self.unfinished = Some(document),
        }
        Ok(())
    }

    #[inline]
    fn needs_no_filter(&self, cx: &ShardContext) -> bool {
        match &cx.plan.access {
            // Such a plan is only for a filter that asks for nothing but this `_id`.
            Access::Document { .. } => true,
            Access::Index(scan) => self.is_exact && !cx.has_newer_view && scan.is_plain(),
            Access::Union { .. } => false,
            _ => self.is_exact,
        }
    }

    /// Filters the next documents of a range.
    fn take_chunk(
        &mut self,
        cx: &mut ShardContext,
        wanted: usize,
        through_index: bool,
    ) -> Result<(), Failure> {
        let needed =
            (wanted - self.rows.len).saturating_add(usize::try_from(self.rows.skip).unwrap_or(usize::MAX));
        let in_slice = usize::try_from(cx.stop_at - cx.counters.examined()).unwrap_or(usize::MAX);
        let documents_max = needed.max(self.misses).min(Batch::ROWS_MAX).min(in_slice);
        let (branch, all_match) = (self.source.reached.branch, self.needs_no_filter(cx));
        let Scan { source, rows, misses, selected, .. } = self;
        source.read_documents(cx, documents_max, |cx, repeats, pairs, documents| {
            let bytes: usize = documents.iter().map(|document| document.bytes().len()).sum();
            let failure = select(cx, (documents, bytes), all_match, selected).err();
            let decided = failure.as_ref().map_or(documents.len(), |failure| failure.row);
            if rows.len == 0 && rows.yields != Yield::Nothing {
                rows.batch = Batch::with_capacity(selected.len());
            }
            // A few matches are copied, so that whoever keeps them does not keep their blocks.
            let matched_bytes: usize =
                selected.iter().map(|row| documents[*row as usize].bytes().len()).sum();
            let (is_sparse, mut consumed) = (2 * matched_bytes < bytes, 0);
            // A blocking stage reads its fields in place.
            let narrows = is_sparse || rows.yields == Yield::Documents;
            for &row in selected.iter() {
                let (row, document) = (row as usize, &documents[row as usize]);
                let Some(pair) = pairs.get(row) else { break };
                repeats.pass_over(pairs, consumed..row)?;
                (consumed, *misses) = (row + 1, *misses + row + 1 - consumed);
                if repeats.is_new(pair.key.get(1..).unwrap_or_default())?
                    && cx.is_in_scopes(DocRef::Raw(*document))?
                    && !repeats.came_earlier(pair.key, DocRef::Raw(*document))
                {
                    let keys = RowKeys { document: pair.key, branch, ..RowKeys::default() };
                    rows.add(cx, keys, |request| {
                        if narrows && let Some(needed) = narrowed(*document, request) {
                            return needed;
                        }
                        let bytes = document.bytes();
                        DocBuf::from_validated(if is_sparse {
                            Bytes::copy_from_slice(bytes)
                        } else {
                            pair.shared(bytes)
                        })
                    });
                    *misses = 0;
                    if rows.len >= wanted {
                        cx.counters.count_documents(consumed as u64, through_index);
                        return Ok(consumed);
                    }
                }
            }
            repeats.pass_over(pairs, consumed..decided)?;
            (consumed, *misses) = (decided, *misses + decided - consumed);
            // The filter never applies to a document outside of the scopes.
            let failed = documents.get(decided).filter(|_| failure.is_some());
            let is_ignored =
                failed.map(|document| cx.is_in_scopes(DocRef::Raw(*document))).transpose()? == Some(false);
            consumed += usize::from(is_ignored);
            let failure = failure.filter(|_| !is_ignored);
            cx.counters.count_documents(consumed as u64, through_index);
            cx.within_steps(failure.map_or(Ok(()), |failure| Err(failure.error)))?;
            Ok(consumed)
        })
    }

    /// Lets a scan that needs one document for each value pass over the other entries with the value of this one.
    #[inline]
    fn pass_value(&mut self, cx: &ShardContext, document: DocRef<'_>) {
        let Access::Index(scan) = &cx.plan.access else { return };
        let Some(field) = scan.distinct_field else { return };
        let Some((before, value)) = scan.field(field, self.source.reached.entry().fields) else { return };
        // The index has a missing field as null and an empty array as undefined, but they are no values.
        if let Demand::Values(path) = &cx.request.demand
            && let Some(nullish) = scan.nullish(field, value)
            && !has_value(document, path, &nullish)
        {
            return;
        }
        self.source.pass([before, value].concat());
    }
}

impl Operator<ShardContext> for Scan {
    fn next<'a>(&'a mut self, cx: &'a mut ShardContext, wanted: usize) -> NextBatch<'a, ShardContext> {
        Box::pin(std::future::ready(self.fill(cx, wanted)))
    }

    fn suspend(&mut self) {
        self.source.suspend();
    }
}

/// Replaces `selected` by the numbers of the documents that match the filter, up to the first for which it fails.
fn select(
    cx: &ShardContext,
    (documents, bytes): (&[RawDoc<'_>], usize),
    all_match: bool,
    selected: &mut Vec<u32>,
) -> Result<(), RowError> {
    selected.clear();
    cx.eval().step(fetch_steps(documents.len(), bytes)).map_err(|error| RowError { row: 0, error })?;
    if all_match {
        selected.extend(0..documents.len() as u32);
        return Ok(());
    }
    cx.request.filter.select_raw(documents, cx.eval(), selected)
}

/// Whether the keys of a scan are exactly those of the read's documents.
pub(super) fn is_exact(access: &Access, request: &ReadRequest) -> bool {
    let is_exact = match access {
        Access::Collection { .. } => matches!(request.filter.root(), Node::True),
        _ => access.is_exact(),
    };
    is_exact && entries_suffice(access, request)
}

/// Whether index entries tell which documents are left. Scopes and the repeats of an earlier scan need the documents themselves.
fn entries_suffice(access: &Access, request: &ReadRequest) -> bool {
    request.scopes.is_empty()
        && !(matches!(request.after.0, Bookmark::Scan(_)) && Repeats::are_possible(access))
}

/// Whether a document has null or undefined at a path.
fn has_value(document: DocRef<'_>, path: &str, nullish: &Value<'_>) -> bool {
    let found = walk(document, Path::parse(path).parts(), Leaf::Traverse, None, &mut |value, _| {
        let is_found = value.is_some_and(|value| value.kind() == nullish.kind());
        if is_found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    found.is_break()
}
