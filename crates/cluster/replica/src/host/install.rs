//! How a host handles messages and snapshots from other nodes.
//!
//! The network layer calls it. Always holds: a replica that this node does not have never votes and never acknowledges
//! entries. It is created only by a complete snapshot. A snapshot that could not be opened, or read afterwards, is
//! refused before it replaces anything.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::limits::CLOCK_AHEAD_MS_MAX;
use base::{LogIndex, NodeId, ReplicaId, ShardId, Timestamp};
use raft::eraftpb::{Message, MessageType};
use storage::fault::FaultKind;
use storage::{Fault, KeyspaceName, LogBatch, Purpose, RaftLog, ReplicaLogState, View};
use tokio::sync::oneshot;

use super::receiver::{Incoming, SnapshotReceiver, stop};
use super::{HostOf, list};
use crate::group::{response_to, term_max};
use crate::host_context::try_flush;
use crate::machine::StateMachine;
use crate::membership::{Membership, stored_membership};
use crate::metrics::count;
use crate::open;
use crate::snapshot::{NotInstalled, SnapshotHeader};
use crate::space::encode_room;
use crate::transport::Urgency;
use crate::witness::WitnessMachine;

/// How often the host decides whether it still keeps a snapshot without a stream.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// The replica of a shard that this node has.
struct Present {
    name: KeyspaceName,
    commit: LogIndex,
}

impl SnapshotHeader {
    /// Fails with the reason if no correct leader on the node `from` can have made this snapshot at the time `now`.
    fn check(&self, from: NodeId, now: Timestamp) -> Result<(), String> {
        let membership = Membership::decode(&self.membership).map_err(|fault| fault.message)?;
        if !membership.is_possible() {
            return Err("no group can have its members".to_owned());
        }
        if let Some(node) = membership.nodes.get(&self.from).filter(|node| **node != from) {
            return Err(format!("it is in the name of {}, which is on {node}", self.from));
        }
        if membership.is_witness(self.from) {
            return Err(format!("{} is a witness, and has no data", self.from));
        }
        if self.shard == CATALOG_SHARD && !membership.witnesses.is_empty() {
            return Err("the catalog has no witnesses".to_owned());
        }
        let is_replica = |replica: ReplicaId| replica.get() != raft::INVALID_ID;
        if !is_replica(self.from) || !is_replica(self.to) || self.from == self.to {
            return Err(format!("it is from {} to {}", self.from, self.to));
        }
        let terms = [1, self.index_term.get(), self.term.get(), term_max(now).get()];
        let time_max = Timestamp::from_millis(now.millis().saturating_add(CLOCK_AHEAD_MS_MAX));
        if !terms.is_sorted() || self.index == LogIndex(0) || membership.last_timestamp > time_max {
            return Err(format!(
                "it cannot end at {} of {} in {}, written at {}",
                self.index, self.index_term, self.term, membership.last_timestamp
            ));
        }
        Ok(())
    }
}

impl<S: StateMachine, C: StateMachine> HostOf<S, C> {
    /// Handles a message of a peer on node `from`. If this node does not have the replica yet, an append is rejected,
    /// so that the leader sends a snapshot. A heartbeat gets a response without a context, which acknowledges no lease.
    /// The leader needs it: after a lost append, it tries again only when the replica responds.
    pub fn receive(&self, from: NodeId, shard: ShardId, message: Message) {
        let to = ReplicaId(message.to);
        let here = match shard {
            CATALOG_SHARD => match self.catalog() {
                Some(handle) if handle.replica() == to => return handle.receive(from, message),
                other => other.map(|handle| handle.replica()),
            },
            _ => match self.shard(shard) {
                Some(handle) if handle.replica() == to => return handle.receive(from, message),
                other => other.map(|handle| handle.replica()),
            },
        };
        if let Some(witness) = self.witness_handle(shard).filter(|witness| witness.replica() == to) {
            if self.witnesses_take(&message) {
                witness.receive(from, message);
            }
            return;
        }
        let is_witness = || self.with_shard(shard, |copy| copy.membership().is_witness(to)) == Some(true);
        // A copy with a lower id was replaced by the one that is here.
        if here.is_some_and(|replica| replica > to) && !is_witness() || self.is_dropped(to) {
            return;
        }
        if self.inner.early_messages.lock().keep(from, &message, self.clock().monotonic()) {
            // Another thread may have created the replica meanwhile.
            return self.deliver_early_messages(shard);
        }
        let room_bytes = self.disk().room(Purpose::Background);
        let answer = response_of_missing_replica(&message, room_bytes);
        if let Some(answer) = answer.or_else(|| self.response_of_expected_witness(&message)) {
            self.inner.context.transport_to(from).send(from, shard, vec![answer], Urgency::Now);
        }
    }

