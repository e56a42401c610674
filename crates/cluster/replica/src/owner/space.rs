//! How a leader deals with full disks in its group.
//!
//! Each response of a follower says what the budget of its node has stopped. From that, a leader
//!
//! - transfers its leadership to a voter whose disk allows more than its own,
//! - sends no entries to a follower that has stopped replication, unless a majority needs it,
//! - offers a snapshot only to a follower that has room for it, and
//! - publishes what the group must refuse (`ReplicaHandle::check_space`).
//!
//! The reports are in fields that Raft does not use in these responses. Older programs ignore them and leave them zero, which means
//! that there is room. Always holds: this only delays messages, and never those of the catalog, through which a full node learns of drops.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use base::id::CATALOG_SHARD;
use base::{LogIndex, ReplicaId, Term};
use raft::eraftpb::{Message, MessageType};
use storage::Purpose;

use super::Owner;
use crate::machine::StateMachine;
use crate::space::{decode_room, decode_stopped, encode_room, encode_stopped};

/// Ticks before a transfer, and between two. A leader that was chosen for a change of the membership has the time to make it.
const TRANSFER_TICKS: u64 = 10;
/// For so many ticks, a new leader takes silent voters for present.
const GRACE_TICKS: u64 = 30;
/// A follower that lacks at most this many entries is up to date.
const LAG_ENTRIES_MAX: u64 = 64;

/// What a leader knows of the disks of its group.
#[derive(Default)]
pub(super) struct GroupSpace {
    /// The term that this replica leads, and the tick in which it began.
    led: Option<(Term, u64)>,
    next_transfer: u64,
    reports: BTreeMap<ReplicaId, Report>,
    /// The followers that get no entries.
    paused: BTreeSet<ReplicaId>,
    /// The followers that have no room for the snapshot that they need.
    without_room: BTreeSet<ReplicaId>,
}

#[derive(Clone, Copy)]
struct Report {
    stopped: Option<Purpose>,
    /// The largest snapshot that the follower can take.
    room_bytes: u64,
    commit: LogIndex,
}

impl<M: StateMachine> Owner<M> {
    /// Adds this node's report to a response.
    pub(super) fn report_space(&self, message: &mut Message) {
        if has_report(message) {
            message.reject_hint = encode_stopped(self.context.disk.stopped()).into();
        }
        if message.get_msg_type() == MessageType::MsgHeartbeatResponse {
            message.index = encode_room(self.snapshot_room());
        }
    }

    /// A snapshot that is much smaller than the replica frees space, like a delete. So a full follower learns of deletes.
    fn snapshot_room(&self) -> u64 {
        let disk = &self.context.disk;
        let smaller = if disk.allows(Purpose::Write) { 0 } else { self.stored_bytes() / 4 * 3 };
        disk.room(Purpose::Replication).max(smaller.min(disk.room(Purpose::Delete)))
    }

    /// Takes the report of a response. A follower that has become full must not get what the response would release.
    pub(super) fn note_space(&mut self, message: &Message) {
        let is_heartbeat = message.get_msg_type() == MessageType::MsgHeartbeatResponse;
        if !is_heartbeat && message.reject_hint == 0 || !has_report(message) || !self.follow_leadership() {
            return;
        }
        let (sender, stopped) = (ReplicaId(message.from), decode_stopped(message.reject_hint));
        let known = self.space.reports.get(&sender).copied();
        let room_bytes =
            if is_heartbeat { decode_room(message.index) } else { known.map_or(0, |known| known.room_bytes) };
        self.space.reports.insert(sender, Report { stopped, room_bytes, commit: LogIndex(message.commit) });
        if stopped != known.and_then(|known| known.stopped) {
            self.pause_full_followers();
        }
    }

    /// Whether a follower can take a snapshot, as far as it has said.
    pub(super) fn has_room_for_snapshot(&mut self, to: ReplicaId) -> bool {
        let (shard, bytes) = (self.shard(), self.stored_bytes());
        let room_bytes = self.space.reports.get(&to).map_or(u64::MAX, |report| report.room_bytes);
        if shard == CATALOG_SHARD || bytes < room_bytes {
            self.space.without_room.remove(&to);
            return true;
        }
        if self.space.without_room.insert(to) {
            tracing::warn!(%shard, replica = %to, bytes, room_bytes, "a snapshot waits for disk space on its receiver");
        }
        false
    }

    pub(super) fn is_paused(&self, replica: ReplicaId) -> bool {
        self.space.paused.contains(&replica)
    }

    /// Called in each tick.
    pub(super) fn watch_space(&mut self) {
        if !self.follow_leadership() {
            return;
        }
        let members = &self.memberships.current().nodes;
        self.space.reports.retain(|replica, _| members.contains_key(replica));
        self.space.without_room.retain(|replica| members.contains_key(replica));
        self.pause_full_followers();
        self.transfer_to_more_space();
        let refused = Purpose::ALL.into_iter().take_while(|purpose| self.must_refuse(*purpose)).last();
        if refused.is_some() {
            // A quiesced leader would not learn that there is space again.
            self.wake();
        }
        self.publish_space(refused);
    }

