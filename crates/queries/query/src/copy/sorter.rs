//! An external merge sort of pairs by their keys, for everything of a target that does not arrive in order.
//!
//! Pairs collect in one buffer. A full buffer is sorted and becomes a compressed run in a temporary file. At the end, the runs are merged.
//!
//! Always holds: each key is returned once, and the memory does not grow with the number of pairs. Pairs that fit the buffer never
//! reach the disk.

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BinaryHeap, VecDeque};

use base::{Code, Error, Result, SpillArea, SpillFile};
use bytes::Bytes;
use lz4_flex::block::{compress_prepend_size, decompress_size_prepended};
use storage::KvBatch;
use storage::kv::KeyHead;

use super::packed::{self, PackedPairs};

/// A run consists of records of about this size, each with many pairs and compressed by itself.
const RECORD_BYTES: usize = 16 << 10;
/// The most runs in one merge. Each takes the memory of a record and of its file's buffer.
const RUNS_MAX: usize = 128;
/// The size of the pairs in one step of a merge.
const STEP_BYTES: usize = 256 << 10;

/// Where a sort keeps its pairs.
#[derive(Clone, Copy, Debug)]
pub struct SortSpace {
    /// The size of its buffer.
    pub memory_bytes: usize,
    /// The place for its runs. Without one, they stay in memory.
    pub spill: Option<&'static dyn SpillArea>,
}

/// Takes pairs in any order, and then returns them sorted.
pub(super) struct Sorter {
    space: SortSpace,
    buffer: Vec<u8>,
    /// For each pair in the buffer: the head of its key, and the offsets of its key, of its value and of its end.
    slots: Vec<(KeyHead, [u32; 3])>,
    runs: VecDeque<Box<dyn SpillFile>>,
    /// The running merge, with the run that it writes unless it is the last merge.
    merge: Option<(Merge, Option<RunWriter>)>,
    /// Numbers of pairs.
    added: usize,
    returned: usize,
}

impl Sorter {
    pub(super) fn new(space: SortSpace) -> Sorter {
        Sorter {
            space,
            buffer: Vec::new(),
            slots: Vec::new(),
            runs: VecDeque::new(),
            merge: None,
            added: 0,
            returned: 0,
        }
    }

    /// Changes the size of the buffer, from the next pair on.
    pub(super) fn set_memory(&mut self, bytes: usize) {
        self.space.memory_bytes = bytes;
    }

    /// Adds a pair. Fails with `OutOfDiskSpace` (14031) if the temporary files have no room.
    pub(super) fn push(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self.added += 1;
        let start = self.buffer.len();
        self.buffer.extend_from_slice(key);
        self.buffer.extend_from_slice(value);
        self.slots.push((
            KeyHead::of(key),
            [start, start + key.len(), self.buffer.len()].map(|offset| offset as u32),
        ));
        if self.buffer.len() + size_of_val(&self.slots[..]) >= self.space.memory_bytes {
            self.end_run(self.space.spill)?;
        }
        Ok(())
    }

    fn end_run(&mut self, spill: Option<&dyn SpillArea>) -> Result<()> {
        let part = |from: u32, to: u32| &self.buffer[from as usize..to as usize];
        self.slots.sort_unstable_by(|(head, a), (other, b)| {
            head.cmp(other).then_with(|| part(a[0], a[1]).cmp(part(b[0], b[1])))
        });
        let mut run = RunWriter::new(spill)?;
        for (_, [key, value, end]) in std::mem::take(&mut self.slots) {
            run.push(part(key, value), part(value, end))?;
        }
        // The next run may have less memory.
        self.buffer = Vec::new();
        self.runs.push_back(run.finish()?);
        Ok(())
    }

    /// Does one step of the merge, after the last pair was added. Returns the next pairs, of which there are none while too many runs
    /// are left. `None` at the end.
    pub(super) fn step(&mut self) -> Result<Option<KvBatch>> {
        let (mut merge, longer) = self.merge.take().map_or_else(|| self.begin_merge(), Ok)?;
        let pairs = merge.take(STEP_BYTES)?;
        let Some(mut longer) = longer else {
            self.merge = Some((merge, None));
            self.returned += pairs.ops.len();
            return Ok((!pairs.is_empty()).then_some(pairs));
        };
        for op in &pairs.ops {
            longer.push(op.key(), op.value().expect("a merge returns only values"))?;
        }
        match pairs.is_empty() {
            true => self.runs.push_back(longer.finish()?),
            false => self.merge = Some((merge, Some(longer))),
        }
        Ok(Some(KvBatch::default()))
    }

    /// The part of its pairs that it has returned.
    pub(super) fn part_returned(&self) -> f64 {
        self.returned as f64 / self.added.max(1) as f64
    }

    fn begin_merge(&mut self) -> Result<(Merge, Option<RunWriter>)> {
        if !self.slots.is_empty() {
            self.end_run(None)?;
        }
        let (count, longer) = match self.runs.len().saturating_sub(RUNS_MAX) {
            0 => (self.runs.len(), None),
            surplus => (RUNS_MAX.min(surplus + 1), Some(RunWriter::new(self.space.spill)?)),
        };
        Ok((Merge::new(self.runs.drain(..count))?, longer))
    }
}

/// A run in memory.
#[derive(Default)]
struct Records(VecDeque<Vec<u8>>);

