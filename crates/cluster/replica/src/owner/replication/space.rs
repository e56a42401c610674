//! How a leader deals with full disks in its group.
//!
//! Each response of a follower says what the budget of its node has stopped. From that, a leader
//!
//! - transfers its leadership to a voter whose disk allows more than its own,
//! - sends no entries to a follower that has stopped replication, unless a majority needs it,
//! - offers a snapshot only to a follower that has room for it, and
//! - publishes what the group must refuse (`ReplicaHandle::check_space`).
//!
//! The reports are in fields that Raft does not use in these responses. Always holds: this only delays messages, and never those of
//! the catalog, through which a full node learns of drops.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use base::{LogIndex, ReplicaId, Term};
use raft::eraftpb::{Message, MessageType};
use storage::Purpose;

use crate::owner::core::Core;
use crate::space::{decode_room, decode_stopped, encode_room, encode_stopped};

/// Ticks before a transfer, and between two. A leader that was chosen for a change of the membership has the time to make it.
const TRANSFER_TICKS: u64 = 10;
/// For so many ticks, a new leader takes silent voters for present.
const GRACE_TICKS: u64 = 30;
/// A follower that lacks at most this many entries is up to date.
const LAG_ENTRIES_MAX: u64 = 64;

/// What a leader knows of the disks of its group.
#[derive(Default)]
pub(crate) struct GroupSpace {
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

impl GroupSpace {
    /// Takes the report of a response. A follower that has become full must not get what the response would release.
    pub(crate) fn note_space(&mut self, core: &mut Core, message: &Message) {
        let is_heartbeat = message.get_msg_type() == MessageType::MsgHeartbeatResponse;
        if !is_heartbeat && message.reject_hint == 0 || !has_report(message) || !self.follow_leadership(core)
        {
            return;
        }
        let (sender, stopped) = (ReplicaId(message.from), decode_stopped(message.reject_hint));
        let known = self.reports.get(&sender).copied();
        let room_bytes =
            if is_heartbeat { decode_room(message.index) } else { known.map_or(0, |known| known.room_bytes) };
        self.reports.insert(sender, Report { stopped, room_bytes, commit: LogIndex(message.commit) });
        if stopped != known.and_then(|known| known.stopped) {
            self.pause_full_followers(core);
        }
    }

    /// Whether a follower can take a snapshot, as far as it has said.
    pub(crate) fn has_room_for_snapshot(&mut self, core: &Core, to: ReplicaId) -> bool {
        let (shard, bytes) = (core.shard(), core.stored_bytes());
        let room_bytes = self.reports.get(&to).map_or(u64::MAX, |report| report.room_bytes);
        if core.is_catalog() || bytes < room_bytes {
            self.without_room.remove(&to);
            return true;
        }
        if self.without_room.insert(to) {
            tracing::warn!(%shard, replica = %to, bytes, room_bytes, "a snapshot waits for disk space on its receiver");
        }
        false
    }

    pub(crate) fn is_paused(&self, replica: ReplicaId) -> bool {
        self.paused.contains(&replica)
    }

    /// Pauses and resumes followers. Returns whether this replica leads.
    pub(crate) fn tick(&mut self, core: &mut Core) -> bool {
        if !self.follow_leadership(core) {
            return false;
        }
        let members = &core.members().nodes;
        self.reports.retain(|replica, _| members.contains_key(replica));
        self.without_room.retain(|replica| members.contains_key(replica));
        self.pause_full_followers(core);
        true
    }

    /// Publishes what the group must refuse, and returns whether there is anything.
    pub(crate) fn publish_refusal(&self, core: &Core) -> bool {
        let refused = Purpose::ALL.into_iter().take_while(|purpose| self.must_refuse(core, *purpose)).last();
        self.publish_space(core, refused);
        refused.is_some()
    }

    /// Forgets what was known in another term. Returns whether this replica leads.
    fn follow_leadership(&mut self, core: &Core) -> bool {
        let (term, now) = (core.group.leads().then(|| core.group.term()), core.ticks.now());
        if term != self.led.map(|(term, _)| term) {
            let led = term.map(|term| (term, now));
            *self = GroupSpace { led, next_transfer: now + TRANSFER_TICKS, ..GroupSpace::default() };
            self.publish_space(core, None);
        }
        term.is_some()
    }

    fn publish_space(&self, core: &Core, refused: Option<Purpose>) {
        core.shared.refused_purpose.store(encode_stopped(refused), Ordering::Relaxed);
        let waiting = self.without_room.first().or(self.paused.first());
        core.shared.waits_for_space.store(waiting.map_or(0, |replica| replica.get()), Ordering::Relaxed);
    }

