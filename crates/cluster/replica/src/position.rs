//! Closes a group at a time in one round trip from any node (`docs/decisions/056-cutoffs-of-reads.md`).
//!
//! Each voter advances its clock to the time, and then tells its position. A majority that is still in the leader's term has cast no
//! later vote before that. Always holds: every later leader has heard of the time, so no entry up to it follows the leader's last one.

use base::{LogIndex, NodeId, Term};
use minicbor::{Decode, Encode};

/// Where a replica stands, after its node's clock has reached a time.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Position {
    /// Its term.
    #[n(0)]
    pub term: Term,
    /// The last entry of its log.
    #[n(1)]
    pub last: LogIndex,
    /// The nodes of the voters. Empty unless it leads, has committed an entry of its term, and no change of the membership is under way.
    #[n(2)]
    pub voters: Vec<NodeId>,
}

impl Position {
    /// The last entry that may have a time up to the one that these nodes have reached. `None` if they do not prove any.
    pub fn closed_index(positions: &[(NodeId, Position)]) -> Option<LogIndex> {
        let is_confirmed = |leader: &&Position| {
            let confirms = |voter: &&NodeId| {
                positions.iter().any(|(node, own)| node == *voter && own.term == leader.term)
            };
            2 * leader.voters.iter().filter(confirms).count() > leader.voters.len()
        };
        positions.iter().map(|(_, position)| position).find(is_confirmed).map(|leader| leader.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_needs_a_majority_of_its_voters_in_its_term() {
        let at = |node, term, voters| {
            (
                NodeId(node),
                Position {
                    term: Term(term),
                    last: LogIndex(node.into()),
                    voters: (1..=voters).map(NodeId).collect(),
                },
            )
        };
        assert_eq!(Position::closed_index(&[at(2, 4, 0), at(1, 4, 3)]), Some(LogIndex(1)));
        assert_eq!(Position::closed_index(&[at(1, 4, 3), at(2, 5, 0)]), None);
        assert_eq!(Position::closed_index(&[at(1, 4, 3), at(4, 4, 0)]), None);
        assert_eq!(Position::closed_index(&[at(1, 4, 5), at(2, 4, 0)]), None);
        assert_eq!(Position::closed_index(&[at(2, 4, 0), at(3, 4, 0)]), None);
    }
}
