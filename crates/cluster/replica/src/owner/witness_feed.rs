//! What a leader does for the witnesses of its group ([`crate::witness`]).
//!
//! - It tells them their floor.
//! - While the copies commit promptly, it *holds* the witness's entries back, and sends them in one message with each heartbeat. That
//!   saves a message, a turn and an fsync for each entry. For Raft it is only a slow network.
//! - It refuses writes while a copy lags and a witness's log is full.
//!
//! Always holds: while a change of the membership is pending, the floor stands still. The change may give a vote to a copy (`votes`).

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{LogIndex, ReplicaId};
use raft::eraftpb::Message;

use super::Owner;
use super::space::has_report;
use crate::bugs::Bug;
use crate::machine::StateMachine;

/// So many bytes of held entries are sent without waiting for the heartbeat.
const HELD_BYTES_MAX: u64 = 256 << 10;
/// No entries are held for so many ticks after the witness has committed one in place of a late copy.
const EAGER_TICKS: u64 = 4;
/// No entries are held if a copy's round trip exceeds twice the witness's by this much. The witness then commits them sooner.
const FARTHER_MIN: Duration = Duration::from_millis(2);
/// A copy lags if it lacks an entry that was committed so many ticks ago, or up to twice as many.
const LAG_TICKS: u64 = 20;
/// A witness that lacks more bytes than this skips them with a snapshot.
const SENT_BYTES_MAX: u64 = 8 << 20;

/// What the leader of a term knows of its witnesses.
pub(super) struct Feed {
    /// The highest floor of this term.
    floor: LogIndex,
    /// The witness whose entries are held, and the last one that it was sent.
    held: Option<(ReplicaId, LogIndex)>,
    /// The last entry at the last two ticks, the older one first. A copy that lacks the older one is late.
    ticked: [LogIndex; 2],
    /// The tick from which entries may be held again.
    eager_until: u64,
    /// The commit index at the last two multiples of [`LAG_TICKS`], the older one first.
    committed: [LogIndex; 2],
    /// The witnesses that report a full log.
    full: BTreeSet<ReplicaId>,
}

impl Feed {
    /// For a term that begins with the entry `first`.
    pub(super) fn new(first: LogIndex) -> Feed {
        Feed {
            floor: LogIndex(0),
            held: None,
            ticked: [first; 2],
            eager_until: 0,
            committed: [LogIndex(0); 2],
            full: BTreeSet::new(),
        }
    }
}

impl<M: StateMachine> Owner<M> {
    /// Raises the floor as far as the copies allow, and returns it. Zero if this replica does not lead.
    pub(super) fn advance_floor(&mut self) -> LogIndex {
        let (membership, commit) = (self.memberships.current(), self.group.commit());
        let floor = match self.context.has_bug(Bug::WitnessCompactsEarly) {
            true => commit,
            false => membership
                .voting_copies()
                .map(|copy| self.matched(copy).max(self.retained.inferred(copy)))
                .fold(commit, LogIndex::min),
        };
        let Some(leader) = self.role.leader_mut() else { return LogIndex(0) };
        // The library takes every entry for a change until a new leader has applied it. A witness hands over before that.
        if !self.group.has_pending_change()
            || M::IS_WITNESS && self.shared.commit.index() == self.group.last_index()
        {
            leader.feed.floor = leader.feed.floor.max(floor);
        }
        leader.feed.floor
    }

    /// Whether a member is a witness that gets a snapshot instead of the entries after `after`.
    pub(super) fn skips_entries(&self, member: ReplicaId, after: LogIndex) -> bool {
        !M::IS_WITNESS
            && self.memberships.current().is_witness(member)
            && !self.keeps_change()
            && self.log_sizes.between(after, self.applied).bytes > SENT_BYTES_MAX
    }

    /// Takes from a response whether its sender is a witness with a full log.
    pub(super) fn note_full_log(&mut self, message: &Message) {
        let sender = ReplicaId(message.from);
        if self.memberships.current().is_witness(sender)
            && has_report(message)
            && let Some(leader) = self.role.leader_mut()
        {
            match message.log_term {
                0 => leader.feed.full.remove(&sender),
                _ => leader.feed.full.insert(sender),
            };
        }
    }

