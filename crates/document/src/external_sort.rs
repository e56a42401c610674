//! Sorts more items than fit into memory: for the sorts of `query`, and for the blocking stages of pipelines.
//!
//! When the items in memory exceed the limit, they are written to a temporary file in their order. At the end, the files
//! are merged with the items that are still in memory.
//!
//! Invariants: with a limit, only that many items are held. The order of items must be total: no two of them are equal.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use base::{Code, Error, Reservation, Result, SpillFile, limits};

use crate::context::EvalContext;

/// An item that can be written to a file.
pub trait SortItem: Ord + Sized {
    /// The memory that the item takes, in bytes.
    fn memory_bytes(&self) -> usize;

    /// Appends the item to an empty record.
    fn write(&self, record: &mut Vec<u8>) -> Result<()>;

    /// Decodes a record. `None` if it is not valid.
    fn read(record: &[u8]) -> Option<Self>;
}

/// Takes items, and returns them in ascending order.
pub struct ExternalSort<T> {
    /// The command that sorts, for the error when it needs too much memory.
    command: &'static str,
    /// The number of items that are returned at most.
    limit: Option<u64>,
    /// Without a limit: all items, as long as they arrive in order. That is the worst case of a heap.
    ascending: VecDeque<T>,
    /// The greatest item is on top.
    heap: BinaryHeap<T>,
    memory_bytes: usize,
    /// The memory of the items in the node's budget.
    reserved: Option<Reservation>,
    files: Vec<Box<dyn SpillFile>>,
    /// The remaining items in memory, and the next item of each file. With a heap, the cost of sorting is spread over the
    /// items that are returned.
    sorted: BinaryHeap<Reverse<Sorted<T>>>,
    returned: u64,
}

/// An item, and the file that has the next one.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Sorted<T> {
    item: T,
    file: Option<usize>,
}

impl<T: SortItem> ExternalSort<T> {
    /// Without a limit, all items are returned. `command` is a part of error messages.
    pub fn new(command: &'static str, limit: Option<u64>) -> ExternalSort<T> {
        ExternalSort {
            command,
            limit,
            ascending: VecDeque::new(),
            heap: BinaryHeap::new(),
            memory_bytes: 0,
            reserved: None,
            files: Vec::new(),
            sorted: BinaryHeap::new(),
            returned: 0,
        }
    }

    /// Adds an item. Fails with code 292 if the items exceed the memory limit and the context has no spill area.
    pub fn add(&mut self, item: T, cx: &EvalContext) -> Result<()> {
        if self.limit.is_some_and(|limit| self.heap.len() as u64 >= limit) {
            if self.heap.peek().is_none_or(|greatest| *greatest <= item) {
                return Ok(());
            }
            let greatest = self.heap.pop().map_or(0, |greatest| greatest.memory_bytes());
            self.memory_bytes = self.memory_bytes.saturating_sub(greatest);
        }
        self.memory_bytes += item.memory_bytes();
        let has_only_ascending = self.limit.is_none() && self.heap.is_empty() && self.files.is_empty();
        if has_only_ascending && self.ascending.back().is_none_or(|last| *last <= item) {
            self.ascending.push_back(item);
        } else {
            self.use_heap();
            self.heap.push(item);
        }
        if self.memory_bytes > limits::SORT_MEMORY_BYTES_MAX {
            return self.spill(cx);
        }
        cx.reserve(&mut self.reserved, self.memory_bytes)
    }

    fn use_heap(&mut self) {
        if !self.ascending.is_empty() {
            self.heap = Vec::from(std::mem::take(&mut self.ascending)).into();
        }
    }

    /// The greatest item that will be returned, if there are already as many as the limit. No item above it will be
    /// returned.
    pub fn last_kept(&self) -> Option<&T> {
        self.heap.peek().filter(|_| self.limit.is_some_and(|limit| self.heap.len() as u64 >= limit))
    }

    /// Writes the items in memory to a file.
    pub fn spill(&mut self, cx: &EvalContext) -> Result<()> {
        let Some(area) = cx.spill else {
            let message = format!(
                "{} :: caused by :: Sort exceeded memory limit of {} bytes, but did not opt in to external sorting.",
                self.command,
                limits::SORT_MEMORY_BYTES_MAX
            );
            return Err(Error::new(Code::QUERY_EXCEEDED_MEMORY_LIMIT, message));
        };
        let (mut file, mut record) = (area.create()?, Vec::new());
        self.use_heap();
        for item in std::mem::take(&mut self.heap).into_sorted_vec() {
            record.clear();
            item.write(&mut record)?;
            // Only check for a cancellation: a sort cannot pause here at a limit of its steps.
            cx.steps.check()?;
            file.append(&record)?;
        }
        self.files.push(file);
        self.memory_bytes = 0;
        cx.reserve(&mut self.reserved, 0)
    }

    /// Ends the input. Must be called once, before [`ExternalSort::next_item`].
    pub fn finish(&mut self) -> Result<()> {
        let items = std::mem::take(&mut self.heap).into_iter();
        self.sorted = items.map(|item| Reverse(Sorted { item, file: None })).collect();
        (0..self.files.len()).try_for_each(|file| self.refill(file))
    }

    /// The next item.
    pub fn next_item(&mut self) -> Result<Option<T>> {
        if let Some(item) = self.ascending.pop_front() {
            return Ok(Some(item));
        }
        let is_over = self.limit.is_some_and(|limit| self.returned >= limit);
        let Some(Reverse(next)) = self.sorted.pop().filter(|_| !is_over) else {
            self.sorted.clear();
            self.files.clear();
            self.reserved = None;
            return Ok(None);
        };
        self.returned += 1;
        if let Some(file) = next.file {
            self.refill(file)?;
        }
        Ok(Some(next.item))
    }

    /// Reads the next item of a file.
    fn refill(&mut self, index: usize) -> Result<()> {
        let Some(file) = self.files.get_mut(index) else { return Ok(()) };
        if let Some(record) = file.next_record()? {
            let item = T::read(&record).ok_or_else(|| {
                Error::new(Code::INTERNAL_ERROR, "A sorted item that was written to disk does not decode")
            })?;
            self.sorted.push(Reverse(Sorted { item, file: Some(index) }));
        }
        Ok(())
    }
}

/// Appends bytes with their length, for [`read_part`].
pub fn write_part(part: &[u8], record: &mut Vec<u8>) {
    record.extend_from_slice(&(part.len() as u64).to_le_bytes());
    record.extend_from_slice(part);
}

/// Splits bytes from [`write_part`] off a record. `None` if it is too short.
pub fn read_part(record: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = record.split_first_chunk()?;
    rest.split_at_checked(usize::try_from(u64::from_le_bytes(*len)).ok()?)
}
