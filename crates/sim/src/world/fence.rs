//! Simulates the handshake between nodes, in which each checks the history of the other's directory.
//!
//! The simulated network has no connections, so every message of a whole cluster begins with one. A fenced process stops
//! with a fault, which is a violation unless a scenario expects it. So every run checks that no crash, torn write or failed
//! fsync looks like an old directory.

use base::NodeId;
use replica::bugs::Bug;
use replica::history::HistoryKeeper;
use storage::Fault;

use super::World;
use super::process::Process;
use crate::options::Kind;

impl World {
    /// Whether the processes of two nodes accept each other. Fences one whose directory lacks what the other has seen.
    pub(crate) fn shake_hands(&self, from: NodeId, to: NodeId) -> bool {
        if self.network.is_blocked(from, to) || self.options.bug.is(Bug::OldDirectoryAdmitted) {
            return true;
        }
        let (Some(one), Some(other)) = (self.node(from).process(), self.node(to).process()) else {
            // In a whole cluster, a process that starts later must not get the message without a handshake.
            return matches!(self.options.kind(), Kind::Groups | Kind::Large(_) | Kind::Calls(_));
        };
        admits(&other, &one) && admits(&one, &other)
    }
}

fn admits(judge: &Process, judged: &Process) -> bool {
    let (Some(keeper), Some(own)) = (&judge.keeper, &judged.keeper) else { return true };
    let is_admitted = is_admitted(keeper, judged.node(), own);
    if !is_admitted {
        judged.host.fault_latch().set(Fault::corruption(format!("{} has fenced it", judge.node())));
    }
    is_admitted
}

/// Whether a keeper accepts the process with the keeper `own` as a node.
pub(crate) fn is_admitted(keeper: &HistoryKeeper, node: NodeId, own: &HistoryKeeper) -> bool {
    keeper.admit(node, &own.history()).is_ok()
}