    /// Called in each tick.
    pub(super) fn watch_witnesses(&mut self, sends_heartbeats: bool) {
        let membership = self.memberships.current();
        let has_witness = !M::IS_WITNESS && !membership.witnesses.is_empty();
        let Some(leader) = self.role.leader_mut().filter(|_| has_witness) else { return };
        let (feed, now, own) = (&mut leader.feed, self.ticks.now(), self.shared.name.replica);
        let ticked = feed.ticked[1];
        feed.ticked = [ticked, self.group.last_index()];
        if now.is_multiple_of(LAG_TICKS) {
            feed.committed = [feed.committed[1], self.group.commit()];
        }
        feed.full.retain(|witness| membership.is_witness(*witness));
        let (is_eager, is_full, overdue) = (now < feed.eager_until, !feed.full.is_empty(), feed.committed[0]);
        let lags = |copy: &ReplicaId| {
            let due = if self.is_responding(*copy) { overdue } else { self.group.commit() };
            is_full && *copy != own && self.matched(*copy) < due
        };
        let awaited = membership.voting_copies().find(lags);
        self.publish_awaited(awaited);
        if self.note_overtaken_copy() || is_eager {
            self.feed_witness(None);
        } else if sends_heartbeats || self.other_copy_lacks(ticked) {
            self.feed_witness(self.unneeded_witness());
        }
    }

    /// Suspends the batches if the witness has overtaken a late copy, and says so. Lateness alone is no reason: in a saturated cluster
    /// all members are late, and batches matter most.
    fn note_overtaken_copy(&mut self) -> bool {
        let due = self.role.leader().map(|leader| leader.feed.ticked[0].min(self.group.commit()));
        let is_overtaken = due.is_some_and(|due| self.other_copy_lacks(due));
        if is_overtaken && let Some(leader) = self.role.leader_mut() {
            leader.feed.eager_until = self.ticks.now() + EAGER_TICKS;
        }
        is_overtaken
    }

    fn other_copy_lacks(&self, index: LogIndex) -> bool {
        let own = self.shared.name.replica;
        self.memberships.current().voting_copies().any(|copy| copy != own && self.matched(copy) < index)
    }

    /// Publishes the copy for which writes are refused.
    pub(super) fn publish_awaited(&mut self, copy: Option<ReplicaId>) {
        let before = self.shared.awaited_copy.swap(copy.map_or(0, ReplicaId::get), Ordering::Relaxed);
        let Some(replica) = copy else { return };
        if before == 0 {
            tracing::warn!(shard = %self.shard(), %replica, "writes are refused: a copy lags, and the witness's log is full");
        }
        // A quiesced leader would never end the refusal.
        self.wake();
    }

    /// The witness whose entries are held, and the last one that it was sent.
    #[inline]
    pub(super) fn held_witness(&self) -> Option<(ReplicaId, LogIndex)> {
        self.role.leader()?.feed.held
    }

    /// Sends the held entries if commits need them, or if they fill a batch.
    #[inline]
    pub(super) fn feed_if_due(&mut self) {
        let Some((witness, sent)) = self.held_witness() else { return };
        if self.note_overtaken_copy() {
            self.feed_witness(None);
        } else if self.log_sizes.between(sent, self.group.commit()).bytes >= HELD_BYTES_MAX {
            self.feed_witness(Some(witness));
        }
    }

    /// Sends the held entries. Holds the later ones of the witness `next`, if it has been sent all so far.
    pub(super) fn feed_witness(&mut self, next: Option<ReplicaId>) {
        let Some(leader) = self.role.leader_mut() else { return };
        let released = leader.feed.held.take();
        if let Some((witness, _)) = released {
            self.group.release_entries(witness);
        }
        let last = self.group.last_index();
        leader.feed.held =
            next.filter(|witness| self.group.hold_entries(*witness)).map(|witness| (witness, last));
        if released.is_some() {
            self.evict_applied(self.applied.min(self.group.commit()));
        }
    }

    /// The voting witness, if the copies are a majority without it, and about as near.
    fn unneeded_witness(&self) -> Option<ReplicaId> {
        let (membership, transport) = (self.memberships.current(), &self.context.options.transport);
        let witness = membership.voters.iter().copied().find(|voter| membership.is_witness(*voter))?;
        let round_trip = |member: ReplicaId| {
            membership.nodes.get(&member).map_or(Duration::ZERO, |node| transport.round_trip(*node))
        };
        let near = 2 * round_trip(witness) + FARTHER_MIN;
        let is_prompt = |copy: &ReplicaId| {
            *copy == self.shared.name.replica || self.could_succeed(*copy) && round_trip(*copy) <= near
        };
        let prompt = membership.voting_copies().filter(is_prompt).count();
        (!membership.is_joint() && 2 * prompt > membership.voters.len()).then_some(witness)
    }

    fn matched(&self, member: ReplicaId) -> LogIndex {
        self.group.matched(member).unwrap_or(LogIndex(0))
    }
}
