//! Sorts more pairs of bytes than fit into memory, by their keys.
//!
//! All sorted runs are in one temporary file (`spill`), so their number is not limited by that of open files.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::spill::{RunReader, SpillFile};
use crate::{Error, Result, Surroundings};

pub(super) type Pair = (Vec<u8>, Vec<u8>);

/// Takes pairs.
pub(super) struct Sorter {
    folder: PathBuf,
    surroundings: Arc<dyn Surroundings>,
    bytes_max: usize,
    bytes: Vec<u8>,
    /// Where each pair begins in `bytes`, where its value does, and where it ends.
    places: Vec<[usize; 3]>,
    file: Option<Arc<SpillFile>>,
    /// Where each run ends in the file.
    ends: Vec<u64>,
}

/// Returns them in order.
pub(super) struct Sorted {
    sorter: Sorter,
    runs: Vec<RunReader>,
    /// The next key of each run. The one in memory has the last number. Values may be large, and are read when they are due.
    heads: BinaryHeap<Reverse<(Vec<u8>, usize)>>,
}

impl Sorter {
    pub(super) fn new(folder: &Path, surroundings: Arc<dyn Surroundings>, bytes_max: usize) -> Sorter {
        Sorter {
            folder: folder.to_owned(),
            surroundings,
            bytes_max,
            bytes: Vec::new(),
            places: Vec::new(),
            file: None,
            ends: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, key: &[u8], value: &[&[u8]]) -> Result<()> {
        let size = key.len() + value.iter().map(|part| part.len()).sum::<usize>();
        if self.bytes.len() + size + size_of_val(self.places.as_slice()) > self.bytes_max
            && !self.places.is_empty()
        {
            self.spill().map_err(|error| self.failed(&error))?;
        }
        let start = self.bytes.len();
        self.bytes.extend_from_slice(key);
        value.iter().for_each(|part| self.bytes.extend_from_slice(part));
        self.places.push([start, start + key.len(), self.bytes.len()]);
        Ok(())
    }

    /// The smallest key comes last.
    fn sort(&mut self) {
        self.places.sort_unstable_by_key(|[start, middle, _]| Reverse(&self.bytes[*start..*middle]));
    }

    fn spill(&mut self) -> io::Result<()> {
        self.sort();
        let file = match &self.file {
            Some(file) => file,
            None => self.file.insert(Arc::new(SpillFile::create(&self.folder, &*self.surroundings)?)),
        };
        let mut out = file.append()?;
        for [start, middle, stop] in self.places.drain(..).rev() {
            for part in [&self.bytes[start..middle], &self.bytes[middle..stop]] {
                out.write_all(&u32::try_from(part.len()).map_err(io::Error::other)?.to_le_bytes())?;
                out.write_all(part)?;
            }
        }
        self.bytes.clear();
        self.ends.push(out.finish()?);
        Ok(())
    }

    fn failed(&self, error: &io::Error) -> Error {
        Error::Storage(format!(
            "a temporary file in {} has failed: {error}. --temp-dir chooses another place",
            self.folder.display()
        ))
    }

    pub(super) fn finish(mut self) -> Result<Sorted> {
        self.sort();
        let ranges = [0].iter().chain(&self.ends).zip(&self.ends).map(|(start, end)| *start..*end);
        let run = |run| Some(RunReader::new(self.file.clone()?, run));
        let runs: Vec<_> = ranges.filter_map(run).collect();
        let mut sorted = Sorted { sorter: self, runs, heads: BinaryHeap::new() };
        (0..=sorted.runs.len()).try_for_each(|run| sorted.refill(run))?;
        Ok(sorted)
    }
}

impl Sorted {
    /// The next key.
    pub(super) fn peek(&self) -> Option<&[u8]> {
        self.heads.peek().map(|Reverse((key, _))| key.as_slice())
    }

    pub(super) fn next(&mut self) -> Result<Option<Pair>> {
        let Some(Reverse((key, number))) = self.heads.pop() else { return Ok(None) };
        let value = match self.runs.get_mut(number) {
            None => self
                .sorter
                .places
                .pop()
                .map(|[_, middle, end]| self.sorter.bytes[middle..end].to_vec())
                .unwrap_or_default(),
            Some(run) => read_part(run).map_err(|error| self.sorter.failed(&error))?,
        };
        self.refill(number).map(|()| Some((key, value)))
    }

    fn refill(&mut self, number: usize) -> Result<()> {
        let key = match self.runs.get_mut(number) {
            None => self
                .sorter
                .places
                .last()
                .map(|[start, middle, _]| self.sorter.bytes[*start..*middle].to_vec()),
            Some(run) if run.is_at_end() => None,
            Some(run) => Some(read_part(run).map_err(|error| self.sorter.failed(&error))?),
        };
        self.heads.extend(key.map(|key| Reverse((key, number))));
        Ok(())
    }
}

fn read_part(run: &mut RunReader) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    run.read_exact(&mut length)?;
    let mut part = vec![0; u32::from_le_bytes(length) as usize];
    run.read_exact(&mut part).map(|()| part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_come_back_in_order_however_many_runs_they_take() {
        let pair = |number: usize| {
            ((number * 7_919 % 3_001).to_be_bytes().to_vec(), vec![number as u8; number % 50 * number % 900])
        };
        for bytes_max in [1, 100_000, usize::MAX] {
            let (mut sorter, mut pairs) = (
                Sorter::new(&std::env::temp_dir(), Arc::new(crate::Machine), bytes_max),
                Vec::from_iter((0..3_000).map(pair)),
            );
            pairs.iter().try_for_each(|(key, value)| sorter.add(key, &[value])).expect("there is space");
            let mut sorted = sorter.finish().expect("readable runs");
            pairs.sort();
            assert!(std::iter::from_fn(|| sorted.next().expect("readable runs")).eq(pairs), "{bytes_max}");
        }
    }
}
