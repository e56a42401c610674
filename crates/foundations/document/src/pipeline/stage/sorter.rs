//! Sorts rows by encoded keys: for `$sort`, `$sample`, `$bucketAuto` and large groups.
//!
//! Invariant: the sort is stable.

use base::Result;

use crate::batch::{Flow, Row};
use crate::context::EvalContext;
use crate::external_sort::{ExternalSort, SortItem, read_part, write_part};

/// A row with its sort key.
struct Entry {
    /// The first bytes of the key. They decide most comparisons, without a miss of the CPU's cache.
    head: u128,
    key: Vec<u8>,
    arrival: u64,
    row: Row,
}

impl Entry {
    fn new(key: Vec<u8>, arrival: u64, row: Row) -> Entry {
        let head = u128::from_be_bytes(std::array::from_fn(|at| key.get(at).copied().unwrap_or(0)));
        Entry { head, key, arrival, row }
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Entry) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Entry {}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Entry) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Entry {
    fn cmp(&self, other: &Entry) -> std::cmp::Ordering {
        self.head
            .cmp(&other.head)
            .then_with(|| self.key.cmp(&other.key))
            .then(self.arrival.cmp(&other.arrival))
    }
}

impl SortItem for Entry {
    fn memory_bytes(&self) -> usize {
        size_of::<Entry>() + self.key.len() + self.row.memory_bytes()
    }

    fn unshare(&mut self) {
        self.row.unshare();
    }

    fn write(&self, record: &mut Vec<u8>) -> Result<()> {
        write_part(&self.key, record);
        record.extend_from_slice(&self.arrival.to_le_bytes());
        self.row.append_to(record)
    }

    fn read(record: &[u8]) -> Option<Entry> {
        let (key, rest) = read_part(record)?;
        let (arrival, row) = rest.split_first_chunk()?;
        Some(Entry::new(key.to_vec(), u64::from_le_bytes(*arrival), Row::from_record(row)))
    }
}

/// Takes rows, and returns them in the order of their keys.
pub(super) struct Sorter {
    entries: ExternalSort<Entry>,
    arrivals: u64,
}

impl Sorter {
    /// Without a limit, all rows are returned.
    pub(super) fn new(limit: Option<u64>) -> Sorter {
        Sorter { entries: ExternalSort::new("PlanExecutor error during aggregation", limit), arrivals: 0 }
    }

    /// Adds a row. Fails with code 292 if the rows exceed the memory limit and the context has no spill area.
    pub(super) fn add(&mut self, key: Vec<u8>, row: Row, cx: &EvalContext) -> Result<()> {
        let entry = Entry::new(key, self.arrivals, row);
        self.arrivals += 1;
        self.entries.add(entry, cx)
    }

    /// The key of the last row that will be returned, if there are already as many as the limit.
    pub(super) fn last_key(&self) -> Option<&[u8]> {
        self.entries.last_kept().map(|last| &last.key[..])
    }

    /// Writes the rows in memory to a file.
    pub(super) fn spill(&mut self, cx: &EvalContext) -> Result<()> {
        self.entries.spill(cx)
    }

    /// See [`ExternalSort::finish`].
    pub(super) fn finish(&mut self, cx: &EvalContext) -> Result<Flow> {
        self.entries.finish(cx)
    }

    /// The next row with its key.
    pub(super) fn next_row(&mut self) -> Result<Option<(Vec<u8>, Row)>> {
        Ok(self.entries.next_item()?.map(|entry| (entry.key, entry.row)))
    }
}
