//! How a leader evaluates commands and proposes what they change.
//!
//! All waiting commands are evaluated in order, each against the store and the changes of everything before it. Their
//! changes become one Raft entry, or several if one would be too large. Always holds: a command that wrote nothing is
//! answered only when everything that it may have read is committed. A command whose evaluation panics is answered with
//! an error: other nodes may send any command, and it must not stop one primary after the other. No entry is proposed
//! that cannot be sent: it would stop its shard.

use std::panic::{AssertUnwindSafe, catch_unwind};

use base::limits::ENTRY_BYTES_MAX;
use base::{Code, Error, LogIndex, Timestamp};
use storage::misses::{self, Misses};
use storage::{KvBatch, View};

use super::leader::AwaitingCommit;
use super::{Owner, send};
use crate::bugs::Bug;
use crate::entry::{EntryBuilder, SENDABLE_BYTES_MAX};
use crate::inbox::Answers;
use crate::machine::{EvaluateContext, StateMachine};
use crate::metrics::count;
use crate::overlay::{Overlay, OverlayReader};
use crate::pace::write_cost;
use crate::trace::Event;

/// An entry of this size takes no further command. So only its last command can make it too large.
const ENTRY_BYTES_WANTED: usize = ENTRY_BYTES_MAX / 2;

/// Commands that are evaluated and not proposed yet.
struct Draft<R> {
    /// The time of the entry, chosen before anything is evaluated for it.
    time: Timestamp,
    entry: EntryBuilder,
    commands: usize,
    /// Whether no command so far needs an fsync.
    is_light: bool,
    answers: Answers<R>,
    /// Answers of commands that wrote nothing and were evaluated without a lease.
    awaiting_proof: Answers<R>,
}

impl<R> Draft<R> {
    fn new(time: Timestamp, entry: EntryBuilder) -> Draft<R> {
        Draft { time, entry, is_light: true, commands: 0, answers: Vec::new(), awaiting_proof: Vec::new() }
    }
}

impl<M: StateMachine> Owner<M> {
    /// Whether this replica is a copy that leads, and has applied the first entry of its term.
    pub(super) fn may_evaluate(&self) -> bool {
        let leader = self.role.leader().filter(|_| !M::IS_WITNESS);
        leader.is_some_and(|leader| self.applied >= leader.evaluates_from && !leader.is_throttled())
    }

    /// Whether the next command can be evaluated now that evaluation has begun.
    fn continues_evaluating(&self) -> bool {
        self.role.leader().is_some_and(|leader| leader.machine.is_some() && !leader.is_throttled())
    }

    pub(super) fn evaluate_commands(&mut self) -> storage::Result<()> {
        // Taken after the applied index was read: it has all changes that have left the overlay.
        let view = self.context.options.store.view(self.shared.name)?;
        self.begin_evaluating(view.as_ref())?;
        let has_lease = self.holds_lease();
        let mut draft = self.begin_draft();
        let mut requests = std::mem::take(&mut self.inbox.commands.waiting).into_iter();
        while self.continues_evaluating() {
            let Some(mut request) = requests.next() else { break };
            if self.is_out_of_order(&request) {
                self.keep_order(request);
                continue;
            }
            let (cx, mut batch) = (self.context_of(&draft), KvBatch::default());
            let mut misses =
                request.deferral.as_mut().map_or_else(Misses::default, |own| std::mem::take(&mut own.misses));
            let began = request.bill.as_ref().map(|_| self.context.scheduler.thread_time());
            let evaluated = catch_unwind(AssertUnwindSafe(|| {
                let reply = misses.collect(|| {
                    if request.deferral.as_ref().is_some_and(|deferral| deferral.is_last()) {
                        misses::stop_collecting()?;
                    }
                    self.evaluate(&cx, view.as_ref(), &draft, &request.command, &mut batch)
                });
                assert!(reply.is_err() || !misses.need_load(), "an evaluation has ignored a failed read");
                reply
            }));
            if let Some((bill, began)) = request.bill.as_ref().zip(began) {
                let taken = self.context.scheduler.thread_time().saturating_sub(began);
                bill.add(taken + write_cost(batch.ops.len(), batch.size_bytes()));
            }
            if evaluated.is_ok() && misses.need_load() {
                self.defer(request, misses, view.clone(), cx);
                continue;
            }
            self.end_deferral(&request);
            let Ok(evaluated) = evaluated else {
                let message = "evaluating the command panicked; the log of the node has the details";
                send(request.answer, Err(Error::new(Code::INTERNAL_ERROR, message)));
                self.inbox.commands.waiting.extend(requests);
                self.trace(|| Event::Panicked);
                // The state machine may have changed a part of its state, so the others are evaluated again.
                draft.answers.append(&mut draft.awaiting_proof);
                self.drop_proposal(draft.answers);
                return Ok(());
            };
            let reply = evaluated?;
            count(&self.context.metrics.commands_evaluated, 1);
            if reply.is_err() {
                batch = KvBatch::default();
            }
            draft.is_light = draft.is_light && M::needs_no_fsync(&request.command, &batch);
            if batch.is_empty() {
                if self.context.has_bug(Bug::DuplicateFromUncommitted) {
                    send(request.answer, reply);
                } else if request.answer.is_closed() {
                    // Nobody waits for the answer, so it must not wake a quiesced group.
                } else if has_lease {
                    draft.answers.push((request.answer, reply));
                } else {
                    draft.awaiting_proof.push((request.answer, reply));
                }
                continue;
            }
            count(&self.shared.changed_keys, batch.ops.len());
            draft.entry.push(&batch);
            self.add_to_overlay(batch);
            draft.commands += 1;
            draft.answers.push((request.answer, reply));
            if draft.entry.len_bytes() >= ENTRY_BYTES_WANTED || self.ends_entry() {
                self.propose(draft, has_lease)?;
                draft = self.begin_draft();
                if !self.has_backlog_room() {
                    break;
                }
            }
        }
        self.inbox.commands.waiting.extend(requests);
        if self.role.leader().is_some_and(|leader| leader.is_throttled()) {
            count(&self.context.metrics.throttled, 1);
        }
        self.propose(draft, has_lease)
    }

