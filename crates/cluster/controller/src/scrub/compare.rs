//! Compares one replica of this node with the others of its group, a range of keys at a time.
//!
//! Two replicas make a digest of the same range at the same applied index (`replica::scrub`). In an idle group that is
//! the current index. In a busy one it is an index a little ahead, which both are about to reach. Only if the two differ,
//! all members are asked.
//!
//! Always holds: a node judges only its own replica. That has diverged if at least two others, which are a majority of the
//! voters, agree on another digest. Digests at different indexes are never compared. A witness has nothing to compare, so of two
//! copies that differ, neither is set aside.

use std::time::Duration;

use base::{LogIndex, NodeId};
use bytes::Bytes;
use cluster::peer::{CopyReply, CopyRequest, DigestReport};
use futures::future::join_all;
use replica::damage::divergence;
use replica::pace::Task;
use replica::scrub::Digest;
use replica::{ReplicaHandle, StateMachine};

use super::Scrubber;
use crate::copies::{digest_report, group_report};

/// How long another node may take for a digest.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// How many indexes are tried for one range.
const ATTEMPTS_MAX: usize = 8;

/// The result for a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Comparison {
    /// It agrees with another copy, or there is none.
    Same,
    /// A part of it could not be compared.
    Incomplete,
    /// It differs from another copy, and no majority says which one is right.
    Undecided,
    /// It is damaged, or was dropped meanwhile.
    Ended,
}

/// The digests of one range at one index.
struct Digests {
    index: LogIndex,
    own: Digest,
    /// At least one.
    others: Vec<(NodeId, DigestReport)>,
}

impl Digests {
    fn are_same(&self) -> bool {
        self.others.iter().all(|(_, report)| report.digest.as_ref() == Some(&self.own))
    }
}

impl Scrubber {
    /// Checks all values of a replica, and compares them. `stops_early`: ends when there is nobody left to compare with.
    pub(super) async fn compare<M: StateMachine>(
        &self,
        task: &Task,
        replica: &ReplicaHandle<M>,
        stops_early: bool,
    ) -> Comparison {
        let members = self.members_to_compare(replica);
        let mut partners = members.as_slice();
        let (mut start, mut lead, mut result) = (Some(Bytes::new()), 0, Comparison::Same);
        while let Some(from) = start.clone() {
            let own = if let Some((partner, rest)) = partners.split_first() {
                let Some(digests) = self.digests(task, replica, &[*partner], &from, &mut lead).await else {
                    partners = rest;
                    continue;
                };
                if !digests.are_same() {
                    result = result.max(self.judge(task, replica, &members, &from, &mut lead).await);
                }
                digests.own
            } else {
                if !members.is_empty() {
                    result = result.max(Comparison::Incomplete);
                }
                if stops_early {
                    break;
                }
                let Ok(Some(own)) = replica.digest(task, None, from).await else { break };
                own
            };
            self.pace_scrub(task, own.bytes).await;
            start = own.next;
        }
        match replica.is_stopped() {
            // A snapshot has replaced its state, which nobody has compared yet.
            true if self.cluster.host.shard(replica.shard()).is_some() => Comparison::Incomplete,
            true => Comparison::Ended,
            false => result,
        }
    }

    /// The nodes of the other copies. Each node begins with the next one, so that all of them are asked equally often.
    fn members_to_compare<M: StateMachine>(&self, replica: &ReplicaHandle<M>) -> Vec<NodeId> {
        let own = self.cluster.node;
        let membership = replica.membership();
        let mut nodes =
            Vec::from_iter(membership.copies().iter().filter_map(|copy| membership.nodes.get(copy).copied()));
        nodes.retain(|node| *node != own);
        nodes.sort_by_key(|node| (*node < own, *node));
        nodes.dedup();
        nodes
    }

    /// Asks all members for a range in which two of them have differed.
    async fn judge<M: StateMachine>(
        &self,
        task: &Task,
        replica: &ReplicaHandle<M>,
        members: &[NodeId],
        start: &Bytes,
        lead: &mut u64,
    ) -> Comparison {
        let Some(digests) = self.digests(task, replica, members, start, lead).await else {
            return Comparison::Incomplete;
        };
        let (shard, group) = (replica.shard(), group_report(replica));
        let is_majority = |digest: &Digest| {
            let agree = digests.others.iter().filter(|(_, report)| report.digest.as_ref() == Some(digest));
            let mut holders = Vec::from_iter(agree.map(|(_, report)| report.replica));
            holders.extend((*digest == digests.own).then_some(replica.replica()));
            holders.len() >= 2 && group.has_majority(|voter| holders.contains(&voter))
        };
        let mut found = digests.others.iter().filter_map(|(_, report)| report.digest.as_ref());
        let Some(right) = found.find(|digest| is_majority(digest)) else {
            if digests.are_same() {
                return Comparison::Incomplete;
            }
            tracing::error!(%shard, index = %digests.index, "copies differ, and no majority says which one is right");
            return Comparison::Undecided;
        };
        if *right != digests.own {
            let message = format!("its data at {} differs from that of the other copies", digests.index);
            replica.report(divergence(&message).context(format!("{} of {shard}", replica.replica())));
            // Its checksums are right, so nothing else would keep it from serving after a restart. If this fails, the
            // node stops.
            let _ = self.cluster.host.set_aside(&[replica.replica()]).await;
            return Comparison::Ended;
        }
        for (node, _) in digests.others.iter().filter(|(_, report)| report.digest.as_ref() != Some(right)) {
            // A node that misses this finds out in its next pass.
            let _ = self.copies.ask(*node, CopyRequest::Suspect(shard), ANSWER_TIMEOUT).await;
        }
        Comparison::Same
    }

    /// The digests of this replica and of as many of `nodes` as possible. `lead` is how many entries ahead of the
    /// newest known one the index is chosen; it adapts to the rate of writes.
    async fn digests<M: StateMachine>(
        &self,
        task: &Task,
        replica: &ReplicaHandle<M>,
        nodes: &[NodeId],
        start: &Bytes,
        lead: &mut u64,
    ) -> Option<Digests> {
        let (shard, mut newest, mut best) = (replica.shard(), LogIndex(0), None::<Digests>);
        for _ in 0..ATTEMPTS_MAX {
            let known = newest.max(replica.commit_index());
            let index = LogIndex(known.get().saturating_add(*lead));
            let ask = |node: NodeId| async move {
                let request = CopyRequest::Digest { shard, index, start: start.clone() };
                match self.copies.ask(node, request, ANSWER_TIMEOUT).await {
                    Ok(CopyReply::Digest(report)) => Some((node, report)),
                    _ => None,
                }
            };
            let asked = join_all(nodes.iter().copied().map(ask));
            let (own, others) =
                futures::join!(digest_report(task, replica, Some(index), start.clone()), asked);
            let (own, mut others) = (own?, Vec::from_iter(others.into_iter().flatten()));
            let reports = || others.iter().map(|(_, report)| report).chain([&own]);
            let was_passed = reports().any(|report| report.digest.is_none() && report.applied > index);
            let is_complete = reports().all(|report| report.digest.is_some());
            newest = reports().map(|report| report.applied).fold(newest, LogIndex::max);
            let is_final = is_complete || others.is_empty();
            others.retain(|(_, report)| report.digest.is_some());
            let is_better = others.len() > best.as_ref().map_or(0, |best| best.others.len());
            if let Some(own) = own.digest.filter(|_| is_better) {
                best = Some(Digests { index, own, others });
            }
            if is_final {
                break;
            }
            *lead = if was_passed { lead.saturating_mul(4).saturating_add(2) } else { 0 };
        }
        best
    }
}
