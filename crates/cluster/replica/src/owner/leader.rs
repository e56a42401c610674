//! What a replica needs only while it leads a term.
//!
//! Created when the replica wins an election, and dropped when the term ends. Then every client that still waits gets
//! an error: its command may or may not be committed by another leader.

mod admission;
mod changes;
mod copies;
mod evaluate;
mod idle;
mod log_stall;
pub(crate) mod proofs;
pub(crate) mod receipts;
mod votes;
mod vouches;
mod witness_feed;

use std::collections::VecDeque;

use base::{Code, Error, LogIndex, ReplicaId, Term};

use self::admission::Admission;
use self::copies::AwaitingCopies;
use self::evaluate::AwaitingCommit;
use self::log_stall::LogStall;
use self::proofs::{AwaitingClose, AwaitingProof};
use self::receipts::Receipts;
use self::votes::WaitingChange;
use self::vouches::VouchBudget;
use self::witness_feed::Feed;
use super::core::Core;
use super::replication::catch_up::{CatchUps, MissingVoters};
use super::send;
use crate::backlog::BacklogShare;
use crate::bugs::Bug;
use crate::inbox::{Answer, Answers};
use crate::machine::StateMachine;
use crate::metrics::count;
use crate::overlay::Overlay;
use crate::trace::Event;

/// The owner loop's state for one term as leader.
pub(crate) struct Leader<M: StateMachine> {
    term: Term,
    /// Evaluation begins once this entry is applied: the first one of the term, or a later one after a proposal was
    /// refused.
    evaluates_from: LogIndex,
    /// Evaluates commands; `None` until evaluation begins.
    machine: Option<M>,
    /// The changes of the entries that are proposed and not applied.
    overlay: Overlay,
    pub(crate) admission: Admission,
    /// Answers that wait until an entry is committed, in log order.
    awaiting_commit: VecDeque<AwaitingCommit<M::Reply>>,
    pub(crate) receipts: Receipts,
    vouch_budget: VouchBudget,
    /// Answers that wait for a proof of leadership.
    awaiting_proof: Vec<AwaitingProof<M::Reply>>,
    /// Requests to close the shard at a time.
    awaiting_close: Vec<AwaitingClose>,
    awaiting_copies: Vec<AwaitingCopies>,
    /// A change of the voters for which evaluation pauses.
    waiting_change: Option<WaitingChange>,
    /// Proposed changes of the membership, with where their answers go.
    membership_changes: Vec<(LogIndex, Answer<LogIndex>)>,
    /// Whether this replica has tried to transfer its leadership. Another replica may win an election at any time from
    /// then on, so there are no more leases in this term.
    has_transferred: bool,
    /// Ticks without anything to do.
    idle_ticks: u64,
    pub(crate) log_stall: LogStall,
    pub(crate) feed: Feed,
    pub(crate) missing_voters: MissingVoters,
}

impl<M: StateMachine> Leader<M> {
    /// Begins the term that the group has just won.
    pub(crate) fn begin(core: &Core, overlay: Overlay) -> Leader<M> {
        if !core.has_bug(Bug::PromiseNotKept) {
            // The previous leader may have closed the shard at these times.
            core.clock().keep_promises();
        }
        core.serve_early();
        count(&core.context.metrics.elections_won, 1);
        let (term, first) = (core.group.term(), core.group.last_index());
        // An entry that this replica has vouched for in an earlier term is before `first`, or is lost.
        core.shared.announced.limit(first.get());
        *core.shared.election.lock() = Some((term, first, core.clock().now()));
        let admission = Admission::new(BacklogShare::new(core.context.backlog.clone()), first);
        core.trace(|| Event::Leads { term, first });
        Leader {
            term,
            evaluates_from: first,
            machine: None,
            overlay,
            admission,
            awaiting_commit: VecDeque::new(),
            receipts: Receipts::default(),
            vouch_budget: VouchBudget::default(),
            awaiting_proof: Vec::new(),
            awaiting_close: Vec::new(),
            awaiting_copies: Vec::new(),
            waiting_change: None,
            membership_changes: Vec::new(),
            has_transferred: false,
            idle_ticks: 0,
            log_stall: LogStall::default(),
            feed: Feed::new(first),
            missing_voters: MissingVoters::default(),
        }
    }

