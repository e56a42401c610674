//! The sort of a read whose order no index provides. With a limit it is a top-k, and tells the scan which documents cannot win any more.
//!
//! Documents above the memory limit are written to temporary files. Always holds: documents with equal sort keys are returned in the
//! order of the read's ties, and then of their own keys. Another read can therefore continue after the last one.

use std::collections::HashMap;
use std::sync::Arc;

use base::{Reservation, Result};
use bytes::Bytes;
use document::batch::Batch;
use document::external_sort::{ExternalSort, SortItem, read_part, write_part};
use document::path::Path;
use document::pipeline::Row;
use document::pipeline::operator::{Context, Flow, Input, NextBatch, Operator, Tree};
use document::sort::SortSpec;
use document::{Collation, DocBuf, Value};

use super::context::{KeyedRows, ShardContext};
use super::keys::RowKeys;
use super::lazy_cursor::LazyCursor;
use crate::demand::Demand;
use crate::position::{Bookmark, Rank};
use crate::read::ReadRequest;

/// The memory for the best document of each value. The documents of further values are all sorted.
const PER_VALUE_BYTES_MAX: usize = 32 << 20;
/// The steps for finding the next document in sort order.
const SORT_STEPS: usize = 8;

/// The operator that sorts a read's documents, in memory or on disk.
pub(super) struct Sort {
    input: Input<ShardContext>,
    spec: Arc<SortSpec>,
    options: SortOptions,
    documents: ExternalSort<Sorted>,
    added: u64,
    /// Whether the documents are ready to be returned.
    is_finished: bool,
    per_value: Option<PerValue>,
}

/// What a sort knows of its input.
#[derive(Clone, Copy, Default)]
pub(super) struct SortOptions {
    /// The number of rows that are needed.
    pub(super) keep: Option<u64>,
    /// Whether the rows have only their keys. A [`Fetch`] follows then.
    pub(super) is_of_ranks: bool,
    /// Whether the input saves work with each new bound, so that it should not read ahead.
    pub(super) prunes_input: bool,
    /// Whether the read needs its view after the sort has all of its input.
    pub(super) keeps_view: bool,
}

/// The only document of each value at a path that the read demands, so far.
struct PerValue {
    path: Path,
    wants_last: bool,
    /// By the encoded value. Its order does not matter, because all of them are sorted.
    best: HashMap<Vec<u8>, Sorted>,
    value: Vec<u8>,
    memory: Reservation,
}

/// A document with its rank.
pub(super) struct Sorted {
    rank: Rank,
    document: DocBuf,
}

impl Sorted {
    pub(super) fn new(sort_key: Vec<u8>, document_key: &[u8], document: DocBuf) -> Sorted {
        Sorted {
            rank: Rank { sort_key: sort_key.into(), document_key: Bytes::copy_from_slice(document_key) },
            document,
        }
    }

    /// A sort that keeps this many documents.
    pub(super) fn sort(keep: Option<u64>) -> ExternalSort<Sorted> {
        ExternalSort::new("Executor error during find command", keep)
    }
}

impl Sort {
    pub(super) fn tree(
        input: Tree<ShardContext>,
        spec: &Arc<SortSpec>,
        request: &ReadRequest,
        options: SortOptions,
    ) -> Tree<ShardContext> {
        let per_value = match &request.demand {
            Demand::FirstOfEach(path) | Demand::LastOfEach(path)
                if request.limit.is_none() && request.skip == 0 =>
            {
                Some(PerValue {
                    path: Path::parse(path),
                    wants_last: matches!(request.demand, Demand::LastOfEach(_)),
                    best: HashMap::new(),
                    value: Vec::new(),
                    memory: request.context.memory.clone(),
                })
            }
            _ => None,
        };
        let documents = Sorted::sort(options.keep);
        Box::new(Sort {
            input: Input::new(input),
            spec: Arc::clone(spec),
            options,
            documents,
            added: 0,
            is_finished: false,
            per_value,
        })
    }

    fn rows_wanted(&self) -> usize {
        match self.options.keep.filter(|_| self.options.prunes_input) {
            Some(keep) => keep.saturating_sub(self.added).clamp(1, Batch::ROWS_MAX as u64) as usize,
            None => Batch::ROWS_MAX,
        }
    }

