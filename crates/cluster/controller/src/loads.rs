//! The load of each node: the room on its disk, and the shards that it leads. Asking for it wakes no quiesced group.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{CollectionId, NodeId, ShardId};
use bson::{Bson, Document, doc};
use catalog::balance::{CpuReport, Disk, ShardLoad, Work};
use catalog::placement::voters_among;
use catalog::{Catalog, ErasureRequest, ShardPlacement};
use cluster::peer::{PeerReply, PeerRequest};
use cluster::{Cluster, ShardHandle};
use query::execute::collection_count;
use replica::pace::Kind;
use storage::Purpose;

use crate::vitals::{self, Counts};
use crate::witness_log;

/// How long a node may take to report its load.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The answers of the nodes to a request for their load.
pub(crate) type Loads = BTreeMap<NodeId, ReportedNode>;

pub(crate) struct ReportedNode {
    /// Whether its disk allows background work, and how much of it.
    pub(crate) has_room: bool,
    pub(crate) room_bytes: u64,
    /// The shards that it leads.
    pub(crate) shards: Vec<ReportedShard>,
    /// What it has counted since it started.
    pub(crate) work: BTreeMap<CollectionId, Work>,
    pub(crate) vitals: Option<Counts>,
    pub(crate) cpu: Option<CpuReport>,
    /// The time that its slowest copy for a move or a reshard still needs.
    pub(crate) copy_time_left: Option<Duration>,
    /// See [`witness_log::is_filling`].
    pub(crate) has_filling_log: bool,
    /// See [`witness_log::awaits_erasure`].
    pub(crate) is_erasing: bool,
    /// Whether its files have no value of a removed history. `None` from a release that does not erase them.
    pub(crate) has_erased_histories: Option<bool>,
}

pub(crate) struct ReportedShard {
    pub(crate) shard: ShardId,
    pub(crate) load: ShardLoad,
    pub(crate) is_settled: bool,
    /// The size of the replica on disk.
    pub(crate) stored_bytes: u64,
    /// See [`complete_copies`].
    pub(crate) copies: u64,
}

/// Asks every node for its load.
pub(crate) async fn survey_loads(cluster: &Cluster, catalog: &Catalog) -> Loads {
    let nodes: Vec<NodeId> = catalog.nodes().filter(|node| node.is_member()).map(|node| node.id).collect();
    let answers = futures::future::join_all(nodes.iter().map(|node| ask_loads(cluster, *node))).await;
    nodes.into_iter().zip(answers).filter_map(|(node, answer)| Some((node, loads_of(&answer?)))).collect()
}

async fn ask_loads(cluster: &Cluster, node: NodeId) -> Option<Document> {
    if node == cluster.node {
        return Some(loads_here(cluster).await);
    }
    match cluster.peers.call(node, PeerRequest::Loads, ANSWER_TIMEOUT).await {
        Ok(PeerReply::Status(loads)) => Some(loads),
        _ => None,
    }
}

/// The load of this node: `hasRoom` and `roomBytes` on its disk, and the `shards` that it leads, each as
/// `[id, bytes, documents, operations, settled, stored bytes, complete copies]` and the node of a learner. Also its `vitals`, and the `work`
/// of collections, each as `[id, scattered, targeted, slices, same keys, same filters]`. There may be its `cpu` and `copySecondsLeft`.
/// A node with witnesses adds their `witnessLog`, and may be `erasing` some. `historiesErased` tells whether its files have no removed history.
pub async fn loads_here(cluster: &Cluster) -> Document {
    let catalog = cluster.catalog.copy();
    let mut shards = Vec::new();
    for replica in cluster.host.shards().into_iter().filter(|replica| cluster.replicas.is_leader(replica)) {
        let Some((_, placement)) = catalog.placement(replica.shard()) else { continue };
        let membership = replica.membership();
        let is_settled = !membership.is_joint()
            && placement.leaving.is_empty()
            && placement.leaving_witnesses.is_empty()
            && placement.all_members().count() == membership.nodes.len()
            && placement.all_members().all(|placed| membership.nodes.contains_key(&placed.replica));
        let Some((documents, bytes)) = replica_size(cluster, &replica).await else { continue };
        let learner = membership.learners.iter().find(|learner| !membership.is_witness(**learner));
        let learner = learner.and_then(|learner| membership.nodes.get(learner));
        let learner = learner.map(|node| long(node.get().into()));
        let fields = [
            long(replica.shard().get()),
            long(bytes),
            long(documents),
            long(replica.operations()),
            is_settled.into(),
            long(replica.size_bytes().unwrap_or(bytes)),
            long(complete_copies(&replica, placement).await),
        ];
        shards.push(Bson::Array(fields.into_iter().chain(learner).collect()));
    }
    let disk = cluster.host.disk();
    let (has_room, room_bytes) = (disk.allows(Purpose::Background), long(disk.room(Purpose::Background)));
    let (mut loads, work) = (
        doc! { "hasRoom": has_room, "roomBytes": room_bytes, "shards": shards },
        cluster.work.read(&catalog),
    );
    let each = work.iter().map(|(id, work)| {
        [id.get(), work.scattered, work.targeted, work.slices, work.same_keys, work.same_filters]
            .map(long)
            .to_vec()
    });
    loads.insert("work", Vec::from_iter(each));
    loads.insert("vitals", vitals::counted_here(cluster));
    let cpu = cluster.host.cpu_report().and_then(|report| bson::serialize_to_bson(&report).ok());
    loads.extend(cpu.map(|cpu| ("cpu".to_owned(), cpu)));
    let tasks = cluster.host.scheduler().tasks().into_iter();
    let copies = tasks.filter(|task| matches!(task.kind, Kind::Reshard | Kind::SnapshotSent));
    loads.extend(
        copies
            .filter_map(|copy| copy.time_left)
            .max()
            .map(|time| ("copySecondsLeft".to_owned(), long(time.as_secs()))),
    );
    let done = ErasureRequest::decode_all(&cluster.host.erased_histories().unwrap_or_default());
    loads.insert(
        "historiesErased",
        !catalog.forgotten().erasures().iter().any(|request| request.is_due(&done)),
    );
    loads.extend(witness_log::report(cluster));
    if witness_log::awaits_erasure(cluster, &catalog) {
        loads.insert("erasing", true);
    }
    loads
}

