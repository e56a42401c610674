//! Closed times without waking a group: what each node reports of its replicas, and what follows from the reports of all.
//!
//! A group is *closed* at a time if it has applied all its entries up to that time, and no further one can get such a time. A
//! round of heartbeats proves that for one group ([`crate::ReplicaHandle::close_at`]). Reports prove it for all groups at once:
//!
//! 1. A node reads its clock, and then the [`Standing`] of each replica that has changed since an earlier [`Report`].
//! 2. A leader that has applied the first entry of its term makes an [`Offer`]. Its later entries get later times than the
//!    report's. It lists the oldest one that it has not applied, and the oldest time that its state machine holds open.
//! 3. A later leader needs the votes of a majority, and each vote carries its node's clock. So the offer holds up to the time at
//!    which a majority of the voters had no higher term ([`closed`]).
//!
//! A witness reports its term, and makes no offer. A node with a copy and a witness of one shard reports the one that votes.
//!
//! Always holds: an entry is listed before it gets its time, and a term is published before a message of it is sent.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::{HybridClock, LogIndex, NodeId, ReplicaId, ShardId, Term, Timestamp};
use minicbor::{Decode, Encode};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use crate::bugs::{Bug, InjectedBug};
use crate::membership::Membership;

/// The number of a change of a node's replicas, since its process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct ChangeNumber(#[n(0)] pub u64);

/// What a node knows of its replicas at a time.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Report {
    /// The node's clock. The standings were read after it.
    #[n(0)]
    pub time: Timestamp,
    /// The report has all changes up to this one.
    #[n(1)]
    pub number: ChangeNumber,
    /// Whether it has all replicas, and not only those that have changed.
    #[n(2)]
    pub is_whole: bool,
    /// The replicas.
    #[n(3)]
    pub standings: Vec<(ShardId, Standing)>,
}

/// What a replica reports.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(array)]
pub struct Standing {
    /// The replica.
    #[n(0)]
    pub replica: ReplicaId,
    /// It has voted in no higher term.
    #[n(1)]
    pub term: Term,
    /// If it leads this term.
    #[n(2)]
    pub offer: Option<Offer>,
}

/// What a leader reports.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(array)]
pub struct Offer {
    /// The voters.
    #[n(0)]
    pub voters: Vec<ReplicaId>,
    /// During a change of the membership, the former voters.
    #[n(1)]
    pub voters_outgoing: Vec<ReplicaId>,
    /// The index that it has applied.
    #[n(2)]
    pub applied: LogIndex,
    /// No entry up to that index has a later time.
    #[n(3)]
    pub newest: Timestamp,
    /// The group is not closed at this time, nor later.
    #[n(4)]
    pub open_from: Option<Timestamp>,
    /// The time of the oldest entry that it has not applied. The last release does not tell.
    #[n(5)]
    pub unapplied_from: Option<Timestamp>,
}

/// A node's replicas as of its last report.
#[derive(Debug, Default)]
pub struct NodeStandings {
    /// The time of the report.
    pub time: Timestamp,
    /// The replicas.
    pub standings: BTreeMap<ShardId, Standing>,
}

/// A time at which a group is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Closed {
    /// The time.
    pub time: Timestamp,
    /// The node of the leader that has offered it.
    pub node: NodeId,
    /// A replica that has applied this index has all entries up to the time.
    pub applied: LogIndex,
    /// The time of the newest entry up to that index. It may be later than the closed time.
    pub newest: Timestamp,
}

/// What must not follow a closed time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClosedFor {
    /// An earlier entry.
    Entries,
    /// An earlier change event, which a later entry may have for a transaction that was prepared.
    Events,
}

