//! Flushes and compactions. Both are jobs: a sealed memtable, if there is one, and some neighbouring runs of a keyspace, or of
//! a part of it, become one run.
//!
//! Invariants: a table belongs to at most one job. Only one flush runs at a time, so its result is the newest run.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use super::Shared;
use super::block::BlockAddress;
use super::keyspace::{Keyspace, Sealed, Upkeep};
use super::run::TableRun;
use super::table::Table;
use crate::{CompactionDone, Fault, Result, StoreOptions};

/// Neighbours that need no merge are still joined if they are smaller than this share of their keyspace, and far from full. Each
/// table takes memory, and mostly a file.
const KEPT_SHARE: u64 = 256;

pub(super) struct Job {
    pub(super) keyspace: Arc<Keyspace>,
    /// The memtable of a flush.
    pub(super) sealed: Option<Sealed>,
    /// Newest first.
    runs: Vec<TableRun>,
    /// Whether no run is older. Tombstones hide nothing then, and are left out.
    pub(super) is_oldest: bool,
    /// Newer runs that stay as they are. The entries that they hide are left out.
    pub(super) hiding: Vec<TableRun>,
    /// Whether each table of the result has one kind of keys.
    pub(super) divides: bool,
    /// The size from which a table can stay as it is.
    kept_bytes_min: u64,
    /// The starts of the tables that are rewritten only to `recompress` them.
    pub(super) converted: BTreeSet<BlockAddress>,
    pub(super) conversion: Conversion,
    /// What it writes, if a survey has estimated that.
    pub(super) expected_bytes: Option<u64>,
    /// Whether it runs on a thread for compactions, which `pacing` may hold up.
    pub(super) may_pause: bool,
    /// Who waits for it.
    pub(super) waiting: Vec<CompactionDone>,
}

/// How far a requested compaction gets with the tables of another compressor (`recompress`).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Conversion {
    Complete,
    /// The next job goes on, with the space that this one has freed.
    Partial,
    /// No further table fits on the disk.
    Stuck {
        left_bytes: u64,
    },
}

impl Conversion {
    pub(super) fn outcome(self) -> Result<()> {
        let Conversion::Stuck { left_bytes } = self else { return Ok(()) };
        let mebibytes = left_bytes.div_ceil(1 << 20);
        Err(Fault::full(format!(
            "the disk has too little free space to convert {mebibytes} MiB to the collection's compressor"
        )))
    }
}

impl Job {
    /// Seals the memtable of a keyspace. Runs that are no larger go into the same table, as long as that is small: a small
    /// keyspace never needs a compaction.
    pub(super) fn flush(shared: &Shared, keyspace: Arc<Keyspace>) -> Option<Job> {
        let sealed = keyspace.seal()?;
        let upkeep = keyspace.upkeep.lock();
        let (version, mut bytes) = (keyspace.version(), sealed.memtable.bytes());
        let can_merge = bytes > 0 && sealed.deleted.is_empty() && keyspace.damage().is_none();
        let small = version.runs.iter().take_while(|run| {
            let fits = run.bytes() <= bytes.max(shared.options.block_bytes as u64);
            bytes += run.bytes();
            can_merge && fits && bytes < shared.options.small_table_bytes() && !run.is_busy()
        });
        let runs: Vec<TableRun> = small.cloned().collect();
        let is_oldest = runs.len() == version.runs.len();
        let mut job = Job::compaction(&keyspace, &upkeep, &shared.options, runs, is_oldest);
        job.divides = shared.options.divides(version.table_bytes() + sealed.memtable.bytes());
        job.sealed = Some(sealed);
        Some(job)
    }

    /// The merge of runs that are not busy. The locked upkeep keeps other jobs from taking them.
    pub(super) fn compaction(
        keyspace: &Arc<Keyspace>,
        _locked: &Upkeep,
        options: &StoreOptions,
        runs: Vec<TableRun>,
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
            kept_bytes_min: (bytes / KEPT_SHARE)
                .min(options.large_table_bytes())
                .max(options.small_table_bytes()),
            converted: BTreeSet::new(),
            conversion: Conversion::Complete,
            hiding: Vec::new(),
            expected_bytes: None,
            may_pause: false,
            waiting: Vec::new(),
        }
    }

    /// The rewrite of the first table that `is_wanted` and not busy.
    pub(super) fn rewrite(
        keyspace: &Arc<Keyspace>,
        options: &StoreOptions,
        is_wanted: impl Fn(&Table) -> bool,
    ) -> Option<Job> {
        let (upkeep, version) = (keyspace.upkeep.lock(), keyspace.version());
        let run = TableRun::new(&[version
            .runs
            .iter()
            .flat_map(TableRun::groups)
            .find_map(|group| group.pick(&is_wanted))?]);
        let mut job = Job::compaction(keyspace, &upkeep, options, vec![run], false);
        job.kept_bytes_min = u64::MAX;
        Some(job)
    }

    pub(super) fn runs(&self) -> &[TableRun] {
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
        self.answer(Err(Fault::full(format!(
            "the disk has too little free space to rewrite what stays of {mebibytes} MiB"
        ))));
    }

    /// The bytes of the tables that cannot stay as they are.
    pub(super) fn rewritten_bytes(&self) -> u64 {
        self.bytes() - self.unchanged_tables().iter().map(|table| table.facts.bytes()).sum::<u64>()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.memtable_bytes() + self.runs.iter().map(TableRun::bytes).sum::<u64>()
    }

    pub(super) fn memtable_bytes(&self) -> u64 {
        self.sealed.as_ref().map_or(0, |sealed| sealed.memtable.bytes())
    }

    /// Keeps only one table, to rewrite it without what newer runs hide.
    pub(super) fn narrow_to(&mut self, table: Arc<Table>, newer: Vec<TableRun>) {
        let keyspace = self.keyspace.clone();
        let _locked = keyspace.upkeep.lock();
        self.release_runs();
        let run = TableRun::new(&[table]);
        run.set_busy(true);
        (self.runs, self.hiding, self.kept_bytes_min) = (vec![run], newer, u64::MAX);
    }

    /// Whether its result would have keys that were deleted since it began.
    pub(super) fn is_outdated(&self) -> bool {
        self.runs.iter().flat_map(TableRun::tables).any(|table| table.is_cut.load(Ordering::Acquire))
    }

    /// Leaves its runs as they are, and to other jobs.
    pub(super) fn release_runs(&mut self) {
        self.is_oldest = false;
        self.runs.drain(..).for_each(|run| run.set_busy(false));
    }

    /// Large tables that need no merge: nothing else in the job has keys in their range.
    pub(super) fn unchanged_tables(&self) -> Vec<Arc<Table>> {
        let mut tables = Vec::new();
        for run in self.runs.iter().filter(|_| self.sealed.is_none()) {
            let is_unchanged = |table: &&Arc<Table>| {
                table.facts.bytes() >= self.kept_bytes_min
                    && !self.converted.contains(&table.file.place(table.facts.start))
                    && !table.needs_rewrite(self.divides)
                    && (!self.is_oldest || table.facts.tombstones == 0)
                    && self.runs.iter().all(|other| other.is(run) || !other.overlaps(table))
            };
            tables.extend(run.tables().filter(is_unchanged).cloned());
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
