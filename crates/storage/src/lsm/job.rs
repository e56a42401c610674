//! Flushes and compactions. Both are jobs: a sealed memtable, if there is one, and some neighbouring runs of a keyspace become
//! one run.
//!
//! Many jobs are done together. Their small results share files, and one commit of the manifest makes them all durable.
//! So a flush takes four fsyncs, however many keyspaces have changed a little.
//!
//! Invariants: a run belongs to at most one job. Only one flush runs at a time, so its result is the newest run.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::LogIndex;
use bytes::Bytes;

use super::Shared;
use super::block::Entry;
use super::keyspace::Keyspace;
use super::manifest::KeyspaceRecord;
use super::memtable::{Memtable, Sequence};
use super::merge::Merge;
use super::policy::{self, RunSize};
use super::table::{Run, Table};
use super::writer::{FileWriter, TableWriter};
use crate::files::{remove_if_present, sync_folder};
use crate::{Direction, FaultKind, KeyRange, Result};

/// A file with less unused space than this is not worth a job.
const UNUSED_BYTES_MIN: u64 = 16 << 10;

pub(super) struct Job {
    keyspace: Arc<Keyspace>,
    /// The memtable of a flush, and the applied index that it ends with.
    sealed: Option<(Arc<Memtable>, LogIndex)>,
    /// Newest first.
    runs: Vec<Run>,
    /// Whether no run is older. Tombstones hide nothing then, and are left out.
    is_oldest: bool,
}

/// Writes the results of jobs.
struct Output<'a> {
    shared: &'a Shared,
    /// The file that small results share.
    common: Option<FileWriter>,
}

impl Job {
    /// Seals the memtable of a keyspace. Runs that are no larger go into the same table, as long as that is small: a small
    /// keyspace never needs a compaction.
    pub(super) fn flush(shared: &Shared, keyspace: Arc<Keyspace>) -> Option<Job> {
        let sealed = keyspace.seal()?;
        let mut busy = keyspace.busy.lock();
        let (version, mut bytes) = (keyspace.version(), sealed.0.bytes());
        let can_merge = bytes > 0 && keyspace.damage().is_none();
        let small = version.runs.iter().take_while(|run| {
            let fits = run.bytes() <= bytes.max(shared.options.block_bytes as u64);
            bytes += run.bytes();
            can_merge && fits && bytes < shared.options.small_table_bytes() && !contains(&busy, run)
        });
        let runs: Vec<Run> = small.cloned().collect();
        busy.extend(runs.iter().cloned());
        drop(busy);
        Some(Job { is_oldest: runs.len() == version.runs.len(), keyspace, sealed: Some(sealed), runs })
    }

    /// The next compaction of a keyspace, if it needs one whose runs have at most `bytes_max`.
    pub(super) fn compaction(keyspace: &Arc<Keyspace>, bytes_max: u64) -> Option<Job> {
        if keyspace.damage().is_some() {
            return None;
        }
        let mut busy = keyspace.busy.lock();
        let version = keyspace.version();
        let free = version.runs.iter().take_while(|run| !contains(&busy, run));
        let sizes: Vec<RunSize> = free.map(size_of).collect();
        let fits = |chosen: &Range<usize>| {
            sizes[chosen.clone()].iter().map(|run| run.bytes).sum::<u64>() <= bytes_max
        };
        // If all runs do not fit, the newer ones may.
        let chosen = policy::choose(&sizes, sizes.len() == version.runs.len()).filter(fits);
        let chosen = chosen.or_else(|| policy::choose(&sizes, false).filter(fits))?;
        let is_oldest = chosen.end == version.runs.len();
        let runs = version.runs[chosen].to_vec();
        busy.extend(runs.iter().cloned());
        Some(Job { keyspace: keyspace.clone(), sealed: None, runs, is_oldest })
    }

    pub(super) fn bytes(&self) -> u64 {
        self.memtable_bytes() + self.runs.iter().map(Run::bytes).sum::<u64>()
    }

    fn memtable_bytes(&self) -> u64 {
        self.sealed.as_ref().map_or(0, |(memtable, _)| memtable.bytes())
    }

