//! How a leader evaluates commands and proposes what they change.
//!
//! All waiting commands are evaluated in order, each against the store and the changes of everything before it. Their
//! changes become one Raft entry, or several if one would be too large. Always holds: a command that wrote nothing is
//! answered only when everything that it may have read is committed, unless its reply reveals nothing of that. A command whose evaluation panics is answered with
//! an error: other nodes may send any command, and it must not stop one primary after the other. No entry is proposed
//! that cannot be sent: it would stop its shard.

use std::panic::{AssertUnwindSafe, catch_unwind};

use base::limits::ENTRY_BYTES_MAX;
use base::{Code, Error, LogIndex, Timestamp};
use storage::misses::{self, Misses};
use storage::{KvBatch, View};

use super::{Leader, answer_all, refuse};
use crate::bugs::Bug;
use crate::entry::{EntryBuilder, SENDABLE_BYTES_MAX};
use crate::inbox::{Answers, Request, Vouchee};
use crate::machine::{EvaluateContext, StateMachine};
use crate::metrics::count;
use crate::overlay::{Overlay, OverlayReader};
use crate::owner::core::Core;
use crate::owner::deferred::Deferred;
use crate::owner::send;
use crate::pace::write_cost;
use crate::trace::Event;

/// An entry of this size takes no further command. So only its last command can make it too large.
const ENTRY_BYTES_WANTED: usize = ENTRY_BYTES_MAX / 2;

/// Answers that are sent once the entry at `index` is committed.
pub(crate) struct AwaitingCommit<R> {
    /// Whether none of their commands needs an fsync.
    pub(super) is_light: bool,
    pub(super) index: LogIndex,
    pub(super) answers: Answers<R>,
    pub(super) vouchees: Vouchees,
}

/// The clients that take a vouch, with the positions of their answers, which ascend.
type Vouchees = Vec<(usize, Box<Vouchee>)>;

/// Commands that are evaluated and not proposed yet.
struct Draft<R> {
    /// The time of the entry, chosen before anything is evaluated for it.
    time: Timestamp,
    entry: EntryBuilder,
    commands: usize,
    /// Whether no command so far needs an fsync.
    is_light: bool,
    answers: Answers<R>,
    vouchees: Vouchees,
    /// Answers of commands that wrote nothing and were evaluated without a lease.
    awaiting_proof: Answers<R>,
}

impl<R> Draft<R> {
    fn begin<M: StateMachine<Reply = R>>(core: &Core) -> Draft<R> {
        let (activity, clock) = (&core.context.activity, core.clock());
        if core.is_catalog() && !core.has_bug(Bug::CatalogChangedWhileClosed) {
            clock.keep_catalog_promises();
        }
        if core.is_catalog() && !core.has_bug(Bug::CatalogChangedBeforePromise) {
            clock.keep_promises();
        }
        let time = match core.has_bug(Bug::ClosedOverProposed) {
            true => clock.tick(),
            false => activity.begin_entry(&core.slot, core.group.last_index().next(), clock),
        };
        let mut entry = EntryBuilder::quoting(M::repeats_values);
        entry.allow_deltas(M::delta_role);
        let (answers, vouchees, awaiting_proof) = Default::default();
        Draft { time, entry, is_light: true, commands: 0, answers, vouchees, awaiting_proof }
    }

    fn context(&self, core: &Core) -> EvaluateContext {
        let clock = core.clock();
        let time = core.entry_time(self.time);
        EvaluateContext {
            shard: core.shard(),
            wall_ms: clock.wall_ms(),
            commit_timestamp: time,
            command_timestamp: clock.tick(),
            bug: core.context.options.bug,
            cluster_version: core.context.cluster_version.get(),
        }
    }
}

impl<M: StateMachine> Leader<M> {
    /// Whether this replica is a copy, and has applied the first entry of its term.
    pub(crate) fn may_evaluate(&self, core: &Core) -> bool {
        !M::IS_WITNESS && self.has_begun_at(core.applied) && !self.admission.is_throttled()
    }