    /// Begins to receive a snapshot from the node `from`, or continues one whose stream has broken.
    pub async fn begin_snapshot(
        &self,
        from: NodeId,
        header: SnapshotHeader,
    ) -> Result<SnapshotReceiver, NotInstalled> {
        header.check(from, self.clock().now()).map_err(|reason| header.refuse(&reason))?;
        if self.is_dropped(header.to) || self.has_diverged(header.shard) {
            return Err(NotInstalled::Damaged);
        }
        let is_witness = header.is_for_witness();
        if self.present(header.shard, !is_witness).is_some_and(|other| other.name.replica == header.to) {
            return Err(header.refuse("a replica is a copy or a witness for life"));
        }
        let (current, purpose) = match self.present(header.shard, is_witness) {
            Some(present) if present.name.replica == header.to => {
                check_needed(&header, present.commit)?;
                // It frees the replica that it replaces, and the leader has compared its size with the room here.
                (present.name.generation, Purpose::Delete)
            }
            Some(present) if present.name.replica > header.to => return Err(NotInstalled::Damaged),
            // The first generation is reserved for `create_replica`, which may be running now.
            _ => (open::FIRST_GENERATION, Purpose::Background),
        };
        if let Some(receiver) = self.inner.kept_snapshots.resume(&header) {
            return Ok(receiver);
        }
        let purpose = (header.shard != CATALOG_SHARD && !is_witness).then_some(purpose);
        let generation = self.inner.new_generation(header.to, current);
        let name = KeyspaceName { shard: header.shard, replica: header.to, generation };
        let context = self.inner.context.clone();
        let check = match header.shard {
            CATALOG_SHARD => C::check_pairs,
            _ if is_witness => WitnessMachine::check_pairs,
            _ => S::check_pairs,
        };
        let receiver = self.inner.kept_snapshots.begin(Incoming::new(
            context.clone(),
            from,
            header,
            name,
            check,
            purpose,
        ));
        self.watch_kept_snapshot(name);
        // If the stream breaks now, the keyspace must still be created before it is removed.
        let incoming = receiver.incoming.clone();
        context
            .blocking(move |store| store.create_keyspace(incoming.name))
            .await
            .map_err(|fault| stop(&context, fault))?;
        Ok(receiver)
    }

    fn watch_kept_snapshot(&self, name: KeyspaceName) {
        // A weak reference, so that the task does not keep the host alive.
        let inner = Arc::downgrade(&self.inner);
        let is_kept = move || {
            let Some(host) = inner.upgrade().map(|inner| HostOf { inner }) else { return false };
            host.inner.kept_snapshots.review(name, |header| {
                let is_older = |here: Present| (here.name.replica, here.commit) < (header.to, header.index);
                !host.is_dropped(header.to)
                    && host.present(header.shard, header.is_for_witness()).is_none_or(is_older)
            })
        };
        self.inner.context.options.spawner.spawn(Box::pin(async move {
            while is_kept() {
                tokio::time::sleep(REVIEW_INTERVAL).await;
            }
        }));
    }

    /// Replaces the state of the replica, or an older replica of the shard, by a complete snapshot. On return, the
    /// replica is fsynced and runs. The returned message tells the sender's replica that this one has the snapshot. The
    /// installation is finished even if the caller stops waiting, because the replica does not run meanwhile.
    pub async fn install_snapshot(&self, receiver: SnapshotReceiver) -> Result<Message, NotInstalled> {
        let (answer, installed) = oneshot::channel();
        let host = self.clone();
        let install = async move {
            // The caller may have stopped waiting.
            drop(answer.send(host.install(receiver).await));
        };
        self.inner.context.options.spawner.spawn(Box::pin(install));
        installed.await.unwrap_or(Err(NotInstalled::Damaged))
    }