    /// Whether no copy has room to lead such writes, or full disks leave no majority to store them.
    fn must_refuse(&self, core: &Core, purpose: Purpose) -> bool {
        let of_followers = if purpose == Purpose::Write { Purpose::Replication } else { purpose };
        let could_lead = |voter: ReplicaId| {
            !core.members().is_witness(voter) && self.stopped_on(core, voter) < Some(purpose)
        };
        !self.present_voters(core).any(could_lead) || self.lacks_majority(core, of_followers)
    }

    fn lacks_majority(&self, core: &Core, purpose: Purpose) -> bool {
        let with_room = self.voters_with_room(core, purpose);
        2 * with_room <= core.members().voters.len() && with_room < self.present_voters(core).count()
    }

    fn voters_with_room(&self, core: &Core, purpose: Purpose) -> usize {
        self.present_voters(core).filter(|voter| self.stopped_on(core, *voter) < Some(purpose)).count()
    }

    /// This replica, and the voters that respond and do not wait for space for a snapshot.
    fn present_voters(&self, core: &Core) -> impl Iterator<Item = ReplicaId> {
        let is_new = self.led.is_some_and(|(_, since)| core.ticks.now() < since + GRACE_TICKS);
        let own = core.own();
        let voters = core.members().voters.iter().copied();
        let others = voters.filter(move |voter| {
            *voter != own && (is_new || core.is_responding(*voter)) && !self.without_room.contains(voter)
        });
        others.chain([own])
    }

    fn stopped_on(&self, core: &Core, replica: ReplicaId) -> Option<Purpose> {
        match replica == core.own() {
            true => core.context.disk.stopped(),
            false => self.reports.get(&replica)?.stopped,
        }
    }

    fn pause_full_followers(&mut self, core: &mut Core) {
        let reports = self.reports.iter();
        let paused: BTreeSet<_> = reports
            .filter(|(replica, report)| self.must_pause(core, **replica, report))
            .map(|(replica, _)| *replica)
            .collect();
        let shard = core.shard();
        for &replica in paused.difference(&self.paused) {
            tracing::warn!(%shard, %replica, "a replica gets no more entries, because its disk is nearly full");
            core.group.pause(replica);
        }
        for &replica in self.paused.difference(&paused) {
            tracing::info!(%shard, %replica, "a replica gets entries again");
            core.group.resume(replica);
        }
        self.paused = paused;
    }

    fn must_pause(&self, core: &Core, replica: ReplicaId, report: &Report) -> bool {
        if report.stopped < Some(Purpose::Replication) || core.is_catalog() {
            return false;
        }
        let membership = core.members();
        // The group then accepts only deletes. Reads need the first entry of a term to be committed.
        let is_needed = membership.is_joint()
            || membership.voters.contains(&replica) && self.lacks_majority(core, Purpose::Replication);
        match report.stopped < Some(Purpose::Delete) {
            true => {
                !is_needed && (membership.is_witness(replica) || core.stored_bytes() >= report.room_bytes)
            }
            false => !is_needed || !is_close(core, report.commit),
        }
    }

    /// The voter that should take over now, because its disk allows more.
    pub(crate) fn choose_successor(&mut self, core: &Core) -> Option<ReplicaId> {
        let own = core.context.disk.stopped();
        if own.is_none() || core.ticks.now() < self.next_transfer {
            return None;
        }
        let copies = self.present_voters(core).filter(|voter| !core.members().is_witness(*voter));
        let successors = copies.filter_map(|voter| {
            let (stopped, matched) = (self.reports.get(&voter)?.stopped, core.group.matched(voter)?);
            let is_better =
                stopped < own && core.is_live(voter) && is_close(core, matched) && !self.is_paused(voter);
            is_better.then_some((stopped, std::cmp::Reverse(matched), voter))
        });
        let (_, _, successor) = successors.min()?;
        self.next_transfer = core.ticks.now() + TRANSFER_TICKS;
        Some(successor)
    }
}

/// Adds this node's report to a response.
pub(crate) fn report_space(core: &Core, message: &mut Message) {
    if has_report(message) {
        message.reject_hint = encode_stopped(core.context.disk.stopped()).into();
    }
    if message.get_msg_type() == MessageType::MsgHeartbeatResponse {
        message.index = encode_room(snapshot_room(core));
    }
}

/// A snapshot that is much smaller than the replica frees space, like a delete. So a full follower learns of deletes.
fn snapshot_room(core: &Core) -> u64 {
    let disk = &core.context.disk;
    let smaller = if disk.allows(Purpose::Write) { 0 } else { core.stored_bytes() / 4 * 3 };
    disk.room(Purpose::Replication).max(smaller.min(disk.room(Purpose::Delete)))
}

fn is_close(core: &Core, index: LogIndex) -> bool {
    index.get().saturating_add(LAG_ENTRIES_MAX) >= core.group.commit().get()
}

pub(crate) fn has_report(message: &Message) -> bool {
    !message.reject
        && matches!(
            message.get_msg_type(),
            MessageType::MsgHeartbeatResponse | MessageType::MsgAppendResponse
        )
}