    fn begin_draft(&self) -> Draft<M::Reply> {
        let (activity, clock) = (&self.context.activity, &self.context.options.clock);
        if self.shard() == base::id::CATALOG_SHARD && !self.context.has_bug(Bug::CatalogChangedWhileClosed) {
            clock.keep_catalog_promises();
        }
        if self.shard() == base::id::CATALOG_SHARD && !self.context.has_bug(Bug::CatalogChangedBeforePromise)
        {
            clock.keep_promises();
        }
        let time = match self.context.has_bug(Bug::ClosedOverProposed) {
            true => clock.tick(),
            false => activity.begin_entry(&self.slot, self.group.last_index().next(), clock),
        };
        let mut entry = EntryBuilder::quoting(M::repeats_values);
        entry.allow_deltas(M::delta_role);
        Draft::new(time, entry)
    }

    fn ends_entry(&self) -> bool {
        let machine = self.role.leader().and_then(|leader| leader.machine.as_ref());
        machine.is_some_and(M::ends_entry) && !self.context.has_bug(Bug::CommitSharesEntry)
    }

    /// Loads the state machine, unless it was loaded before in this term.
    fn begin_evaluating(&mut self, view: &dyn View) -> storage::Result<()> {
        let Some(leader) = self.role.leader_mut().filter(|leader| leader.machine.is_none()) else {
            return Ok(());
        };
        let is_clean = leader.overlay.is_empty() || self.context.has_bug(Bug::EvaluateAgainstDropped);
        assert!(is_clean, "evaluation begins with nothing proposed");
        leader.machine = Some(M::load(OverlayReader::new(view, &leader.overlay))?);
        let from = leader.evaluates_from;
        self.trace(|| Event::Evaluates { from });
        Ok(())
    }

    fn context_of(&self, draft: &Draft<M::Reply>) -> EvaluateContext {
        let clock = &self.context.options.clock;
        let time = self.entry_time(draft.time);
        EvaluateContext {
            shard: self.shard(),
            wall_ms: clock.wall_ms(),
            commit_timestamp: time,
            command_timestamp: clock.tick(),
            bug: self.context.options.bug,
            cluster_version: self.context.cluster_version.get(),
        }
    }

    fn evaluate(
        &mut self,
        cx: &EvaluateContext,
        view: &dyn View,
        draft: &Draft<M::Reply>,
        command: &M::Command,
        batch: &mut KvBatch,
    ) -> storage::Result<base::Result<M::Reply>> {
        let leader = self.role.leader_mut().expect("only a leader evaluates");
        let machine = leader.machine.as_mut().expect("a leader loads its machine before it evaluates");
        let no_overlay = Overlay::default();
        let overlay = match self.context.has_bug(Bug::EvaluateWithoutOverlay) {
            true => &no_overlay,
            false => &leader.overlay,
        };
        let reader =
            OverlayReader::new(view, overlay).for_entry(self.group.last_index().next(), draft.entry.bases());
        let reply = machine.evaluate(cx, reader, command, batch);
        if self.context.has_bug(Bug::RetryRecordLost) {
            batch.ops.retain(|op| !M::is_retry_record(op.key()));
        }
        reply
    }