    fn release_runs(&mut self) {
        self.keyspace.busy.lock().retain(|run| !contains(&self.runs, run));
        self.runs.clear();
    }

    /// The runs of the keyspace with the result in place of the job's runs.
    fn replace(&self, runs: &[Run], result: &Run) -> Vec<Run> {
        let start = runs.iter().position(|run| contains(&self.runs, run)).unwrap_or(0);
        let mut runs = runs.to_vec();
        runs.splice(start..start + self.runs.len(), Some(result.clone()).filter(|run| !run.0.is_empty()));
        runs
    }

    /// Large tables that need no merge: nothing else in the job has keys in their range.
    fn unchanged_tables(&self, small_bytes: u64) -> Vec<Arc<Table>> {
        let overlaps = |run: &Run, table: &Table| {
            let next = run.0.get(run.0.partition_point(|other| other.facts.last < table.facts.first));
            next.is_some_and(|other| other.facts.first <= table.facts.last)
        };
        let mut tables = Vec::new();
        for run in self.runs.iter().filter(|_| self.sealed.is_none()) {
            let is_unchanged = |table: &&Arc<Table>| {
                table.facts.bytes() >= small_bytes
                    && !pins_file(table)
                    && !(self.is_oldest && table.facts.tombstones > 0)
                    && self.runs.iter().all(|other| other.is(run) || !overlaps(other, table))
            };
            tables.extend(run.0.iter().filter(is_unchanged).cloned());
        }
        tables.sort_by(|one, two| one.facts.first.cmp(&two.facts.first));
        tables
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.release_runs();
    }
}

/// Does jobs of different keyspaces, and makes them durable together with the drops of keyspaces.
pub(super) fn execute(shared: &Shared, jobs: Vec<Job>) -> Result<()> {
    let memtable_bytes = jobs.iter().map(Job::memtable_bytes).sum();
    let mut output = Output { shared, common: None };
    let mut done = Vec::new();
    for mut job in jobs {
        let result = match output.write(&job) {
            // The changes of a damaged keyspace are still written. Its runs stay as they are.
            Err(fault) if fault.kind == FaultKind::Corruption => {
                job.keyspace.note(fault);
                job.release_runs();
                job.is_oldest = false;
                output.write(&job)
            }
            result => result,
        };
        done.extend(result?.map(|run| (job, run)));
    }
    output.common.map(FileWriter::finish).transpose()?;
    if !done.is_empty() {
        sync_folder(&shared.files.folder)?;
    }
    commit(shared, &done)?;
    drop(done);
    shared.release_memtable_bytes(memtable_bytes);
    Ok(())
}

fn commit(shared: &Shared, done: &[(Job, Run)]) -> Result<()> {
    let mut manifest = shared.manifest.lock();
    shared.check_poison()?;
    let done: Vec<_> =
        done.iter().filter(|(job, _)| !job.keyspace.is_dropped.load(Ordering::Acquire)).collect();
    let dropped = std::mem::take(&mut *shared.dropped.lock());
    // Drops come first: a keyspace may have been created again. One that was dropped just now must not be.
    let is_gone = |job: &Job| dropped.iter().any(|keyspace| Arc::ptr_eq(keyspace, &job.keyspace));
    let done: Vec<_> = done.into_iter().filter(|(job, _)| !is_gone(job)).collect();
    let mut changes: Vec<_> = dropped.iter().map(|keyspace| (keyspace.name, None)).collect();
    let mut results = Vec::new();
    for (job, result) in done {
        let durable = LogIndex(job.keyspace.durable.load(Ordering::Acquire));
        let applied = job.sealed.as_ref().map_or(durable, |(_, applied)| *applied);
        let runs = job.replace(&job.keyspace.version().runs, result);
        let facts = runs.iter().map(|run| run.0.iter().map(|table| table.facts.clone()).collect()).collect();
        changes.push((job.keyspace.name, Some(KeyspaceRecord { applied, runs: facts })));
        // From here on the manifest may name the files, even if the commit fails.
        hold(result);
        results.push((job, applied, runs));
    }
    if changes.is_empty() {
        return Ok(());
    }
    shared.poison_on_fault(manifest.commit(&changes))?;
    for (job, applied, runs) in results {
        job.keyspace.change(|version| {
            version.runs = runs;
            version.memtables.truncate(if job.sealed.is_some() { 1 } else { usize::MAX });
        });
        job.keyspace.durable.store(applied.get(), Ordering::Release);
        job.runs.iter().for_each(release);
    }
    dropped.iter().for_each(|keyspace| keyspace.version().runs.iter().for_each(release));
    drop(manifest);
    std::mem::take(&mut *shared.leftovers.lock()).iter().try_for_each(|path| remove_if_present(path))
}

