//! Chooses the next compaction of a keyspace: the one that a caller waits for, one of the `policy`, one that spares reads their
//! tombstones, or one that returns space. If a merge does not fit on the disk, space is returned a table at a time.
//!
//! Invariant: a compaction begins only if its result is expected to fit on the disk, and is given up if it does not.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use super::job::Job;
use super::keyspace::{Keyspace, SKIPPED_NOTABLE};
use super::policy::{self, Policy, RunSize};
use super::run::TableRun;
use super::{recompress, runs, survey};
use crate::budget::Purpose;
use crate::{FaultKind, Result, StoreOptions};

/// Without load, a keyspace is surveyed this many times less often.
const CALM_SURVEY_FACTOR: u32 = 6;
/// A tiny part with fewer runs is not worth a job.
const TRIVIAL_RUNS_MAX: usize = 4;
/// With more layers, the policy goes before a requested compaction.
const REQUEST_LAYERS_MAX: usize = 16;

/// The limits of a compaction.
#[derive(Clone, Copy)]
pub(super) struct Room {
    /// What it may write.
    pub(super) disk_bytes: u64,
    /// What it may read. Another thread may be busy with a large one, and this one must then stay free for the results of flushes.
    pub(super) merged_bytes: u64,
}

/// The next compaction of a keyspace.
pub(super) fn next(keyspace: &Arc<Keyspace>, options: &StoreOptions, room: Room) -> Result<Option<Job>> {
    let is_under_load = keyspace.upkeep.lock().loaded.is_some_and(|at| at.elapsed() < options.calm_after);
    let policy = Policy { is_under_load, table_bytes: options.table_bytes };
    let is_requested = !keyspace.upkeep.lock().waiting.is_empty();
    // A request waits until no run is busy, but writers must not stall for that.
    let follows_policy =
        keyspace.damage().is_none() && (!is_requested || keyspace.layers_len() > REQUEST_LAYERS_MAX);
    let planned =
        || by_policy(keyspace, options, policy, room).or_else(|| for_reads(keyspace, options, room));
    let chosen = match follows_policy.then(planned).flatten() {
        Some(job) => Ok(Some(job)),
        None if is_requested => requested(keyspace, options, room),
        None if follows_policy => by_survey(keyspace, options, policy, room),
        None => Ok(None),
    };
    match chosen.map_err(|fault| keyspace.note(fault)) {
        Err(fault) if fault.kind == FaultKind::Corruption => Ok(None),
        chosen => chosen,
    }
}

/// Whether time alone may bring a compaction.
pub(super) fn is_pending(keyspace: &Keyspace, options: &StoreOptions) -> bool {
    !keyspace.upkeep.lock().is_settled
        && keyspace.damage().is_none()
        && keyspace.version().table_bytes() >= options.small_table_bytes()
}

/// The merge of all runs for the callers of `Store::compact`, once no other job has one of them.
fn requested(keyspace: &Arc<Keyspace>, options: &StoreOptions, room: Room) -> Result<Option<Job>> {
    let mut upkeep = keyspace.upkeep.lock();
    let runs = keyspace.version().runs.clone();
    if runs.is_empty() {
        upkeep.waiting.drain(..).for_each(|done| done(Ok(())));
    }
    let is_too_large = runs.iter().map(TableRun::bytes).sum::<u64>() > room.merged_bytes;
    if upkeep.waiting.is_empty() || is_too_large || runs.iter().any(TableRun::is_busy) {
        return Ok(None);
    }
    let mut job = Job::compaction(keyspace, &upkeep, options, runs, true);
    job.waiting = std::mem::take(&mut upkeep.waiting);
    drop(upkeep);
    let hidden = keyspace.damage().map_or_else(|| survey::hidden_bytes(job.runs()), Err);
    let needed = hidden
        .map(|hidden| needed_bytes(job.rewritten_bytes(), hidden))
        .inspect_err(|fault| job.answer(Err(fault.clone())))?;
    if needed > room.disk_bytes {
        job.refuse_for_space();
        return Ok(None);
    }
    let converted =
        recompress::add_to(&mut job, room.disk_bytes - needed, options.budget.room(Purpose::Background))
            .inspect_err(|fault| job.answer(Err(fault.clone())))?;
    job.expected_bytes = Some(needed + converted);
    Ok(Some(job))
}

fn by_policy(keyspace: &Arc<Keyspace>, options: &StoreOptions, policy: Policy, room: Room) -> Option<Job> {
    let upkeep = keyspace.upkeep.lock();
    let version = keyspace.version();
    let divides = options.divides(version.table_bytes());
    let mut parts = runs::parts(&version.runs);
    // A large keyspace has kinds with a few keys that each flush changes.
    let is_trivial = |part: &[TableRun]| {
        part.len() < TRIVIAL_RUNS_MAX
            && part.iter().map(TableRun::bytes).sum::<u64>() < options.small_table_bytes() / 16
    };
    let is_divided = parts.len() > 1;
    parts.retain(|part| {
        !is_divided || !is_trivial(part) || part.iter().any(|run| size_of(run, divides).needs_rewrite)
    });
    parts.sort_by_key(|part| std::cmp::Reverse(part.len()));
    let bytes_max = room.disk_bytes.min(room.merged_bytes);
    parts.into_iter().find_map(|part| {
        let free = part.iter().take_while(|run| !run.is_busy());
        let sizes: Vec<RunSize> = free.map(|run| size_of(run, divides)).collect();
        // If all runs do not fit, the newer ones may.
        let mut choices =
            [sizes.len() == part.len(), false].into_iter().filter_map(|all| policy.choose(&sizes, all));
        let chosen = choices
            .find(|chosen| sizes[chosen.clone()].iter().map(|run| run.bytes).sum::<u64>() <= bytes_max);
        let Some(chosen) = chosen else {
            // A run may be too large for the disk, while its table with a hole is not.
            let mut groups =
                part.iter().take(sizes.len()).flat_map(TableRun::groups).filter(|group| group.has_holes);
            let table = groups.find_map(|group| {
                group.pick(|table| !table.facts.holes.is_empty() && table.facts.bytes() <= bytes_max)
            })?;
            return Some(Job::compaction(keyspace, &upkeep, options, vec![TableRun::new(&[table])], false));
        };
        let is_oldest = chosen.end == part.len();
        Some(Job::compaction(keyspace, &upkeep, options, part[chosen].to_vec(), is_oldest))
    })
}

