//! Which messages of peers an owner loop accepts.
//!
//! A peer may be broken, or be run by somebody who wants to do harm. `group` refuses what would break the consensus
//! library. This module refuses messages in the name of a replica that is on another node, and entries that could not
//! be applied: once they were committed, they would stop every replica of the group, one after the other.
//!
//! No single message stops a replica. But if its leader keeps contradicting what it has committed, it has diverged (`crate::damage`).

use base::limits::CLOCK_AHEAD_MS_MAX;
use base::{NodeId, ReplicaId, Timestamp};
use bytes::Bytes;
use raft::eraftpb::{EntryType, Message};
use storage::{Fault, KEY_BYTES_MAX};

use super::Owner;
use crate::damage::divergence;
use crate::entry::{self, DeltaRole};
use crate::group::term_max;
use crate::machine::StateMachine;
use crate::membership::MEMBERSHIP_KEY;
use crate::metrics::count;
use crate::trace::Event;

/// Ticks between two log lines about refused messages.
const LOG_TICKS_MIN: u64 = 20;
/// After so many contradictions in a row, the replica has diverged. A leader repeats its append with each heartbeat.
const CONTRADICTIONS_MAX: u32 = 8;

impl<M: StateMachine> Owner<M> {
    /// Fails with the reason if no correct replica on the node `from` can have sent the message.
    pub(super) fn check_message(&self, from: NodeId, message: &Message) -> Result<(), String> {
        let sender = ReplicaId(message.from);
        if let Some(node) = self.memberships.current().nodes.get(&sender).filter(|node| **node != from) {
            return Err(format!("it is in the name of {sender}, which is on {node}"));
        }
        let now = self.context.options.clock.now();
        self.group.check(message, term_max(now))?;
        if !self.group.takes_entries(message) {
            return Ok(());
        }
        let time_max = Timestamp::from_millis(now.millis().saturating_add(CLOCK_AHEAD_MS_MAX));
        for entry in message.entries.iter().filter(|entry| entry.entry_type == EntryType::EntryNormal) {
            check_entry::<M>(&entry.data, time_max)
                .map_err(|fault| format!("entry {} cannot be applied: {}", entry.index, fault.message))?;
        }
        Ok(())
    }

    /// Logs a refusal, but not each of many.
    pub(super) fn note_refused(&mut self, from: NodeId, message: &Message, reason: String) {
        count(&self.context.metrics.messages_refused, 1);
        let now = self.ticks.now();
        if self.peers.refusal_logged.is_none_or(|logged| now >= logged + LOG_TICKS_MIN) {
            self.peers.refusal_logged = Some(now);
            let (shard, kind) = (self.shard(), message.get_msg_type());
            tracing::warn!(peer = %from, %shard, ?kind, reason, "refused a Raft message of another node");
        }
        if self.group.is_contradicted_by_leader(message) {
            self.peers.contradictions += 1;
            if self.peers.contradictions == CONTRADICTIONS_MAX {
                let (replica, shard) = (self.shared.name.replica, self.shard());
                let finding = format!("{replica} of {shard} has committed entries that its primary lacks");
                self.shared.report(divergence(&finding));
            }
        }
        self.trace(|| Event::Refused { from, reason });
    }
}

/// Faults if the data of an entry cannot be applied. The first entry of a term has none.
fn check_entry<M: StateMachine>(data: &Bytes, time_max: Timestamp) -> storage::Result<()> {
    if data.is_empty() {
        return Ok(());
    }
    // A witness applies no changes. A copy checks them when it gets the entry.
    let entry = match M::IS_WITNESS {
        true => entry::Entry { timestamp: entry::check_header(data)?, ..entry::Entry::default() },
        false => entry::decode(data)?,
    };
    if entry.timestamp > time_max {
        return Err(Fault::corruption(format!("its time {} lies in the future", entry.timestamp)));
    }
    let is_own = |key: &[u8]| key.first() > MEMBERSHIP_KEY.first() && key.len() <= KEY_BYTES_MAX;
    let ranges = &entry.batch.deleted_ranges;
    if !entry.batch.ops.iter().all(|op| is_own(op.key())) || !ranges.iter().all(|range| is_own(&range.start))
    {
        return Err(Fault::corruption("it changes a key that is not one of the state machine"));
    }
    for (key, delta) in &entry.deltas {
        let is_original = |base: &Bytes| is_own(base) && M::delta_role(base) == DeltaRole::Original;
        if !is_own(key) || M::delta_role(key) == DeltaRole::None || !delta.bases.iter().all(is_original) {
            return Err(Fault::corruption("it has a delta with a key that takes no part in deltas"));
        }
    }
    M::check(&entry.batch)
}
