//! Flushes and compactions. Both are jobs: a sealed memtable, if there is one, and some neighbouring runs of a keyspace, or of
//! a part of it, become one run.
//!
//! Many jobs are done together. Their small results share files, and one commit of the manifest makes them all durable.
//! So a flush takes four fsyncs, however many keyspaces have changed a little.
//!
//! Invariants: a table belongs to at most one job. Only one flush runs at a time, so its result is the newest run.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use base::LogIndex;
use bytes::Bytes;

use super::block::Entry;
use super::keyspace::{Keyspace, Upkeep};
use super::manifest::KeyspaceRecord;
use super::memtable::{Memtable, Sequence};
use super::merge::Merge;
use super::table::{Run, Table};
use super::writer::{FileWriter, TableWriter};
use super::{Shared, runs};
use crate::files::synced;
use crate::{CompactionDone, Direction, Fault, FaultKind, KeyRange, Result, StoreOptions};

/// Neighbours that need no merge are still joined if they are smaller than this share of their keyspace, and far from full. Each
/// commit of the manifest lists all tables of a keyspace.
const KEPT_SHARE: u64 = 256;

pub(super) struct Job {
    keyspace: Arc<Keyspace>,
    /// The memtable of a flush, and the applied index that it ends with.
    sealed: Option<(Arc<Memtable>, LogIndex)>,
    /// Newest first.
    runs: Vec<Run>,
    /// Whether no run is older. Tombstones hide nothing then, and are left out.
    is_oldest: bool,
    /// Whether each table of the result has one kind of keys.
    divides: bool,
    /// The size from which a table can stay as it is.
    kept_bytes_min: u64,
    /// A compaction that writes more is given up.
    pub(super) written_bytes_max: u64,
    /// Who waits for it.
    pub(super) waiting: Vec<CompactionDone>,
}

/// Writes the results of jobs.
struct Output<'a> {
    shared: &'a Shared,
    /// The file that small results share.
    common: Option<FileWriter>,
    /// The file of a large result. Small tables do not end it.
    own: Option<FileWriter>,
    /// The bytes of the current job's new tables.
    written_bytes: u64,
}

impl Job {
    /// Seals the memtable of a keyspace. Runs that are no larger go into the same table, as long as that is small: a small
    /// keyspace never needs a compaction.
    pub(super) fn flush(shared: &Shared, keyspace: Arc<Keyspace>) -> Option<Job> {
        let sealed = keyspace.seal()?;
        let upkeep = keyspace.upkeep.lock();
        let (version, mut bytes) = (keyspace.version(), sealed.0.bytes());
        let can_merge = bytes > 0 && keyspace.damage().is_none();
        let small = version.runs.iter().take_while(|run| {
            let fits = run.bytes() <= bytes.max(shared.options.block_bytes as u64);
            bytes += run.bytes();
            can_merge && fits && bytes < shared.options.small_table_bytes() && !run.is_busy()
        });
        let runs: Vec<Run> = small.cloned().collect();
        let is_oldest = runs.len() == version.runs.len();
        let mut job = Job::compaction(&keyspace, &upkeep, &shared.options, runs, is_oldest);
        job.divides = shared.options.divides(version.table_bytes() + sealed.0.bytes());
        job.sealed = Some(sealed);
        Some(job)
    }

    /// The merge of runs that are not busy. The locked upkeep keeps other jobs from taking them.
    pub(super) fn compaction(
        keyspace: &Arc<Keyspace>,
        _locked: &Upkeep,
        options: &StoreOptions,
        runs: Vec<Run>,
        is_oldest: bool,
    ) -> Job {
        runs.iter().for_each(|run| run.set_busy(true));
        let bytes = keyspace.version().table_bytes();
        Job {
            keyspace: keyspace.clone(),
            sealed: None,
            runs,
            is_oldest,
            divides: options.divides(bytes),
            kept_bytes_min: (bytes / KEPT_SHARE).clamp(options.small_table_bytes(), options.table_bytes / 4),
            written_bytes_max: u64::MAX,
            waiting: Vec::new(),
        }
    }

    pub(super) fn runs(&self) -> &[Run] {
        &self.runs
    }

    /// Tells those who wait how the job has ended.
    pub(super) fn answer(&mut self, result: Result<()>) {
        self.waiting.drain(..).for_each(|done| done(result.clone()));
    }

    /// Ends a job whose result does not fit on the disk. No survey begins it again at once.
    pub(super) fn refuse_for_space(&mut self) {
        self.keyspace.upkeep.lock().surveyed = Some(Instant::now());
        let mebibytes = self.rewritten_bytes().div_ceil(1 << 20);
        self.answer(Err(Fault::io(format!(
            "the disk has too little free space to rewrite what stays of {mebibytes} MiB"
        ))));
    }

    /// The bytes of the tables that cannot stay as they are.
    pub(super) fn rewritten_bytes(&self) -> u64 {
        self.bytes() - self.unchanged_tables().iter().map(|table| table.facts.bytes()).sum::<u64>()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.memtable_bytes() + self.runs.iter().map(Run::bytes).sum::<u64>()
    }