    async fn install(&self, receiver: SnapshotReceiver) -> Result<Message, NotInstalled> {
        let (header, name) = (receiver.incoming.header.clone(), receiver.incoming.name);
        receiver.finish().await?;
        self.check_complete(&header, name)?;
        // Later, the installation would have to wait for space, and no replica could be dropped meanwhile.
        let context = &self.inner.context;
        if !context.disk.allows(Purpose::Background)
            && !context.blocking(try_flush).await.map_err(|fault| stop(context, fault))?
        {
            return Err(NotInstalled::NoSpace);
        }
        let _changing = self.inner.changing.lock().await;
        if self.is_dropped(header.to) {
            return Err(NotInstalled::Damaged);
        }
        let present = self.present(header.shard, header.is_for_witness());
        let older = match present.map(|present| (present.name, present.commit)) {
            Some((here, _)) if here.replica > header.to => return Err(NotInstalled::Damaged),
            Some((here, commit)) if here.replica == header.to => {
                check_needed(&header, commit)?;
                if here.generation >= name.generation {
                    return Err(NotInstalled::Damaged);
                }
                None
            }
            Some((here, _)) => Some(here),
            None => None,
        };
        self.stop_replica(header.shard, header.is_for_witness()).await;
        // Damage may have been found while it stopped.
        if self.is_dropped(header.to) {
            return Err(NotInstalled::Damaged);
        }
        if older.is_none() && self.reopen_if_newer(&header).await.map_err(|fault| stop(context, fault))? {
            return Err(NotInstalled::NotNeeded(Box::new(header.acknowledgement())));
        }
        receiver.incoming.is_installed.store(true, Ordering::SeqCst);
        self.replace(name, &header, older).await.map_err(|fault| stop(context, fault))?;
        count(&context.metrics.snapshots_installed, 1);
        Ok(header.acknowledgement())
    }

    /// Fails with `Damaged` if a replica could not be opened with the keys and values of a snapshot.
    fn check_complete(&self, header: &SnapshotHeader, name: KeyspaceName) -> Result<(), NotInstalled> {
        let context = &self.inner.context;
        let check = |view: &dyn View| {
            if let Some(stored) = stored_membership(view)?
                && !Membership::decode(&header.membership)?.has_members_of(&stored)
            {
                return Err(Fault::corruption("its members are not those that its start has named"));
            }
            match header.shard {
                CATALOG_SHARD => C::load_state(view).map(|_| ()),
                _ if header.is_for_witness() => Ok(()),
                _ => S::load_state(view).map(|_| ()),
            }
        };
        let checked = context.options.store.view(name).and_then(|view| check(view.as_ref()));
        checked.map_err(|fault| match fault.kind {
            FaultKind::Corruption => header.refuse(&fault.message),
            _ => stop(context, fault),
        })
    }

    /// Reopens the stopped replica without the snapshot if its log has the last covered entry. It may have acknowledged
    /// later entries, which the snapshot would remove. Returns whether it did.
    async fn reopen_if_newer(&self, header: &SnapshotHeader) -> storage::Result<bool> {
        let context = &self.inner.context;
        // After this write, all earlier writes of the owner loop are readable.
        context.write_log(LogBatch::default()).await?;
        let raft_log = context.options.raft_log.as_ref();
        let Some(state) = raft_log.state(header.to)? else { return Ok(false) };
        if !has_covered_entries(raft_log, &state, header)? {
            return Ok(false);
        }
        self.open_and_list(header, &state)?;
        Ok(true)
    }

    fn open_and_list(&self, header: &SnapshotHeader, state: &ReplicaLogState) -> storage::Result<()> {
        let (context, replica) = (&self.inner.context, header.to);
        match header.shard {
            CATALOG_SHARD => self.list_catalog(open::open(context, replica, state, true)?),
            shard if header.is_for_witness() => {
                list(&self.inner.witnesses, shard, open::open(context, replica, state, true)?);
                self.inner.expected_witnesses.lock().remove(&replica);
            }
            shard => list(&self.inner.shards, shard, open::open(context, replica, state, true)?),
        }
        Ok(())
    }

    async fn replace(
        &self,
        name: KeyspaceName,
        header: &SnapshotHeader,
        older: Option<KeyspaceName>,
    ) -> storage::Result<()> {
        let context = &self.inner.context;
        let state = open::replace(context, name, header).await?;
        self.open_and_list(header, &state)?;
        match older {
            Some(older) => open::remove(context, older).await,
            None => Ok(()),
        }
    }

    fn present(&self, shard: ShardId, is_witness: bool) -> Option<Present> {
        if is_witness {
            let witness = self.witness_handle(shard)?;
            return Some(Present { name: witness.keyspace(), commit: witness.commit_index() });
        }
        let status = self.replicas().into_iter().find(|status| status.name.shard == shard)?;
        Some(Present { name: status.name, commit: status.commit })
    }
}

