//! Answers that wait until more copies have the committed entries than their commit has needed. A witness is no copy.
//!
//! Write concerns ask for that, and so does every write of a group with one voter and a second copy. Always holds: such an answer is
//! sent only when enough copies have fsynced every entry that was committed before the request.

use base::LogIndex;

use super::Leader;
use crate::bugs::Bug;
use crate::inbox::Answer;
use crate::machine::StateMachine;
use crate::owner::core::Core;
use crate::owner::send;
use crate::trace::Event;

/// A request that is answered once so many copies have the entry at `index`.
pub(crate) struct AwaitingCopies {
    index: LogIndex,
    copies: usize,
    pub(super) answer: Answer<()>,
}

impl<M: StateMachine> Leader<M> {
    pub(crate) fn await_copies(&mut self, core: &Core, copies: usize, answer: Answer<()>) {
        // A new leader learns with its own first entry what earlier leaders have committed.
        let index = core.group.commit().max(self.evaluates_from).max(core.shared.announced.index());
        self.awaiting_copies.push(AwaitingCopies { index, copies, answer });
    }

    /// Answers the requests that have their copies, and forgets those that nobody waits for. Called in each turn.
    #[inline]
    pub(crate) fn answer_copied(&mut self, core: &Core) {
        if self.awaiting_copies.is_empty() {
            return;
        }
        let (membership, commit) = (core.members(), core.shared.commit.index());
        let copies = membership
            .nodes
            .keys()
            .filter(|member| !membership.is_witness(**member) || core.has_bug(Bug::WitnessCountsAsCopy));
        let matched = Vec::from_iter(copies.filter_map(|copy| core.group.matched(*copy)));
        let is_due = |waiting: &mut AwaitingCopies| {
            waiting.index <= commit
                && matched.iter().filter(|matched| **matched >= waiting.index).count() >= waiting.copies
        };
        self.awaiting_copies.retain(|waiting| !waiting.answer.is_closed());
        for AwaitingCopies { index, copies, answer } in self.awaiting_copies.extract_if(.., is_due) {
            if copies > 1 {
                core.shared.on_two_copies.raise(index.get());
            }
            core.trace(|| Event::Copied { index, copies });
            send(answer, Ok(()));
        }
    }
}
