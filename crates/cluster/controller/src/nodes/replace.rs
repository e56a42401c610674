//! Replaces a node that cannot use its data directory, because it is damaged, old or a copy, by an empty one.
//!
//! `server` calls it for a process that has shown the certificate of that node. Always holds: a node is replaced only while it
//! does not answer, and while each of its groups has a primary and a majority of its voters on other nodes. So the process
//! may set its data aside afterwards. A node that returns with an empty directory needs the same majorities, because its
//! real directory may only be unmounted, and would be fenced. Archives are exempt from that: nobody can drop one to let the node in.
//! The catalog reports the loss of an archive's only copy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::id::CATALOG_SHARD;
use base::{Code, Error, NodeId, Result, ShardId};
use bson::{Bson, Document};
use catalog::{Catalog, CollectionRecord, Command, NodeFacts, NodeRecord};
use cluster::peer::{PeerFailure, PeerReply, PeerRequest};
use cluster::survey::ANSWER_TIMEOUT;
use replica::bugs::Bug;

use super::Nodes;
use super::remove::shards_relying_on;

impl Nodes {
    /// See `router::Router::replace_node`.
    pub async fn replace_node(
        &self,
        former: NodeId,
        token: String,
        facts: NodeFacts,
    ) -> Result<(NodeId, Arc<Catalog>)> {
        let catalog = self.cluster.catalog.now().await?;
        if let Some(joined) = catalog.nodes().find(|node| node.token == token) {
            return Ok((joined.id, catalog.clone()));
        }
        let member = successor(&catalog, former)?;
        let name = member.facts.name.clone();
        if facts.is_named() && facts.name != name {
            return Err(Error::bad_value(format!("the directory belongs to {name}, not to {}", facts.name)));
        }
        catalog.gate().check_supports(facts.versions)?;
        if !self.cluster.host.has_bug(Bug::RunningNodeReplaced) {
            self.check_silent(member).await?;
        }
        self.check_majorities(&catalog, member.id, |_| true).await?;
        // The catalog replaces the member that has the name and the address of a joining node.
        let facts = NodeFacts { name, ..facts };
        // With its former labels, so that the join can refuse a node that has left the area of its data.
        let former = NodeFacts { labels: member.facts.labels.clone(), ..facts.clone() };
        self.cluster.catalog.change(Command::RenewNode { node: member.id, facts: former }).await?;
        self.record_join(Command::JoinNode { token, facts }).await
    }

    /// Fails if the join would replace a member whose groups do not work without it.
    pub(super) async fn check_replaceable(&self, join: &Command) -> Result<()> {
        let current = self.cluster.catalog.now().await;
        // The catalog may be the group that lacks its majority.
        let catalog = current.as_ref().map_or_else(|_| self.cluster.catalog.copy(), Arc::clone);
        let Some(member) = replaced_by(&catalog, join) else { return current.map(drop) };
        let checked = match current {
            Ok(_) => self.check_majorities(&catalog, member.id, |record| !record.is_archive()).await,
            Err(error) => Err(error),
        };
        checked.map_err(|obstacle| {
            not_yet(format!(
                "the data directory of {} is empty, and cannot be rebuilt: {}. Is its volume mounted? If the data still exists, \
                 start the node on it. If the disk is lost, start all other nodes, and this node joins by itself. If too many \
                 copies are lost for that, stop the remaining nodes and run `psdb recover --data DIR` on their directories, \
                 which first says what may be lost",
                member.facts.name, obstacle.message
            ))
        })
    }

    /// Fails if a process runs as this node.
    async fn check_silent(&self, member: &NodeRecord) -> Result<()> {
        let NodeFacts { name, peer, .. } = &member.facts;
        if member.id != self.cluster.node {
            match self.cluster.peers.call(member.id, PeerRequest::Status, ANSWER_TIMEOUT).await {
                Ok(_) => {}
                Err(PeerFailure::Unreachable(_) | PeerFailure::Lost(_)) => return Ok(()),
                Err(PeerFailure::Refused { .. }) => {
                    return Err(not_yet(format!("another process is starting as {name} at {peer}")));
                }
            }
        }
        let message = format!("another process runs as {name} at {peer}");
        Err(Error::new(Code::CONFLICTING_OPERATION_IN_PROGRESS, message))
    }

    /// Fails unless the catalog, and the node's shards of each collection that `counts`, work without the node.
    async fn check_majorities(
        &self,
        catalog: &Catalog,
        without: NodeId,
        counts: fn(&CollectionRecord) -> bool,
    ) -> Result<()> {
        let others: Vec<_> = catalog.nodes().filter(|node| node.is_member() && node.id != without).collect();
        let here = Box::pin(async { Ok(PeerReply::Status(self.status.node_status().await)) });
        let replies = self.cluster.roster.ask_nodes(&others, PeerRequest::Status, here).await;
        let mut groups = Groups::default();
        for reply in &replies {
            if let Ok(PeerReply::Status(status)) = reply {
                groups.add(status);
            }
        }
        let held = shards_relying_on(catalog, without).into_iter();
        let held = held.filter(|shard| catalog.placement(*shard).is_some_and(|(record, _)| counts(record)));
        let mut needed = held.chain([CATALOG_SHARD]);
        let Some(shard) = needed.find(|shard| !groups.has_majority(*shard)) else { return Ok(()) };
        let group = match catalog.placement(shard) {
            Some((record, _)) => format!("shard {shard} of {}", record.namespace),
            None => "the catalog".to_owned(),
        };
        Err(not_yet(format!("{group} has no working majority on other nodes")))
    }
}

