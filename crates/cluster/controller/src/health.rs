//! The health of the cluster: whether the data is safe, what is wrong, and what is being moved.
//!
//! Each node reports the shards that it leads ([`report`]). The asked node compares the reports with its copy of the catalog,
//! and with what each replica says that it has, which gives a [`Picture`]. [`availability`] judges its groups,
//! [`verdict`] puts it into words, and [`tasks`] finds the moves, reshards and drains in it.
//!
//! Always holds: nothing runs unless a client asks, no quorum is needed, and no quiesced group is woken. The picture is what this
//! node can see: a node that it cannot reach counts as down.

mod availability;
mod expiry;
mod impairment;
mod lost_writes;
mod network;
mod placement;
mod readiness;
mod rebuild;
mod recommendations;
mod report;
mod search_indexes;
mod tasks;
mod verdict;
mod witnesses;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::{LogIndex, MonoTime, NodeId, ReplicaId, Result, ShardId};
use bson::{Bson, DateTime, Document, doc};
use catalog::locality::Domain;
use catalog::{Catalog, CollectionRecord, NodeRecord, NodeState, ShardPlacement};
use cluster::build_progress::{self, INDEX_BUILDS};
use cluster::client_operations::REFUSES_CLIENTS;
use cluster::command::BackupStatus;
use cluster::command::config_database::number_of_hash;
use cluster::peer::{CopyReply, CopyRequest, NodeReport, PeerReply, PeerRequest, PrimaryReport, Quorum};
use cluster::survey::ANSWER_TIMEOUT;
use cluster::{Cluster, OperationContext, survey};
use futures::future::join_all;
use parking_lot::Mutex;
use replica::WitnessLog;
use replica::bugs::Bug;

use self::availability::{Group, GroupState};
use self::report::CommitMarks;
use self::search_indexes::IncompleteIndexes;
use crate::copies::Copies;
use crate::disk_space::DiskSpace;
use crate::expiry_failures::ExpiryFailures;
use crate::number::number;
use crate::scrub_state::ScrubState;
use crate::status::Describe;
use crate::witness_log;

/// The advised pause between two requests, for each shard of the cluster.
const REFRESH_PER_SHARD: Duration = Duration::from_millis(3);
/// How long a request waits for this node's copy of the catalog, if that is behind another node's.
const CATCH_UP_WAIT: Duration = Duration::from_secs(1);
/// With more shards, the reply is made on the query threads.
const SERVED_SHARDS_MAX: usize = 256;
/// After this many advised pauses without a request, a problem or a task may be another one of the same name.
const MISSED_REFRESHES_MAX: u32 = 5;

/// What a node remembers between requests.
#[derive(Default)]
struct HealthMemory {
    marks: CommitMarks,
    sightings: Sightings,
}

/// When this node first saw each current problem and task, and how much of the task was done then.
#[derive(Default)]
struct Sightings {
    now: MonoTime,
    /// Whether the previous look was long ago.
    is_after_gap: bool,
    previous: BTreeMap<String, (MonoTime, u64)>,
    current: BTreeMap<String, (MonoTime, u64)>,
}

impl Sightings {
    /// Begins another look at the cluster. What the last one has not seen is forgotten.
    fn begin(&mut self, now: MonoTime, refresh: Duration) {
        self.previous = std::mem::take(&mut self.current);
        self.is_after_gap = now.since(self.now) > refresh * MISSED_REFRESHES_MAX;
        self.now = now;
    }

    /// Returns the time and the progress since `name` was first seen. A task that has gone back has begun again.
    fn see(&mut self, name: &str, done: u64) -> (Duration, u64) {
        let first =
            self.previous.get(name).copied().filter(|(_, before)| *before <= done && !self.is_after_gap);
        let (since, before) = first.unwrap_or((self.now, done));
        self.current.insert(name.to_owned(), (since, before));
        (self.now.since(since), done - before)
    }

    /// The highest value that `name` has had. The name must tell it from others of its kind.
    fn highest(&mut self, name: String, value: u64) -> u64 {
        let highest = self.previous.get(&name).map_or(value, |(_, before)| value.max(*before));
        self.current.insert(name, (self.now, highest));
        highest
    }

