//! The Raft state of one replica: the consensus library, used as a state machine without I/O.
//!
//! Only the owner loop calls it. [`Group::drive`] collects what the library wants done: log writes, committed entries
//! to apply, and messages to send. [`Group::logged`] reports log writes that are durable, in order. Always holds: votes
//! and acknowledgements are sent only after the log writes that they promise are durable. Only a leader proposes
//! entries.

mod check;
mod fault_injection;
pub(crate) mod log_store;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use base::{Entropy, LogIndex, MonoTime, ReplicaId, Term};
use raft::eraftpb::{ConfState, Entry, EntryType, Message, MessageType};
use raft::{Progress, ProgressState, RawNode, ReadState, StateRole};
use storage::{Fault, LogEntry};

use self::log_store::{LogStore, to_log};
use crate::bugs::Bug;
use crate::membership::{Added, MemberChange, conf_change, decode_conf_change};
use crate::vouch::EntryId;

pub(crate) use self::check::term_max;

/// The applied index of a replica's initial state. The entries of its log begin after it.
pub(crate) const INITIAL_INDEX: LogIndex = LogIndex(1);
/// Length of a tick in milliseconds. Ticks that were missed are never caught up.
pub(crate) const TICK_MS: u64 = 50;
/// Two heartbeats and the time for the second one's response fit into a lease.
pub(crate) const HEARTBEAT_TICKS: u64 = 3;
const ELECTION_TICKS: usize = 8;
const ELECTION_TICKS_MAX: usize = 16;
/// A witness waits so much longer, so that every copy campaigns before it.
const WITNESS_DELAY_TICKS: usize = ELECTION_TICKS_MAX - ELECTION_TICKS;
/// Ticks between the elections of two voters after the loss of their leader's node.
const RANK_TICKS: usize = 2;
/// How much less time several ticks may take than their number says, in milliseconds.
pub(crate) const TICK_SLACK_MS: u64 = 5;
/// How much faster a voter's clock may run than the leader's, in milliseconds for one election timeout.
const DRIFT_MARGIN_MS: u64 = 40;
/// A lease runs this long from the moment before its heartbeats were sent. The voters of the quorum vote for no other
/// candidate for one election timeout after they arrive. The current tick may be almost over then, so one tick is
/// subtracted, and so are slack and drift.
pub(crate) const LEASE: Duration =
    Duration::from_millis((ELECTION_TICKS as u64 - 1) * TICK_MS - TICK_SLACK_MS - DRIFT_MARGIN_MS);
/// The last byte of a heartbeat's context says whether somebody waits for the response.
const AWAITED: u8 = 1;
const NOT_AWAITED: u8 = 0;
const PROOF_CONTEXT_BYTES: usize = 17;
/// Every lease that a leader holds now has ended after this time.
pub const LEASE_MAX: Duration = Duration::from_millis(ELECTION_TICKS as u64 * TICK_MS);
const MESSAGE_BYTES_MAX: u64 = 1024 * 1024;
const MESSAGES_IN_FLIGHT_MAX: usize = 256;

/// One replica's `RawNode`, with its log writes that are not durable yet.
pub(crate) struct Group {
    raw: RawNode<LogStore>,
    /// For each log write that is not durable yet, the numbers of the library's first and last batch of work in it.
    unlogged: VecDeque<(u64, u64)>,
    last_number: u64,
    /// All log writes up to this number are durable.
    durable_number: u64,
    /// Term and vote in the last log write that has them.
    logged_vote: (u64, u64),
    /// The number of that log write.
    vote_number: u64,
    /// Messages that wait until all log writes up to a number are durable.
    held: VecDeque<(u64, Vec<Message>)>,
    /// The last committed entry that was returned, and whose change of the membership is made.
    returned: u64,
    /// Ticks until this replica may vote, also for itself. It may have acknowledged or granted a lease before it was restarted.
    silent_ticks: usize,
    /// What this replica adds to its election timeouts.
    delay_ticks: usize,
    /// For each follower, the acknowledged entry that it has once seemed to lack.
    doubted: BTreeMap<u64, u64>,
    entropy: Arc<dyn Entropy>,
}

