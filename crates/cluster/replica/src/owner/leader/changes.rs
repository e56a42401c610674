//! How a leader checks and proposes a change of its group's membership.

use base::{Code, Error, LogIndex};

use super::Leader;
use crate::bugs::Bug;
use crate::inbox::Answer;
use crate::machine::StateMachine;
use crate::membership::{MemberChange, Membership};
use crate::owner::core::Core;
use crate::owner::{not_primary, send};

const INCOMPLETE: &str = "an earlier change of the membership is not complete";

impl<M: StateMachine> Leader<M> {
    /// Fails unless this replica may propose a change that was chosen for the membership `from`.
    pub(super) fn check_change(
        &self,
        core: &Core,
        from: &Membership,
        changes: &[MemberChange],
    ) -> base::Result<()> {
        if !self.may_evaluate(core) && !core.has_bug(Bug::ChangeBeforeFirstCommit) {
            return Err(not_primary());
        }
        if !core.members().has_members_of(from) {
            return Err(refused("the membership has changed since this change was chosen"));
        }
        if changes.contains(&MemberChange::Remove(core.own())) {
            return Err(refused("a primary cannot remove itself: transfer its leadership first"));
        }
        if changes.iter().any(|change| promotes_empty(core, change)) {
            return Err(refused("a replica gets a vote only once it has the shard's state"));
        }
        if self.has_waiting_change() {
            return Err(refused(INCOMPLETE));
        }
        Ok(())
    }

    /// Proposes a checked change. The answer is the index of its entry, once that is committed.
    pub(super) fn propose_change(
        &mut self,
        core: &mut Core,
        changes: &[MemberChange],
        answer: Answer<LogIndex>,
    ) {
        if core.is_catalog() {
            // The new voters have promised nothing, so they must hear of these times.
            core.clock().keep_catalog_promises();
        }
        match core.group.propose_change(changes) {
            Some(index) => self.membership_changes.push((index, answer)),
            None => send(answer, Err(refused(INCOMPLETE))),
        }
    }
}

/// Whether a change gives a vote to a replica without any state. It could neither vote nor ask for a snapshot while
/// nobody leads.
fn promotes_empty(core: &Core, change: &MemberChange) -> bool {
    match *change {
        MemberChange::Promote(replica) => {
            let is_empty = core.group.matched(replica).is_none_or(|index| index.get() == 0);
            is_empty && !core.has_bug(Bug::PromoteEmptyLearner)
        }
        MemberChange::AddLearner(..)
        | MemberChange::AddWitness(..)
        | MemberChange::ForcePromote(_)
        | MemberChange::Remove(_) => false,
    }
}

/// The error of a change that may succeed later.
pub(crate) fn refused(message: &str) -> Error {
    Error::new(Code::CONFLICTING_OPERATION_IN_PROGRESS, message)
}
