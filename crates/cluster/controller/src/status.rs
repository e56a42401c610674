//! The status of the cluster: its nodes, its shards, and the progress of each replica.
//!
//! Always holds: a node that does not answer within a second is reported as down, and delays the status no further.
//! Placements are current if the catalog's leader answers within a second.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{LogIndex, NodeId, ReplicaId};
use bson::{Bson, Document, doc};
use catalog::{Catalog, CollectionRecord, NodeRecord, NodeState, Reshard, ReshardPhase};
use cluster::command::config_database::number_of_hash;
use cluster::peer::{PeerFailure, PeerReply, PeerRequest};
use cluster::{Cluster, ShardHandle};
use replica::{Membership, ReplicaHandle, StateMachine, WitnessStatus};

use crate::background_status::{self, BACKGROUND};
use crate::number::number;
use crate::scrub_state::ScrubState;
use crate::witness_log;

/// How long a node may take to report its status.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Describes this process.
pub(crate) type Describe = dyn Fn() -> Document + Send + Sync;

/// Describes this node, and asks the others for the same.
pub struct Status {
    cluster: Arc<Cluster>,
    describe: Arc<Describe>,
    scrub: Arc<ScrubState>,
}

impl Status {
    pub(crate) fn new(cluster: &Arc<Cluster>, describe: &Arc<Describe>, scrub: &Arc<ScrubState>) -> Status {
        Status { cluster: Arc::clone(cluster), describe: Arc::clone(describe), scrub: Arc::clone(scrub) }
    }

    /// The status of the cluster, as this node and all that answer see it: `cluster`, `replicationFactor`, `version`,
    /// `nodes` (each with its facts, `health` and, if it has answered, `replicas`), `shards` with their placements,
    /// the same for the `archive` of change logs, and the `reshards` in progress.
    pub async fn cluster_status(&self) -> Document {
        // If the catalog has no leader, this node's copy is better than nothing.
        let as_of_now = tokio::time::timeout(ANSWER_TIMEOUT, self.cluster.catalog.now()).await;
        let catalog = as_of_now.ok().and_then(Result::ok).unwrap_or_else(|| self.cluster.catalog.copy());
        let nodes: Vec<_> = catalog.nodes().filter(|node| node.is_member()).cloned().collect();
        let asked = nodes.iter().map(|node| self.ask_status(node.id));
        let answers = futures::future::join_all(asked).await;
        let held = |node: &NodeRecord| match node.state {
            NodeState::Draining => catalog.left_to_drain(node),
            _ => 0,
        };
        let answered = nodes.iter().zip(answers);
        let described = answered.map(|(node, answer)| Bson::Document(described(node, held(node), answer)));
        let required = catalog::Protection::ALL.into_iter().filter(|each| catalog.requires(*each));
        doc! {
            "cluster": &catalog.cluster().name,
            "replicationFactor": i64::from(catalog.cluster().replication_factor),
            "version": bson::serialize_to_bson(&catalog.cluster().version).ok(),
            "requiredProtections": Vec::from_iter(required.map(catalog::Protection::name)),
            "answeredBy": i64::from(self.cluster.node.get()),
            "nodes": described.collect::<Vec<_>>(),
            "shards": shards(&catalog),
            "archive": Vec::from_iter(catalog.archives().flat_map(|record| shards_of(record))),
            "reshards": reshards(&catalog),
        }
    }

    async fn ask_status(&self, node: NodeId) -> Result<Document, String> {
        if node == self.cluster.node {
            return Ok(self.node_status().await);
        }
        match self.cluster.peers.call(node, PeerRequest::Status, ANSWER_TIMEOUT).await {
            Ok(PeerReply::Status(status)) => Ok(status),
            Ok(_) => Err("it sent an unexpected reply".to_owned()),
            Err(PeerFailure::Unreachable(reason) | PeerFailure::Lost(reason)) => Err(reason),
            Err(PeerFailure::Refused { error, .. }) => Err(error.message),
        }
    }

    /// Replicas whose snapshots this node is receiving.
    fn receiving(&self) -> Vec<Bson> {
        let receiving = self.cluster.host.receiving().into_iter();
        let described = receiving.map(|(shard, replica, bytes)| {
            doc! { "shard": number(shard.get()), "replica": number(replica.get()), "bytes": number(bytes) }
        });
        described.map(Bson::Document).collect()
    }

