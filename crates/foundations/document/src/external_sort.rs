//! Sorts more items than fit into memory: for the sorts of `query`, and for the blocking stages of pipelines.
//!
//! When the items in memory exceed the limit or the budget, they are written to a temporary file in their order: a *run*. At the
//! end, the runs are merged. That takes a buffer and an item of each. If the budget lacks the memory for all of them, some are
//! first merged into longer runs.
//!
//! Invariants: with a limit, only that many items are held. The order of items must be total: no two of them are equal.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use base::{Code, Error, Reservation, Result, SpillFile, limits, spill};

use crate::batch::{Batch, Flow};
use crate::context::EvalContext;

/// An item that can be written to a file.
pub trait SortItem: Ord + Sized {
    /// The memory that the item takes, in bytes.
    fn memory_bytes(&self) -> usize;

    /// Copies what the item shares with others, so that it keeps no more memory than it counts.
    fn unshare(&mut self);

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
    /// Without a limit: the items as they have arrived.
    arrived: VecDeque<T>,
    /// Whether that is their order, so that nothing has to be sorted.
    is_ascending: bool,
    /// With a limit: the least items. The greatest of them is on top.
    heap: BinaryHeap<T>,
    memory_bytes: usize,
    /// The memory of the items, or that of the merge, in the node's budget.
    reserved: Option<Reservation>,
    /// The runs that are not being merged, oldest first.
    runs: VecDeque<SortedRun>,
    merge: Merge<T>,
    /// The result of the merge, unless that is the last one.
    longer_run: Option<SortedRun>,
    returned: u64,
}

/// A file of items in their order.
struct SortedRun {
    file: Box<dyn SpillFile>,
    /// The memory of its largest item.
    item_bytes_max: usize,
}

/// Returns the items of some runs, or those in memory, in their order.
struct Merge<T> {
    /// `None` after the last item, which frees the disk space.
    files: Vec<Option<Box<dyn SpillFile>>>,
    /// The next item of each file, or all items. With a heap, the cost of sorting is spread over the items that are returned.
    heads: BinaryHeap<Reverse<Head<T>>>,
}

/// An item, and the file that has the next one.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Head<T> {
    item: T,
    file: Option<usize>,
}

impl<T: SortItem> ExternalSort<T> {
    /// Without a limit, all items are returned. `command` is a part of error messages.
    pub fn new(command: &'static str, limit: Option<u64>) -> ExternalSort<T> {
        ExternalSort {
            command,
            limit,
            arrived: VecDeque::new(),
            is_ascending: true,
            heap: BinaryHeap::new(),
            memory_bytes: 0,
            reserved: None,
            runs: VecDeque::new(),
            merge: Merge::of_items(Vec::new()),
            longer_run: None,
            returned: 0,
        }
    }

    /// Adds an item. Fails with code 292 if the items exceed the memory limit and the context has no spill area.
    pub fn add(&mut self, mut item: T, cx: &EvalContext) -> Result<()> {
        if self.limit.is_some_and(|limit| self.heap.len() as u64 >= limit) {
            if self.heap.peek().is_none_or(|greatest| *greatest <= item) {
                return Ok(());
            }
            let greatest = self.heap.pop().map_or(0, |greatest| greatest.memory_bytes());
            self.memory_bytes = self.memory_bytes.saturating_sub(greatest);
        }
        if self.heap.len() + self.arrived.len() >= Batch::ROWS_MAX {
            item.unshare();
        }
        self.memory_bytes += item.memory_bytes();
        if self.limit.is_some() {
            self.heap.push(item);
        } else {
            self.is_ascending = self.is_ascending && self.arrived.back().is_none_or(|last| *last <= item);
            self.arrived.push_back(item);
        }
        match cx.reserve_spillable(&mut self.reserved, self.memory_bytes)? {
            true => Ok(()),
            false => self.spill(cx),
        }
    }

    /// The items in memory, in no order.
    fn take_items(&mut self) -> Vec<T> {
        match self.limit {
            Some(_) => std::mem::take(&mut self.heap).into_vec(),
            None => std::mem::take(&mut self.arrived).into(),
        }
    }

    /// The greatest item that will be returned, if there are already as many as the limit. No item above it will be
    /// returned.
    pub fn last_kept(&self) -> Option<&T> {
        self.heap.peek().filter(|_| self.limit.is_some_and(|limit| self.heap.len() as u64 >= limit))
    }

    /// Writes the items in memory to a run.
    pub fn spill(&mut self, cx: &EvalContext) -> Result<()> {
        if self.heap.is_empty() && self.arrived.is_empty() {
            return Ok(());
        }
        let (mut run, mut record) = (self.new_run(cx)?, Vec::new());
        let mut items = self.take_items();
        items.sort_unstable();
        for item in items {
            // Only check for a cancellation: a sort cannot pause here at a limit of its steps.
            cx.steps.check()?;
            run.append(&item, &mut record)?;
        }
        run.file.finish()?;
        self.runs.push_back(run);
        self.memory_bytes = 0;
        cx.reserve(&mut self.reserved, 0)
    }

