//! The owner loop of a replica. Only this loop evaluates the replica's commands and drives its Raft group.
//!
//! Other tasks send it requests or wake it through `Shared::owner`. One turn of the loop does this:
//!
//! 1. It notes which entries the store has applied and which log writes are durable.
//! 2. It drives the Raft group: entries go to the log writer, committed entries to the apply side, answers to clients.
//! 3. On the leader, it evaluates all waiting commands into one entry, and drives the group again. A command that needs the disk is [`deferred`].
//!
//! [`Owner`] owns the parts of the state, and routes [`messages`], [`controls`] and ticks to them. Each part works on the [`Core`]:
//!
//! | part | state |
//! |---|---|
//! | [`leader`] | one term as leader: evaluation, answers that wait, changes of the membership |
//! | [`follower`] | the time between such terms: campaigns |
//! | [`replication`] | catch-ups, snapshots, read leases and full disks of other members |
//! | [`applying`] | committed entries on their way to the store |
//! | [`log`] | writes to the Raft log, and its compaction |
//!
//! What only a leader or only a follower needs is in its [`Role`], which is replaced whenever the role changes. Always
//! holds: no command is answered before its entry is committed in the term that evaluated it, except as `leader::receipts` and `leader::vouches` allow. A leader
//! evaluates only after it has applied the first entry of its own term. The proposed and unapplied bytes stay below a limit, plus one
//! turn, for the shard and for the node (`leader::admission`).

mod core;
mod check;
mod deferred;
mod legacy;
mod upkeep;
mod applying;
mod replication;
mod follower;
mod leader;
mod role;
mod log;
mod messages;
mod transfer;
mod controls;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{Code, Error, LogIndex, Timestamp};
use raft::eraftpb::{Entry, EntryType};
use storage::Fault;
use tokio::time::{MissedTickBehavior, interval_at};

use self::applying::Applying;
use self::check::MessageCheck;
use self::core::Core;
use self::core::memberships::MembershipHistory;
use self::core::peers::Peers;
use self::core::quiesce::Quiescence;
use self::core::ticks::{TickCounts, Ticks};
use self::deferred::Deferred;
use self::follower::{Follower, search_leader};
use self::leader::Leader;
use self::log::compact::Keeping;
use self::log::witness::Retained;
use self::log::writes::{LogWrites, announce_catalog_entries, write_state};
use self::replication::Replication;
use self::role::Role;
use self::upkeep::Milestones;
use crate::activity::{Applied, Slot};
use crate::batching::Batching;
use crate::bugs::Bug;
use crate::group::{Group, GroupOutput};
use crate::host_context::HostContext;
use crate::inbox::{Answer, Inbox, Request};
use crate::machine::StateMachine;
use crate::membership::Membership;
use crate::overlay::Overlay;
use crate::retention::LogSizes;
use crate::shared::{Published, Shared};
use crate::trace::Event;

/// The state of one replica's owner loop.
pub(crate) struct Owner<M: StateMachine> {
    core: Core,
    applying: Applying<M>,
    role: Role<M>,
    inbox: Inbox<M>,
    deferred: Deferred<M>,
    check: MessageCheck,
    replication: Replication,
    log_writes: LogWrites,
    keeping: Keeping,
    retained: Retained,
    milestones: Milestones,
    /// With an injected bug, the proposals of a former term as leader, which the next one evaluates against.
    lost_overlay: Overlay,
}

/// What [`Owner::new`] needs.
pub(crate) struct OwnerOptions<M: StateMachine> {
    pub(crate) context: Arc<HostContext>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) published: Arc<Published<M::State>>,
    pub(crate) group: Group,
    pub(crate) log_sizes: LogSizes,
    /// The time of the newest entry that is known to be committed.
    pub(crate) newest_time: Timestamp,
    /// The membership at the applied index of the store.
    pub(crate) membership: Membership,
    /// The membership in the Raft log, which may be older.
    pub(crate) durable_membership: Membership,
    pub(crate) inbox: Inbox<M>,
}