impl SpillFile for Records {
    fn append(&mut self, record: &[u8]) -> Result<()> {
        self.0.push_back(record.to_vec());
        Ok(())
    }

    fn finish(&mut self) -> Result<()> {
        Ok(())
    }

    fn next_record(&mut self) -> Result<Option<Vec<u8>>> {
        Ok(self.0.pop_front())
    }
}

struct RunWriter {
    file: Box<dyn SpillFile>,
    record: Vec<u8>,
}

impl RunWriter {
    fn new(spill: Option<&dyn SpillArea>) -> Result<RunWriter> {
        let file: Box<dyn SpillFile> = match spill {
            Some(spill) => spill.create()?,
            None => Box::<Records>::default(),
        };
        Ok(RunWriter { file, record: Vec::new() })
    }

    fn push(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        if self.record.len() >= RECORD_BYTES {
            self.file.append(&compress_prepend_size(&self.record))?;
            self.record.clear();
        }
        packed::push(&mut self.record, key, value);
        Ok(())
    }

    /// The run must have a pair.
    fn finish(mut self) -> Result<Box<dyn SpillFile>> {
        self.file.append(&compress_prepend_size(&self.record))?;
        self.file.finish()?;
        Ok(self.file)
    }
}

/// The next pair of a run. The order of the fields is that of the merge.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Next {
    head: KeyHead,
    key: Bytes,
    run: usize,
    value: Bytes,
}

struct RunReader {
    file: Box<dyn SpillFile>,
    /// What is left of the current record.
    rest: PackedPairs,
}

impl RunReader {
    fn read(&mut self, run: usize) -> Result<Option<Next>> {
        let damaged = || Error::new(Code::INTERNAL_ERROR, "a temporary file of a reshard is damaged");
        if self.rest.size_bytes() == 0 {
            let Some(record) = self.file.next_record()? else { return Ok(None) };
            // The file has checked the record against its checksum.
            self.rest.0 = decompress_size_prepended(&record).map_err(|_| damaged())?.into();
        }
        let (key, value) = self.rest.pop().ok_or_else(damaged)?;
        Ok(Some(Next { head: KeyHead::of(&key), key, run, value }))
    }
}

struct Merge {
    runs: Vec<RunReader>,
    heap: BinaryHeap<Reverse<Next>>,
}

impl Merge {
    fn new(files: impl Iterator<Item = Box<dyn SpillFile>>) -> Result<Merge> {
        let mut runs = Vec::from_iter(files.map(|file| RunReader { file, rest: PackedPairs::default() }));
        let mut heap = BinaryHeap::new();
        for (run, reader) in runs.iter_mut().enumerate() {
            heap.extend(reader.read(run)?.map(Reverse));
        }
        Ok(Merge { runs, heap })
    }

    /// The next pairs, with about so many bytes. Empty at the end.
    fn take(&mut self, bytes_wanted: usize) -> Result<KvBatch> {
        let (mut pairs, mut bytes) = (KvBatch::default(), 0);
        while bytes < bytes_wanted
            && let Some(Next { head, key, value, .. }) = self.pop()?
        {
            if self.heap.peek().is_none_or(|Reverse(next)| next.head != head || next.key != key) {
                bytes += key.len() + value.len();
                pairs.put(key, value);
            }
        }
        Ok(pairs)
    }

    fn pop(&mut self) -> Result<Option<Next>> {
        let Some(mut least) = self.heap.peek_mut() else { return Ok(None) };
        let run = least.0.run;
        Ok(Some(match self.runs[run].read(run)? {
            Some(next) => std::mem::replace(&mut least.0, next),
            None => PeekMut::pop(least).0,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_is_returned_once_and_in_order_from_any_number_of_runs() {
        let pair =
            |number: u32| (format!("a head that all keys share {number:05}"), number.to_string().repeat(40));
        let mut expected = KvBatch::default();
        (0..2_003).map(pair).for_each(|(key, value)| expected.put(key, value));
        for memory_bytes in [1, 5_000, 100_000, 10_000_000] {
            let (mut sorter, mut returned) =
                (Sorter::new(SortSpace { memory_bytes, spill: None }), KvBatch::default());
            for (key, value) in (0..3_000).map(|at| pair(at * 911 % 2_003)) {
                sorter.push(key.as_bytes(), value.as_bytes()).expect("in memory");
                assert!(sorter.buffer.len() < memory_bytes);
            }
            while let Some(pairs) = sorter.step().expect("in memory") {
                assert!(sorter.merge.iter().all(|(merge, _)| merge.runs.len() <= RUNS_MAX));
                returned.append(pairs);
            }
            assert!(returned == expected, "with {memory_bytes} bytes");
        }
    }

    #[test]
    fn a_sort_that_must_share_its_memory_frees_it_and_compresses_the_run() {
        let mut sorter = Sorter::new(SortSpace { memory_bytes: 1 << 20, spill: None });
        for number in 0..2_000 {
            sorter
                .push(format!("a head that all keys share {number:05}").as_bytes(), b"value")
                .expect("in memory");
        }
        let plain_bytes = sorter.buffer.len();
        sorter.set_memory(1_000);
        sorter.push(b"last", b"").expect("in memory");
        assert!(sorter.buffer.capacity() + sorter.slots.capacity() < 1_000);
        let records = std::iter::from_fn(|| sorter.runs[0].next_record().expect("in memory"));
        assert!(records.map(|record| record.len()).sum::<usize>() < plain_bytes / 2);
    }
}