    /// Makes changes of the next entry visible to the commands after them.
    fn add_to_overlay(&mut self, batch: KvBatch) {
        let index = self.group.last_index().next();
        if let Some(leader) = self.role.leader_mut() {
            leader.overlay.add(index, batch);
        }
    }

    /// Proposes what was evaluated, with or without a lease. If that changes nothing, the answers wait for the entries
    /// before.
    fn propose(&mut self, draft: Draft<M::Reply>, has_lease: bool) -> storage::Result<()> {
        let Draft { time: timestamp, mut entry, commands, is_light, mut answers, awaiting_proof } = draft;
        let mut shared_changes = KvBatch::default();
        if let Some(machine) = self.role.leader_mut().and_then(|leader| leader.machine.as_mut()) {
            machine.complete(&mut shared_changes);
        }
        if !shared_changes.is_empty() {
            entry.push(&shared_changes);
            self.add_to_overlay(shared_changes);
        }
        if entry.is_empty() {
            self.answer_after(
                AwaitingCommit { index: self.group.last_index(), is_light, answers },
                has_lease,
            );
            self.answer_after_proof(awaiting_proof);
            return Ok(());
        }
        self.wake();
        let expanded_bytes = entry.len_bytes();
        let data = entry.finish(timestamp);
        let bytes = data.len();
        let data = if bytes <= SENDABLE_BYTES_MAX { Some(data) } else { crate::entry::compress(&data) };
        if data.is_none()
            && let Some((answer, _)) = answers.pop()
        {
            send(answer, Err(too_large(bytes)));
        }
        let Some(index) = data.and_then(|data| self.group.propose(data)) else {
            answers.extend(awaiting_proof);
            self.drop_proposal(answers);
            return Ok(());
        };
        self.trace(|| Event::Proposed { index, commands, bytes, timestamp });
        if let Some(leader) = self.role.leader_mut() {
            leader.note_proposed(index, timestamp, expanded_bytes);
            if is_light {
                leader.receipts.note_light(index);
            }
        }
        let metrics = &self.context.metrics;
        count(&metrics.entries_proposed, 1);
        count(&metrics.commands_proposed, commands);
        count(&metrics.bytes_proposed, bytes);
        self.answer_after(AwaitingCommit { index, is_light, answers }, has_lease);
        self.answer_after_proof(awaiting_proof);
        Ok(())
    }

    /// Proposes nothing for these answers, for example because leadership is being transferred.
    fn drop_proposal(&mut self, answers: Answers<M::Reply>) {
        let error = Error::new(Code::NOT_WRITABLE_PRIMARY, "the primary of this shard is changing");
        for (answer, _) in answers {
            send(answer, Err(error.clone()));
        }
        let last = self.group.last_index();
        if let Some(leader) = self.role.leader_mut() {
            leader.restart_evaluation(last);
        }
    }

    /// Answers once the entry at `index` is committed. If it is already, the answers still need the lease that this
    /// replica had when it evaluated them. The lease may have ended since: no other replica led at that time.
    fn answer_after(&mut self, waiting: AwaitingCommit<M::Reply>, had_lease: bool) {
        let Some(leader) = self.role.leader_mut().filter(|_| !waiting.answers.is_empty()) else { return };
        let index = waiting.index;
        leader.awaiting_commit.push_back(waiting);
        if self.context.has_bug(Bug::AnswerBeforeFsync) {
            self.answer_committed(index);
        }
        let commit = self.shared.commit.index();
        if commit >= index && had_lease {
            self.answer_committed(commit);
        }
        self.answer_received();
    }

    /// Answers what waits for entries up to `commit`.
    pub(super) fn answer_committed(&mut self, commit: LogIndex) {
        while let Some(AwaitingCommit { index, answers, .. }) = self
            .role
            .leader_mut()
            .and_then(|leader| leader.awaiting_commit.pop_front_if(|waiting| waiting.index <= commit))
        {
            let commands = answers.len();
            self.trace(|| Event::Answered { index, commands });
            for (answer, reply) in answers {
                send(answer, reply);
            }
        }
    }
}

#[cold]
fn too_large(bytes: usize) -> Error {
    let message = format!(
        "The write changes {} MiB of documents and index entries at once, and at most {} MiB can be replicated. Change less at \
         a time, or drop the index with the large keys first",
        bytes >> 20,
        SENDABLE_BYTES_MAX >> 20
    );
    Error::new(Code::BSON_OBJECT_TOO_LARGE, message)
}
