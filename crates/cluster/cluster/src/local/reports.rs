//! What this node knows from the reports of all nodes (`replica::activity`), for change streams and for the snapshots of transactions.
//!
//! Always holds: what is known of a node is its state at one moment.

use std::collections::BTreeMap;

use base::{BootId, NodeId, ShardId, Timestamp};
use replica::activity::{self, ChangeNumber, Closed, ClosedFor, NodeStandings};
use replica::bugs::InjectedBug;

use crate::peer::ReportReply;

/// The last report of each node.
#[derive(Default)]
pub struct Reports(pub BTreeMap<NodeId, Known>);

/// The last report of a node.
pub struct Known {
    /// What the next request can refer to.
    pub since: (BootId, ChangeNumber),
    /// This node's clock when it asked for the report.
    pub asked: Timestamp,
    /// The node's replicas.
    pub replicas: NodeStandings,
}

impl Reports {
    /// The latest time at which a group is closed, by the reports that were `asked` for at a time or later.
    pub fn closed(
        &self,
        shard: ShardId,
        closed_for: ClosedFor,
        asked: Timestamp,
        bug: InjectedBug,
    ) -> Option<Closed> {
        let fresh = self.0.iter().filter(|(_, known)| known.asked >= asked);
        activity::closed(
            shard,
            closed_for,
            fresh.map(|(node, known)| (*node, known.replicas.time, &known.replicas)),
            bug,
        )
    }

    /// What the next request to a node can refer to.
    pub fn since(&self, node: NodeId) -> Option<(BootId, ChangeNumber)> {
        self.0.get(&node).map(|known| known.since)
    }

    /// Adds a report to what is known of a node. Returns whether all its changes are known now.
    pub fn adopt(&mut self, node: NodeId, asked: Timestamp, reply: ReportReply) -> bool {
        let nodes = &mut self.0;
        let ReportReply { boot, report } = reply;
        let since = (boot, report.number);
        match nodes.get_mut(&node) {
            Some(known)
                if known.since.0 == boot
                    && (report.number, report.time) < (known.since.1, known.replicas.time) =>
            {
                // A report that was made later is at least as current.
                known.asked = known.asked.max(asked);
                true
            }
            Some(known) if known.since.0 == boot => {
                if report.is_whole {
                    known.replicas.standings.clear();
                }
                known.replicas.standings.extend(report.standings);
                (known.since, known.asked, known.replicas.time) =
                    (since, known.asked.max(asked), report.time);
                true
            }
            // That of an earlier process, or one that lacks what this process has not changed.
            known
                if !report.is_whole
                    || known.as_ref().is_some_and(|known| report.time < known.replicas.time) =>
            {
                false
            }
            _ => {
                let replicas =
                    NodeStandings { time: report.time, standings: report.standings.into_iter().collect() };
                nodes.insert(node, Known { since, asked, replicas });
                true
            }
        }
    }
}