/// The latest time at which a group is known to be closed. Each node comes with a time up to which its standings hold.
pub fn closed<'a>(
    shard: ShardId,
    closed_for: ClosedFor,
    nodes: impl Iterator<Item = (NodeId, Timestamp, &'a NodeStandings)>,
    bug: InjectedBug,
) -> Option<Closed> {
    let members: Vec<_> =
        nodes.filter_map(|(node, time, known)| Some((node, time, known.standings.get(&shard)?))).collect();
    let confirmed = |voters: &[ReplicaId], term: Term| {
        let agrees = |standing: &Standing| standing.term <= term && voters.contains(&standing.replica);
        let agreeing = members.iter().filter(|(_, _, standing)| agrees(standing));
        let mut times: Vec<Timestamp> = agreeing.map(|(_, time, _)| *time).collect();
        times.sort_unstable_by(|one, other| other.cmp(one));
        times.get(voters.len() / 2).copied()
    };
    let close = |&(node, reported, standing): &(NodeId, Timestamp, &Standing)| {
        let offer = standing.offer.as_ref()?;
        let mut time = match (bug.is(Bug::ClosedByLeaderAlone), bug.is(Bug::ClosedByFollowers)) {
            (true, _) => reported,
            (_, true) => confirmed(&offer.voters, standing.term)?,
            _ => confirmed(&offer.voters, standing.term)?.min(reported),
        };
        if !offer.voters_outgoing.is_empty() {
            time = time.min(confirmed(&offer.voters_outgoing, standing.term)?);
        }
        let open_from = match closed_for {
            ClosedFor::Entries => offer.unapplied_from.filter(|_| !bug.is(Bug::ReportSkipsUnapplied)),
            ClosedFor::Events => offer.open_from,
        };
        if let Some(open) = open_from {
            time = time.min(Timestamp::from_u64(open.to_u64().saturating_sub(1)));
        }
        Some(Closed { time, node, applied: offer.applied, newest: offer.newest })
    };
    members.iter().filter_map(close).max_by_key(|closed| (closed.time, closed.applied))
}

/// The standings of a node's replicas.
#[derive(Default)]
pub struct Activity {
    /// By shard, and by whether the replica is a witness.
    slots: Mutex<BTreeMap<(ShardId, bool), Arc<Slot>>>,
    /// The number of the last change.
    changes: AtomicU64,
    /// That of the last removal of a replica.
    removal: AtomicU64,
    /// That of the last report. Only an injected bug uses it.
    reported: AtomicU64,
    progress: Notify,
}

/// The standing of one replica, which its owner loop and its apply side keep current.
pub(crate) struct Slot(Mutex<Marks>);

struct Marks {
    replica: ReplicaId,
    term: Term,
    /// If it leads: the index of the first entry of its term.
    first: Option<LogIndex>,
    membership: Arc<Membership>,
    applied: LogIndex,
    newest: Timestamp,
    /// The oldest time that the state machine holds open.
    held: Option<Timestamp>,
    /// The entries of this leader that have a time and are not applied.
    unapplied: VecDeque<(LogIndex, Timestamp)>,
    changed: ChangeNumber,
    /// The last change that may have let a closed time advance.
    progressed: ChangeNumber,
}

/// What a replica has applied.
pub(crate) struct Applied {
    pub(crate) index: LogIndex,
    pub(crate) newest: Timestamp,
    pub(crate) held: Option<Timestamp>,
}

impl Activity {
    /// The replicas that have changed after `since`, or all.
    pub fn report(&self, clock: &HybridClock, since: Option<ChangeNumber>, bug: InjectedBug) -> Report {
        let time = clock.now();
        let slots = self.slots.lock();
        let number = ChangeNumber(self.changes.load(Ordering::SeqCst));
        let made = bug
            .is(Bug::LostReportIgnored)
            .then(|| ChangeNumber(self.reported.swap(number.0, Ordering::SeqCst)));
        let since = since.map(|since| made.unwrap_or(since));
        let since = since.filter(|since| since.0 >= self.removal.load(Ordering::SeqCst));
        let (mut standings, mut listed) = (Vec::new(), slots.iter().peekable());
        while let Some((&(shard, _), slot)) = listed.next() {
            let marks = slot.0.lock();
            let witness = listed.next_if(|(key, _)| key.0 == shard).map(|(_, slot)| slot.0.lock());
            let both = || [Some(&*marks), witness.as_deref()].into_iter().flatten();
            if both().any(|marks| since.is_none_or(|since| marks.changed > since)) {
                standings
                    .extend(both().max_by_key(|marks| marks.rank()).map(|marks| (shard, marks.standing())));
            }
        }
        Report { time, number, is_whole: since.is_none(), standings }
    }