    /// The time since `name` was first seen, however rare the looks are. The name must tell the problem from others of its kind.
    fn see_same(&mut self, name: String) -> Duration {
        let since = self.previous.get(&name).map_or(self.now, |(since, _)| *since);
        self.current.insert(name, (since, 0));
        self.now.since(since)
    }
}

/// The cluster as this node sees it.
struct Picture<'c> {
    catalog: &'c Catalog,
    wall_ms: i64,
    /// In the order of their ids.
    nodes: Vec<SeenNode<'c>>,
    primaries: BTreeMap<ShardId, (NodeId, PrimaryReport)>,
    /// The shards that have a damaged replica on a node.
    damaged: BTreeSet<(ShardId, NodeId)>,
    /// For each group in [`NodeReport::quorums`], what its most advanced replica knows.
    quorums: BTreeMap<ShardId, (LogIndex, Quorum)>,
    /// The catalog, and each current or future shard.
    groups: BTreeMap<ShardId, Group<'c>>,
    /// Whether this node's copy of the catalog lacks committed changes, such as a shard or a label.
    is_outdated: bool,
    /// [`Bug::FullDiskCountsAsVoter`].
    relies_on_full_disks: bool,
    /// How many copies each shard should have.
    copies_wanted: usize,
}

struct SeenNode<'c> {
    record: &'c NodeRecord,
    /// Its report without its primaries, or why there is none.
    report: std::result::Result<Box<NodeReport>, String>,
    /// For how long it has not answered.
    silence: Option<Duration>,
}

impl SeenNode<'_> {
    /// Why it refuses the reads and writes of its clients, if it does.
    fn refusal(&self) -> Option<&str> {
        self.report.as_ref().ok()?.process.get_str(REFUSES_CLIENTS).ok()
    }
}

/// What a node has of the collections, or what one copy of all shards has.
#[derive(Clone, Copy, Default)]
struct Holdings {
    replicas: i64,
    primaries: i64,
    witnesses: i64,
    bytes: u64,
    /// Whether no leader has reported the size of some shard.
    is_incomplete: bool,
}

impl Holdings {
    /// Adds a replica of the shard with this primary.
    fn add(&mut self, primary: Option<&PrimaryReport>) {
        self.replicas += 1;
        self.bytes = self.bytes.saturating_add(primary.map_or(0, |primary| primary.bytes));
        self.is_incomplete |= primary.is_none();
    }

    /// The size of the documents, if it is known.
    fn data_bytes(&self) -> Option<i64> {
        (!self.is_incomplete).then(|| number(self.bytes))
    }
}

/// Reports the health of this node, and judges that of the cluster.
pub struct HealthMonitor {
    cluster: Arc<Cluster>,
    describe: Arc<Describe>,
    copies: Arc<Copies>,
    scrub: Arc<ScrubState>,
    disk_space: Arc<DiskSpace>,
    expiry_failures: Arc<ExpiryFailures>,
    memory: Mutex<HealthMemory>,
    started: MonoTime,
    /// Until when the disk counts as hung (`impairment`).
    hangs_until: Mutex<MonoTime>,
    /// Whether this process has seen that the node has all the data of a node that it has replaced (`readiness`).
    is_rebuilt: std::sync::atomic::AtomicBool,
}

impl HealthMonitor {
    pub fn new(
        cluster: &Arc<Cluster>,
        describe: &Arc<Describe>,
        copies: &Arc<Copies>,
        scrub: &Arc<ScrubState>,
        disk_space: &Arc<DiskSpace>,
        expiry_failures: &Arc<ExpiryFailures>,
    ) -> HealthMonitor {
        HealthMonitor {
            cluster: Arc::clone(cluster),
            describe: Arc::clone(describe),
            copies: Arc::clone(copies),
            scrub: Arc::clone(scrub),
            disk_space: Arc::clone(disk_space),
            expiry_failures: Arc::clone(expiry_failures),
            memory: Mutex::default(),
            started: cluster.clock.monotonic(),
            hangs_until: Mutex::default(),
            is_rebuilt: false.into(),
        }
    }

