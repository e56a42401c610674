//! The threads of the store: one writes memtables to tables when they take too much memory, and others compact.
//!
//! They sleep until the store changes, so a store that is only opened and read stays as it is. After a fault they end. If they
//! only lack space, they try again later.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;

use super::compaction::Room;
use super::job::Job;
use super::signal::Signal;
use super::{Shared, commit, compaction};
use crate::budget::Purpose;
use crate::{Fault, FaultKind, Result};

/// A merge of more than so many full tables is large.
const SMALL_MERGE_TABLES_MAX: u64 = 16;
/// A pause for space is this part of `StoreOptions::calm_after`.
const PAUSES_PER_CALM: u32 = 10;

/// What a thread does next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    Work,
    /// It looks again after a signal, or when a keyspace may have become calm.
    Look,
    /// The disk was full. It waits for a while, whatever signals come.
    Pause,
    /// Nothing before a signal.
    Sleep,
}

pub(super) fn start(shared: &Arc<Shared>, threads: &mut Vec<JoinHandle<()>>) -> Result<()> {
    threads.push(spawn(shared, "store-flush", |shared| &shared.flush_wanted, flush_largest)?);
    for _ in 0..shared.options.compaction_threads() {
        threads.push(spawn(shared, "store-compact", |shared| &shared.activity.changed, compact)?);
    }
    Ok(())
}

/// Does once what the threads do. Returns whether there was any work.
pub(super) fn step(shared: &Shared) -> Result<bool> {
    Ok([attempt(shared, flush_largest)?, attempt(shared, compact)?].contains(&Next::Work))
}

fn attempt(shared: &Shared, work: fn(&Shared) -> Result<Next>) -> Result<Next> {
    shared.check_poison()?;
    match caught(|| work(shared)) {
        Err(fault) if fault.kind == FaultKind::Full => Ok(Next::Pause),
        result => shared.poison_on_fault(result),
    }
}

/// Starts a thread that works after each signal, until `work` has nothing left to do.
fn spawn(
    shared: &Arc<Shared>,
    name: &str,
    signal: fn(&Shared) -> &Signal,
    work: fn(&Shared) -> Result<Next>,
) -> Result<JoinHandle<()>> {
    let shared = shared.clone();
    let run = move || {
        let (mut seen, mut next) = (0, Next::Sleep);
        while !shared.is_stopping() && shared.check_poison().is_ok() {
            seen = match next {
                Next::Work => signal(&shared).count(),
                Next::Look => signal(&shared).wait_at_most(seen, shared.options.calm_after),
                Next::Pause => {
                    shared.stopped.wait_at_most(0, shared.options.calm_after / PAUSES_PER_CALM);
                    signal(&shared).count()
                }
                Next::Sleep => signal(&shared).wait(seen),
            };
            if !shared.is_stopping() {
                next = attempt(&shared, work).unwrap_or(Next::Sleep);
            }
        }
        shared.refuse_waiting();
    };
    let thread = std::thread::Builder::new().name(name.to_owned()).spawn(run);
    thread.map_err(|error| Fault::io(format!("starting a thread of the store failed: {error}")))
}

/// Turns a panic into a fault. Writers may be waiting for the thread, so it must not end without one.
fn caught(work: impl FnOnce() -> Result<Next>) -> Result<Next> {
    let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
    result.unwrap_or_else(|_| Err(Fault::io("a thread of the store panicked")))
}

/// Writes the largest memtables, until the others have an eighth of the limit. Also makes drops durable, which frees their space.
fn flush_largest(shared: &Shared) -> Result<Next> {
    let _flushing = shared.flushing.lock();
    let mut keyspaces: Vec<_> =
        shared.all().into_iter().map(|keyspace| (keyspace.unsealed_bytes(), keyspace)).collect();
    keyspaces.sort_by_key(|(bytes, _)| *bytes);
    let mut left: u64 = keyspaces.iter().map(|(bytes, _)| bytes).sum();
    let limit = shared.options.memtable_bytes_max;
    let goal = if shared.memtable_bytes.load(Ordering::Acquire) >= limit / 2 { limit / 8 } else { u64::MAX };
    let mut jobs = Vec::new();
    for (bytes, keyspace) in keyspaces.into_iter().rev() {
        if left > goal || keyspace.has_sealed() {
            left -= bytes;
            jobs.extend(Job::flush(shared, keyspace));
        }
    }
    let next = if jobs.is_empty() { Next::Sleep } else { Next::Work };
    shared.flush_jobs(jobs)?;
    Ok(next)
}

/// Does one large compaction, or many small ones.
fn compact(shared: &Shared) -> Result<Next> {
    let mut keyspaces = shared.all();
    keyspaces.sort_by_cached_key(|keyspace| std::cmp::Reverse(keyspace.layers_len()));
    shared.options.budget.measure()?;
    let room = shared.options.budget.room(Purpose::Compaction);
    // The flushes and the Raft log of clients' writes must still find space.
    let room = room - (room / 4).min(2 * shared.options.memtable_bytes_max);
    let (turn, small_bytes) = (
        shared.large_merges.iter().find_map(|turn| turn.try_lock()),
        SMALL_MERGE_TABLES_MAX * shared.options.table_bytes,
    );
    let merged_bytes = if turn.is_some() { u64::MAX } else { small_bytes };
    let (mut jobs, mut bytes, mut is_pending) = (Vec::new(), 0, false);
    for keyspace in keyspaces {
        if bytes < shared.options.table_bytes
            && let Some(mut job) = compaction::next(
                &keyspace,
                &shared.options,
                Room { disk_bytes: room.saturating_sub(bytes), merged_bytes },
            )?
        {
            bytes += job.bytes();
            // Jobs commit together, so a pause would hold up the earlier ones.
            job.may_pause = jobs.is_empty();
            jobs.push(job);
        }
        is_pending = is_pending || compaction::is_pending(&keyspace, &shared.options);
    }
    if jobs.is_empty() {
        return Ok(if is_pending { Next::Look } else { Next::Sleep });
    }
    let turn = turn.filter(|_| bytes > small_bytes);
    let count = jobs.len() as u64;
    shared.compactions_active.fetch_add(1, Ordering::AcqRel);
    let result = commit::execute(shared, jobs);
    shared.compactions_active.fetch_sub(1, Ordering::AcqRel);
    shared.compactions.fetch_add(count, Ordering::Relaxed);
    drop(turn);
    shared.activity.changed.raise();
    result.map(|()| Next::Work)
}