/// The merge of a part whose tombstones are in the way of reads.
fn for_reads(keyspace: &Arc<Keyspace>, options: &StoreOptions, room: Room) -> Option<Job> {
    let skipped = |runs: &[TableRun]| -> u64 {
        runs.iter().flat_map(TableRun::tables).map(|table| table.skipped.load(Ordering::Relaxed)).sum()
    };
    let upkeep = keyspace.upkeep.lock();
    // The sums visit every table, so reads must have paid for them.
    let seen = Some(keyspace.skipped.load(Ordering::Relaxed)).filter(|seen| *seen >= SKIPPED_NOTABLE)?;
    let version = keyspace.version();
    let parts = runs::parts(&version.runs).into_iter();
    let free = parts.filter(|part| skipped(part) >= SKIPPED_NOTABLE && !part.iter().any(TableRun::is_busy));
    let job = free.map(|part| Job::compaction(keyspace, &upkeep, options, part, true)).find(|job| {
        let rewritten = job.rewritten_bytes();
        policy::is_paid_by_reads(skipped(job.runs()), rewritten)
            && rewritten <= room.disk_bytes.min(room.merged_bytes)
    });
    if job.is_none() {
        keyspace.skipped.fetch_sub(seen, Ordering::Relaxed);
    }
    job
}

/// The merge of a part in which much is hidden, if a survey is due.
fn by_survey(
    keyspace: &Arc<Keyspace>,
    options: &StoreOptions,
    policy: Policy,
    room: Room,
) -> Result<Option<Job>> {
    let is_in_need = !options.budget.allows(Purpose::Background);
    let interval =
        options.calm_after * if policy.is_under_load || is_in_need { 1 } else { CALM_SURVEY_FACTOR };
    let mut upkeep = keyspace.upkeep.lock();
    let is_settled = upkeep.is_settled && (upkeep.was_in_need || !is_in_need);
    if is_settled || upkeep.surveyed.is_some_and(|at| at.elapsed() < interval) {
        return Ok(None);
    }
    let mut parts = runs::parts(&keyspace.version().runs);
    // The end of the job that has a busy part unsettles the keyspace.
    parts.retain(|part| {
        let bytes: u64 = part.iter().map(TableRun::bytes).sum();
        part.len() > 1 && bytes >= options.small_table_bytes() && !part.iter().any(TableRun::is_busy)
    });
    let jobs: Vec<_> =
        parts.into_iter().map(|part| Job::compaction(keyspace, &upkeep, options, part, true)).collect();
    (upkeep.surveyed, upkeep.is_settled) = (Some(Instant::now()), !policy.is_under_load);
    upkeep.was_in_need = is_in_need;
    drop(upkeep);
    for mut job in jobs {
        let hidden = survey::hidden_bytes(job.runs())?;
        let is_worth = policy.reclaims(hidden, job.rewritten_bytes(), job.bytes());
        let needed = needed_bytes(job.rewritten_bytes(), hidden);
        if is_worth {
            keyspace.upkeep.lock().is_settled = false;
        }
        let chosen = if is_worth && needed <= room.disk_bytes {
            job.expected_bytes = Some(needed);
            Some(job).filter(|job| job.bytes() <= room.merged_bytes)
        } else if hidden > 0 && (is_worth || is_in_need) {
            one_table_of(job, room)?
        } else {
            None
        };
        if chosen.is_some() {
            // The other parts and tables are next.
            let mut upkeep = keyspace.upkeep.lock();
            (upkeep.surveyed, upkeep.is_settled) = (None, false);
            return Ok(chosen);
        }
    }
    Ok(None)
}

/// Narrows the merge of a part to the rewrite of one table, which needs little space.
fn one_table_of(mut job: Job, room: Room) -> Result<Option<Job>> {
    let is_worth = |bytes, hidden| {
        policy::reclaims_in_need(hidden, bytes) && needed_bytes(bytes, hidden) <= room.disk_bytes
    };
    let Some(((table, newer), hidden)) = survey::wasteful_table(job.runs(), is_worth)? else {
        return Ok(None);
    };
    let (table, newer) = (table.clone(), newer.to_vec());
    job.expected_bytes = Some(needed_bytes(table.facts.bytes(), hidden));
    job.narrow_to(table, newer);
    Ok(Some(job))
}

/// What a job writes at most, if the estimate of the hidden bytes is a fifth too high.
fn needed_bytes(rewritten: u64, hidden: u64) -> u64 {
    rewritten.saturating_sub(hidden - hidden / 5)
}

fn size_of(run: &TableRun, divides: bool) -> RunSize {
    RunSize {
        bytes: run.bytes(),
        entries: run.groups().map(|group| group.entries).sum(),
        tombstones: run.groups().map(|group| group.tombstones).sum(),
        needs_rewrite: run.groups().any(|group| group.needs_rewrite(divides)),
    }
}
