//! How a leader proves that it leads, for reads and for leases.
//!
//! A proof of leadership is a round of heartbeats that a quorum has acknowledged: no other replica led when it was sent
//! (Raft dissertation, section 6.4). With each proof the leader extends its lease, and answers commands that only read.
//! Every heartbeat begins a round, so the lease does not end while the group is healthy. If the lease has ended, a
//! reader asks for a round at once.

use base::{LogIndex, MonoTime, NodeId, ReplicaId, Timestamp};

use super::{Leader, answer_all};
use crate::bugs::Bug;
use crate::group::{GroupOutput, LEASE};
use crate::inbox::{Answer, Answers, Closed};
use crate::machine::StateMachine;
use crate::owner::core::Core;
use crate::owner::send;
use crate::shared::nanos;
use crate::trace::Event;

/// Answers of commands that wrote nothing and were evaluated without a lease. They are sent once this replica has
/// proved that it led after `since`, and the entry at `index` is committed.
pub(crate) struct AwaitingProof<R> {
    since: MonoTime,
    index: LogIndex,
    pub(super) answers: Answers<R>,
}

/// A request to close the shard at a time. It is answered like [`AwaitingProof`].
pub(crate) struct AwaitingClose {
    /// `None` if it needs no proof.
    since: Option<MonoTime>,
    time: Timestamp,
    index: LogIndex,
    pub(super) answer: Answer<Closed>,
}

/// How the shard can be closed at a time.
pub(crate) struct Closing {
    time: Timestamp,
    /// When the round of heartbeats begins, if it needs one.
    since: Option<MonoTime>,
    /// The time that is closed if no later entry is proposed.
    reached: Timestamp,
}

impl Closing {
    /// Prepares `Leader::close`, which must follow at once and closes the shard at a time that the node's clock has reached: every later entry gets a later time. The clocks of the next
    /// leaders must be past it too. There are three ways to know that:
    ///
    /// - The nodes of all voters have `promised` the time, and the lease still holds. So each next leader is elected after its
    ///   node's promise, and keeps it. A later voter hears of the time with the entry that promotes it. While the membership is
    ///   changing, all members must have promised. Witnesses need not, because they write no entry with a time.
    ///   One voter of the catalog need not either, such as a distant witness node. It needs a vote that is given after the lease, and
    ///   the other voters keep their promises before they vote.
    /// - The lease holds, and the time was `reached_on` the node of another voter, which makes a majority with the leader. Each next
    ///   leader needs a later vote of one of the two.
    /// - A majority hears of the time in a round of heartbeats. Each next leader needs a vote of that majority.
    pub(crate) fn new(
        core: &Core,
        time: Timestamp,
        promised: &[NodeId],
        reached_on: Option<NodeId>,
    ) -> Closing {
        let clock = core.clock();
        let membership = core.members();
        let is_changing = core.group.has_pending_change() || !membership.voters_outgoing.is_empty();
        let candidates =
            membership.nodes.iter().filter(|(replica, _)| is_changing || membership.voters.contains(replica));
        let missing = candidates
            .filter(|(replica, node)| !membership.is_witness(**replica) && !promised.contains(node));
        let may_lack_one = core.is_catalog() && !is_changing;
        let has_reached = |voter: &&ReplicaId| {
            **voter == core.own() || reached_on.is_some_and(|node| membership.nodes.get(voter) == Some(&node))
        };
        let is_reached = !is_changing
            && 2 * membership.voters.iter().filter(has_reached).count() > membership.voters.len();
        let is_promised = is_reached || missing.count() <= usize::from(may_lack_one);
        let (since, reached) = match core.group.is_sole_voter() {
            true => (None, clock.now()),
            false if is_promised && (core.holds_lease() || core.has_bug(Bug::CloseWithoutLease)) => {
                (None, time)
            }
            false => (Some(clock.monotonic()), clock.now()),
        };
        Closing { time, since, reached }
    }
}

impl<M: StateMachine> Leader<M> {
    /// Extends the lease, and answers what waited for a proof.
    pub(crate) fn note_proofs(&mut self, core: &Core, output: &GroupOutput) {
        let term = self.term;
        for &(_, sent) in output.proofs.iter().filter(|(proved, _)| *proved == term) {
            if core.group.is_sole_voter() {
                continue;
            }
            let had_lease = core.holds_lease();
            if !self.has_transferred {
                core.shared.lease.extend(core.wrong_lease_end(sent).unwrap_or(sent + LEASE));
            }
            core.shared.proved_ns.raise(nanos(sent) + 1);
            if !had_lease && core.holds_lease() {
                core.trace(|| Event::Leased { term });
            }
            core.shared.readers.notify_waiters();
        }
        self.answer_proved(core);
    }

    /// Answers commands that wrote nothing once this replica has proved that it led when they were evaluated.
    pub(super) fn answer_after_proof(&mut self, core: &mut Core, answers: Answers<M::Reply>) {
        if answers.is_empty() {
            return;
        }
        self.wake(core);
        let since = core.clock().monotonic();
        let index = core.group.last_index();
        self.awaiting_proof.push(AwaitingProof { since, index, answers });
        core.group.prove(since, true);
    }

    /// Answers once the shard is closed.
    pub(crate) fn close(&mut self, core: &mut Core, closing: Closing, answer: Answer<Closed>) {
        self.wake(core);
        let Closing { time, since, reached } = closing;
        // The reader does not wait for entries that it will not see.
        let earlier = self.admission.before_later_entry(time);
        let (time, index) = earlier.map_or((reached, core.group.last_index()), |index| (time, index));
        self.awaiting_close.push(AwaitingClose { since, time, index, answer });
        match since {
            Some(since) => core.group.prove(since, true),
            None => self.answer_closed(core),
        }
    }

    /// Answers requests to close the shard once they have their proof, and everything before it is committed.
    fn answer_closed(&mut self, core: &Core) {
        if self.awaiting_close.is_empty() {
            return;
        }
        let (commit, proved) = (core.shared.commit.index(), proved_ns(core));
        let is_due = |waiting: &mut AwaitingClose| {
            waiting.since.is_none_or(|since| nanos(since) < proved) && waiting.index <= commit
        };
        for waiting in self.awaiting_close.extract_if(.., is_due) {
            send(waiting.answer, Ok((waiting.time, waiting.index)));
        }
    }

    /// Answers commands whose proof has come, if everything that they have read is committed.
    pub(super) fn answer_proved(&mut self, core: &Core) {
        self.answer_closed(core);
        if self.awaiting_proof.is_empty() {
            return;
        }
        let (commit, proved) = (core.shared.commit.index(), proved_ns(core));
        let is_due =
            |waiting: &mut AwaitingProof<M::Reply>| nanos(waiting.since) < proved && waiting.index <= commit;
        for waiting in self.awaiting_proof.extract_if(.., is_due) {
            answer_all(core, waiting.index, waiting.answers);
        }
    }
}

/// The time before which this replica is known to have led, in nanoseconds. A sole voter needs no proof. Neither does it get one,
/// not even for a round that began while it had other voters.
fn proved_ns(core: &Core) -> u64 {
    if core.group.is_sole_voter() { u64::MAX } else { core.shared.proved_ns.get() }
}
