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

use super::core::Core;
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

/// What a replica remembers of the messages that it has refused.
#[derive(Default)]
pub(crate) struct MessageCheck {
    /// The tick in which the refusal of a message was last logged.
    refusal_logged: Option<u64>,
    /// The appends of the leader that have contradicted committed entries, since the last one that fitted.
    contradictions: u32,
}

impl MessageCheck {
    /// Whether a message of the node `from` may be handled.
    pub(crate) fn accepts<M: StateMachine>(&mut self, core: &Core, from: NodeId, message: &Message) -> bool {
        if let Err(reason) = check_message::<M>(core, from, message) {
            self.note_refused(core, from, message, reason);
            return false;
        }
        if self.contradictions > 0 && core.group.takes_entries(message) {
            self.contradictions = 0;
        }
        true
    }

    /// Logs a refusal, but not each of many.
    fn note_refused(&mut self, core: &Core, from: NodeId, message: &Message, reason: String) {
        count(&core.context.metrics.messages_refused, 1);
        let now = core.ticks.now();
        if self.refusal_logged.is_none_or(|logged| now >= logged + LOG_TICKS_MIN) {
            self.refusal_logged = Some(now);
            let (shard, kind) = (core.shard(), message.get_msg_type());
            tracing::warn!(peer = %from, %shard, ?kind, reason, "refused a Raft message of another node");
        }
        if core.group.is_contradicted_by_leader(message) {
            self.contradictions += 1;
            if self.contradictions == CONTRADICTIONS_MAX {
                let (replica, shard) = (core.own(), core.shard());
                let finding = format!("{replica} of {shard} has committed entries that its primary lacks");
                core.shared.report(divergence(&finding));
            }
        }
        core.trace(|| Event::Refused { from, reason });
    }
}

/// Fails with the reason if no correct replica on the node `from` can have sent the message.
fn check_message<M: StateMachine>(core: &Core, from: NodeId, message: &Message) -> Result<(), String> {
    let sender = ReplicaId(message.from);
    if let Some(node) = core.members().nodes.get(&sender).filter(|node| **node != from) {
        return Err(format!("it is in the name of {sender}, which is on {node}"));
    }
    let now = core.clock().now();
    core.group.check(message, term_max(now))?;
    if !core.group.takes_entries(message) {
        return Ok(());
    }
    let time_max = Timestamp::from_millis(now.millis().saturating_add(CLOCK_AHEAD_MS_MAX));
    for entry in message.entries.iter().filter(|entry| entry.entry_type == EntryType::EntryNormal) {
        check_entry::<M>(&entry.data, time_max)
            .map_err(|fault| format!("entry {} cannot be applied: {}", entry.index, fault.message))?;
    }
    Ok(())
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