    /// Whether a replica that `matters` has applied an entry as the leader, or has changed its role, after `since`.
    pub fn has_progressed(&self, since: ChangeNumber, matters: impl Fn(ShardId) -> bool) -> bool {
        let slots = self.slots.lock();
        self.changes.load(Ordering::SeqCst) > since.0
            && slots.iter().any(|((shard, _), slot)| slot.0.lock().progressed > since && matters(*shard))
    }

    /// Waits until the leaders have applied the entries up to a time that the clock has reached.
    pub async fn await_applied(&self, time: Timestamp) {
        let is_behind = |slot: &Arc<Slot>| slot.0.lock().unapplied.front().is_some_and(|(_, at)| *at <= time);
        let mut behind = Vec::from_iter(self.slots.lock().values().filter(|slot| is_behind(slot)).cloned());
        while !behind.is_empty() {
            let mut progress = std::pin::pin!(self.progress());
            progress.as_mut().enable();
            behind.retain(is_behind);
            if !behind.is_empty() {
                progress.await;
            }
        }
    }

    /// Resolves when any replica makes progress.
    pub fn progress(&self) -> Notified<'_> {
        self.progress.notified()
    }

    pub(crate) fn add(
        &self,
        key: (ShardId, bool),
        (replica, term): (ReplicaId, Term),
        membership: Arc<Membership>,
        Applied { index: applied, newest, held }: Applied,
    ) -> Arc<Slot> {
        let mut slots = self.slots.lock();
        let (changed, unapplied) = (self.next_change(), VecDeque::new());
        let marks = Marks {
            replica,
            term,
            first: None,
            membership,
            applied,
            newest,
            held,
            unapplied,
            changed,
            progressed: changed,
        };
        let slot = Arc::new(Slot(Mutex::new(marks)));
        slots.insert(key, Arc::clone(&slot));
        self.progress.notify_waiters();
        slot
    }

    /// Called when the owner loop has ended.
    pub(crate) fn remove(&self, shard: ShardId, slot: &Arc<Slot>) {
        let mut slots = self.slots.lock();
        let is_listed =
            |key: &(ShardId, bool)| slots.get(key).is_some_and(|listed| Arc::ptr_eq(listed, slot));
        if let Some(key) = [(shard, false), (shard, true)].into_iter().find(is_listed) {
            slots.remove(&key);
            self.removal.store(self.next_change().0, Ordering::SeqCst);
        }
    }

    /// Publishes a replica's term, and the first index of that term if it leads.
    pub(crate) fn set_role(&self, slot: &Slot, term: Term, first: Option<LogIndex>) {
        self.advance(slot, |marks| {
            (marks.term, marks.first) = (term, first);
            marks.unapplied.clear();
            true
        });
    }

    pub(crate) fn set_membership(&self, slot: &Slot, membership: Arc<Membership>) {
        self.advance(slot, |marks| {
            let before = std::mem::replace(&mut marks.membership, membership);
            marks.first.is_some() || !before.witnesses.is_empty()
        });
    }

    /// The time of a leader's next entry, which will have this index.
    pub(crate) fn begin_entry(&self, slot: &Slot, index: LogIndex, clock: &HybridClock) -> Timestamp {
        let mut marks = slot.0.lock();
        marks.changed = self.next_change();
        let time = clock.tick();
        marks.unapplied.push_back((index, time));
        time
    }

    /// Forgets the entries that were begun and not proposed. `last` is the index of the last one that was.
    pub(crate) fn withdraw_after(&self, slot: &Slot, last: LogIndex) {
        self.advance(slot, |marks| {
            std::iter::from_fn(|| marks.unapplied.pop_back_if(|(index, _)| *index > last)).count() > 0
        });
    }

    /// Called when the store and the published state have the entries. `held` is `None` if the state is the same.
    pub(crate) fn note_applied(
        &self,
        slot: &Slot,
        index: LogIndex,
        newest: Timestamp,
        held: Option<Option<Timestamp>>,
    ) {
        self.advance(slot, |marks| {
            (marks.applied, marks.newest, marks.held) = (index, newest, held.unwrap_or(marks.held));
            while marks.unapplied.pop_front_if(|(entry, _)| *entry <= index).is_some() {}
            marks.first.is_some()
        });
    }

    /// Changes a replica's marks. `change` returns whether its standing is another now.
    fn advance(&self, slot: &Slot, change: impl FnOnce(&mut Marks) -> bool) {
        let mut marks = slot.0.lock();
        if change(&mut marks) {
            marks.changed = self.next_change();
            marks.progressed = marks.changed;
            drop(marks);
            self.progress.notify_waiters();
        }
    }

    fn next_change(&self) -> ChangeNumber {
        ChangeNumber(self.changes.fetch_add(1, Ordering::SeqCst) + 1)
    }
}

