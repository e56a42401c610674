//! What an owner loop writes to the Raft log: entries, and the state that Raft must not forget.
//!
//! The node's log writer puts the writes of all replicas under shared fsyncs. When one is durable, its callback wakes
//! the owner loop.

use std::sync::atomic::Ordering;

use base::ReplicaId;
use base::id::CATALOG_SHARD;
use storage::{LogBatch, ReplicaLogState, ReplicaWrites};

use super::Owner;
use crate::bugs::Bug;
use crate::group::Logging;
use crate::machine::StateMachine;
use crate::metrics::count;
use crate::trace::Event;

impl<M: StateMachine> Owner<M> {
    /// Writes the commit index. It becomes durable before whatever is written next.
    pub(super) fn log_commit(&self) {
        let writes = ReplicaWrites { state: Some(self.log_state()), ..ReplicaWrites::default() };
        self.submit(vec![(self.shared.name.replica, writes)], None);
    }

    /// Publishes the catalog's last index, and then keeps the node's promises. So whoever is promised a read time either hears of
    /// these entries, or their commit has effects only after that time (`docs/decisions/026-snapshot-reads.md`).
    pub(super) fn announce_catalog_entries(&self, logging: &Logging) {
        if self.shard() != CATALOG_SHARD {
            return;
        }
        if logging.vote {
            // The next leader hears of these times with the vote.
            self.context.options.clock.keep_catalog_promises();
            self.context.options.clock.keep_promises();
        }
        let Some(last) = logging.runs.last().and_then(|run| run.last()) else { return };
        self.shared.appended.store(last.index.get(), Ordering::SeqCst);
        if !self.context.has_bug(Bug::CatalogChangedBeforePromise) {
            self.context.options.clock.keep_promises();
        }
    }

    /// Writes entries, term and vote, and the commit index if `with_commit`.
    pub(super) fn log(&mut self, logging: Logging, with_commit: bool) {
        let Logging { number, runs, vote } = logging;
        let first = runs.first().and_then(|run| run.first()).map(|entry| entry.index);
        let last = runs.last().and_then(|run| run.last()).map(|entry| entry.index);
        let term = vote.then(|| self.group.term());
        self.trace(|| Event::Logging { number, entries: first.zip(last), vote: term });
        let replica = self.shared.name.replica;
        let mut writes = Vec::with_capacity(runs.len() + 1);
        writes.extend(
            runs.into_iter().map(|entries| (replica, ReplicaWrites { entries, ..ReplicaWrites::default() })),
        );
        let state = match self.damages_state() {
            true => self.damaged_state(vote),
            false => (vote || with_commit).then(|| self.log_state()),
        };
        if state.is_some() {
            writes.push((replica, ReplicaWrites { state, ..ReplicaWrites::default() }));
        }
        self.submit(writes, Some(number));
    }

    /// Submits writes. If they have a number, the group learns of it when they are durable.
    pub(super) fn submit(&self, replicas: Vec<(ReplicaId, ReplicaWrites)>, number: Option<u64>) {
        count(&self.context.metrics.log_batches, 1);
        let (context, shared) = (self.context.clone(), self.shared.clone());
        let mut witnessed_bytes = 0;
        if M::IS_WITNESS {
            let entries = replicas.iter().flat_map(|(_, writes)| &writes.entries);
            witnessed_bytes = entries.map(|entry| entry.data.len() as u64).sum();
            context.witnessed.unlogged_bytes.fetch_add(witnessed_bytes, Ordering::Relaxed);
        }
        let done = Box::new(move |result| match (result, number) {
            (Ok(()), Some(number)) => {
                context.trace(shared.name.replica, || Event::Logged { number });
                if M::IS_WITNESS {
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
        self.context.options.log_writer.submit(LogBatch { replicas, node: Vec::new() }, done);
    }

    pub(super) fn log_state(&self) -> ReplicaLogState {
        let (truncated_index, truncated_term) = self.group.log().truncated();
        ReplicaLogState {
            shard: self.shard(),
            term: self.group.term(),
            vote: self.group.vote(),
            commit: self.group.commit(),
            generation: self.generation(),
            truncated_index,
            truncated_term,
            membership: self.memberships.durable().encode(),
        }
    }
}
