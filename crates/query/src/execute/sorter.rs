//! A blocking sort. If the read has a limit, only the documents within this limit are kept. If they exceed the memory
//! limit, they are written to temporary files.
//!
//! The executor uses it if no index provides the order. Always holds: documents with equal sort keys are returned in
//! the order of their own keys, on every replica and with every plan. Another executor can therefore continue after the
//! last returned document.

use std::collections::HashMap;
use std::sync::Arc;

use base::{Reservation, Result};
use bytes::Bytes;
use document::external_sort::{ExternalSort, SortItem, read_part, write_part};
use document::path::Path;
use document::sort::SortSpec;
use document::{Collation, DocBuf, EvalContext, Value};

use super::Located;
use crate::demand::Demand;
use crate::encoding::IndexEntry;
use crate::plan::{Access, EntryOrder, IndexAccess};
use crate::position::Rank;
use crate::read::ReadRequest;

/// The memory for the best document of each value. The documents of further values are all sorted.
const PER_VALUE_BYTES_MAX: usize = 32 << 20;

/// A sort in progress.
pub(super) struct Sorter {
    spec: Arc<SortSpec>,
    /// Documents up to this rank were already returned.
    after: Option<Rank>,
    documents: ExternalSort<Sorted>,
    /// For each branch of the access path that has the sort keys in its entries: its scan, and how it has them.
    orders: Vec<Option<(Arc<IndexAccess>, EntryOrder)>>,
    /// The sort key of the last document or entry.
    key: Vec<u8>,
    per_value: Option<PerValue>,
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
    pub(super) rank: Rank,
    /// Empty if it was ranked by its index entry, and is not fetched yet.
    pub(super) document: DocBuf,
}

/// What a sort does with a document.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It needs the document for its decision.
    Unknown,
    /// It has taken the document, or does not need it.
    Handled,
    /// It needs neither this document, nor any with a greater sort key.
    Beyond,
}

impl Sorter {
    /// `keep` is the number of documents that are needed.
    pub(super) fn new(spec: Arc<SortSpec>, keep: Option<u64>, after: Option<Rank>) -> Sorter {
        let documents = ExternalSort::new("Executor error during find command", keep);
        Sorter { spec, after, documents, orders: Vec::new(), key: Vec::new(), per_value: None }
    }

    /// The sort of a read with this access path.
    pub(super) fn of_read(
        spec: &Arc<SortSpec>,
        request: &ReadRequest,
        access: &Access,
        after: Option<Rank>,
    ) -> Sorter {
        let keep = request.limit.map(|limit| limit.saturating_add(request.skip));
        let order =
            |scan: &Arc<IndexAccess>| Some((Arc::clone(scan), scan.entry_order(spec, request.collation())?));
        // Without a limit, every document must be fetched anyway.
        let orders = access.scans().iter().filter(|_| keep.is_some()).map(order).collect();
        let per_value = match &request.demand {
            Demand::FirstOfEach(path) | Demand::LastOfEach(path) if keep.is_none() && request.skip == 0 => {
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
        Sorter { orders, per_value, ..Sorter::new(Arc::clone(spec), keep, after) }
    }

    /// An empty sort in the same order.
    pub(super) fn for_all(&self) -> Sorter {
        Sorter::new(Arc::clone(&self.spec), None, None)
    }

    /// The sort key of the last document that will be returned, if there are already enough.
    pub(super) fn last_key(&self) -> Option<&[u8]> {
        self.documents.last_kept().map(|last| &last.rank.sort_key[..])
    }

    /// Whether it ranks the documents of a scan with one branch by their entries.
    pub(super) fn ranks_entries(&self) -> bool {
        matches!(&self.orders[..], [Some(_)])
    }

    /// Ranks a document by its index entry. If it is known to match, adds its rank without the document.
    pub(super) fn push_entry(
        &mut self,
        branch: u16,
        entry: IndexEntry<'_>,
        matches: bool,
        cx: &EvalContext,
    ) -> Result<Verdict> {
        let order = self.orders.get(usize::from(branch)).and_then(Option::as_ref);
        if order.and_then(|(access, order)| order.sort_key(access, entry, &mut self.key)).is_none() {
            return Ok(Verdict::Unknown);
        }
        if self.is_beyond() {
            return Ok(Verdict::Beyond);
        }
        if !matches {
            return Ok(Verdict::Unknown);
        }
        let rank =
            Rank { sort_key: Bytes::copy_from_slice(&self.key), document_key: entry.document_key().into() };
        self.add(Sorted { rank, document: DocBuf::from_validated(Bytes::new()) }, cx)?;
        Ok(Verdict::Handled)
    }

    /// Adds a document.
    ///
    /// Fails with code 292 if the documents to keep exceed the memory limit and must not be written to
    /// temporary files.
    pub(super) fn push(&mut self, located: Located, request: &ReadRequest) -> Result<Verdict> {
        self.key = request.sort_key(&self.spec, located.document.as_doc())?;
        if self.is_beyond() {
            return Ok(Verdict::Beyond);
        }
        let rank = Rank { sort_key: std::mem::take(&mut self.key).into(), document_key: located.key };
        let sorted = Sorted { rank, document: located.document };
        let unplaced = match &mut self.per_value {
            Some(per_value) => per_value.offer(sorted, request.collation())?,
            None => Some(sorted),
        };
        if let Some(sorted) = unplaced {
            self.add(sorted, &request.context)?;
        }
        Ok(Verdict::Handled)
    }

    /// Adds a document whose rank is known. Fails like [`Sorter::push`].
    pub(super) fn add(&mut self, sorted: Sorted, cx: &EvalContext) -> Result<()> {
        match self.after.as_ref().is_some_and(|after| sorted.rank <= *after) {
            true => Ok(()),
            false => self.documents.add(sorted, cx),
        }
    }

    /// Ends the input. Returns the documents in their order.
    pub(super) fn finish(mut self, cx: &EvalContext) -> Result<ExternalSort<Sorted>> {
        for sorted in self.per_value.take().into_iter().flat_map(|per_value| per_value.best.into_values()) {
            self.add(sorted, cx)?;
        }
        self.documents.finish()?;
        Ok(self.documents)
    }

    fn is_beyond(&self) -> bool {
        self.last_key().is_some_and(|last| self.key[..] > *last)
    }
}

impl PerValue {
    /// Keeps a document if it is the best of its value so far. Returns it if it must be sorted like any other: if the path has
    /// an array, or if there is no room for it.
    fn offer(&mut self, sorted: Sorted, collation: &Collation) -> Result<Option<Sorted>> {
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
            _ if used + bytes > PER_VALUE_BYTES_MAX => return Ok(Some(sorted)),
            Some(best) => {
                self.memory.set(used + sorted.memory_bytes() - best.memory_bytes())?;
                *best = sorted;
            }
            None => {
                self.memory.grow(bytes)?;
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
