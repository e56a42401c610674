//! How a leader proves that it leads, for reads and for leases.
//!
//! A proof of leadership is a round of heartbeats that a quorum has acknowledged: no other replica led when it was sent
//! (Raft dissertation, section 6.4). With each proof the leader extends its lease, and answers commands that only read.
//! Every heartbeat begins a round, so the lease does not end while the group is healthy. If the lease has ended, a
//! reader asks for a round at once.

use std::sync::atomic::Ordering;

use base::id::CATALOG_SHARD;
use base::{Code, Error, MonoTime, NodeId, Timestamp};

use super::Owner;
use super::leader::{AwaitingClose, AwaitingProof};
use crate::bugs::Bug;
use crate::group::{Group, GroupOutput, LEASE};
use crate::inbox::{Answer, Answers, Closed};
use crate::machine::StateMachine;
use crate::shared::{Shared, nanos};
use crate::trace::Event;

impl<M: StateMachine> Owner<M> {
    /// Begins a round. It is sent at once if somebody waits for it.
    pub(super) fn prove(&mut self, is_awaited: bool) {
        let now = self.context.options.clock.monotonic();
        self.group.prove(now, is_awaited);
    }

    /// Begins a round if a reader has asked for one.
    pub(super) fn prove_if_wanted(&mut self) {
        let is_wanted = self.shared.proof_wanted.swap(false, Ordering::SeqCst);
        self.serve_early();
        if is_wanted && self.group.leads() && !self.group.is_sole_voter() {
            self.wake();
            self.prove(true);
        }
    }

    /// Extends the lease, and answers what waited for a proof.
    pub(super) fn note_proofs(&mut self, output: &GroupOutput) {
        let Some(leader) = self.role.leader() else { return };
        let (term, may_extend) = (leader.term, !leader.has_transferred);
        for &(_, sent) in output.proofs.iter().filter(|(proved, _)| *proved == term) {
            if self.group.is_sole_voter() {
                continue;
            }
            let had_lease = self.holds_lease();
            if may_extend {
                self.shared.lease.extend(self.lease_end(sent));
            }
            self.shared.proved_ns.raise(nanos(sent) + 1);
            if !had_lease && self.holds_lease() {
                self.trace(|| Event::Leased { term });
            }
            self.shared.readers.notify_waiters();
        }
        self.answer_proved();
    }

    /// The end of the lease that a round gives which was sent at this time.
    fn lease_end(&self, sent: MonoTime) -> MonoTime {
        self.wrong_lease_end(sent).unwrap_or(sent + LEASE)
    }

    pub(super) fn holds_lease(&self) -> bool {
        self.shared.lease.holds(self.context.options.clock.as_ref())
    }

    /// Answers commands that wrote nothing once this replica has proved that it led when they were evaluated.
    pub(super) fn answer_after_proof(&mut self, answers: Answers<M::Reply>) {
        if answers.is_empty() {
            return;
        }
        self.wake();
        let since = self.context.options.clock.monotonic();
        let index = self.group.last_index();
        if let Some(leader) = self.role.leader_mut() {
            leader.awaiting_proof.push(AwaitingProof { since, index, answers });
        }
        self.group.prove(since, true);
    }

    /// Closes the shard at a time that the node's clock has reached: every later entry gets a later time. The clocks of the next
    /// leaders must be past it too. There are two ways to know that:
    ///
    /// - The nodes of all voters have `promised` the time, and the lease still holds. So each next leader is elected after its
    ///   node's promise, and keeps it. A later voter hears of the time with the entry that promotes it. While the membership is
    ///   changing, all members must have promised. Witnesses need not, because they write no entry with a time.
    ///   One voter of the catalog need not either, such as a distant witness node. It needs a vote that is given after the lease, and
    ///   the other voters keep their promises before they vote.
    /// - A majority hears of the time in a round of heartbeats. Each next leader needs a vote of that majority.
    pub(super) fn close(&mut self, time: Timestamp, promised: &[NodeId], answer: Answer<Closed>) {
        self.update_role();
        if self.role.leader().is_some() {
            self.wake();
        }
        let clock = &self.context.options.clock;
        let membership = self.memberships.current();
        let is_changing = self.group.has_pending_change() || !membership.voters_outgoing.is_empty();
        let candidates =
            membership.nodes.iter().filter(|(replica, _)| is_changing || membership.voters.contains(replica));
        let missing = candidates
            .filter(|(replica, node)| !membership.is_witness(**replica) && !promised.contains(node));
        let may_lack_one = self.shard() == CATALOG_SHARD && !is_changing;
        let is_promised = missing.count() <= usize::from(may_lack_one);
        let (since, reached) = match self.group.is_sole_voter() {
            true => (None, clock.now()),
            false if is_promised && (self.holds_lease() || self.context.has_bug(Bug::CloseWithoutLease)) => {
                (None, time)
            }
            false => (Some(clock.monotonic()), clock.now()),
        };
        let index = self.group.last_index();
        let Some(leader) = self.role.leader_mut() else {
            let error = Error::new(Code::NOT_WRITABLE_PRIMARY, "this replica is not the primary");
            return super::send(answer, Err(error));
        };
        // The reader does not wait for entries that it will not see.
        let (time, index) = leader.before_later_entry(time).map_or((reached, index), |index| (time, index));
        leader.awaiting_close.push(AwaitingClose { since, time, index, answer });
        match since {
            Some(since) => self.group.prove(since, true),
            None => self.answer_closed(),
        }
    }

    /// Answers requests to close the shard once they have their proof, and everything before it is committed.
    fn answer_closed(&mut self) {
        let Some(leader) = self.role.leader_mut().filter(|leader| !leader.awaiting_close.is_empty()) else {
            return;
        };
        let (commit, proved) = (self.shared.commit.index(), proved_ns(&self.group, &self.shared));
        let is_due = |waiting: &mut AwaitingClose| {
            waiting.since.is_none_or(|since| nanos(since) < proved) && waiting.index <= commit
        };
        for waiting in leader.awaiting_close.extract_if(.., is_due) {
            super::send(waiting.answer, Ok((waiting.time, waiting.index)));
        }
    }

    /// Answers commands whose proof has come, if everything that they have read is committed.
    pub(super) fn answer_proved(&mut self) {
        self.answer_closed();
        let Some(leader) = self.role.leader_mut().filter(|leader| !leader.awaiting_proof.is_empty()) else {
            return;
        };
        let (commit, proved) = (self.shared.commit.index(), proved_ns(&self.group, &self.shared));
        let is_due =
            |waiting: &mut AwaitingProof<M::Reply>| nanos(waiting.since) < proved && waiting.index <= commit;
        let due: Vec<_> = leader.awaiting_proof.extract_if(.., is_due).collect();
        for AwaitingProof { index, answers, .. } in due {
            let commands = answers.len();
            self.trace(|| Event::Answered { index, commands });
            answers.into_iter().for_each(|(answer, reply)| super::send(answer, reply));
        }
    }
}

/// The time before which this replica is known to have led, in nanoseconds. A sole voter needs no proof. Neither does it get one,
/// not even for a round that began while it had other voters.
fn proved_ns<S>(group: &Group, shared: &Shared<S>) -> u64 {
    if group.is_sole_voter() { u64::MAX } else { shared.proved_ns.get() }
}
