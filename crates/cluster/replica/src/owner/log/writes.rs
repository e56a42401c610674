//! What an owner loop writes to the Raft log: entries, and the state that Raft must not forget.
//!
//! The node's log writer puts the writes of all replicas under shared fsyncs. When one is durable, its callback wakes
//! the owner loop.

use std::sync::atomic::Ordering;

use base::{LogIndex, ReplicaId, Term};
use storage::{LogBatch, ReplicaLogState, ReplicaWrites};

use crate::bugs::Bug;
use crate::group::Logging;
use crate::metrics::count;
use crate::owner::core::Core;
use crate::trace::Event;

/// Writes what the group wants logged. It has state only for an injected bug.
#[derive(Default)]
pub(crate) struct LogWrites {
    /// The term that was written last.
    written_term: Option<Term>,
    /// Whether the next write has to contain a newer term.
    owes_term: bool,
}

impl LogWrites {
    /// Writes entries, term and vote, and the commit index if `with_commit`.
    pub(crate) fn log(&mut self, core: &Core, logging: Logging, with_commit: bool) {
        let Logging { number, runs, vote } = logging;
        let first = runs.first().and_then(|run| run.first()).map(|entry| entry.index);
        let last = runs.last().and_then(|run| run.last()).map(|entry| entry.index);
        let term = vote.then(|| core.group.term());
        core.trace(|| Event::Logging { number, entries: first.zip(last), vote: term });
        let replica = core.own();
        let mut writes = Vec::with_capacity(runs.len() + 1);
        writes.extend(
            runs.into_iter().map(|entries| (replica, ReplicaWrites { entries, ..ReplicaWrites::default() })),
        );
        let state = match core.has_bug(Bug::VoteWithoutPersisting) || core.has_bug(Bug::TermAndVoteApart) {
            true => self.damaged_state(core, vote),
            false => (vote || with_commit).then(|| log_state(core)),
        };
        if state.is_some() {
            writes.push((replica, ReplicaWrites { state, ..ReplicaWrites::default() }));
        }
        submit(core, writes, Some(number));
    }

    /// The wrong state that a log write contains while a bug is injected.
    fn damaged_state(&mut self, core: &Core, vote: bool) -> Option<ReplicaLogState> {
        if core.has_bug(Bug::VoteWithoutPersisting) {
            return None;
        }
        let state = log_state(core);
        let written = *self.written_term.get_or_insert(Term(state.term.get() - 1));
        if vote {
            self.owes_term = true;
            return Some(ReplicaLogState { term: written, ..state });
        }
        self.written_term = Some(state.term);
        std::mem::take(&mut self.owes_term).then_some(state)
    }
}

/// Writes the state with the commit index, and removes the entries up to `compact_to`. This becomes durable before whatever is written next.
pub(crate) fn write_state(core: &Core, compact_to: Option<LogIndex>) {
    let writes = ReplicaWrites { state: Some(log_state(core)), compact_to, ..ReplicaWrites::default() };
    submit(core, vec![(core.own(), writes)], None);
}

/// Publishes the catalog's last index, and then keeps the node's promises. So whoever is promised a read time either hears of
/// these entries, or their commit has effects only after that time (`docs/decisions/026-snapshot-reads.md`).
pub(crate) fn announce_catalog_entries(core: &Core, logging: &Logging) {
    if !core.is_catalog() {
        return;
    }
    if logging.vote {
        // The next leader hears of these times with the vote.
        core.clock().keep_catalog_promises();
        core.clock().keep_promises();
    }
    let Some(last) = logging.runs.last().and_then(|run| run.last()) else { return };
    core.shared.appended.store(last.index.get(), Ordering::SeqCst);
    if !core.has_bug(Bug::CatalogChangedBeforePromise) {
        core.clock().keep_promises();
    }
}

/// Submits writes. If they have a number, the group learns of it when they are durable.
fn submit(core: &Core, replicas: Vec<(ReplicaId, ReplicaWrites)>, number: Option<u64>) {
    count(&core.context.metrics.log_batches, 1);
    let (context, shared) = (core.context.clone(), core.shared.clone());
    let mut witnessed_bytes = 0;
    if shared.is_witness {
        let entries = replicas.iter().flat_map(|(_, writes)| &writes.entries);
        witnessed_bytes = entries.map(|entry| entry.data.len() as u64).sum();
        context.witnessed.unlogged_bytes.fetch_add(witnessed_bytes, Ordering::Relaxed);
    }
    let done = Box::new(move |result| match (result, number) {
        (Ok(()), Some(number)) => {
            context.trace(shared.name.replica, || Event::Logged { number });
            if shared.is_witness {
                context.witnessed.unlogged_bytes.fetch_sub(witnessed_bytes, Ordering::Relaxed);
            }
            shared.logged.raise(number);
            shared.owner.notify_one();
        }
        (Ok(()), None) => {}
        (Err(fault), _) => {
            context.latch.set(fault);
            shared.owner.notify_one();
        }
    });
    core.context.options.log_writer.submit(LogBatch { replicas, node: Vec::new() }, done);
}

fn log_state(core: &Core) -> ReplicaLogState {
    let (truncated_index, truncated_term) = core.group.log().truncated();
    ReplicaLogState {
        shard: core.shard(),
        term: core.group.term(),
        vote: core.group.vote(),
        commit: core.group.commit(),
        generation: core.shared.name.generation,
        truncated_index,
        truncated_term,
        membership: core.memberships.durable().encode(),
    }
}