/// The member whose place the catalog would give to the joining node.
fn replaced_by<'c>(catalog: &'c Catalog, join: &Command) -> Option<&'c NodeRecord> {
    let (token, facts) = match join {
        Command::JoinNode { token, facts } => (token, facts),
        Command::JoinInvited { token, facts, secret_hash, now_ms } => {
            // The catalog refuses a stranger, who must not learn the names of collections.
            catalog
                .trust()
                .invitations
                .get(&secret_hash.bytes)
                .filter(|invitation| invitation.expires_ms > *now_ms)?;
            (token, facts)
        }
        _ => return None,
    };
    if catalog.nodes().any(|node| node.token == *token) {
        return None;
    }
    let has_name =
        |known: &NodeFacts| known.name == facts.name || !facts.is_named() && known.listen == facts.listen;
    catalog
        .nodes()
        .find(|node| node.is_member() && node.facts.peer == facts.peer && has_name(&node.facts))
        .map(AsRef::as_ref)
}

/// The member that is this node, or has replaced it.
fn successor(catalog: &Catalog, former: NodeId) -> Result<&NodeRecord> {
    // Ids ascend from a node to its successor, so the chain ends.
    let chain = std::iter::successors(catalog.node(former), |node| catalog.node(node.replaced_by?));
    let removed = || Error::new(Code::NODE_NOT_FOUND, format!("{former} is no longer a node of the cluster"));
    chain.last().map(AsRef::as_ref).filter(|node| node.is_member()).ok_or_else(removed)
}

fn not_yet(message: String) -> Error {
    Error::new(Code::HOST_UNREACHABLE, message)
}

/// What nodes report about their replicas in their status.
#[derive(Default)]
struct Groups {
    /// The replicas that vote, by their own word.
    voting: BTreeSet<i64>,
    /// For each shard, the term of its newest primary, and the voters that it knows.
    voters: BTreeMap<i64, (i64, BTreeSet<i64>)>,
}

impl Groups {
    fn add(&mut self, status: &Document) {
        let witnesses =
            documents(status, "witnesses").filter(|witness| witness.get_bool("votes").unwrap_or(false));
        self.voting.extend(witnesses.filter_map(|witness| witness.get_i64("replica").ok()));
        for replica in documents(status, "replicas") {
            let number = |name| replica.get_i64(name).unwrap_or_default();
            let role = replica.get_str("role").unwrap_or_default();
            if matches!(role, "primary" | "secondary") {
                self.voting.insert(number("replica"));
            }
            // A joint configuration has two majorities, and ends by itself if they work.
            if role == "primary" && replica.get_bool("joint").is_ok_and(|is_joint| !is_joint) {
                let voters =
                    documents(replica, "members").filter(|member| member.get_bool("votes").unwrap_or(false));
                let voters = voters.filter_map(|voter| voter.get_i64("replica").ok()).collect();
                let known = self.voters.entry(number("shard")).or_default();
                if number("term") > known.0 {
                    *known = (number("term"), voters);
                }
            }
        }
    }

    fn has_majority(&self, shard: ShardId) -> bool {
        let known = i64::try_from(shard.get()).ok().and_then(|shard| self.voters.get(&shard));
        known.is_some_and(|(_, voters)| 2 * voters.intersection(&self.voting).count() > voters.len())
    }
}

fn documents<'a>(parent: &'a Document, name: &str) -> impl Iterator<Item = &'a Document> {
    parent.get_array(name).into_iter().flatten().filter_map(Bson::as_document)
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;

    /// Whether shard 100 has a majority if these replicas answer. Replicas 1 to 3 vote, and 4 does not.
    fn has_majority(answering: &[(i64, &str)]) -> bool {
        let members: Vec<_> = (1..=4_i64).map(|id| doc! { "replica": id, "votes": id < 4 }).collect();
        let mut groups = Groups::default();
        for (id, role) in answering {
            let replica = doc! {
                "shard": 100_i64, "replica": id, "role": role, "term": 2_i64, "joint": false, "members": &members,
            };
            groups.add(&doc! { "replicas": [replica] });
        }
        groups.has_majority(ShardId(100))
    }

    #[test]
    fn a_majority_needs_a_primary_and_voters_that_answer() {
        assert!(has_majority(&[(1, "primary"), (2, "secondary")]));
        assert!(!has_majority(&[(1, "primary")]), "it may not have noticed yet that the others are gone");
        assert!(!has_majority(&[(1, "primary"), (4, "learner")]));
        assert!(!has_majority(&[(1, "secondary"), (2, "secondary")]));
    }
}
