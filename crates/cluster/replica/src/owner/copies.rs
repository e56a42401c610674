//! Answers that wait until more copies have the committed entries than their commit has needed. A witness is no copy.
//!
//! Write concerns ask for that, and so does every write of a group with one voter and a second copy. Always holds: such an answer is
//! sent only when enough copies have fsynced every entry that was committed before the request.

use base::{Code, Error, LogIndex};

use super::{Owner, send};
use crate::bugs::Bug;
use crate::inbox::Answer;
use crate::machine::StateMachine;
use crate::trace::Event;

/// A request that is answered once so many copies have the entry at `index`.
pub(super) struct AwaitingCopies {
    index: LogIndex,
    copies: usize,
    pub(super) answer: Answer<()>,
}

impl<M: StateMachine> Owner<M> {
    pub(super) fn await_copies(&mut self, copies: usize, answer: Answer<()>) {
        self.update_role();
        let Some(leader) = self.role.leader_mut() else {
            return send(
                answer,
                Err(Error::new(Code::NOT_WRITABLE_PRIMARY, "this replica is not the primary")),
            );
        };
        // A new leader learns with its own first entry what earlier leaders have committed.
        let index = self.group.commit().max(leader.evaluates_from);
        leader.awaiting_copies.push(AwaitingCopies { index, copies, answer });
    }

    /// Answers the requests that have their copies, and forgets those that nobody waits for. Called in each turn.
    #[inline]
    pub(super) fn answer_copied(&mut self) {
        let Some(leader) = self.role.leader_mut().filter(|leader| !leader.awaiting_copies.is_empty()) else {
            return;
        };
        let (membership, commit) = (self.memberships.current(), self.shared.commit.index());
        let copies = membership.nodes.keys().filter(|member| {
            !membership.is_witness(**member) || self.context.has_bug(Bug::WitnessCountsAsCopy)
        });
        let matched = Vec::from_iter(copies.filter_map(|copy| self.group.matched(*copy)));
        let is_due = |waiting: &mut AwaitingCopies| {
            waiting.index <= commit
                && matched.iter().filter(|matched| **matched >= waiting.index).count() >= waiting.copies
        };
        leader.awaiting_copies.retain(|waiting| !waiting.answer.is_closed());
        let due = Vec::from_iter(leader.awaiting_copies.extract_if(.., is_due));
        for AwaitingCopies { index, copies, answer } in due {
            if copies > 1 {
                self.shared.on_two_copies.raise(index.get());
            }
            self.trace(|| Event::Copied { index, copies });
            send(answer, Ok(()));
        }
    }
}