impl<M: StateMachine> Owner<M> {
    pub(crate) fn new(options: OwnerOptions<M>) -> Owner<M> {
        let OwnerOptions { context, shared, published, group, newest_time, .. } = options;
        let applied = shared.applied.index();
        let slot = context.activity.add(
            (shared.name.shard, M::IS_WITNESS),
            (shared.name.replica, group.term()),
            shared.membership.load_full(),
            Applied { index: applied, newest: newest_time, held: M::held_open(&published.state()) },
        );
        let truncated = group.log().truncated().0;
        let core = Core {
            context,
            shared,
            slot,
            group,
            memberships: MembershipHistory::new(applied, options.membership, options.durable_membership),
            peers: Peers::default(),
            ticks: TickCounts::default(),
            quiescence: Quiescence::default(),
            applied,
            newest_time,
            log_sizes: options.log_sizes,
        };
        Owner {
            applying: Applying::new(&core, published),
            role: Role::Follower(Follower::default()),
            inbox: options.inbox,
            deferred: Deferred::new(),
            check: MessageCheck::default(),
            replication: Replication::default(),
            log_writes: LogWrites::default(),
            keeping: Keeping::new(truncated, applied),
            retained: Retained::new(core.context.witnessed.clone(), truncated),
            milestones: Milestones::default(),
            lost_overlay: Overlay::default(),
            core,
        }
    }

    /// Runs until the replica is stopped or damaged, or the node has a fault. Requests that are still waiting get an error.
    pub(crate) async fn run(mut self) {
        let Core { context, shared, slot, .. } = &self.core;
        let end = EndGuard { context: context.clone(), shared: shared.clone(), slot: slot.clone() };
        let result = self.serve().await;
        // A fault of the node is not one of this replica.
        if let Some(fault) = result.err().filter(|_| !self.core.context.latch.is_set()) {
            let name = self.core.shared.name;
            self.core.shared.report(fault.context(format!("{} of {}", name.replica, name.shard)));
        }
        self.core.trace(|| Event::Stopped);
        // Dropping the remaining answer channels tells the clients that the outcome is unknown.
        drop(self);
        drop(end);
    }

    async fn serve(&mut self) -> storage::Result<()> {
        if self.core.group.is_sole_voter() {
            self.core.group.campaign()?;
        }
        self.turn()?;
        let mut upkeep = timer(self.core.context.options.compaction.upkeep_interval_ms);
        let mut ticks = Ticks::new(self.core.context.origin);
        let mut batching = Batching::of_entries();
        let mut ticked = true;
        while !self.is_finished() {
            let shared = self.core.shared.clone();
            let accepts = self.accepts_commands();
            // The only member of a group has nobody to send heartbeats to. A sole voter with learners needs ticks: they make
            // it send lost messages again.
            let ticking = !self.core.is_quiesced() && (self.role.leader().is_none() || !self.core.is_alone());
            if ticking && !ticked {
                // Ticks are not caught up for the time without ticks.
                ticks.restart();
            }
            ticked = ticking;
            self.watch_applied(ticking);
            // A channel without senders is always ready, so it must not be polled. Without handles nothing is left to
            // serve.
            let abandoned = self.inbox.is_abandoned();
            if abandoned && !shared.stopping.swap(true, Ordering::SeqCst) {
                shared.owner.notify_one();
            }
            let Inbox { commands, controls } = &mut self.inbox;
            tokio::select! {
                biased;
                () = shared.owner.notified() => {}
                received = commands.receive(), if accepts => {
                    // All handles are gone, including the host's.
                    if received == 0 {
                        shared.stopping.store(true, Ordering::SeqCst);
                    }
                }
                _ = controls.receive(), if !abandoned => {}
                number = ticks.tick(), if ticking => self.tick(number),
                _ = upkeep.tick() => self.run_upkeep(),
            }
            if accepts && !self.inbox.commands.waiting.is_empty() {
                // Other tasks that are about to send a command can still share this entry.
                let commands = &mut self.inbox.commands;
                commands.receive_ready();
                batching.gather(|| commands.receive_ready()).await;
            }
            let timing = self.core.context.load.begin();
            self.turn()?;
            if let Some(timing) = timing {
                self.core.shared.times.add_turn(self.core.context.load.end(timing));
            }
        }
        Ok(())
    }