    /// The description of the process, `damaged`, `scrub`, `background`, `receiving`, and a document for each running replica of this
    /// node: its shard, collection, role, term, and last, committed and applied index. A primary also reports the progress of the other
    /// replicas. Witnesses are listed apart, as `witnesses` with their `witnessLog`.
    pub async fn node_status(&self) -> Document {
        let catalog = self.cluster.catalog.copy();
        let mut replicas = vec![Bson::Document(replica_status(&self.cluster.catalog.replica(), None).await)];
        for replica in self.cluster.host.shards() {
            let collection =
                catalog.placement(replica.shard()).map(|(record, _)| record.namespace.to_string());
            let mut status = replica_status(&replica, collection).await;
            status.insert("preparedTransactions", number(replica.state().prepared.len() as u64));
            status.insert("stagedTransactions", number(replica.state().staged.len() as u64));
            if replica.state().is_vacated {
                status.insert("vacated", true);
            }
            if let Some(held) = held(&replica).await {
                status.extend(held);
            }
            replicas.push(Bson::Document(status));
        }
        let mut status = (self.describe)();
        status.extend(self.cluster.clients.status());
        status.extend(self.scrub.describe_copies());
        status.insert(BACKGROUND, background_status::describe(&self.cluster));
        status.insert("replicas", replicas);
        let witnesses = self.cluster.host.witnesses();
        if !witnesses.is_empty() {
            status.insert(
                "witnesses",
                Vec::from_iter(witnesses.iter().map(|witness| witness_status(&catalog, witness))),
            );
        }
        status.extend(witness_log::report(&self.cluster));
        status.insert("receiving", self.receiving());
        status
    }
}

/// `held`: the number of replicas that a draining node still has.
fn described(node: &NodeRecord, held: usize, answer: Result<Document, String>) -> Document {
    let mut facts = node_facts(node, held);
    if node.facts.witness {
        facts.insert("witness", true);
    }
    match answer {
        Ok(status) => {
            facts.insert("health", "up");
            facts.extend(status);
        }
        Err(reason) => {
            facts.insert("health", "down");
            facts.insert("reason", reason);
        }
    }
    facts
}

fn node_facts(node: &NodeRecord, held: usize) -> Document {
    let labels: Document =
        node.facts.labels.iter().map(|(name, value)| (name.clone(), Bson::from(value.as_str()))).collect();
    let versions = node.facts.versions;
    doc! {
        "node": i64::from(node.id.get()),
        "name": &node.facts.name,
        "listen": &node.facts.listen,
        "peer": &node.facts.peer,
        "storage": node.facts.storage,
        "draining": node.state == NodeState::Draining,
        "drainTotal": i64::from(node.drain_total),
        "drainLeft": held as i64,
        "dead": node.dead,
        "labels": labels,
        "supports": bson::serialize_to_bson(&versions).ok(),
    }
}

fn shards(catalog: &Catalog) -> Vec<Document> {
    let own = group(base::id::CATALOG_SHARD.get(), None, &catalog.cluster().catalog);
    std::iter::once(own).chain(catalog.active().flat_map(|record| shards_of(record))).collect()
}

fn shards_of(record: &CollectionRecord) -> impl Iterator<Item = Document> {
    record.shard_map.shards.iter().map(move |shard| {
        let (first, last) = (number_of_hash(shard.hashes.first), number_of_hash(shard.hashes.last));
        let mut described = group(shard.shard.get(), Some(record.namespace.to_string()), &shard.replicas);
        described.extend(doc! { "first": first, "last": last, "leaving": shard.leaving.len() as i64 });
        if let Some(witness) = &shard.witness {
            described.insert("witness", placed(witness));
        }
        described
    })
}

fn group(shard: u64, collection: Option<String>, replicas: &[catalog::ReplicaPlacement]) -> Document {
    let replicas: Vec<Bson> = replicas.iter().map(placed).map(Bson::Document).collect();
    doc! { "shard": number(shard), "collection": collection, "replicas": replicas }
}