    /// Fails with code 292 if the documents to keep exceed the memory limit and must not be written to temporary files.
    fn push(&mut self, mut batch: Batch, cx: &mut ShardContext) -> Result<()> {
        let SortOptions { keep, is_of_ranks, prunes_input, .. } = self.options;
        let is_by_fields =
            keep.is_some() && !is_of_ranks && !prunes_input && self.spec.metadata().next().is_none();
        if let Some(last_key) = cx.top.last_key.as_ref().filter(|_| is_by_fields) {
            batch.keep(&self.spec.select_up_to(&batch, last_key, cx.request.collation()));
        }
        for number in 0..batch.len() {
            let (row, keys) = (batch.row(number), cx.keys.get(batch.origin(number)));
            let mut sort_key = match keys.sort {
                [] => cx.request.sort_key(&self.spec, row.as_doc())?,
                known => known.to_vec(),
            };
            let is_beyond = self.documents.last_kept().is_some_and(|last| sort_key > last.rank.sort_key);
            // A known key may be beyond only among its ties, whose order the scan need not have.
            cx.top.is_exceeded =
                is_beyond && prunes_input && (keys.sort.is_empty() || cx.request.ties.is_none());
            if is_beyond {
                continue;
            }
            if keys.sort.is_empty() {
                cx.request.extend_for_ties(&mut sort_key, row.as_doc(), keys.document);
            }
            let sorted = Sorted::new(sort_key, keys.document, row.into_owned().into_docbuf()?);
            let unplaced = match &mut self.per_value {
                Some(per_value) => per_value.offer(sorted, cx.request.collation())?,
                None => Some(sorted),
            };
            unplaced.map_or(Ok(()), |sorted| self.add(sorted, &cx.request))?;
        }
        if let Some(last) = self.documents.last_kept() {
            last.rank.sort_key[..].clone_into(cx.top.last_key.get_or_insert_default());
            last.rank.document_key[..].clone_into(&mut cx.top.last_document);
        }
        Ok(())
    }

    fn add(&mut self, sorted: Sorted, request: &ReadRequest) -> Result<()> {
        if matches!(&request.after.0, Bookmark::Sort(returned) if !sorted.rank.follows(returned)) {
            return Ok(());
        }
        self.added += 1;
        self.documents.add(sorted, &request.context)
    }

    fn end_input(&mut self, cx: &mut ShardContext) -> Result<()> {
        for sorted in self.per_value.take().into_iter().flat_map(|per_value| per_value.best.into_values()) {
            self.add(sorted, &cx.request)?;
        }
        if !self.options.keeps_view {
            cx.finish_reading();
        }
        Ok(())
    }
}

/// The next documents of a finished sort.
pub(super) fn drain(
    documents: &mut ExternalSort<Sorted>,
    cx: &mut ShardContext,
    wanted: usize,
) -> Result<(Batch, Flow)> {
    cx.keys.clear();
    let mut batch = Batch::default();
    while cx.has_room(&batch, wanted) && cx.within_steps(cx.eval().step(SORT_STEPS))?.is_some() {
        let Some(Sorted { rank, document }) = documents.next_item()? else {
            return Ok((batch, Flow::Done));
        };
        cx.keys.push(RowKeys { document: &rank.document_key, sort: &rank.sort_key, ..RowKeys::default() });
        batch.push(Row::Raw(document));
    }
    Ok((batch, Flow::More))
}

impl Operator<ShardContext> for Sort {
    fn next<'a>(&'a mut self, cx: &'a mut ShardContext, wanted: usize) -> NextBatch<'a, ShardContext> {
        Box::pin(async move {
            while !self.input.is_done() {
                if cx.is_spent() {
                    return Ok((Batch::default(), Flow::More));
                }
                let batch = self.input.next(cx, self.rows_wanted()).await?;
                self.push(batch, cx)?;
                if self.input.is_done() {
                    self.end_input(cx)?;
                }
            }
            self.is_finished = self.is_finished || self.documents.finish(cx.eval())? == Flow::Done;
            Ok(if self.is_finished {
                drain(&mut self.documents, cx, wanted)?
            } else {
                (Batch::default(), Flow::More)
            })
        })
    }

    fn suspend(&mut self) {
        self.input.suspend();
    }
}