    /// Faults if the node has a fault, or if this replica is damaged.
    fn check_faults(&self) -> storage::Result<()> {
        match self.core.shared.faults.is_damaged() {
            true => Err(Fault::corruption("it is damaged")),
            false => self.core.context.latch.get().map_or(Ok(()), Err),
        }
    }

    fn turn(&mut self) -> storage::Result<()> {
        self.check_faults()?;
        self.deferred.resume(&mut self.inbox.commands.waiting);
        if self.core.is_stopping() {
            self.inbox.commands.close();
            let error = self.core.context.refusal(self.core.shard());
            self.deferred.refuse_waiting(&self.core, &mut self.inbox.commands.waiting, &error);
            if !self.core.shared.being_dropped.load(Ordering::SeqCst) {
                self.transfer_leadership();
            }
        }
        self.note_applied();
        let core = &mut self.core;
        core.memberships.note_durable(core.shared.durable.index(), M::IS_WITNESS.then_some(core.own()));
        let logged = core.group.logged(core.shared.logged.get());
        self.handle(logged)?;
        self.handle_controls()?;
        self.end_snapshots()?;
        self.replication.catch_ups.send_batches(&mut self.core, self.role.held_witness())?;
        self.prove_if_wanted();
        if let Role::Leader(leader) = &mut self.role {
            leader.feed.send_if_due(&mut self.core, &self.replication.catch_ups);
            if let Some(change) = leader.take_due_change(&self.core) {
                // The controls of this turn may have ended the term.
                self.update_role();
                change.finish(&mut self.core, self.role.leader_mut());
            }
        }
        self.drive()?;
        match &mut self.role {
            Role::Leader(leader) => leader.answer_copied(&self.core),
            Role::Follower(follower) if follower.has_pending_timeout_now() => {
                follower.campaign_if_requested(&mut self.core);
                self.drive()?;
            }
            Role::Follower(_) => {}
        }
        if M::IS_WITNESS {
            self.hand_over()?;
            self.retained.compact_to_floor(
                &mut self.core,
                &mut self.role,
                &mut self.keeping,
                &self.replication,
            );
        } else {
            self.serve_commands()?;
            if let Role::Leader(leader) = &mut self.role {
                leader.answer_vouched(&self.core, &self.replication.grants);
            }
            self.keeping.compact(&mut self.core, &mut self.replication);
        }
        // Applying an entry may have met damage, and no other turn may follow.
        self.check_faults()
    }

    /// Refuses or evaluates the waiting commands, and quiesces an idle group. That comes last: a message after the last heartbeat would wake
    /// the followers again.
    fn serve_commands(&mut self) -> storage::Result<()> {
        if !self.inbox.commands.waiting.is_empty() && self.refuses_commands() {
            self.deferred.refuse_waiting(&self.core, &mut self.inbox.commands.waiting, &not_primary());
        }
        if let Role::Leader(leader) = &mut self.role
            && leader.evaluate_if_admitted(&mut self.core, &mut self.inbox.commands, &mut self.deferred)?
        {
            self.drive()?;
        }
        if self.role.leader_mut().is_some_and(|leader| leader.take_quiesce_due(&self.core)) {
            self.send_messages(self.core.quiesce_messages());
            self.core.quiesce();
        }
        Ok(())
    }

    /// Handles the node's tick of this number.
    fn tick(&mut self, number: u64) {
        let Some(sends_heartbeats) = self.core.tick(number) else { return };
        if let Role::Leader(leader) = &mut self.role {
            leader.count_idle_tick(&self.core);
        }
        if M::IS_WITNESS {
            self.retained.campaign_if_ahead(&mut self.core);
        }
        self.update_role();
        if let Role::Follower(follower) = &mut self.role {
            follower.tick(self.core.other_primary().is_some());
        }
        if let Some(pre_votes) = search_leader(&self.core) {
            self.send_messages(pre_votes);
        }
        let needs_lease = !M::IS_WITNESS || self.core.has_bug(Bug::WitnessHoldsLease);
        if sends_heartbeats && !self.core.group.is_sole_voter() && needs_lease {
            // Extends the lease before it ends.
            self.core.group.prove(self.core.clock().monotonic(), false);
        }
        if let Some(successor) = self.replication.grants.tick(&mut self.core) {
            self.transfer_to(successor);
        }
        if self.role.leader_mut().is_some_and(|leader| leader.log_stall.demands_transfer(&self.core)) {
            self.transfer_to_most_advanced();
        }
        if let Role::Leader(leader) = &mut self.role {
            leader.admission.tick(&self.core);
        }
        if self.replication.space.tick(&mut self.core) {
            if let Some(successor) = self.replication.space.choose_successor(&self.core) {
                self.transfer_to(successor);
            }
            if self.replication.space.publish_refusal(&self.core) {
                // A quiesced leader would not learn that there is space again.
                self.role.wake(&mut self.core);
            }
        }
        if let Role::Leader(leader) = &mut self.role {
            leader.watch_witnesses(&mut self.core, &self.replication.catch_ups, sends_heartbeats);
        }
    }