    /// Asks all nodes for their reports. Also returns the copy of the catalog that goes with them, and whether that copy is outdated.
    async fn ask_reports(&self) -> Result<(Arc<Catalog>, Vec<survey::NodeReply>, bool)> {
        let mut is_repeated = false;
        loop {
            let replica = self.cluster.catalog.replica();
            let (applied, catalog) = (replica.applied_index(), self.cluster.catalog.copy());
            let here = Box::pin(async {
                let report = tokio::time::timeout(ANSWER_TIMEOUT, self.health_report()).await;
                report.map(PeerReply::Health).map_err(|_| "its replicas did not answer in time".to_owned())
            });
            let replies =
                self.cluster.roster.ask_nodes(&survey::members(&catalog), PeerRequest::Health, here).await;
            // The second copy has all that was committed before the request.
            let Some(committed) =
                catalog_commit(&replies).filter(|committed| *committed > applied && !is_repeated)
            else {
                return Ok((catalog, replies, false));
            };
            // A snapshot may replace the replica meanwhile.
            let caught_up = async {
                while self.cluster.catalog.replica().applied_index() < committed {
                    tokio::time::sleep(CATCH_UP_WAIT / 100).await;
                }
            };
            if tokio::time::timeout(CATCH_UP_WAIT, caught_up).await.is_err() {
                return Ok((catalog, replies, true));
            }
            is_repeated = true;
        }
    }

    /// The reply to `psdbHealth`.
    pub async fn health(&self, cx: &OperationContext, with_shards: bool) -> Result<Document> {
        let (catalog, replies, is_outdated) = self.ask_reports().await?;
        let nodes = survey::members(&catalog);
        // Afterwards, so that a replica which has less than it has acknowledged has lost it.
        let held = self
            .ask_held(
                nodes
                    .iter()
                    .zip(&replies)
                    .filter(|(_, reply)| reply.is_ok())
                    .map(|(node, _)| node.id)
                    .collect(),
            )
            .await;
        let shards: usize = catalog.active().map(|record| record.shard_map.shards.len()).sum();
        if shards > SERVED_SHARDS_MAX {
            self.cluster.threads.offload(cx).await;
        }
        let refresh_ms = survey::refresh_ms(nodes.len(), REFRESH_PER_SHARD.mul_f64(shards as f64));
        let mut picture = Picture { is_outdated, ..Picture::new(&catalog, &self.cluster) };
        let mut reply = {
            let sightings = &mut self.memory.lock().sightings;
            sightings.begin(self.cluster.clock.monotonic(), Duration::from_millis(refresh_ms.unsigned_abs()));
            for (record, reply) in nodes.iter().zip(replies) {
                let outage = self.cluster.peers.outage(record.id).map(|outage| outage.duration);
                picture.add(record, reply, outage, sightings);
            }
            picture.confirm(&held);
            picture.groups = availability::groups(&picture, &held);
            let backups = BackupStatus::all(&catalog, &self.cluster.clock);
            let incomplete = IncompleteIndexes::of(&picture, cx);
            let others = [
                witnesses::filling_log(&picture, sightings),
                witnesses::missing(&picture, sightings),
                witnesses::waiting_drain(&picture, sightings),
                witnesses::crowded(&picture, sightings),
                network::cut_links(&picture, sightings),
                network::broken_links(&picture, sightings),
                placement::abroad(&picture, sightings),
                placement::unmet(&picture, sightings),
                network::slow_nodes(&picture, sightings),
                expiry::problem(&picture, sightings),
                incomplete.problem(sightings),
            ];
            let mut reply = match self.is_removed(&catalog) {
                true => verdict::of_removed_node(&picture, sightings),
                false => {
                    let others = lost_writes::problems(&picture, sightings)
                        .into_iter()
                        .chain(others.into_iter().flatten());
                    verdict::of(&picture, &backups, others, sightings)
                }
            };
            reply.extend(incomplete.describe());
            reply.insert("backups", Vec::from_iter(backups.iter().map(BackupStatus::describe)));
            reply.insert("tasks", tasks::of(&picture, sightings));
            reply
        };
        let reports = picture.nodes.iter().flat_map(|seen| &seen.report);
        reply.insert(INDEX_BUILDS, build_progress::by_index(reports.map(|report| &report.process)));
        reply.extend(picture.describe(with_shards));
        reply.extend(availability::describe(&picture, self.is_removed(&catalog)));
        reply.extend(network::describe(&picture));
        reply.extend(doc! {
            "answeredBy": picture.name(self.cluster.node),
            "recommendations": recommendations::of(&picture),
            "shardCount": number(shards as u64),
            "refreshMs": refresh_ms,
        });
        Ok(reply)
    }