/// What the library wants done.
#[derive(Default)]
pub(crate) struct GroupOutput {
    /// Log writes.
    pub(crate) logging: Option<Logging>,
    /// Entries that are committed, in log order.
    pub(crate) committed: Vec<Entry>,
    /// Messages that may be sent now.
    pub(crate) messages: Vec<Message>,
    /// Rounds of heartbeats that a quorum has acknowledged, with their terms and the times before they were sent.
    pub(crate) proofs: Vec<(Term, MonoTime)>,
    /// Replicas that need compacted entries.
    pub(crate) behind: BTreeSet<ReplicaId>,
}

/// Whether a message asks for a vote, or lets its receiver do so. A campaign after a transfer needs no pre-votes.
pub(crate) fn begins_election(message: &Message) -> bool {
    match message.get_msg_type() {
        MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => true,
        MessageType::MsgRequestPreVoteResponse => !message.reject,
        _ => false,
    }
}

/// Appends items. A list that is empty, as it usually is, takes over their memory.
fn append<T>(list: &mut Vec<T>, mut items: Vec<T>) {
    match list.is_empty() {
        true => *list = items,
        false => list.append(&mut items),
    }
}

/// Entries and state for the Raft log.
#[derive(Default)]
pub(crate) struct Logging {
    /// To be passed to [`Group::logged`] once all of this is durable.
    pub(crate) number: u64,
    /// Runs of entries. A later run may overwrite the end of an earlier one.
    pub(crate) runs: Vec<Vec<LogEntry>>,
    /// Whether term or vote changed.
    pub(crate) vote: bool,
}