    /// Adds a milestone. On the leader, also queues the command that removes old records.
    fn run_upkeep(&mut self) {
        let idle_until = self.milestones.advance(&self.core, M::is_complete(&self.applying.state()));
        if self.role.may_evaluate(&self.core)
            && let Some(command) = idle_until.and_then(M::upkeep)
        {
            let (answer, _) = tokio::sync::oneshot::channel();
            self.inbox.commands.waiting.push(Request {
                command,
                answer,
                deferral: None,
                bill: None,
                vouchee: None,
            });
        }
    }

    /// Begins a round of heartbeats if a reader has asked for one.
    fn prove_if_wanted(&mut self) {
        let core = &mut self.core;
        let is_wanted = core.shared.proof_wanted.swap(false, Ordering::SeqCst);
        core.serve_early();
        if is_wanted && core.group.leads() && !core.group.is_sole_voter() {
            self.role.wake(core);
            core.group.prove(core.clock().monotonic(), true);
        }
    }

    /// Handles the answers to the snapshots that have ended, and then forgets these.
    fn end_snapshots(&mut self) -> storage::Result<()> {
        if self.replication.sending.is_empty() {
            return Ok(());
        }
        let ended = self.replication.sending.update(&self.core);
        if !ended.is_empty() {
            // One batch has room for the whole channel, so it has the answers.
            self.inbox.controls.receive_ready();
            self.handle_controls()?;
            // Messages that came before an answer still report the replica as behind.
            self.drive()?;
            self.replication.sending.forget(&ended);
        }
        Ok(())
    }

    /// Decides whether applied entries wake this loop. Usually they only let it free memory, which can wait for its next
    /// turn, one tick from now at the latest.
    fn watch_applied(&self, ticking: bool) {
        let is_awaited = !ticking
            || self.role.leader().is_some_and(|leader| leader.awaits_applied(&self.core))
            || !self.core.memberships.is_applied(self.core.applied)
            || self.core.is_stopping();
        let was_awaited = self.core.shared.awaits_applied.swap(is_awaited, Ordering::SeqCst);
        // The apply side raises its index before it reads the flag, so one of the two sees the other's change.
        if is_awaited && !was_awaited && self.core.shared.applied.index() > self.core.applied {
            self.core.shared.owner.notify_one();
        }
    }

    fn note_applied(&mut self) {
        let core = &mut self.core;
        let applied = core.shared.applied.index();
        if applied <= core.applied {
            return;
        }
        let before = std::mem::replace(&mut core.applied, applied);
        if let Role::Leader(leader) = &mut self.role {
            leader.note_applied(core, before);
        }
        self.lost_overlay.remove_applied(applied);
        let applied =
            if core.has_bug(Bug::ApplyBeforeCommit) { applied.min(core.group.commit()) } else { applied };
        core.group.applied(applied);
        self.replication.catch_ups.evict_applied(core, self.role.held_witness(), applied);
    }

    /// Call it after steps of the group, and before the state of the role is used.
    fn update_role(&mut self) {
        if self.role.update(&mut self.core, &self.replication.catch_ups, &mut self.lost_overlay) {
            self.keeping.end_term();
        }
    }

    fn drive(&mut self) -> storage::Result<()> {
        let output = self.core.group.drive()?;
        self.handle(output)
    }