    /// The last entry of each running replica of these nodes.
    async fn ask_held(&self, nodes: Vec<NodeId>) -> BTreeMap<ReplicaId, LogIndex> {
        let asked = nodes.into_iter().map(|node| self.copies.ask(node, CopyRequest::Held, ANSWER_TIMEOUT));
        let mut all = BTreeMap::new();
        for reply in join_all(asked).await {
            if let Ok(CopyReply::Held(held)) = reply {
                all.extend(held);
            }
        }
        all
    }

    /// Whether this node is no member any more, by its copy of the catalog or by the word of another node.
    pub fn is_removed(&self, catalog: &Catalog) -> bool {
        self.cluster.peers.is_removed()
            || catalog.node(self.cluster.node).is_some_and(|record| !record.is_member())
    }
}

/// The damaged replicas in the report of a node.
fn damaged_of(report: &NodeReport) -> impl Iterator<Item = &Document> {
    report.process.get_array("damaged").into_iter().flatten().filter_map(Bson::as_document)
}

/// The commit index that the catalog's leader has reported. Replicas that have no leader report what they have applied.
fn catalog_commit(replies: &[survey::NodeReply]) -> Option<LogIndex> {
    let reports = replies.iter().filter_map(|reply| match reply {
        Ok(PeerReply::Health(report)) => Some(report),
        _ => None,
    });
    let indexes = reports.flat_map(|report| {
        let leaders = report.primaries.iter().filter(|primary| primary.shard == CATALOG_SHARD);
        let acknowledged = leaders.flat_map(|leader| leader.acknowledged.iter().flatten());
        let leaderless = report.quorums.iter().flatten().filter(|(shard, ..)| *shard == CATALOG_SHARD);
        acknowledged.map(|(_, _, index)| *index).chain(leaderless.map(|(_, applied, _)| *applied))
    });
    indexes.max()
}

impl<'c> Picture<'c> {
    fn new(catalog: &'c Catalog, cluster: &Cluster) -> Picture<'c> {
        let (nodes, primaries, damaged, groups) = Default::default();
        let own = cluster.catalog.replica();
        Picture {
            catalog,
            wall_ms: cluster.clock.wall_ms(),
            nodes,
            primaries,
            damaged,
            quorums: [(CATALOG_SHARD, (own.applied_index(), Quorum::of(&own.membership())))].into(),
            groups,
            is_outdated: false,
            relies_on_full_disks: cluster.host.has_bug(Bug::FullDiskCountsAsVoter),
            copies_wanted: catalog.replicas_wanted(),
        }
    }

    /// Counts a copy as up to date only if its own node says that it has what it has acknowledged.
    fn confirm(&mut self, held: &BTreeMap<ReplicaId, LogIndex>) {
        for (_, primary) in self.primaries.values_mut() {
            if let Some((witness, _, is_current)) = &mut primary.witness {
                *is_current &= held.contains_key(witness);
            }
            let Some(acknowledged) = primary.acknowledged.take() else { continue };
            let kept = acknowledged.iter().filter(|(replica, _, index)| held.get(replica) >= Some(index));
            primary.up_to_date = kept.map(|(_, node, _)| *node).collect();
        }
    }

    /// Adds the reply of the next node. If two nodes claim to lead a shard, the later term counts.
    fn add(
        &mut self,
        record: &'c NodeRecord,
        reply: survey::NodeReply,
        outage: Option<Duration>,
        sightings: &mut Sightings,
    ) {
        let Ok(PeerReply::Health(mut report)) = reply else {
            let silence = outage.or_else(|| Some(sightings.see(&record.id.to_string(), 0).0));
            return self.nodes.push(SeenNode { record, report: Err(survey::reason(reply)), silence });
        };
        for primary in std::mem::take(&mut report.primaries) {
            if self.primary(primary.shard).is_none_or(|other| other.term < primary.term) {
                self.primaries.insert(primary.shard, (record.id, primary));
            }
        }
        for (shard, applied, quorum) in report.quorums.take().into_iter().flatten() {
            if !quorum.voters.is_empty() && self.quorums.get(&shard).is_none_or(|(other, _)| *other < applied)
            {
                self.quorums.insert(shard, (applied, quorum));
            }
        }
        let shards = damaged_of(&report).filter_map(|damage| damage.get_i64("shard").ok());
        self.damaged.extend(shards.map(|shard| (ShardId(shard.unsigned_abs()), record.id)));
        self.nodes.push(SeenNode { record, report: Ok(report), silence: None });
    }

    fn position(&self, node: NodeId) -> Option<usize> {
        self.nodes.binary_search_by_key(&node, |seen| seen.record.id).ok()
    }

    fn node(&self, node: NodeId) -> Option<&SeenNode<'c>> {
        self.nodes.get(self.position(node)?)
    }