    fn new_run(&self, cx: &EvalContext) -> Result<SortedRun> {
        let Some(area) = cx.spill else {
            let message = format!(
                "{} :: caused by :: Sort exceeded memory limit of {} bytes, but did not opt in to external sorting.",
                self.command,
                limits::SORT_MEMORY_BYTES_MAX
            );
            return Err(Error::new(Code::QUERY_EXCEEDED_MEMORY_LIMIT, message));
        };
        Ok(SortedRun { file: area.create()?, item_bytes_max: 0 })
    }

    /// Ends the input, and does a bounded part of the merges before the last one. Must be called until it returns
    /// [`Flow::Done`], and then no more. [`ExternalSort::next_item`] follows.
    pub fn finish(&mut self, cx: &EvalContext) -> Result<Flow> {
        if let Some(run) = self.longer_run.take() {
            return self.continue_run(run, cx).map(|()| Flow::More);
        }
        if self.runs.is_empty() {
            if self.limit.is_some() || !self.is_ascending {
                self.merge = Merge::of_items(self.take_items());
            }
            return Ok(Flow::Done);
        }
        self.spill(cx)?;
        let (fan_in, runs) = (self.reserve_merge(cx)?, self.runs.len());
        if fan_in < runs {
            self.longer_run = Some(self.new_run(cx)?);
        }
        // An earlier merge takes only as many runs as it must for the rest to fit into the last one.
        let merged = if fan_in < runs { fan_in.min(runs - fan_in + 1) } else { runs };
        self.merge = Merge::of_runs(self.runs.drain(..merged))?;
        Ok(Flow::done_if(self.runs.is_empty()))
    }

    /// Reserves the memory for merging the oldest runs, at least two. Returns their number.
    fn reserve_merge(&mut self, cx: &EvalContext) -> Result<usize> {
        let mut bytes = 0;
        for (position, run) in self.runs.iter().enumerate() {
            bytes += spill::BUFFER_BYTES + run.item_bytes_max;
            if position < 2 {
                cx.reserve(&mut self.reserved, bytes)?;
            } else if !cx.reserve_spillable(&mut self.reserved, bytes)? {
                return Ok(position);
            }
        }
        Ok(self.runs.len())
    }

    /// Moves a batch of items from the merge to its result.
    fn continue_run(&mut self, mut run: SortedRun, cx: &EvalContext) -> Result<()> {
        cx.steps.check()?;
        let (mut record, mut bytes) = (Vec::new(), 0);
        while bytes < Batch::BYTES_MAX {
            let Some(item) = self.merge.next_item()? else {
                run.file.finish()?;
                self.runs.push_back(run);
                return Ok(());
            };
            run.append(&item, &mut record)?;
            bytes += record.len();
        }
        self.longer_run = Some(run);
        Ok(())
    }

    /// The next item.
    pub fn next_item(&mut self) -> Result<Option<T>> {
        if let Some(item) = self.arrived.pop_front() {
            return Ok(Some(item));
        }
        let is_over = self.limit.is_some_and(|limit| self.returned >= limit);
        let next = if is_over { None } else { self.merge.next_item()? };
        match next {
            Some(_) => self.returned += 1,
            None => (self.merge, self.reserved) = (Merge::of_items(Vec::new()), None),
        }
        Ok(next)
    }
}

impl SortedRun {
    /// `record` is a buffer.
    fn append(&mut self, item: &impl SortItem, record: &mut Vec<u8>) -> Result<()> {
        record.clear();
        item.write(record)?;
        self.item_bytes_max = self.item_bytes_max.max(size_of_val(item) + record.len());
        self.file.append(record)
    }
}

impl<T: SortItem> Merge<T> {
    fn of_items(items: Vec<T>) -> Merge<T> {
        let heads = items.into_iter().map(|item| Reverse(Head { item, file: None })).collect();
        Merge { files: Vec::new(), heads }
    }

    fn of_runs(runs: impl Iterator<Item = SortedRun>) -> Result<Merge<T>> {
        let mut merge = Merge { files: runs.map(|run| Some(run.file)).collect(), heads: BinaryHeap::new() };
        (0..merge.files.len()).try_for_each(|file| merge.refill(file))?;
        Ok(merge)
    }

    #[inline]
    fn next_item(&mut self) -> Result<Option<T>> {
        let Some(Reverse(head)) = self.heads.pop() else { return Ok(None) };
        head.file.map_or(Ok(()), |file| self.refill(file))?;
        Ok(Some(head.item))
    }

    /// Reads the next item of a file.
    fn refill(&mut self, index: usize) -> Result<()> {
        let Some(slot) = self.files.get_mut(index) else { return Ok(()) };
        let Some(record) = slot.as_mut().map_or(Ok(None), |file| file.next_record())? else {
            *slot = None;
            return Ok(());
        };
        let item = T::read(&record).ok_or_else(|| {
            Error::new(Code::INTERNAL_ERROR, "A sorted item that was written to disk does not decode")
        })?;
        self.heads.push(Reverse(Head { item, file: Some(index) }));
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