impl Group {
    /// Starts from the state of the log store, with all entries up to `applied` applied. A `restarted` replica does not
    /// vote for one election timeout.
    pub(crate) fn new(
        replica: ReplicaId,
        log: LogStore,
        applied: LogIndex,
        restarted: bool,
        is_witness: bool,
        entropy: Arc<dyn Entropy>,
    ) -> storage::Result<Group> {
        let counts = log.bug.is(Bug::CommitByCounting);
        let delay_ticks = if is_witness { WITNESS_DELAY_TICKS } else { 0 };
        let config = raft::Config {
            id: replica.get(),
            election_tick: ELECTION_TICKS,
            min_election_tick: ELECTION_TICKS,
            max_election_tick: ELECTION_TICKS_MAX + delay_ticks,
            heartbeat_tick: HEARTBEAT_TICKS as usize,
            applied: applied.get(),
            max_size_per_msg: if counts { 0 } else { MESSAGE_BYTES_MAX },
            max_inflight_msgs: MESSAGES_IN_FLIGHT_MAX,
            check_quorum: true,
            pre_vote: true,
            max_committed_size_per_ready: base::limits::ENTRY_BYTES_MAX as u64,
            ..raft::Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raw = RawNode::new(&config, log, &logger)
            .map_err(|error| Fault::corruption(format!("{replica} cannot take part in Raft: {error}")))?;
        let silent_ticks = if restarted { ELECTION_TICKS } else { 0 };
        let logged_vote = (raw.raft.term, raw.raft.vote);
        let mut group = Group {
            raw,
            unlogged: VecDeque::new(),
            last_number: 0,
            durable_number: 0,
            logged_vote,
            vote_number: 0,
            held: VecDeque::new(),
            returned: applied.get(),
            silent_ticks,
            delay_ticks,
            doubted: BTreeMap::new(),
            entropy,
        };
        group.draw_election_timeout();
        Ok(group)
    }

    /// Current term.
    pub(crate) fn term(&self) -> Term {
        Term(self.raw.raft.term)
    }

    /// The replica voted for in this term.
    pub(crate) fn vote(&self) -> Option<ReplicaId> {
        Some(self.raw.raft.vote).filter(|&vote| vote != raft::INVALID_ID).map(ReplicaId)
    }

    /// Highest index known committed.
    pub(crate) fn commit(&self) -> LogIndex {
        LogIndex(self.raw.raft.raft_log.committed)
    }

    /// Index of the last entry, durable or not.
    pub(crate) fn last_index(&self) -> LogIndex {
        LogIndex(self.raw.raft.raft_log.last_index())
    }

    /// Whether this replica leads.
    pub(crate) fn leads(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// The leader of this term, if it is another replica.
    pub(crate) fn other_leader(&self) -> Option<ReplicaId> {
        let leader = self.raw.raft.leader_id;
        (leader != raft::INVALID_ID && leader != self.raw.raft.id).then_some(ReplicaId(leader))
    }

    /// Whether nobody else has a vote.
    pub(crate) fn is_sole_voter(&self) -> bool {
        let voters = self.raw.raft.prs().conf().voters();
        voters.contains(self.raw.raft.id) && voters.ids().iter().count() == 1
    }

    /// The index up to which a replica's log is known to match this one's. `None` on followers, and for replicas
    /// outside the group.
    pub(crate) fn matched(&self, replica: ReplicaId) -> Option<LogIndex> {
        self.progress(replica).map(|progress| LogIndex(progress.matched))
    }

    /// What a leader has sent to a member, and what that member has.
    pub(crate) fn progress(&self, replica: ReplicaId) -> Option<&Progress> {
        self.raw.raft.prs().get(replica.get()).filter(|_| self.leads())
    }

    /// Sends a follower its next entries, which were read from the disk, and then those that follow them in memory.
    pub(crate) fn send_read(&mut self, to: ReplicaId, entries: Vec<Entry>) {
        self.log_mut().set_read(Some(entries));
        self.send_unsent(to);
        self.log_mut().set_read(None);
    }

    /// Sends a follower no appends until [`Group::release_entries`], also in later terms. For the library, its window is full. Returns
    /// false and does nothing unless the follower has been sent all entries.
    pub(crate) fn hold_entries(&mut self, to: ReplicaId) -> bool {
        let is_sent_all = self.progress(to).is_some_and(|progress| {
            progress.state == ProgressState::Replicate && progress.next_idx > self.last_index().get()
        });
        if is_sent_all {
            self.close_window(to);
        }
        is_sent_all
    }

    /// As [`Group::hold_entries`], whatever the follower has been sent. It still gets probes for the end of its log.
    pub(crate) fn close_window(&mut self, to: ReplicaId) {
        self.raw.raft.adjust_max_inflight_msgs(to.get(), 0);
    }

    /// Sends the entries that were held.
    pub(crate) fn release_entries(&mut self, to: ReplicaId) {
        self.raw.raft.adjust_max_inflight_msgs(to.get(), MESSAGES_IN_FLIGHT_MAX);
        if self.matched(to).is_some_and(|matched| matched < self.last_index()) {
            // Also without new entries: the follower rejects this append if an earlier one was lost.
            self.raw.raft.send_append(to.get());
            self.send_unsent(to);
        }
    }

    fn send_unsent(&mut self, to: ReplicaId) {
        let (mut tried, last) = (0, self.last_index().get());
        while let Some(next) = self
            .progress(to)
            .map(|progress| progress.next_idx)
            .filter(|next| (tried + 1..=last).contains(next))
        {
            self.raw.raft.send_append(to.get());
            tried = next;
        }
    }

    /// The log.
    pub(crate) fn log(&self) -> &LogStore {
        self.raw.store()
    }

    /// The log, for eviction and compaction.
    pub(crate) fn log_mut(&mut self) -> &mut LogStore {
        self.raw.mut_store()
    }

    /// Starts an election now, without waiting for a timeout.
    pub(crate) fn campaign(&mut self) -> storage::Result<()> {
        if !self.may_campaign() {
            return Ok(());
        }
        self.stepping(|raw| raw.campaign())
            .map_err(|error| Fault::corruption(format!("an election cannot start: {error}")))
    }

    /// Whether this replica may start an election. The library wants a leader's log to be durable. A sole voter wins at
    /// once, so its log must be durable before. Where others vote, their responses come after that.
    pub(crate) fn may_campaign(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        self.leads() || !self.is_sole_voter() || log.persisted >= log.last_index()
    }

    /// Keeps the next tick from counting towards the election timeout, and towards a leader's check of its quorum. Leases stay
    /// safe, because a voter's promise only lasts longer.
    pub(crate) fn postpone_election(&mut self) {
        self.raw.raft.election_elapsed = self.raw.raft.election_elapsed.saturating_sub(1);
    }

    /// Whether this replica has begun a term, and waits for votes.
    pub(crate) fn is_candidate(&self) -> bool {
        self.raw.raft.state == StateRole::Candidate
    }

    /// Advances the clock by one tick. Returns whether this replica leads and sends heartbeats now.
    pub(crate) fn tick(&mut self) -> bool {
        self.silent_ticks = self.silent_ticks.saturating_sub(1);
        if !self.may_campaign() {
            return false;
        }
        self.stepping(RawNode::tick);
        self.leads() && self.raw.raft.heartbeat_elapsed() == 0
    }

    /// Sets the election timeout of a follower whose leader is probably lost. `rank` is its position among the
    /// candidates. The first one waits until all voters may vote again: a tick longer than they keep their promise to
    /// the leader. Each of the others leaves the one before it the time to win.
    pub(crate) fn expect_election(&mut self, rank: usize) {
        let ticks = ELECTION_TICKS + 1 + RANK_TICKS.saturating_mul(rank);
        self.raw.raft.set_randomized_election_timeout(ticks.min(ELECTION_TICKS_MAX - 1));
    }

    /// Whether this replica's log is newer than that of the candidate who has sent a request.
    pub(crate) fn is_ahead_of(&self, request: &Message) -> bool {
        !self.raw.raft.raft_log.is_up_to_date(request.index, request.log_term)
    }

    /// Begins or repeats a pre-vote, unless this replica's promise to its leader still holds.
    pub(crate) fn campaign_if_free(&mut self) {
        let raft = &self.raw.raft;
        // A replica that has just voted leaves its candidate the time to win.
        let is_free = match raft.state {
            StateRole::Follower => raft.election_elapsed >= ELECTION_TICKS,
            state => state == StateRole::PreCandidate,
        };
        if is_free && raft.promotable() && self.silent_ticks == 0 {
            // If the library refuses, the timer starts the next campaign.
            let _ = self.campaign();
        }
    }

    /// Appends an entry and returns its index, or `None` if the library refuses it. Only a leader may call this.
    pub(crate) fn propose(&mut self, data: Vec<u8>) -> Option<LogIndex> {
        assert!(self.leads(), "only a leader proposes entries");
        self.raw.propose(Vec::new(), data).ok()?;
        Some(self.last_index())
    }

    /// Handles a message from a peer, which [`Group::check`] has accepted.
    pub(crate) fn step(&mut self, message: Message) {
        if begins_election(&message) && self.silent_ticks > 0 || self.skips_rejection(&message) {
            return;
        }
        self.withdraw_for(&message);
        let appended = message.entries.last().filter(|_| self.has_bug(Bug::AppendTruncates)).cloned();
        // The library returns an error for messages that it drops. Raft allows that messages are lost.
        let _ = self.stepping(|raw| raw.step(message));
        self.truncate_after(appended);
    }

    /// Whether a rejection may have been overtaken by an acknowledgement. The library would probe before the acknowledged entry, and
    /// the log may be compacted there. The follower is probed once more, and believed if it really has lost entries.
    fn skips_rejection(&mut self, message: &Message) -> bool {
        let is_rejection = message.reject && message.get_msg_type() == MessageType::MsgAppendResponse;
        let is_current = is_rejection && self.leads() && message.term == self.raw.raft.term;
        let Some(progress) = is_current.then(|| self.raw.raft.mut_prs().get_mut(message.from)).flatten()
        else {
            return false;
        };
        // A replica that does not exist names no entry.
        let skips = (progress.state, progress.next_idx) == (ProgressState::Probe, message.index + 1)
            && (1..progress.matched).contains(&message.reject_hint)
            && self.doubted.insert(message.from, progress.matched) != Some(progress.matched);
        if skips {
            progress.resume();
        }
        skips
    }

    /// Ends this replica's pre-vote if the message is that of a better rival: one with a newer log, or the same log and a lower id. Each
    /// would grant the other's pre-vote, and then both would vote for themselves (`docs/decisions/007-staggered-elections.md`).
    fn withdraw_for(&mut self, message: &Message) {
        let raft = &self.raw.raft;
        if raft.state == StateRole::PreCandidate
            && message.get_msg_type() == MessageType::MsgRequestPreVote
            && message.term > raft.term
            && (message.log_term, message.index, Reverse(message.from))
                > (raft.raft_log.last_term(), raft.raft_log.last_index(), Reverse(raft.id))
        {
            let (term, elapsed) = (raft.term, raft.election_elapsed);
            self.stepping(|raw| raw.raft.become_follower(term, raft::INVALID_ID));
            // A rival that cannot win must not delay the next attempt.
            self.raw.raft.election_elapsed = elapsed;
        }
    }

    /// Begins a round of heartbeats. Once a quorum has acknowledged it, this replica has proved that it led at `now`.
    /// The heartbeats are urgent if `is_awaited`.
    pub(crate) fn prove(&mut self, now: MonoTime, is_awaited: bool) {
        let mut context = Vec::with_capacity(PROOF_CONTEXT_BYTES);
        context.extend_from_slice(&self.term().get().to_be_bytes());
        context.extend_from_slice(&(now.0.as_nanos() as u64).to_be_bytes());
        context.push(if is_awaited { AWAITED } else { NOT_AWAITED });
        self.raw.read_index(context);
    }

    /// Appends an entry that changes the membership and returns its index. Returns `None` if the library refuses it
    /// because an earlier change is not complete. Only a leader may call this.
    pub(crate) fn propose_change(&mut self, changes: &[MemberChange]) -> Option<LogIndex> {
        assert!(self.leads(), "only a leader proposes changes of the membership");
        self.overlook_earlier_change();
        let before = self.last_index();
        self.raw.propose_conf_change(Vec::new(), conf_change(changes)).ok()?;
        // If the library refuses the change, it appends an empty entry instead.
        let index = self.last_index();
        let refused = self
            .raw
            .raft
            .raft_log
            .unstable_entries()
            .last()
            .is_none_or(|entry| entry.index != index.get() || entry.entry_type == EntryType::EntryNormal);
        (index > before && !refused).then_some(index)
    }

    /// Whether the leader's log may have a change of the membership that is not applied.
    pub(crate) fn has_pending_change(&self) -> bool {
        self.raw.raft.has_pending_conf()
    }

    /// Applies a committed change of the membership. Returns the new configuration and the new replicas.
    pub(crate) fn apply_change(&mut self, data: &[u8]) -> storage::Result<(ConfState, Added)> {
        let (change, added) = decode_conf_change(data)?;
        self.doubted.clear();
        let state = self.raw.apply_conf_change(&change);
        let state = state.map_err(|error| {
            Fault::corruption(format!("a committed change of membership cannot be made: {error}"))
        })?;
        Ok((state, added))
    }

    /// Sends a follower only heartbeats, until [`Group::resume`] or the end of the term. For the library, it waits for a snapshot.
    pub(crate) fn pause(&mut self, replica: ReplicaId) {
        if let Some(progress) = self.raw.raft.mut_prs().get_mut(replica.get()) {
            progress.become_snapshot(u64::MAX);
        }
    }

    /// Ends a pause. The follower's log is probed from the end of this one, as in a new term.
    pub(crate) fn resume(&mut self, replica: ReplicaId) {
        let last = self.last_index().get();
        if let Some(progress) = self.raw.raft.mut_prs().get_mut(replica.get()) {
            progress.become_snapshot(last);
            progress.become_probe();
        }
    }

    /// Offers the first entry of the log to a follower that has rejected it, after its next response to a heartbeat.
    pub(crate) fn probe_first_entry(&mut self, replica: ReplicaId) {
        let first = self.log().truncated().0.next();
        if let Some(progress) =
            self.raw.raft.mut_prs().get_mut(replica.get()).filter(|progress| progress.matched == 0)
        {
            progress.next_idx = first.get();
            progress.pause();
        }
    }

    /// Transfers leadership to another voter, which campaigns as soon as it has every entry.
    pub(crate) fn transfer_to(&mut self, replica: ReplicaId) {
        self.raw.transfer_leader(replica.get());
    }

    /// Whether a transfer has begun, and has not timed out.
    pub(crate) fn is_transferring(&self) -> bool {
        self.raw.raft.lead_transferee.is_some()
    }

    /// Whether this replica leads although a committed change has taken its vote. It must step down then: the library
    /// would let it go on, but counts its quorums wrongly, and panics once the replica has left the group.
    pub(crate) fn leads_without_vote(&self) -> bool {
        self.leads() && !self.raw.raft.prs().conf().voters().contains(self.raw.raft.id)
    }

    /// Becomes a follower without a leader.
    pub(crate) fn step_down(&mut self) {
        let term = self.raw.raft.term;
        self.stepping(|raw| raw.raft.become_follower(term, raft::INVALID_ID));
    }

    /// A message of this replica in its current term, without any content.
    pub(crate) fn message(&self, msg_type: MessageType, to: ReplicaId) -> Message {
        let raft = &self.raw.raft;
        Message { msg_type, from: raft.id, to: to.get(), term: raft.term, ..Message::default() }
    }

    /// Collects everything that the library wants done.
    pub(crate) fn drive(&mut self) -> storage::Result<GroupOutput> {
        let mut output = GroupOutput::default();
        let mut first_logged = None;
        self.commit_by_counting();
        while self.raw.has_ready() {
            let mut ready = self.raw.ready();
            let number = ready.number();
            self.last_number = number;
            if ready.hs().is_some_and(|now| (now.term, now.vote) != self.logged_vote) {
                self.logged_vote = (self.raw.raft.term, self.raw.raft.vote);
                self.vote_number = number;
            }
            // A sole voter leads before its own vote is durable. It must not lead the same term again after a crash.
            let leaving = ready.take_messages();
            match self.durable_number >= self.vote_number {
                true => append(&mut output.messages, leaving),
                false => self.held.push_back((self.vote_number, leaving)),
            }
            append(&mut output.committed, ready.take_committed_entries());
            output.proofs.extend(ready.take_read_states().iter().filter_map(decode_proof));
            if !ready.snapshot().is_empty() {
                return Err(Fault::corruption(
                    "the consensus library received a snapshot, which is never sent to it",
                ));
            }
            if ready.must_sync() {
                first_logged.get_or_insert(number);
                let logging = output.logging.get_or_insert_default();
                logging.number = number;
                logging.vote |= ready.hs().is_some();
                let entries = ready.take_entries();
                self.raw.mut_store().append(&entries);
                if !entries.is_empty() {
                    logging.runs.push(entries.iter().map(to_log).collect());
                }
            }
            let held = ready.take_persisted_messages();
            if !held.is_empty() {
                self.held.push_back((number, held));
            }
            self.raw.advance_append_async(ready);
            if output.logging.is_none() && self.unlogged.is_empty() {
                self.raw.on_persist_ready(number);
                self.durable_number = number;
                self.release_messages(number, &mut output);
            }
        }
        self.returned = output.committed.last().map_or(self.returned, |entry| entry.index);
        self.unlogged.extend(first_logged.zip(output.logging.as_ref().map(|logging| logging.number)));
        output.behind = self.raw.mut_store().take_behind();
        Ok(output)
    }

    /// Reports that the log writes up to `number` are durable. [`Group::drive`] then returns what follows from that.
    pub(crate) fn logged(&mut self, number: u64) -> GroupOutput {
        let mut output = GroupOutput::default();
        while self.unlogged.pop_front_if(|(_, last)| *last <= number).is_some() {}
        let durable = self.unlogged.front().map_or(self.last_number, |(first, _)| first - 1);
        self.raw.on_persist_ready(durable);
        self.durable_number = durable;
        self.release_messages(durable, &mut output);
        output
    }

    /// All log writes up to this number are durable.
    pub(crate) fn durable_number(&self) -> u64 {
        self.durable_number
    }

    /// The last entry that is durable here.
    pub(crate) fn durable_index(&self) -> LogIndex {
        LogIndex(self.raw.raft.raft_log.persisted)
    }

    /// Commits an entry that is known to be committed, if this follower has it.
    pub(crate) fn learn_commit(&mut self, entry: EntryId) {
        if self.other_leader().is_some() && entry.index <= self.last_index() {
            self.raw.raft.raft_log.maybe_commit(entry.index.get(), entry.term.get());
        }
    }

    /// Whether every log write is durable.
    pub(crate) fn is_idle(&self) -> bool {
        self.unlogged.is_empty()
    }

    /// Reports that all entries up to `index` are applied. The library may then append an entry that leaves a joint
    /// configuration.
    pub(crate) fn applied(&mut self, index: LogIndex) {
        self.raw.advance_apply_to(index.get());
    }

    fn release_messages(&mut self, number: u64, output: &mut GroupOutput) {
        while let Some((_, messages)) = self.held.pop_front_if(|(waits_for, _)| *waits_for <= number) {
            append(&mut output.messages, messages);
        }
    }

    /// Replaces the timeout that the library drew: its randomness would make runs of the simulator differ.
    fn draw_election_timeout(&mut self) {
        let spread = self.entropy.below((ELECTION_TICKS_MAX - ELECTION_TICKS) as u64);
        let spread = usize::try_from(spread).expect("below the number of ticks");
        self.raw.raft.set_randomized_election_timeout(ELECTION_TICKS + spread + self.delay_ticks);
    }

    /// Runs a step of the library. If it changes role or term, the library draws an election timeout, which has to be
    /// replaced.
    fn stepping<R>(&mut self, step: impl FnOnce(&mut RawNode<LogStore>) -> R) -> R {
        let before = (self.raw.raft.term, self.raw.raft.state);
        let result = step(&mut self.raw);
        if before != (self.raw.raft.term, self.raw.raft.state) {
            self.draw_election_timeout();
        }
        result
    }
}

fn decode_proof(state: &ReadState) -> Option<(Term, MonoTime)> {
    let (term, rest) = state.request_ctx.split_first_chunk::<8>()?;
    let (sent, _) = rest.split_first_chunk::<8>()?;
    let sent = Duration::from_nanos(u64::from_be_bytes(*sent));
    Some((Term(u64::from_be_bytes(*term)), MonoTime(sent)))
}

/// Whether somebody waits for the round that a heartbeat, or the response to one, belongs to.
pub(crate) fn is_awaited(message: &Message) -> bool {
    message.context.len() == PROOF_CONTEXT_BYTES && message.context.last() == Some(&AWAITED)
}

/// A response to a message in that message's term, without any content.
pub(crate) fn response_to(message: &Message, msg_type: MessageType) -> Message {
    Message { msg_type, from: message.to, to: message.from, term: message.term, ..Message::default() }
}