/// Fetches the documents of rows that have only their keys (late materialization).
pub(super) struct Fetch {
    input: Input<ShardContext>,
    ranks: KeyedRows,
    cursor: LazyCursor,
}

impl Fetch {
    pub(super) fn tree(input: Tree<ShardContext>) -> Tree<ShardContext> {
        Box::new(Fetch {
            input: Input::new(input),
            ranks: KeyedRows::default(),
            cursor: LazyCursor::default(),
        })
    }
}

impl Operator<ShardContext> for Fetch {
    fn next<'a>(&'a mut self, cx: &'a mut ShardContext, wanted: usize) -> NextBatch<'a, ShardContext> {
        Box::pin(async move {
            self.ranks.refill(&mut self.input, cx, wanted).await?;
            let mut batch = Batch::default();
            while let Some((_, keys)) = self.ranks.peek().filter(|_| cx.has_room(&batch, wanted)) {
                // In a newer view, the document may be gone or may no longer match.
                if let Some(document) = self.cursor.document(keys.document, cx)? {
                    let Some(matches) = cx.is_wanted(&document, false)? else { break };
                    if matches {
                        cx.keys.push(keys);
                        batch.push(Row::Raw(document));
                    }
                }
                cx.counters.docs_examined += 1;
                self.ranks.pop();
                self.cursor.fetch_ahead(self.ranks.document_keys(), cx);
            }
            Ok((batch, Flow::done_if(self.input.is_done() && self.ranks.is_empty())))
        })
    }

    fn suspend(&mut self) {
        self.cursor.close();
        self.input.suspend();
    }
}

impl PerValue {
    /// Keeps a document if it is the best of its value so far. Returns it if it must be sorted like any other: if the path has
    /// an array, or if there is no room for it.
    fn offer(&mut self, mut sorted: Sorted, collation: &Collation) -> Result<Option<Sorted>> {
        let mut value = Value::Document(sorted.document.as_doc());
        for part in self.path.parts() {
            value = match value {
                Value::Document(document) => document.get(&part.name).unwrap_or(Value::Null),
                Value::Array(_) => return Ok(Some(sorted)),
                _ => Value::Null,
            };
        }
        self.value.clear();
        collation.encode(&value, &mut self.value);
        let (used, bytes) = (self.memory.used(), sorted.memory_bytes() + self.value.len());
        match self.best.get_mut(&self.value) {
            Some(best) if (sorted.rank > best.rank) != self.wants_last => {}
            // A lack of memory is left to the sort, which spills or reports it.
            _ if used + bytes > PER_VALUE_BYTES_MAX
                || self.memory.set_spillable(used + bytes) != Ok(true) =>
            {
                return Ok(Some(sorted));
            }
            Some(best) => {
                self.memory.set(used + sorted.memory_bytes() - best.memory_bytes())?;
                sorted.unshare();
                *best = sorted;
            }
            None => {
                sorted.unshare();
                self.best.insert(self.value.clone(), sorted);
            }
        }
        Ok(None)
    }
}

impl SortItem for Sorted {
    fn memory_bytes(&self) -> usize {
        let keys = self.rank.sort_key.len() + self.rank.document_key.len();
        keys + self.document.bytes().len() + size_of::<Sorted>()
    }

    fn unshare(&mut self) {
        self.document.unshare();
    }

    fn write(&self, record: &mut Vec<u8>) -> Result<()> {
        write_part(&self.rank.sort_key, record);
        write_part(&self.rank.document_key, record);
        record.extend_from_slice(self.document.bytes());
        Ok(())
    }

    fn read(record: &[u8]) -> Option<Sorted> {
        let (sort_key, rest) = read_part(record)?;
        let (document_key, document) = read_part(rest)?;
        let copy = Bytes::copy_from_slice;
        let rank = Rank { sort_key: copy(sort_key), document_key: copy(document_key) };
        Some(Sorted { rank, document: DocBuf::from_validated(copy(document)) })
    }
}

impl PartialEq for Sorted {
    fn eq(&self, other: &Sorted) -> bool {
        self.rank == other.rank
    }
}

impl Eq for Sorted {}

impl PartialOrd for Sorted {
    fn partial_cmp(&self, other: &Sorted) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Sorted {
    fn cmp(&self, other: &Sorted) -> std::cmp::Ordering {
        self.rank.cmp(&other.rank)
    }
}
