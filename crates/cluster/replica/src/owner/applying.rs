//! What every replica does with committed entries: it publishes the commit index, makes the changes of the membership, and passes the
//! entries to the apply side ([`crate::apply`]).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::LogIndex;
use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType};

use super::core::Core;
use crate::apply::{Applier, Change, Committed};
use crate::bugs::Bug;
use crate::entry::{self, rebuild_cost};
use crate::group::Logging;
use crate::machine::StateMachine;
use crate::shared::Published;
use crate::trace::Event;

/// The owner loop's end of the apply side.
pub(crate) struct Applying<M: StateMachine> {
    applier: Arc<Applier<M>>,
    /// The highest index that an injected bug has applied before it was committed.
    applied_early: Option<LogIndex>,
}

impl<M: StateMachine> Applying<M> {
    pub(crate) fn new(core: &Core, published: Arc<Published<M::State>>) -> Applying<M> {
        let applier = Applier::new(core.context.clone(), core.shared.clone(), published, core.slot.clone());
        Applying { applier: Arc::new(applier), applied_early: None }
    }

    pub(crate) fn state(&self) -> Arc<M::State> {
        self.applier.published.state()
    }

    /// Takes the committed entries up to `index`. Calls `on_change` after each change of the membership, before it is published.
    pub(crate) fn commit(
        &self,
        core: &mut Core,
        index: LogIndex,
        entries: Vec<Entry>,
        mut on_change: impl FnMut(&mut Core),
    ) -> storage::Result<()> {
        core.shared.commit.raise(index.get());
        core.trace(|| Event::Committed { index });
        let mut committed = Vec::with_capacity(entries.len());
        for entry in entries {
            let index = LogIndex(entry.index);
            let cost = if M::IS_WITNESS { 0 } else { rebuild_cost(&entry.data) };
            core.log_sizes.push(index, (entry.data.len() + cost) as u64);
            let change = match entry.entry_type {
                EntryType::EntryNormal => {
                    // The first entry of a term has no time.
                    core.newest_time = entry::time_of(&entry.data).unwrap_or_default().max(core.newest_time);
                    if M::IS_WITNESS {
                        // A start reads the entries since the last flush into memory.
                        core.context.unflushed_bytes.fetch_add(entry.data.len() as u64, Ordering::SeqCst);
                    }
                    Change::Data(if M::IS_WITNESS { Bytes::new() } else { entry.data })
                }
                EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
                    apply_change(core, &entry, &mut on_change)?
                }
            };
            committed.push(Committed { index, change });
        }
        if core.has_bug(Bug::ApplyBeforeCommit) {
            committed.retain(|committed| Some(committed.index) > self.applied_early);
        }
        self.applier.submit(committed);
        Ok(())
    }

    /// With an injected bug, a follower applies entries that it is about to log.
    pub(crate) fn apply_early(&mut self, core: &Core, logging: &Logging) {
        if core.group.leads() || !core.has_bug(Bug::ApplyBeforeCommit) {
            return;
        }
        let mut early = Vec::new();
        for entry in logging.runs.iter().flatten().filter(|entry| Some(entry.index) > self.applied_early) {
            let data = if entry.kind == 0 { entry.data.clone() } else { Bytes::new() };
            early.push(Committed { index: entry.index, change: Change::Data(data) });
        }
        if let Some(last) = early.last() {
            self.applied_early = Some(last.index);
            self.applier.submit(early);
        }
    }
}

/// A committed change takes effect. Returns what the apply side has to store.
fn apply_change(
    core: &mut Core,
    entry: &Entry,
    on_change: impl FnOnce(&mut Core),
) -> storage::Result<Change> {
    let (state, added) = core.group.apply_change(&entry.data)?;
    let membership = core.members().changed(&state, &added);
    core.memberships.change(LogIndex(entry.index), membership.clone());
    core.peers.retain_members(&membership.nodes);
    on_change(core);
    core.shared.read_lease.members_changed.raise(entry.index);
    core.shared.membership.store(Arc::new(membership.clone()));
    if !core.has_bug(Bug::VotersNotReported) {
        core.context.activity.set_membership(&core.slot, core.shared.membership.load_full());
    }
    core.shared.members_since.raise(core.clock().now().to_u64());
    if !core.group.is_sole_voter() {
        // The lease of a sole voter has no end, but others may be elected from now on.
        core.shared.lease.revoke();
    }
    let stored = Change::Membership(membership.encode());
    core.trace(|| Event::Changed { membership });
    Ok(stored)
}