    fn memtable_bytes(&self) -> u64 {
        self.sealed.as_ref().map_or(0, |(memtable, _)| memtable.bytes())
    }

    fn release_runs(&mut self) {
        self.runs.drain(..).for_each(|run| run.set_busy(false));
    }

    /// Large tables that need no merge: nothing else in the job has keys in their range.
    fn unchanged_tables(&self) -> Vec<Arc<Table>> {
        let mut tables = Vec::new();
        for run in self.runs.iter().filter(|_| self.sealed.is_none()) {
            let is_unchanged = |table: &&Arc<Table>| {
                table.facts.bytes() >= self.kept_bytes_min
                    && !table.needs_rewrite(self.divides)
                    && !(self.is_oldest && table.facts.tombstones > 0)
                    && self.runs.iter().all(|other| other.is(run) || !table.overlaps_any(&other.0))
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
    let options = &shared.options;
    for job in jobs.iter().filter(|_| memtable_bytes >= options.memtable_bytes_max / 4) {
        if job.memtable_bytes() >= options.small_table_bytes() {
            job.keyspace.upkeep.lock().loaded = Some(Instant::now());
        }
    }
    let mut output = Output { shared, common: None, own: None, written_bytes: 0 };
    let mut done = Vec::new();
    for mut job in jobs {
        let result = match output.write(&job) {
            // The changes of a damaged keyspace are still written. Its runs stay as they are.
            Err(fault) if fault.kind == FaultKind::Corruption => {
                job.answer(Err(job.keyspace.note(fault)));
                job.release_runs();
                job.is_oldest = false;
                output.write(&job)
            }
            result => result,
        };
        if output.written_bytes > job.written_bytes_max {
            job.refuse_for_space();
        }
        done.extend(result?.map(|run| (job, run)));
    }
    output.common.map(FileWriter::finish).transpose()?;
    if !done.is_empty() {
        synced(&shared.files.folder, shared.files.system.sync_folder(&shared.files.folder))?;
    }
    commit(shared, &done)?;
    let waiting: Vec<_> = done.iter_mut().flat_map(|(job, _)| std::mem::take(&mut job.waiting)).collect();
    for (job, _) in done {
        let keyspace = job.keyspace.clone();
        // This removes the files that were replaced, and lets a survey have the tables that were kept.
        drop(job);
        keyspace.upkeep.lock().is_settled = false;
    }
    waiting.into_iter().for_each(|done| done(Ok(())));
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
        let runs = runs::replace(&job.keyspace.version().runs, &job.runs, result);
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
        let layers = runs::layers(&runs);
        job.keyspace.change(|version| {
            (version.runs, version.layers) = (runs, layers);
            version.memtables.truncate(if job.sealed.is_some() { 1 } else { usize::MAX });
        });
        job.keyspace.durable.store(applied.get(), Ordering::Release);
        // Waits for whoever chooses a job from the earlier runs, while the replaced ones are still busy.
        drop(job.keyspace.upkeep.lock());
        job.runs.iter().for_each(release);
    }
    dropped.iter().for_each(|keyspace| keyspace.version().runs.iter().for_each(release));
    drop(manifest);
    std::mem::take(&mut *shared.leftovers.lock())
        .iter()
        .try_for_each(|path| shared.files.system.remove_if_present(path))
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
        // A job that has met damage may have left one.
        (self.own, self.written_bytes) = (None, 0);
        if job.sealed.is_none() && job.runs.is_empty() {
            return Ok(None);
        }
        let (mut tables, mut start) = (Vec::new(), Bytes::new());
        for table in job.unchanged_tables() {
            self.merge(job, &KeyRange::new(start, table.facts.first.clone()), &mut tables)?;
            start = [&table.facts.last[..], &[0]].concat().into();
            tables.push(table);
        }
        self.merge(job, &KeyRange { start, end: None }, &mut tables)?;
        self.own.take().map(FileWriter::finish).transpose()?;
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
            let (place, bytes_max) = match is_small {
                true => (&mut self.common, options.table_bytes),
                false => (&mut self.own, options.small_table_bytes()),
            };
            let file = match place {
                Some(file) => file,
                None => place.insert(FileWriter::create(files)?),
            };
            let mut table = TableWriter::begin(file, options, first)?;
            pending = loop {
                match next()? {
                    Some(entry) if !table.ends_before(&entry, job.divides) => table.push(entry)?,
                    other => break other,
                }
            };
            let table = table.finish()?;
            self.written_bytes += table.facts.bytes();
            tables.push(table);
            let full = place.take_if(|file| file.bytes() >= bytes_max);
            full.map(FileWriter::finish).transpose()?;
        }
        Ok(())
    }

    fn is_given_up(&self, job: &Job) -> bool {
        let is_useless = self.shared.is_stopping() || job.keyspace.is_dropped.load(Ordering::Acquire);
        job.sealed.is_none() && (is_useless || self.written_bytes > job.written_bytes_max)
    }
}