fn placed(replica: &catalog::ReplicaPlacement) -> Document {
    doc! { "replica": number(replica.replica.get()), "node": i64::from(replica.node.get()) }
}

fn reshards(catalog: &Catalog) -> Vec<Bson> {
    let under_way = catalog.active().filter_map(|record| Some((record, record.reshard.as_deref()?)));
    let described = |(record, reshard): (&std::sync::Arc<CollectionRecord>, &Reshard)| {
        let numbers = |shards: &mut dyn Iterator<Item = base::ShardId>| {
            shards.map(|shard| Bson::Int64(number(shard.get()))).collect::<Vec<_>>()
        };
        Bson::Document(doc! {
            "collection": record.namespace.to_string(),
            "phase": match reshard.phase {
                ReshardPhase::Copying => "copying",
                ReshardPhase::Sealing => "sealing",
            },
            "paused": reshard.paused,
            "key": match reshard.key_pattern.is_empty() {
                true => record.shown_key(),
                false => reshard.key_pattern.clone(),
            },
            "uniqueIds": record.has_unique_ids(),
            "sources": numbers(&mut reshard.sources.iter().copied()),
            "targets": numbers(&mut reshard.targets.iter().map(|target| target.shard)),
            "caughtUp": numbers(&mut reshard.caught_up.iter().copied()),
            "complete": numbers(&mut reshard.complete.iter().copied()),
        })
    };
    under_way.map(described).collect()
}

/// The number of documents of a replica and their bytes. `None` if the replica is stopping.
async fn held(replica: &ShardHandle) -> Option<Document> {
    let (view, _) = replica.read_behind().await.ok()?;
    let count = query::execute::collection_count(view.as_ref()).ok()?;
    Some(doc! { "documents": number(count.documents), "bytes": number(count.bytes) })
}

async fn replica_status<M: StateMachine>(replica: &ReplicaHandle<M>, collection: Option<String>) -> Document {
    let own = replica.replica();
    let progress = if replica.leader() == Some(own) { replica.progress().await } else { BTreeMap::new() };
    // A replica that has stopped or stepped down meanwhile knows no members, and is no primary.
    let (membership, leads) = (replica.membership(), !progress.is_empty());
    let mut status = doc! {
        "shard": number(replica.shard().get()),
        "collection": collection,
        "replica": number(own.get()),
        "role": role(&membership, own, leads),
        "term": number(replica.term().get()),
        "committed": number(replica.commit_index().get()),
        "applied": number(replica.applied_index().get()),
        "lastIndex": number(replica.last_index().get()),
        "primaryNode": replica.leader_node().map(|node| i64::from(node.get())),
        "joint": membership.is_joint(),
        "staleMs": number(u64::try_from(replica.staleness().as_millis()).unwrap_or(u64::MAX)),
    };
    if leads {
        let follower = |(replica, matched): (&ReplicaId, &LogIndex)| {
            let node = membership.nodes.get(replica).map(|node| i64::from(node.get()));
            let mut member = doc! {
                "replica": number(replica.get()),
                "node": node,
                "votes": membership.voters.contains(replica),
                "matched": number(matched.get()),
            };
            if membership.is_witness(*replica) {
                member.insert("witness", true);
            }
            member
        };
        status.insert("members", progress.iter().map(follower).collect::<Vec<_>>());
    }
    status
}

fn witness_status(catalog: &Catalog, witness: &WitnessStatus) -> Document {
    doc! {
        "shard": number(witness.shard.get()),
        "collection": catalog.placement(witness.shard).map(|(record, _)| record.namespace.to_string()),
        "replica": number(witness.replica.get()),
        "votes": witness.membership.voters.contains(&witness.replica),
        "leads": witness.leads,
        "firstIndex": number(witness.first_index.get()),
        "lastIndex": number(witness.last_index.get()),
        "logBytes": number(witness.log_bytes),
        "keptEntries": number(witness.kept_entries),
        "keptBytes": number(witness.kept_bytes),
    }
}

fn role(membership: &Membership, replica: ReplicaId, leads: bool) -> &'static str {
    match () {
        () if leads => "primary",
        () if membership.voters.contains(&replica) => "secondary",
        () => "learner",
    }
}