fn response_of_missing_replica(message: &Message, room_bytes: u64) -> Option<Message> {
    let answer = |msg_type| response_to(message, msg_type);
    match message.get_msg_type() {
        MessageType::MsgAppend => {
            Some(Message { index: message.index, reject: true, ..answer(MessageType::MsgAppendResponse) })
        }
        MessageType::MsgHeartbeat => {
            Some(Message { index: encode_room(room_bytes), ..answer(MessageType::MsgHeartbeatResponse) })
        }
        _ => None,
    }
}

/// Whether a replica has everything that a snapshot covers: it has compacted its log that far, or its log has the last
/// covered entry.
fn has_covered_entries(
    log: &dyn RaftLog,
    state: &ReplicaLogState,
    header: &SnapshotHeader,
) -> storage::Result<bool> {
    if state.truncated_index >= header.index {
        return Ok(true);
    }
    if log.bounds(header.to)?.is_none_or(|(first, last)| header.index < first || header.index > last) {
        return Ok(false);
    }
    let entries = log.entries(header.to, header.index, header.index.next(), 1)?;
    Ok(entries.first().is_some_and(|entry| entry.term == header.index_term))
}

fn check_needed(header: &SnapshotHeader, commit: LogIndex) -> Result<(), NotInstalled> {
    match commit >= header.index {
        // Only the covered entries are acknowledged: later ones may differ from those of the sender.
        true => Err(NotInstalled::NotNeeded(Box::new(header.acknowledgement()))),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use base::{Generation, Term};
    use bytes::Bytes;
    use storage::memory::MemoryDisk;
    use storage::{LogEntry, ReplicaWrites};

    use super::*;

    const REPLICA: ReplicaId = ReplicaId(7);

    /// A log of term 4, compacted up to `truncated`, whose last entry is `last`.
    fn log(truncated: u64, last: u64) -> (storage::memory::MemoryRaftLog, ReplicaLogState) {
        let (_, log) = MemoryDisk::new().open().expect("an empty disk");
        let name = KeyspaceName { shard: ShardId(2), replica: REPLICA, generation: Generation(1) };
        let state = open::state_before_log(name, LogIndex(truncated), Term(4), Bytes::new());
        let entry = |index| LogEntry { index: LogIndex(index), term: Term(4), kind: 0, data: Bytes::new() };
        let entries = (truncated + 1..=last).map(entry).collect();
        let writes = ReplicaWrites { entries, state: Some(state.clone()), ..ReplicaWrites::default() };
        let batch = LogBatch { replicas: vec![(REPLICA, writes)], node: Vec::new() };
        log.write(batch).expect("written");
        (log, state)
    }

    fn header(index: u64, term: u64) -> SnapshotHeader {
        SnapshotHeader {
            shard: ShardId(2),
            from: ReplicaId(8),
            to: REPLICA,
            term: Term(5),
            index: LogIndex(index),
            index_term: Term(term),
            membership: Bytes::new(),
        }
    }

    fn has((log, state): (storage::memory::MemoryRaftLog, ReplicaLogState), index: u64, term: u64) -> bool {
        has_covered_entries(&log, &state, &header(index, term)).expect("readable")
    }

    #[test]
    fn a_log_that_reaches_beyond_a_snapshot_is_kept() {
        assert!(has(log(1, 9), 5, 4));
        assert!(has(log(1, 9), 9, 4));
        // The replica caught up and compacted while it was being stopped.
        assert!(has(log(7, 9), 5, 4));
        assert!(has(log(9, 9), 5, 4));
        assert!(has(log(5, 5), 5, 4));
    }

    #[test]
    fn a_snapshot_that_is_not_needed_acknowledges_only_what_it_covers() {
        let header = header(7, 4);
        assert_eq!(check_needed(&header, LogIndex(6)), Ok(()));
        let Err(NotInstalled::NotNeeded(answer)) = check_needed(&header, LogIndex(20)) else {
            panic!("the replica has it");
        };
        assert_eq!((answer.term, answer.index, answer.commit), (5, 7, 7));
    }

    #[test]
    fn a_log_that_ends_before_a_snapshot_or_differs_from_it_is_replaced() {
        assert!(!has(log(1, 9), 10, 4));
        assert!(!has(log(9, 9), 10, 4));
        assert!(!has(log(1, 9), 5, 5));
    }
}