    pub(super) fn evaluate_commands(
        &mut self,
        core: &mut Core,
        waiting: &mut Vec<Request<M>>,
        deferred: &mut Deferred<M>,
    ) -> storage::Result<()> {
        // Taken after the applied index was read: it has all changes that have left the overlay.
        let view = core.context.options.store.view(core.shared.name)?;
        self.begin_evaluating(core, view.as_ref())?;
        let has_lease = core.holds_lease();
        let mut draft = Draft::begin::<M>(core);
        let mut requests = std::mem::take(waiting).into_iter();
        while self.machine.is_some() && !self.admission.is_throttled() {
            let Some(mut request) = requests.next() else { break };
            if deferred.is_out_of_order(&request) {
                deferred.keep_order(core, request);
                continue;
            }
            let (cx, mut batch) = (draft.context(core), KvBatch::default());
            let mut misses =
                request.deferral.as_mut().map_or_else(Misses::default, |own| std::mem::take(&mut own.misses));
            let began = request.bill.as_ref().map(|_| core.context.scheduler.thread_time());
            let evaluated = catch_unwind(AssertUnwindSafe(|| {
                let reply = misses.collect(|| {
                    if request.deferral.as_ref().is_some_and(|deferral| deferral.is_last()) {
                        misses::stop_collecting()?;
                    }
                    self.evaluate(core, &cx, view.as_ref(), &draft, &request.command, &mut batch)
                });
                assert!(reply.is_err() || !misses.need_load(), "an evaluation has ignored a failed read");
                reply
            }));
            if let Some((bill, began)) = request.bill.as_ref().zip(began) {
                let taken = core.context.scheduler.thread_time().saturating_sub(began);
                bill.add(taken + write_cost(batch.ops.len(), batch.size_bytes()));
            }
            if evaluated.is_ok() && misses.need_load() {
                deferred.defer(core, request, misses, view.clone(), cx);
                continue;
            }
            deferred.end_deferral(core, &request);
            let Ok(evaluated) = evaluated else {
                let message = "evaluating the command panicked; the log of the node has the details";
                send(request.answer, Err(Error::new(Code::INTERNAL_ERROR, message)));
                waiting.extend(requests);
                core.trace(|| Event::Panicked);
                // The state machine may have changed a part of its state, so the others are evaluated again.
                draft.answers.append(&mut draft.awaiting_proof);
                self.drop_proposal(core, draft.answers);
                return Ok(());
            };
            let reply = evaluated?;
            count(&core.context.metrics.commands_evaluated, 1);
            if reply.is_err() {
                batch = KvBatch::default();
            }
            draft.is_light = draft.is_light && M::needs_no_fsync(&request.command, &batch);
            if batch.is_empty() {
                if has_lease && reply.as_ref().is_ok_and(M::reveals_nothing)
                    || core.has_bug(Bug::DuplicateFromUncommitted)
                {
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
            count(&core.shared.changed_keys, batch.ops.len());
            draft.entry.push(&batch);
            self.overlay.add(core.group.last_index().next(), batch);
            draft.commands += 1;
            if let Some(client) = request.vouchee {
                draft.vouchees.push((draft.answers.len(), client));
            }
            draft.answers.push((request.answer, reply));
            let ends_entry =
                || self.machine.as_ref().is_some_and(M::ends_entry) && !core.has_bug(Bug::CommitSharesEntry);
            if draft.entry.len_bytes() >= ENTRY_BYTES_WANTED || ends_entry() {
                self.propose(core, draft, has_lease);
                draft = Draft::begin::<M>(core);
                if !self.admission.has_room(core) {
                    break;
                }
            }
        }
        waiting.extend(requests);
        if self.admission.is_throttled() {
            count(&core.context.metrics.throttled, 1);
        }
        self.propose(core, draft, has_lease);
        Ok(())
    }

    /// Loads the state machine, unless it was loaded before in this term.
    fn begin_evaluating(&mut self, core: &Core, view: &dyn View) -> storage::Result<()> {
        if self.machine.is_some() {
            return Ok(());
        }
        let is_clean = self.overlay.is_empty() || core.has_bug(Bug::EvaluateAgainstDropped);
        assert!(is_clean, "evaluation begins with nothing proposed");
        self.machine = Some(M::load(OverlayReader::new(view, &self.overlay))?);
        core.trace(|| Event::Evaluates { from: self.evaluates_from });
        Ok(())
    }

    fn evaluate(
        &mut self,
        core: &Core,
        cx: &EvaluateContext,
        view: &dyn View,
        draft: &Draft<M::Reply>,
        command: &M::Command,
        batch: &mut KvBatch,
    ) -> storage::Result<base::Result<M::Reply>> {
        let machine = self.machine.as_mut().expect("a leader loads its machine before it evaluates");
        let no_overlay = Overlay::default();
        let overlay = match core.has_bug(Bug::EvaluateWithoutOverlay) {
            true => &no_overlay,
            false => &self.overlay,
        };
        let reader =
            OverlayReader::new(view, overlay).for_entry(core.group.last_index().next(), draft.entry.bases());
        let reply = machine.evaluate(cx, reader, command, batch);
        if core.has_bug(Bug::RetryRecordLost) {
            batch.ops.retain(|op| !M::is_retry_record(op.key()));
        }
        reply
    }

    /// Proposes what was evaluated, with or without a lease. If that changes nothing, the answers wait for the entries
    /// before.
    fn propose(&mut self, core: &mut Core, draft: Draft<M::Reply>, has_lease: bool) {
        let Draft { time: timestamp, mut entry, commands, is_light, mut answers, vouchees, awaiting_proof } =
            draft;
        let mut shared_changes = KvBatch::default();
        if let Some(machine) = &mut self.machine {
            machine.complete(&mut shared_changes);
        }
        if !shared_changes.is_empty() {
            entry.push(&shared_changes);
            self.overlay.add(core.group.last_index().next(), shared_changes);
        }
        if entry.is_empty() {
            let index = core.group.last_index();
            self.answer_after(core, AwaitingCommit { index, is_light, answers, vouchees }, has_lease);
            self.answer_after_proof(core, awaiting_proof);
            return;
        }
        self.wake(core);
        let expanded_bytes = entry.len_bytes();
        let data = entry.finish(timestamp);
        let bytes = data.len();
        let data = if bytes <= SENDABLE_BYTES_MAX { Some(data) } else { crate::entry::compress(&data) };
        if data.is_none()
            && let Some((answer, _)) = answers.pop()
        {
            send(answer, Err(too_large(bytes)));
        }
        let Some(index) = data.and_then(|data| core.group.propose(data)) else {
            answers.extend(awaiting_proof);
            self.drop_proposal(core, answers);
            return;
        };
        core.trace(|| Event::Proposed { index, commands, bytes, timestamp });
        self.admission.note_proposed(index, timestamp, expanded_bytes);
        if is_light {
            self.receipts.note_light(index);
        }
        let metrics = &core.context.metrics;
        count(&metrics.entries_proposed, 1);
        count(&metrics.commands_proposed, commands);
        count(&metrics.bytes_proposed, bytes);
        self.answer_after(core, AwaitingCommit { index, is_light, answers, vouchees }, has_lease);
        self.answer_after_proof(core, awaiting_proof);
    }

    /// Proposes nothing for these answers, for example because leadership is being transferred.
    fn drop_proposal(&mut self, core: &Core, answers: Answers<M::Reply>) {
        let error = Error::new(Code::NOT_WRITABLE_PRIMARY, "the primary of this shard is changing");
        refuse(answers.into_iter().map(|(answer, _)| answer), &error);
        // Evaluation begins again from the store once all entries are applied.
        self.overlay.clear();
        self.machine = None;
        self.evaluates_from = core.group.last_index();
    }

    /// Answers once the entry at `index` is committed. If it is already, the answers still need the lease that this
    /// replica had when it evaluated them. The lease may have ended since: no other replica led at that time.
    fn answer_after(&mut self, core: &Core, waiting: AwaitingCommit<M::Reply>, had_lease: bool) {
        if waiting.answers.is_empty() {
            return;
        }
        let index = waiting.index;
        self.awaiting_commit.push_back(waiting);
        if core.has_bug(Bug::AnswerBeforeFsync) {
            self.answer_committed(core, index);
        }
        let commit = core.shared.commit.index();
        if commit >= index && had_lease {
            self.answer_committed(core, commit);
        }
        self.answer_received(core);
    }

    /// Answers what waits for entries up to `commit`.
    pub(super) fn answer_committed(&mut self, core: &Core, commit: LogIndex) {
        while let Some(waiting) = self.awaiting_commit.pop_front_if(|waiting| waiting.index <= commit) {
            answer_all(core, waiting.index, waiting.answers);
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