    fn report(&self, node: NodeId) -> Option<&NodeReport> {
        self.node(node)?.report.as_deref().ok()
    }

    fn name(&self, node: NodeId) -> String {
        self.catalog.name_of(node)
    }

    fn primary(&self, shard: ShardId) -> Option<&PrimaryReport> {
        self.primaries.get(&shard).map(|(_, primary)| primary)
    }

    fn ago(&self, duration: Duration) -> DateTime {
        DateTime::from_millis(self.wall_ms.saturating_sub(i64::try_from(duration.as_millis()).unwrap_or(0)))
    }

    /// Whether a node says that its disk has no room for writes.
    fn is_full(&self, node: NodeId) -> bool {
        self.report(node).is_some_and(|report| report.disk_full_s.is_some())
    }

    fn witness_log(&self, node: NodeId) -> Option<WitnessLog> {
        witness_log::read(&self.report(node)?.process)
    }

    fn has_full_log(&self, node: NodeId) -> bool {
        self.witness_log(node).is_some_and(|log| log.is_full())
    }

    fn group(&self, shard: ShardId) -> &Group<'c> {
        self.groups.get(&shard).expect("the groups were judged from the same catalog")
    }

    /// The node of a shard's primary. A leader that has lost its majority may not have noticed yet, and serves nothing.
    fn serving_node(&self, shard: &ShardPlacement) -> Option<NodeId> {
        let (node, _) = self.primaries.get(&shard.shard)?;
        (!self.group(shard.shard).is_unavailable()).then_some(*node)
    }

    fn describe(&self, with_shards: bool) -> Document {
        let (mut held, mut all) = (BTreeMap::<NodeId, Holdings>::new(), Holdings::default());
        for shard in self.catalog.active().flat_map(|record| &record.shard_map.shards) {
            let primary = self.primary(shard.shard);
            all.add(primary);
            shard.members().for_each(|replica| held.entry(replica.node).or_default().add(primary));
            shard.witnesses().for_each(|witness| held.entry(witness.node).or_default().witnesses += 1);
            if let Some(node) = self.serving_node(shard) {
                held.entry(node).or_default().primaries += 1;
            }
        }
        let catalog_state = self.group(CATALOG_SHARD).state;
        let node = |seen: &SeenNode<'_>| {
            self.describe_node(seen, held.get(&seen.record.id).copied().unwrap_or_default())
        };
        let silent = |seen: &SeenNode<'_>| {
            Some(doc! { "node": &seen.record.facts.name, "reason": seen.report.as_ref().err()? })
        };
        let placements = self
            .catalog
            .policies()
            .all()
            .map(|(database, policy)| doc! { "database": database, "summary": policy.to_string() });
        let cluster = self.catalog.cluster();
        let mut described = doc! {
            "cluster": &cluster.name,
            "now": self.ago(Duration::ZERO),
            "replicationFactor": i64::from(cluster.replication_factor),
            "balancer": cluster.balancer.enabled,
            "placements": Vec::from_iter(placements),
            "hasMajority": catalog_state != GroupState::NoQuorum,
            "dataBytes": all.data_bytes(),
            "nodes": Vec::from_iter(self.nodes.iter().map(node)),
            "silent": Vec::from_iter(self.nodes.iter().filter_map(silent)),
        };
        if with_shards {
            let collections = self.catalog.active().map(|record| self.describe_collection(record));
            described.insert("collections", Vec::from_iter(collections));
        }
        described
    }

    fn describe_node(&self, seen: &SeenNode<'_>, held: Holdings) -> Document {
        let NodeRecord { facts, state, dead, slow, .. } = seen.record;
        // A drain also waits for the replicas of ended shards, whose logs are not archived yet.
        let left = if *state == NodeState::Draining { self.catalog.left_to_drain(seen.record) } else { 0 };
        let mut described = doc! {
            "name": &facts.name,
            "listen": &facts.listen,
            "peer": &facts.peer,
            "labels": Document::from_iter(facts.labels.iter().map(|(name, value)| (name.clone(), Bson::from(value)))),
            "zone": facts.label(Domain::Zone),
            "region": facts.label(Domain::Region),
            "slow": slow.map(|slow| doc! { "cause": slow.cause.name(), "reason": slow.to_string() }),
            "up": seen.report.is_ok(),
            "draining": *state == NodeState::Draining,
            "dead": *dead,
            "storage": facts.storage,
            "replicas": held.replicas.max(number(left as u64) - held.witnesses),
            "primaries": held.primaries,
            "dataBytes": held.data_bytes(),
        };
        if facts.witness {
            described.insert("witness", true);
        }
        if facts.witness || held.witnesses > 0 {
            described.insert("witnesses", held.witnesses);
        }
        described.extend(match &seen.report {
            Ok(report) => report.process.clone(),
            Err(reason) => doc! { "reason": reason, "since": self.ago(seen.silence.unwrap_or_default()) },
        });
        described.remove(INDEX_BUILDS);
        described
    }

    fn describe_collection(&self, record: &CollectionRecord) -> Document {
        let position = |node: NodeId| self.position(node).map(|position| position as i32);
        let shard = |shard: &ShardPlacement| {
            let Group { state, current, quorum, witness, .. } = self.group(shard.shard);
            let primary = self.primaries.get(&shard.shard);
            let mut described = doc! {
                "shard": number(shard.shard.get()),
                "first": number_of_hash(shard.hashes.first),
                "nodes": Vec::from_iter(shard.members().filter_map(|replica| position(replica.node))),
                "primary": self.serving_node(shard).and_then(position),
                "voters": Vec::from_iter(quorum.voters.iter().copied().filter_map(position)),
                "copies": current.len() as i32,
                "state": match state {
                    GroupState::Ok => "ok",
                    GroupState::Degraded => "degraded",
                    GroupState::Leaderless | GroupState::NoQuorum => "unavailable",
                },
                "documents": primary.map(|(_, primary)| number(primary.documents)),
                "bytes": primary.map(|(_, primary)| number(primary.bytes)),
            };
            if let Some(node) = witness.or(shard.witness.map(|placed| placed.node)).and_then(position) {
                described.insert("witness", node);
            }
            described
        };
        let shards = Vec::from_iter(record.shard_map.shards.iter().map(shard));
        doc! {
            "name": record.namespace.to_string(),
            "key": record.shown_key(),
            "uniqueIds": record.has_unique_ids(),
            "placementKey": record.placement_key(),
            "placement": self.catalog.policies().of(&record.namespace).to_string(),
            "keyChoice": record.explain_key(),
            "unlogged": record.options.skips_change_log,
            "shards": shards,
        }
    }
}
