//! How a follower keeps to its node's budget for unapplied entries ([`crate::backlog`]).
//!
//! It reports its node's backlog in a field that Raft does not use in responses, and its leader then holds entries back (`catch_up`).
//! For Raft that is only a slow network. Always holds: the catalog, heartbeats and votes never wait for the budget.

use std::sync::atomic::Ordering;

use raft::eraftpb::Message;

use super::space::has_report;
use crate::owner::core::Core;

/// The report of a follower that takes no entries from the leader's disk.
pub(crate) const NO_OLD_ENTRIES: u64 = 1;
/// The report of a follower that takes no entries at all.
pub(crate) const NO_ENTRIES: u64 = 2;
/// A replica without a backlog of its own accepts old entries up to this many times the node's limit, so that others do not starve it.
const IDLE_BACKLOG_FACTOR: u64 = 4;

/// Whether this replica asks its leader to send no entries.
pub(crate) fn refuses_entries(core: &Core) -> bool {
    is_budgeted(core) && core.context.backlog.is_full()
}

/// Whether the node has no memory for a message. The leader sends dropped entries again.
pub(crate) fn drops_entries(core: &Core, message: &Message) -> bool {
    !message.entries.is_empty() && is_budgeted(core) && core.context.backlog.overflows()
}

/// Adds to a response whether this replica's node must apply entries before it gets more.
pub(crate) fn report_backlog(core: &Core, message: &mut Message) {
    if !is_budgeted(core) || !has_report(message) {
        return;
    }
    let factor = if core.applied < core.group.commit() { 1 } else { IDLE_BACKLOG_FACTOR };
    let bytes_max = core.context.options.compaction.backlog_bytes_max * factor;
    if refuses_entries(core) {
        // The receiver refuses a message in which this field is above the term.
        message.commit_term = NO_ENTRIES.min(message.term);
    } else if core.context.backlog.committed.load(Ordering::Relaxed) > bytes_max {
        message.commit_term = NO_OLD_ENTRIES;
    }
}

pub(crate) fn is_budgeted(core: &Core) -> bool {
    !core.shared.is_witness && !core.is_catalog()
}
