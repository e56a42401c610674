//! Known bugs of consensus libraries, which the one in use does not have.
//!
//! [`Group`] calls these functions where a library would make the mistake. They have no effect without the bug, and so
//! never in a release build.

use raft::eraftpb::Entry;

use super::Group;
use crate::bugs::Bug;

impl Group {
    pub(super) fn has_bug(&self, bug: Bug) -> bool {
        self.log().bug.is(bug)
    }

    /// Truncates the log after an entry that was appended a second time, unless it is known to be committed.
    pub(super) fn truncate_after(&mut self, appended: Option<Entry>) {
        let Some(entry) = appended.filter(|_| self.has_bug(Bug::AppendTruncates)) else { return };
        let log = &mut self.raw.raft.raft_log;
        let is_old = log.last_index() > entry.index && log.match_term(entry.index, entry.term);
        if is_old && entry.index > log.committed {
            log.persisted = log.persisted.min(entry.index - 1);
            log.append(&[entry]);
        }
    }

    /// Commits entries that a majority has, even if they are from an earlier term.
    pub(super) fn commit_by_counting(&mut self) {
        if !self.leads() || !self.has_bug(Bug::CommitByCounting) {
            return;
        }
        let counted = self.raw.raft.mut_prs().maximal_committed_index().0;
        let log = &mut self.raw.raft.raft_log;
        if counted > log.committed {
            log.commit_to(counted);
        }
    }

    /// A new leader forgets that an earlier change of the membership may not be complete.
    pub(super) fn overlook_earlier_change(&mut self) {
        let raft = &self.raw.raft;
        let is_new = raft.raft_log.term(raft.raft_log.committed).is_ok_and(|term| term < raft.term);
        if is_new && self.has_bug(Bug::ChangeBeforeFirstCommit) {
            self.raw.raft.pending_conf_index = 0;
        }
    }
}