/// The disks of the nodes that have answered. Each replica counts with the size of its primary.
pub(crate) fn disks(catalog: &Catalog, loads: &Loads) -> BTreeMap<NodeId, Disk> {
    let empty =
        loads.iter().map(|(node, answer)| (*node, Disk { stored_bytes: 0, room_bytes: answer.room_bytes }));
    let mut disks = BTreeMap::from_iter(empty);
    for led in loads.values().flat_map(|answer| &answer.shards) {
        for replica in catalog.placement(led.shard).into_iter().flat_map(|(_, placed)| &placed.replicas) {
            disks
                .entry(replica.node)
                .and_modify(|disk| disk.stored_bytes = disk.stored_bytes.saturating_add(led.stored_bytes));
        }
    }
    disks
}

/// The documents and bytes of a replica. Needs no lease, so that it does not wake a quiesced group.
pub(crate) async fn replica_size(cluster: &Cluster, replica: &ShardHandle) -> Option<(u64, u64)> {
    let (view, _) = replica.read_behind().await.ok()?;
    let count = cluster.replicas.step(replica.shard(), collection_count(view.as_ref())).ok()?;
    Some((count.documents, count.bytes))
}

/// The number of a led group's copies, if all have received the shard, and enough of them and the placed witness vote. Otherwise zero.
async fn complete_copies(replica: &ShardHandle, placement: &ShardPlacement) -> u64 {
    let membership = replica.membership();
    let is_complete = !membership.is_joint()
        && membership.voters.len() == voters_among(membership.nodes.len())
        && placement.witness.is_none_or(|placed| membership.voters.contains(&placed.replica))
        && (membership.learners.is_empty() || {
            let progress = replica.progress().await;
            membership
                .learners
                .iter()
                .all(|learner| progress.get(learner).is_some_and(|matched| matched.get() > 0))
        });
    if is_complete { membership.copies().len() as u64 } else { 0 }
}

/// Parses a node's reply. Invalid shards are left out.
fn loads_of(answer: &Document) -> ReportedNode {
    let shards = answer.get_array("shards").map(Vec::as_slice).unwrap_or_default();
    let load = |shard: &Bson| {
        let fields = shard.as_array()?;
        let number = |at: usize| fields.get(at)?.as_i64().and_then(|number| u64::try_from(number).ok());
        let load = ShardLoad {
            bytes: number(1)?,
            documents: number(2)?,
            operations_per_s: number(3)?,
            learner: number(7).and_then(|node| u32::try_from(node).ok()).map(NodeId),
            ..ShardLoad::default()
        };
        Some(ReportedShard {
            shard: ShardId(number(0)?),
            load,
            is_settled: fields.get(4)?.as_bool()?,
            stored_bytes: number(5)?,
            copies: number(6)?,
        })
    };
    ReportedNode {
        has_room: answer.get_bool("hasRoom").unwrap_or(true),
        room_bytes: answer.get_i64("roomBytes").map_or(u64::MAX, i64::unsigned_abs),
        shards: shards.iter().filter_map(load).collect(),
        work: answer.get_array("work").into_iter().flatten().filter_map(work_of).collect(),
        vitals: answer.get_document("vitals").ok().and_then(Counts::read),
        cpu: answer.get("cpu").and_then(|cpu| bson::deserialize_from_bson(cpu.clone()).ok()),
        has_filling_log: witness_log::read(answer).is_some_and(|log| witness_log::is_filling(&log)),
        has_erased_histories: answer.get_bool("historiesErased").ok(),
        is_erasing: answer.get_bool("erasing").unwrap_or(false),
        copy_time_left: answer
            .get_i64("copySecondsLeft")
            .ok()
            .map(|seconds| Duration::from_secs(seconds.unsigned_abs())),
    }
}

fn work_of(collection: &Bson) -> Option<(CollectionId, Work)> {
    let number = |at: usize| u64::try_from(collection.as_array()?.get(at)?.as_i64()?).ok();
    Some((
        CollectionId(number(0)?),
        Work {
            scattered: number(1)?,
            targeted: number(2)?,
            slices: number(3)?,
            same_keys: number(4).unwrap_or(0),
            same_filters: number(5).unwrap_or(0),
        },
    ))
}

fn long(value: u64) -> Bson {
    Bson::Int64(i64::try_from(value).unwrap_or(i64::MAX))
}
