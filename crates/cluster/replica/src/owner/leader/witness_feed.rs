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

use super::Leader;
use crate::bugs::Bug;
use crate::machine::StateMachine;
use crate::owner::core::Core;
use crate::owner::replication::catch_up::CatchUps;
use crate::owner::replication::space::has_report;

/// So many bytes of held entries are sent without waiting for the heartbeat.
const HELD_BYTES_MAX: u64 = 256 << 10;
/// No entries are held for so many ticks after the witness has committed one in place of a late copy.
const EAGER_TICKS: u64 = 4;
/// No entries are held if a copy's round trip exceeds twice the witness's by this much. The witness then commits them sooner.
const FARTHER_MIN: Duration = Duration::from_millis(2);
/// A copy lags if it lacks an entry that was committed so many ticks ago, or up to twice as many.
const LAG_TICKS: u64 = 20;

/// What the leader of a term knows of its witnesses.
pub(crate) struct Feed {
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
    pub(crate) fn new(first: LogIndex) -> Feed {
        Feed {
            floor: LogIndex(0),
            held: None,
            ticked: [first; 2],
            eager_until: 0,
            committed: [LogIndex(0); 2],
            full: BTreeSet::new(),
        }
    }

    /// Raises the floor as far as the copies allow, and returns it. A copy may be `inferred` to have entries.
    pub(crate) fn advance_floor(&mut self, core: &Core, inferred: Option<(ReplicaId, LogIndex)>) -> LogIndex {
        let (membership, commit) = (core.members(), core.group.commit());
        let has = |copy| match inferred {
            Some((known, index)) if known == copy => matched(core, copy).max(index),
            _ => matched(core, copy),
        };
        let floor = match core.has_bug(Bug::WitnessCompactsEarly) {
            true => commit,
            false => membership.voting_copies().map(has).fold(commit, LogIndex::min),
        };
        // The library takes every entry for a change until a new leader has applied it. A witness hands over before that.
        if !core.group.has_pending_change()
            || core.shared.is_witness && core.shared.commit.index() == core.group.last_index()
        {
            self.floor = self.floor.max(floor);
        }
        self.floor
    }

    /// Takes from a response whether its sender is a witness with a full log.
    pub(crate) fn note_full_log(&mut self, core: &Core, message: &Message) {
        let sender = ReplicaId(message.from);
        if core.members().is_witness(sender) && has_report(message) {
            match message.log_term {
                0 => self.full.remove(&sender),
                _ => self.full.insert(sender),
            };
        }
    }

    /// The witness whose entries are held, and the last one that it was sent.
    #[inline]
    pub(crate) fn held_witness(&self) -> Option<(ReplicaId, LogIndex)> {
        self.held
    }

    /// Suspends the batches if the witness has overtaken a late copy, and says so. Lateness alone is no reason: in a saturated cluster
    /// all members are late, and batches matter most.
    fn note_overtaken_copy(&mut self, core: &Core) -> bool {
        let is_overtaken = other_copy_lacks(core, self.ticked[0].min(core.group.commit()));
        if is_overtaken {
            self.eager_until = core.ticks.now() + EAGER_TICKS;
        }
        is_overtaken
    }

    /// Sends the held entries if commits need them, or if they fill a batch.
    #[inline]
    pub(crate) fn send_if_due(&mut self, core: &mut Core, catch_ups: &CatchUps) {
        let Some((witness, sent)) = self.held else { return };
        if self.note_overtaken_copy(core) {
            self.send_held(core, catch_ups, None);
        } else if core.log_sizes.between(sent, core.group.commit()).bytes >= HELD_BYTES_MAX {
            self.send_held(core, catch_ups, Some(witness));
        }
    }

    /// Sends the held entries. Holds the later ones of the witness `next`, if it has been sent all so far.
    pub(crate) fn send_held(&mut self, core: &mut Core, catch_ups: &CatchUps, next: Option<ReplicaId>) {
        let released = self.held.take();
        if let Some((witness, _)) = released {
            core.group.release_entries(witness);
        }
        let last = core.group.last_index();
        self.held = next.filter(|witness| core.group.hold_entries(*witness)).map(|witness| (witness, last));
        if released.is_some() {
            catch_ups.evict_applied(core, self.held, core.applied.min(core.group.commit()));
        }
    }
}

impl<M: StateMachine> Leader<M> {
    /// Called in each tick.
    pub(crate) fn watch_witnesses(&mut self, core: &mut Core, catch_ups: &CatchUps, sends_heartbeats: bool) {
        let membership = core.members();
        if M::IS_WITNESS || membership.witnesses.is_empty() {
            return;
        }
        let (feed, now, own) = (&mut self.feed, core.ticks.now(), core.own());
        let ticked = feed.ticked[1];
        feed.ticked = [ticked, core.group.last_index()];
        if now.is_multiple_of(LAG_TICKS) {
            feed.committed = [feed.committed[1], core.group.commit()];
        }
        feed.full.retain(|witness| membership.is_witness(*witness));
        let (is_eager, is_full, overdue) = (now < feed.eager_until, !feed.full.is_empty(), feed.committed[0]);
        let lags = |copy: &ReplicaId| {
            let due = if core.is_responding(*copy) { overdue } else { core.group.commit() };
            is_full && *copy != own && matched(core, *copy) < due
        };
        let awaited = membership.voting_copies().find(lags);
        self.publish_awaited(core, awaited);
        if self.feed.note_overtaken_copy(core) || is_eager {
            self.feed.send_held(core, catch_ups, None);
        } else if sends_heartbeats || other_copy_lacks(core, ticked) {
            let witness = unneeded_witness(core);
            self.feed.send_held(core, catch_ups, witness);
        }
    }

    /// A change of the membership is committed. The next tick decides anew about the witnesses.
    pub(crate) fn note_change(&mut self, core: &mut Core, catch_ups: &CatchUps) {
        self.feed.send_held(core, catch_ups, None);
        self.publish_awaited(core, None);
    }

    /// Publishes the copy for which writes are refused.
    pub(super) fn publish_awaited(&mut self, core: &mut Core, copy: Option<ReplicaId>) {
        let before = core.shared.awaited_copy.swap(copy.map_or(0, ReplicaId::get), Ordering::Relaxed);
        let Some(replica) = copy else { return };
        if before == 0 {
            tracing::warn!(shard = %core.shard(), %replica, "writes are refused: a copy lags, and the witness's log is full");
        }
        // A quiesced leader would never end the refusal.
        self.wake(core);
    }
}

fn other_copy_lacks(core: &Core, index: LogIndex) -> bool {
    let own = core.own();
    core.members().voting_copies().any(|copy| copy != own && matched(core, copy) < index)
}

/// The voting witness, if the copies are a majority without it, and about as near.
fn unneeded_witness(core: &Core) -> Option<ReplicaId> {
    let membership = core.members();
    let witness = membership.voters.iter().copied().find(|voter| membership.is_witness(*voter))?;
    let near = 2 * core.round_trip(witness) + FARTHER_MIN;
    let is_prompt =
        |copy: &ReplicaId| *copy == core.own() || core.could_succeed(*copy) && core.round_trip(*copy) <= near;
    let prompt = membership.voting_copies().filter(is_prompt).count();
    (!membership.is_joint() && 2 * prompt > membership.voters.len()).then_some(witness)
}

fn matched(core: &Core, member: ReplicaId) -> LogIndex {
    core.group.matched(member).unwrap_or(LogIndex(0))
}