    /// Forgets what was known in another term. Returns whether this replica leads.
    fn follow_leadership(&mut self) -> bool {
        let (term, now) = (self.group.leads().then(|| self.group.term()), self.ticks.now());
        if term != self.space.led.map(|(term, _)| term) {
            let led = term.map(|term| (term, now));
            self.space = GroupSpace { led, next_transfer: now + TRANSFER_TICKS, ..GroupSpace::default() };
            self.publish_space(None);
        }
        term.is_some()
    }

    fn publish_space(&self, refused: Option<Purpose>) {
        self.shared.refused_purpose.store(encode_stopped(refused), Ordering::Relaxed);
        let waiting = self.space.without_room.first().or(self.space.paused.first());
        self.shared.waits_for_space.store(waiting.map_or(0, |replica| replica.get()), Ordering::Relaxed);
    }

    /// Whether no copy has room to lead such writes, or full disks leave no majority to store them.
    fn must_refuse(&self, purpose: Purpose) -> bool {
        let of_followers = if purpose == Purpose::Write { Purpose::Replication } else { purpose };
        let could_lead = |voter: ReplicaId| {
            !self.memberships.current().is_witness(voter) && self.stopped_on(voter) < Some(purpose)
        };
        !self.present_voters().any(could_lead) || self.lacks_majority(of_followers)
    }

    fn lacks_majority(&self, purpose: Purpose) -> bool {
        let with_room = self.voters_with_room(purpose);
        2 * with_room <= self.memberships.current().voters.len() && with_room < self.present_voters().count()
    }

    fn voters_with_room(&self, purpose: Purpose) -> usize {
        self.present_voters().filter(|voter| self.stopped_on(*voter) < Some(purpose)).count()
    }

    /// This replica, and the voters that respond and do not wait for space for a snapshot.
    fn present_voters(&self) -> impl Iterator<Item = ReplicaId> {
        let is_new = self.space.led.is_some_and(|(_, since)| self.ticks.now() < since + GRACE_TICKS);
        let own = self.shared.name.replica;
        let voters = self.memberships.current().voters.iter().copied();
        let others = voters.filter(move |voter| {
            *voter != own
                && (is_new || self.is_responding(*voter))
                && !self.space.without_room.contains(voter)
        });
        others.chain([own])
    }

    fn stopped_on(&self, replica: ReplicaId) -> Option<Purpose> {
        match replica == self.shared.name.replica {
            true => self.context.disk.stopped(),
            false => self.space.reports.get(&replica)?.stopped,
        }
    }

    fn pause_full_followers(&mut self) {
        let reports = self.space.reports.iter();
        let paused: BTreeSet<_> = reports
            .filter(|(replica, report)| self.must_pause(**replica, report))
            .map(|(replica, _)| *replica)
            .collect();
        let shard = self.shard();
        for &replica in paused.difference(&self.space.paused) {
            tracing::warn!(%shard, %replica, "a replica gets no more entries, because its disk is nearly full");
            self.group.pause(replica);
        }
        for &replica in self.space.paused.difference(&paused) {
            tracing::info!(%shard, %replica, "a replica gets entries again");
            self.group.resume(replica);
        }
        self.space.paused = paused;
    }

    fn must_pause(&self, replica: ReplicaId, report: &Report) -> bool {
        if report.stopped < Some(Purpose::Replication) || self.shard() == CATALOG_SHARD {
            return false;
        }
        let membership = self.memberships.current();
        // The group then accepts only deletes. Reads need the first entry of a term to be committed.
        let is_needed = membership.is_joint()
            || membership.voters.contains(&replica) && self.lacks_majority(Purpose::Replication);
        match report.stopped < Some(Purpose::Delete) {
            true => {
                !is_needed && (membership.is_witness(replica) || self.stored_bytes() >= report.room_bytes)
            }
            false => !is_needed || !self.is_close(report.commit),
        }
    }

    fn transfer_to_more_space(&mut self) {
        let own = self.context.disk.stopped();
        if own.is_none() || self.ticks.now() < self.space.next_transfer {
            return;
        }
        let copies = self.present_voters().filter(|voter| !self.memberships.current().is_witness(*voter));
        let successors = copies.filter_map(|voter| {
            let (stopped, matched) = (self.space.reports.get(&voter)?.stopped, self.group.matched(voter)?);
            let is_better =
                stopped < own && self.is_live(voter) && self.is_close(matched) && !self.is_paused(voter);
            is_better.then_some((stopped, std::cmp::Reverse(matched), voter))
        });
        if let Some((_, _, successor)) = successors.min() {
            self.space.next_transfer = self.ticks.now() + TRANSFER_TICKS;
            self.transfer_to(successor);
        }
    }

    fn is_close(&self, index: LogIndex) -> bool {
        index.get().saturating_add(LAG_ENTRIES_MAX) >= self.group.commit().get()
    }

    pub(super) fn stored_bytes(&self) -> u64 {
        // The store reports its faults to the next flush.
        self.context.options.store.size_bytes(self.shared.name).unwrap_or(0)
    }
}

pub(super) fn has_report(message: &Message) -> bool {
    !message.reject
        && matches!(
            message.get_msg_type(),
            MessageType::MsgHeartbeatResponse | MessageType::MsgAppendResponse
        )
}
