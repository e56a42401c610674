//! Writes the results of jobs to new files. Small results share them.
//!
//! Invariant: every write is within the budget of disk space. The files of a job that fails or is given up are removed.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use parking_lot::Mutex;

use super::job::Job;
use super::memtable::Sequence;
use super::merge::Merge;
use super::pacing::Pacing;
use super::run::TableRun;
use super::table::Table;
use super::writer::{FileWriter, TableWriter};
use super::{Shared, label, runs};
use crate::budget::{DiskReservation, Purpose};
use crate::kv::key_after;
use crate::{Direction, FaultKind, KeyRange, Result};

struct Output<'a> {
    shared: &'a Shared,
    space: Arc<Mutex<DiskReservation>>,
    /// The file that small results share.
    common: Option<FileWriter>,
    /// The file of a large result. Small tables do not end it.
    own: Option<FileWriter>,
    pacing: Option<Pacing<'a>>,
}

/// The result of each job, in synced files. `None` for a compaction that was given up.
pub(super) fn write(shared: &Shared, jobs: &mut [Job]) -> Result<Vec<Option<TableRun>>> {
    // A flush reserves nothing, so that no compaction's reservation keeps it from beginning.
    let compactions = jobs.iter().filter(|job| job.sealed.is_none());
    let expected = compactions.map(|job| job.expected_bytes.unwrap_or_else(|| job.rewritten_bytes())).sum();
    let space = Arc::new(Mutex::new(shared.options.budget.reserve(Purpose::Compaction, expected)?));
    let mut output = Output { shared, space, common: None, own: None, pacing: None };
    let write = |job: &mut Job| match output.write(job) {
        // The changes of a damaged keyspace are still written. Its runs stay as they are.
        Err(fault) if fault.kind == FaultKind::Corruption => {
            job.answer(Err(job.keyspace.note(fault)));
            job.release_runs();
            output.write(job)
        }
        result => result,
    };
    let results = jobs.iter_mut().map(write).collect::<Result<_>>()?;
    output.common.map(FileWriter::finish).transpose()?;
    Ok(results)
}

/// Whether the result of a job shares its file.
pub(super) fn is_small(shared: &Shared, job: &Job) -> bool {
    job.bytes() < shared.options.small_table_bytes()
}

impl Output<'_> {
    fn write(&mut self, job: &Job) -> Result<Option<TableRun>> {
        // A job that has met damage may have left one.
        self.own = None;
        if job.sealed.is_none() && job.runs().is_empty() {
            return Ok(None);
        }
        self.pacing = Pacing::of(self.shared, job);
        let (mut tables, mut start) = (Vec::new(), Bytes::new());
        for table in job.unchanged_tables() {
            self.merge(job, &KeyRange::new(start, table.facts.first.clone()), &mut tables)?;
            start = key_after(&table.facts.last);
            tables.push(table);
        }
        self.merge(job, &KeyRange { start, end: None }, &mut tables)?;
        self.own.take().map(FileWriter::finish).transpose()?;
        Ok((!self.is_given_up(job)).then(|| TableRun::new(&tables)))
    }

    fn merge(&mut self, job: &Job, range: &KeyRange, tables: &mut Vec<Arc<Table>>) -> Result<()> {
        let (options, files) = (&self.shared.options, &self.shared.files);
        let memtables: Vec<_> = job.sealed.iter().map(|sealed| sealed.memtable.clone()).collect();
        let mut merge = Merge::new(&memtables, job.runs(), Sequence::ALL, false);
        merge.seek(range.clone(), Direction::Forward);
        let advance = |merge: &mut Merge| -> Result<()> {
            loop {
                merge.advance()?;
                match merge.entry_ref() {
                    Some((_, None)) if job.is_oldest => {}
                    Some((key, _)) if !job.hiding.is_empty() && runs::get(&job.hiding, key)?.is_some() => {}
                    _ => return Ok(()),
                }
            }
        };
        let is_small = is_small(self.shared, job);
        advance(&mut merge)?;
        while let Some((first, _)) = merge.entry_ref().filter(|_| !self.is_given_up(job)) {
            let (place, bytes_max) = match is_small {
                true => (&mut self.common, options.table_bytes),
                false => (&mut self.own, options.small_table_bytes()),
            };
            let file = match place {
                Some(file) => file,
                None => place.insert(FileWriter::create(files, self.space.clone())?),
            };
            file.compress_for(job.keyspace.name);
            let mut table = TableWriter::before(file, options, first);
            loop {
                if let Some(pacing) = &mut self.pacing {
                    pacing.advance(file.bytes());
                }
                let whole = merge.take_block(|block| job.hiding.is_empty() && table.takes_whole(block))?;
                if let Some((block, packed)) = whole {
                    let packed = file.converted(&block, packed);
                    table.push_block(file, &block, packed)?;
                } else if let Some(entry) = merge.entry_ref() {
                    table.push(file, entry)?;
                }
                advance(&mut merge)?;
                if merge.entry_ref().is_none_or(|next| table.ends_before(file, next, job.divides)) {
                    break;
                }
            }
            let table = table.finish(file)?;
            let age = match &job.sealed {
                Some(sealed) => sealed.applied,
                None => label::merged_age(&table.facts, job.runs())?,
            };
            file.append_label(&label::encode(job.keyspace.name, age, &table.facts))?;
            tables.push(table);
            let full = place.take_if(|file| file.bytes() >= bytes_max);
            full.map(FileWriter::finish).transpose()?;
        }
        Ok(())
    }

    fn is_given_up(&self, job: &Job) -> bool {
        job.sealed.is_none()
            && (self.shared.is_stopping()
                || job.keyspace.is_dropped.load(Ordering::Acquire)
                || job.is_outdated())
    }
}