    /// Ends the term, and answers everyone who still waits with an error. Other leaders may overwrite the entries of this one. Those that
    /// they keep are applied before this replica evaluates again. Only an injected bug leaves them in `lost_overlay`.
    pub(crate) fn end(mut self, core: &mut Core, catch_ups: &CatchUps, lost_overlay: &mut Overlay) {
        self.feed.send_held(core, catch_ups, None);
        core.shared.lease.revoke();
        self.publish_awaited(core, None);
        if core.has_bug(Bug::EvaluateAgainstDropped) {
            *lost_overlay = std::mem::take(&mut self.overlay);
        }
        core.trace(|| Event::StoppedLeading { term: self.term });
        let error = &Error::new(
            Code::INTERRUPTED_DUE_TO_REPL_STATE_CHANGE,
            "this replica stopped being the primary before the outcome was known",
        );
        let committing = self.awaiting_commit.into_iter().flat_map(|waiting| waiting.answers);
        let proving = self.awaiting_proof.into_iter().flat_map(|waiting| waiting.answers);
        refuse(committing.chain(proving).map(|(answer, _)| answer), error);
        refuse(self.membership_changes.into_iter().map(|(_, answer)| answer), error);
        refuse(self.awaiting_close.into_iter().map(|waiting| waiting.answer), error);
        refuse(self.awaiting_copies.into_iter().map(|waiting| waiting.answer), error);
        refuse(self.waiting_change.map(|waiting| waiting.answer), error);
    }

    pub(crate) fn term(&self) -> Term {
        self.term
    }

    /// Whether the entries up to `index` include the one with which evaluation begins.
    pub(crate) fn has_begun_at(&self, index: LogIndex) -> bool {
        index >= self.evaluates_from
    }

    pub(crate) fn awaits_commit(&self) -> bool {
        !self.awaiting_commit.is_empty()
    }

    pub(crate) fn has_transferred(&self) -> bool {
        self.has_transferred
    }

    pub(crate) fn transfer_to(&mut self, core: &mut Core, successor: ReplicaId) {
        // The lease ends first: the other replica may win its election at any time from now on.
        core.shared.lease.revoke();
        self.has_transferred = true;
        core.trace(|| Event::Transfers { to: successor });
        core.group.transfer_to(successor);
    }

    /// The store has applied more entries, after those up to `before`.
    pub(crate) fn note_applied(&mut self, core: &Core, before: LogIndex) {
        self.overlay.remove_applied(core.applied);
        self.admission.note_applied(core.applied);
        if !M::IS_WITNESS && !self.has_begun_at(before) && self.has_begun_at(core.applied) {
            core.context.newly_led.lock().insert(core.shard());
            core.context.leading_began.notify_one();
        }
    }

    /// Answers all that waited for the commit of the entries up to `index`.
    pub(crate) fn note_committed(&mut self, core: &Core, index: LogIndex) {
        for (change, answer) in self.membership_changes.extract_if(.., |(change, _)| *change <= index) {
            send(answer, Ok(change));
        }
        if self.has_begun_at(index) && core.group.is_sole_voter() {
            core.shared.lease.grant_to_sole_voter();
            core.shared.readers.notify_waiters();
        }
        self.answer_committed(core, index);
        self.answer_received(core);
        self.answer_proved(core);
    }
}

/// Sends the answers that waited for the entry at `index`.
fn answer_all<R>(core: &Core, index: LogIndex, answers: Answers<R>) {
    core.trace(|| Event::Answered { index, commands: answers.len() });
    answers.into_iter().for_each(|(answer, reply)| send(answer, reply));
}

fn refuse<R>(answers: impl IntoIterator<Item = Answer<R>>, error: &Error) {
    answers.into_iter().for_each(|answer| send(answer, Err(error.clone())));
}