impl Marks {
    /// Of two replicas of a shard, the higher one is reported. If both seem to vote, the newer one is replacing the other.
    fn rank(&self) -> (bool, bool, ReplicaId) {
        (self.first.is_some(), self.membership.votes(self.replica), self.replica)
    }

    fn standing(&self) -> Standing {
        let unapplied_from = self.unapplied.front().map(|(_, time)| *time);
        let offer = self.first.filter(|first| self.applied >= *first).map(|_| Offer {
            voters: self.membership.voters.clone(),
            voters_outgoing: self.membership.voters_outgoing.clone(),
            applied: self.applied,
            newest: self.newest,
            open_from: unapplied_from.into_iter().chain(self.held).min(),
            unapplied_from,
        });
        Standing { replica: self.replica, term: self.term, offer }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARD: ShardId = ShardId(100);

    /// The closed time, if node N has replica N with this time and term. Replica 1 leads term 5.
    fn closed_ms(reports: &[(i64, u64)], change: impl Fn(&mut Offer)) -> Option<i64> {
        let (applied, newest, voters) =
            (LogIndex(9), Timestamp::default(), [1, 2, 3].map(ReplicaId).to_vec());
        let mut offer = Offer {
            unapplied_from: None,
            voters,
            voters_outgoing: Vec::new(),
            applied,
            newest,
            open_from: None,
        };
        change(&mut offer);
        let node = |(id, (ms, term)): (u64, &(i64, u64))| {
            let standing = Standing {
                replica: ReplicaId(id),
                term: Term(*term),
                offer: (id == 1).then(|| offer.clone()),
            };
            NodeStandings { time: Timestamp::from_millis(*ms), standings: [(SHARD, standing)].into() }
        };
        let nodes: Vec<NodeStandings> = (1..).zip(reports).map(node).collect();
        let nodes = (1..).zip(&nodes).map(|(id, known)| (NodeId(id), known.time, known));
        closed(SHARD, ClosedFor::Events, nodes, InjectedBug::default()).map(|closed| closed.time.millis())
    }

    #[test]
    fn a_group_is_closed_as_far_as_its_leader_and_a_majority_have_reported() {
        assert_eq!(closed_ms(&[(30, 5), (20, 5), (10, 4)], |_| ()), Some(20));
        assert_eq!(closed_ms(&[(10, 5), (20, 5), (30, 5)], |_| ()), Some(10), "the leader is silent");
        assert_eq!(closed_ms(&[(30, 5), (40, 6), (10, 5)], |_| ()), Some(10), "one has voted for another");
        assert_eq!(closed_ms(&[(30, 5), (40, 6), (40, 6)], |_| ()), None);
        assert_eq!(closed_ms(&[(30, 5)], |_| ()), None);
    }

    #[test]
    fn an_open_entry_and_the_former_voters_hold_it_back() {
        let all = [(30, 5), (30, 5), (30, 5), (20, 5)];
        assert_eq!(closed_ms(&all, |offer| offer.open_from = Some(Timestamp::from_millis(25))), Some(24));
        assert_eq!(
            closed_ms(&all, |offer| offer.voters_outgoing = [1, 4, 5].map(ReplicaId).to_vec()),
            Some(20)
        );
        assert_eq!(closed_ms(&all, |offer| offer.voters = [1, 5, 6].map(ReplicaId).to_vec()), None);
    }
}