/// Counts the tables of a run as named by the manifest.
pub(super) fn hold(run: &Run) {
    for table in run.0.iter() {
        table.file.live_bytes.fetch_add(table.facts.bytes(), Ordering::Relaxed);
        table.file.is_obsolete.store(false, Ordering::Relaxed);
    }
}

fn release(run: &Run) {
    for table in run.0.iter() {
        let before = table.file.live_bytes.fetch_sub(table.facts.bytes(), Ordering::Relaxed);
        table.file.is_obsolete.store(before == table.facts.bytes(), Ordering::Relaxed);
    }
}

impl Output<'_> {
    /// The result of a job. `None` if a compaction was given up.
    fn write(&mut self, job: &Job) -> Result<Option<Run>> {
        if job.sealed.is_none() && job.runs.is_empty() {
            return Ok(None);
        }
        let (mut tables, mut start) = (Vec::new(), Bytes::new());
        for table in job.unchanged_tables(self.shared.options.small_table_bytes()) {
            self.merge(job, &KeyRange::new(start, table.facts.first.clone()), &mut tables)?;
            start = [&table.facts.last[..], &[0]].concat().into();
            tables.push(table);
        }
        self.merge(job, &KeyRange { start, end: None }, &mut tables)?;
        Ok((!self.is_given_up(job)).then(|| Run(tables.into())))
    }

    fn merge(&mut self, job: &Job, range: &KeyRange, tables: &mut Vec<Arc<Table>>) -> Result<()> {
        let (options, files) = (&self.shared.options, &self.shared.files);
        let memtables: Vec<_> = job.sealed.iter().map(|(memtable, _)| memtable.clone()).collect();
        let mut merge = Merge::new(&memtables, &job.runs, Sequence::ALL, false);
        merge.seek(range.clone(), Direction::Forward);
        let mut next = || -> Result<Option<Entry>> {
            loop {
                match merge.next()? {
                    Some((_, None)) if job.is_oldest => {}
                    entry => return Ok(entry),
                }
            }
        };
        let is_small = job.bytes() < options.small_table_bytes();
        let mut pending = next()?;
        while let Some(first) = pending.filter(|_| !self.is_given_up(job)) {
            let mut own = None;
            let place = if is_small { &mut self.common } else { &mut own };
            let file = match place {
                Some(file) => file,
                None => place.insert(FileWriter::create(files)?),
            };
            let mut table = TableWriter::begin(file, options, first)?;
            pending = loop {
                match next()? {
                    Some(entry) if !table.ends_before(&entry.0) => table.push(entry)?,
                    other => break other,
                }
            };
            tables.push(table.finish()?);
            let full = place.take_if(|file| !is_small || file.bytes() >= options.table_bytes);
            full.map(FileWriter::finish).transpose()?;
        }
        Ok(())
    }

    fn is_given_up(&self, job: &Job) -> bool {
        job.sealed.is_none() && (self.shared.is_stopping() || job.keyspace.is_dropped.load(Ordering::Acquire))
    }
}

fn contains(runs: &[Run], run: &Run) -> bool {
    runs.iter().any(|other| other.is(run))
}

fn size_of(run: &Run) -> RunSize {
    RunSize {
        bytes: run.bytes(),
        entries: run.0.iter().map(|table| table.facts.entries).sum(),
        tombstones: run.0.iter().map(|table| table.facts.tombstones).sum(),
        pins_file: run.0.iter().any(|table| pins_file(table)),
    }
}

fn pins_file(table: &Table) -> bool {
    let live = table.file.live_bytes.load(Ordering::Relaxed);
    table.file.bytes.load(Ordering::Relaxed).saturating_sub(live) > live.max(UNUSED_BYTES_MIN)
}
