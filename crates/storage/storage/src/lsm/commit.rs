//! Does many jobs together, and makes them durable with one commit of the manifest. So a flush takes four fsyncs, however many
//! keyspaces have changed a little.
//!
//! Invariants: the manifest names a file only when its bytes and its name are durable. A job that lacks space changes nothing, and
//! keeps neither smaller jobs nor the drops of keyspaces from their commit.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use base::LogIndex;
use parking_lot::Mutex;

use super::group::Group;
use super::job::{Conversion, Job};
use super::manifest::KeyspaceState;
use super::run::TableRun;
use super::{Shared, output, runs};
use crate::files::synced;
use crate::{FaultKind, Purpose, Result};

/// A flush of so many bytes, or of a quarter of the limit for memtables, is a sign of load.
const LOAD_BYTES: u64 = 24 << 20;

/// Does jobs of different keyspaces, and makes them durable together with the drops of keyspaces. Any fault but a lack of space
/// poisons the store.
pub(super) fn execute(shared: &Shared, mut jobs: Vec<Job>) -> Result<()> {
    let memtable_bytes: u64 = jobs.iter().map(Job::memtable_bytes).sum();
    let options = &shared.options;
    for job in jobs.iter().filter(|_| memtable_bytes >= LOAD_BYTES.min(options.memtable_bytes_max / 4)) {
        if job.memtable_bytes() >= options.small_table_bytes() {
            job.keyspace.upkeep.lock().loaded = Some(Instant::now());
        }
    }
    shared.poison_on_fault(remove_leftovers(shared))?;
    jobs.sort_by_cached_key(Job::bytes);
    let (mut results, mut shortage) = (Vec::new(), Ok(()));
    let mut batches: Vec<_> = jobs.chunk_by_mut(|_, next| output::is_small(shared, next)).collect();
    // On a disk that is nearly full, smaller jobs must get their space first.
    let is_parallel = memtable_bytes > 0 && options.budget.allows(Purpose::Background);
    let outcomes = write_batches(shared, &mut batches, if is_parallel { options.flush_threads() } else { 1 });
    for (batch, outcome) in batches.into_iter().zip(outcomes) {
        match outcome {
            Err(fault) if fault.kind == FaultKind::Full => {
                batch.iter_mut().filter(|job| job.sealed.is_none()).for_each(Job::refuse_for_space);
                results.resize(results.len() + batch.len(), None);
                shortage = Err(fault);
            }
            written => results.extend(shared.poison_on_fault(written)?),
        }
    }
    let released = shared.poison_on_fault(commit(shared, &jobs, &mut results))?;
    for (mut job, result) in jobs.into_iter().zip(results) {
        let (keyspace, mut waiting) = (job.keyspace.clone(), std::mem::take(&mut job.waiting));
        let is_repeated =
            if result.is_some() { job.conversion == Conversion::Partial } else { job.is_outdated() };
        let outcome = job.conversion.outcome();
        // This removes the files that were replaced, and lets a survey have the tables that were kept.
        drop(job);
        // An erasure may have ended while the job wrote to a shared file.
        shared.needs_erasure.fetch_or(keyspace.is_dropped.load(Ordering::Acquire), Ordering::AcqRel);
        let mut upkeep = keyspace.upkeep.lock();
        upkeep.is_settled = false;
        if is_repeated && !keyspace.is_dropped.load(Ordering::Acquire) {
            upkeep.waiting.append(&mut waiting);
        }
        drop(upkeep);
        waiting.into_iter().filter(|_| result.is_some()).for_each(|done| done(outcome.clone()));
    }
    shared.release_memtable_bytes(released);
    shortage
}

/// The outcome of [`output::write`] for each batch of jobs. The caller's thread is one of `threads`.
fn write_batches(
    shared: &Shared,
    batches: &mut [&mut [Job]],
    threads: usize,
) -> Vec<Result<Vec<Option<TableRun>>>> {
    let (threads, mut outcomes) = (threads.min(batches.len()), vec![Ok(Vec::new()); batches.len()]);
    let queue = Mutex::new(batches.iter_mut().zip(&mut outcomes));
    let work = || {
        for (batch, outcome) in std::iter::from_fn(|| queue.lock().next()) {
            *outcome = output::write(shared, batch);
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..threads {
            // If a thread does not start, the others do its share.
            let _ = std::thread::Builder::new().name("store-flush".to_owned()).spawn_scoped(scope, work);
        }
        work();
    });
    outcomes
}