    fn handle(&mut self, mut output: GroupOutput) -> storage::Result<()> {
        self.update_role();
        output.logging.iter().for_each(|logging| announce_catalog_entries(&self.core, logging));
        if !output.messages.is_empty() {
            self.send_messages(std::mem::take(&mut output.messages));
        }
        let Owner { core, role, replication: Replication { sending, space, .. }, .. } = self;
        for &to in &output.behind {
            sending.offer::<M>(
                core,
                space,
                role.leader_mut().map(|leader| &mut leader.missing_voters),
                to,
            )?;
        }
        if let Role::Leader(leader) = role {
            leader.note_proofs(core, &output);
        }
        // After a replica was removed, the others must know of the removal without it, even if they restart. So the
        // commit index of a membership change becomes durable before anything that this replica acknowledges later.
        let changes = output.committed.iter().any(|entry| entry.entry_type != EntryType::EntryNormal);
        match output.logging {
            Some(logging) => {
                self.applying.apply_early(core, &logging);
                self.log_writes.log(core, logging, changes);
            }
            None if changes => write_state(core, None),
            None => {}
        }
        if let Some(index) = output.committed.last().map(|entry| LogIndex(entry.index)) {
            self.commit(index, output.committed)?;
        }
        if self.core.group.leads_without_vote() {
            self.step_down();
        }
        Ok(())
    }

    /// Passes on the committed entries up to `index`, and answers clients.
    fn commit(&mut self, index: LogIndex, entries: Vec<Entry>) -> storage::Result<()> {
        self.applying.commit(&mut self.core, index, entries, |core| {
            self.replication.catch_ups.retain_members(core.members());
            if let Role::Leader(leader) = &mut self.role {
                leader.note_change(core, &self.replication.catch_ups);
            }
        })?;
        if let Role::Leader(leader) = &mut self.role {
            leader.note_committed(&self.core, index);
        }
        Ok(())
    }

    /// Whether commands are taken from their channel: to evaluate them, or to refuse them.
    fn accepts_commands(&self) -> bool {
        !self.core.is_stopping()
            && self.inbox.commands.waiting.is_empty()
            && !self.role.leader().is_some_and(Leader::has_waiting_change)
            && (self.role.may_evaluate(&self.core) && !self.deferred.is_full() || self.refuses_commands())
    }

    fn refuses_commands(&self) -> bool {
        self.core.other_primary().is_some()
            || matches!(&self.role, Role::Follower(follower) if follower.is_leaderless())
    }

    fn is_finished(&self) -> bool {
        let (core, answers_wait) = (&self.core, self.role.leader().is_some_and(Leader::awaits_commit));
        core.is_stopping()
            && (core.shared.being_dropped.load(Ordering::SeqCst)
                || !answers_wait && self.deferred.is_empty() && !core.has_successors()
                || core.ticks.has_waited_to_stop())
            && core.group.is_idle()
            && core.applied >= core.group.commit()
    }
}

/// Reports the end of the owner loop, also if its task is dropped or panics.
struct EndGuard {
    context: Arc<HostContext>,
    shared: Arc<Shared>,
    slot: Arc<Slot>,
}

impl Drop for EndGuard {
    fn drop(&mut self) {
        // The consensus library panics on some entries that it cannot read.
        if std::thread::panicking() && !self.shared.faults.is_damaged() {
            let name = self.shared.name;
            let message = format!("the owner loop of {} of {} panicked", name.replica, name.shard);
            self.context.latch.set(Fault::corruption(message));
        }
        self.context.activity.remove(self.shared.name.shard, &self.slot);
        self.shared.mark_stopped();
    }
}

fn timer(interval_ms: u64) -> tokio::time::Interval {
    let period = Duration::from_millis(interval_ms);
    let mut timer = interval_at(tokio::time::Instant::now() + period, period);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    timer
}

/// Answers a client. If the client no longer waits, the outcome of its command stays the same.
fn send<R>(answer: Answer<R>, reply: base::Result<R>) {
    let _ = answer.send(reply);
}

fn not_primary() -> Error {
    Error::new(Code::NOT_WRITABLE_PRIMARY, "this replica is not the primary")
}
