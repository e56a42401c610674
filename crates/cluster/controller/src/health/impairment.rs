//! Notices that this node cannot serve its clients while other nodes probably can: it is cut off, or its disk hangs.
//!
//! `wire::dispatch::dismissal` then sends the clients away. Always holds: a node is impaired only if other nodes have a majority without it. So a
//! single node never is, nor the survivor of nodes that were stopped, nor a node whose disk is as slow as all others.

use std::collections::BTreeSet;
use std::time::Duration;

use base::NodeId;
use cluster::peer::{PeerReply, PeerRequest, Quorum};
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::HealthMonitor;

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How long a node without a connection must have been silent.
const SILENCE_MIN: Duration = Duration::from_secs(1);
/// A node that has just started needs time for its first connections.
const FIRST_CONNECTIONS_MAX: Duration = Duration::from_secs(5);
/// After a write has waited this long, the other nodes are asked about their disks. That cannot wait: an idle node writes only every two
/// seconds, and after three this node may hear no answers, because it cannot raise the bound of its clock.
const STALL_SUSPECTED: Duration = Duration::from_millis(400);
/// After this time, the disk hangs.
const STALL_MAX: Duration = Duration::from_millis(1_500);
/// How long such a disk must work before clients return.
const PROBATION: Duration = Duration::from_secs(3);

impl HealthMonitor {
    /// Reports several times a second why this node is impaired, or that it is not, and gives the primaries of a hung disk away. Does not end.
    pub async fn watch_impairment(&self, report: &(dyn Fn(Option<&'static str>) + Sync)) {
        // The nodes that have completed a write while this node has waited for one.
        let mut writers = BTreeSet::new();
        let connected_by = self.cluster.clock.monotonic() + FIRST_CONNECTIONS_MAX;
        loop {
            let stall = self.cluster.host.log_stall();
            if stall < STALL_SUSPECTED {
                writers.clear();
            } else if stall >= STALL_MAX && self.has_any_majority(&writers) && self.is_dispensable() {
                *self.hangs_until.lock() = self.cluster.clock.monotonic() + PROBATION;
            }
            report(match self.has_hung_disk() {
                true => Some("the disk of this node hangs"),
                false if self.cluster.clock.monotonic() < connected_by => None,
                false => self.is_cut_off().then_some("this node is cut off from the other nodes"),
            });
            let pause = sleep(CHECK_INTERVAL);
            if stall >= STALL_SUSPECTED && !self.has_any_majority(&writers) {
                writers.extend(self.writers_within(stall / 2).await);
            } else if stall >= STALL_MAX {
                // An idle primary has no write by which it would notice the stall. The next round reaches those that are busy now.
                let _ = timeout(CHECK_INTERVAL, self.cluster.host.transfer_leadership()).await;
            }
            pause.await;
        }
    }

    /// The last verdict on the disk.
    pub fn has_hung_disk(&self) -> bool {
        self.cluster.clock.monotonic() < *self.hangs_until.lock()
    }

    fn is_cut_off(&self) -> bool {
        let (mut connected, mut silent) = (BTreeSet::from([self.cluster.node]), BTreeSet::new());
        for node in self.cluster.roster.other_members() {
            match self.cluster.peers.outage(node) {
                None => connected.insert(node),
                // The network works, and no node runs there to which clients could go.
                Some(outage) if outage.is_refused => continue,
                Some(outage) if outage.duration < SILENCE_MIN => continue,
                Some(_) => silent.insert(node),
            };
        }
        !silent.is_empty()
            && !self.cluster.peers.is_removed()
            && !self.has_any_majority(&connected)
            && self.has_any_majority(&silent)
    }

    /// Whether the catalog and each shard can have a majority without this node. Otherwise clients would only wait for it elsewhere.
    fn is_dispensable(&self) -> bool {
        let is_met = |quorum: Quorum| quorum.is_met(|node| node != self.cluster.node);
        let catalog = self.cluster.catalog.copy();
        is_met(Quorum::of(&self.cluster.catalog.replica().membership()))
            && self.shard_quorums(&catalog).all(is_met)
    }

    /// Whether these nodes are a majority of the catalog or of a shard.
    fn has_any_majority(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let is_met = |quorum: Quorum| quorum.is_met(|node| nodes.contains(&node));
        let catalog = self.cluster.catalog.copy();
        is_met(Quorum::of(&self.cluster.catalog.replica().membership()))
            || self.shard_quorums(&catalog).any(is_met)
    }

    /// The other nodes that have begun and completed a write of their Raft log within this time.
    async fn writers_within(&self, time: Duration) -> Vec<NodeId> {
        let ask = |node: NodeId| async move {
            match self.cluster.roster.ask_within(node, PeerRequest::LogWriteAge, CHECK_INTERVAL).await {
                Ok(PeerReply::LogWriteAge(Some(age_ms))) if Duration::from_millis(age_ms) < time => {
                    Some(node)
                }
                _ => None,
            }
        };
        join_all(self.cluster.roster.other_members().into_iter().map(ask))
            .await
            .into_iter()
            .flatten()
            .collect()
    }
}