/// Takes away the results that are outdated, and commits the others. Returns the memory of the memtables that they replace.
pub(super) fn commit(shared: &Shared, jobs: &[Job], results: &mut [Option<TableRun>]) -> Result<u64> {
    let files = &shared.files;
    if results.iter().any(Option::is_some) {
        synced(&files.folder, files.system.sync_folder(&files.folder))?;
    }
    let mut manifest = shared.manifest.lock();
    shared.check_poison()?;
    // Drops come first: a keyspace may have been created again. A keyspace is marked before it is listed here.
    let dropped = std::mem::take(&mut *shared.dropped.lock());
    let mut changes: Vec<_> = dropped.iter().map(|keyspace| (keyspace.name, None)).collect();
    let mut committed = Vec::new();
    for (job, result) in jobs.iter().zip(results) {
        result.take_if(|_| job.is_outdated());
        let Some(result) = result.as_ref().filter(|_| !job.keyspace.is_dropped.load(Ordering::Acquire))
        else {
            continue;
        };
        let (applied, deleted) = match &job.sealed {
            Some(sealed) => (sealed.applied, &sealed.deleted[..]),
            None => (LogIndex(job.keyspace.durable.load(Ordering::Acquire)), &[][..]),
        };
        let before = job.keyspace.version().runs.clone();
        let reached = before
            .iter()
            .flat_map(TableRun::groups)
            .filter(|group| deleted.iter().any(|range| group.overlaps(range)));
        for table in reached.flat_map(|group| &group.tables) {
            let is_kept = |range| table.clone().without(range).is_some_and(|rest| Arc::ptr_eq(&rest, table));
            table.is_cut.store(!deleted.iter().all(is_kept), Ordering::Release);
        }
        let runs = runs::replace(&runs::without(&before, deleted), job.runs(), result);
        changes.push((job.keyspace.name, Some(KeyspaceState { applied, runs: runs.clone() })));
        // From here on the manifest may name the files, even if the commit fails.
        runs::difference(&runs, &before).into_iter().for_each(hold);
        committed.push((job, applied, before, runs));
    }
    if !changes.is_empty() || !manifest.is_durable() {
        // Before the lock is released: the manifest in memory may be ahead of its files.
        shared.poison_on_fault(manifest.commit(changes))?;
    }
    // A verification may have restored the copies.
    shared.is_durable.store(true, Ordering::Release);
    let mut released = 0;
    for (job, applied, before, runs) in &committed {
        released +=
            shared.retired.add(job.keyspace.name, job.keyspace.set_runs(runs.clone(), job.sealed.is_some()));
        job.keyspace.durable.store(applied.get(), Ordering::Release);
        // Waits for whoever chooses a job from the earlier runs, while the replaced ones are still busy.
        drop(job.keyspace.upkeep.lock());
        runs::difference(before, runs).into_iter().for_each(release);
    }
    dropped
        .iter()
        .for_each(|keyspace| keyspace.version().runs.iter().flat_map(TableRun::groups).for_each(release));
    drop(manifest);
    remove_leftovers(shared)?;
    Ok(released)
}

/// They may be what has filled the disk. But a manifest that is not durable may give way to an older one, which names them.
pub(super) fn remove_leftovers(shared: &Shared) -> Result<()> {
    if !shared.is_durable.load(Ordering::Acquire) {
        return Ok(());
    }
    let leftovers = std::mem::take(&mut *shared.leftovers.lock());
    leftovers.iter().try_for_each(|path| shared.files.system.remove_if_present(path))
}

/// Counts the tables of a group as named by the manifest.
pub(super) fn hold(group: &Arc<Group>) {
    for table in &group.tables {
        table.file.live_bytes.fetch_add(table.facts.bytes(), Ordering::Relaxed);
        table.file.is_obsolete.store(false, Ordering::Relaxed);
        table.file.is_released.store(false, Ordering::Relaxed);
    }
}

fn release(group: &Arc<Group>) {
    for table in &group.tables {
        let before = table.file.live_bytes.fetch_sub(table.facts.bytes(), Ordering::Relaxed);
        table.file.is_obsolete.store(before == table.facts.bytes(), Ordering::Relaxed);
        table.file.is_released.store(before == table.facts.bytes(), Ordering::Relaxed);
    }
}
