//! Keeps changes of the cluster within the disk space of its nodes (`storage::budget`), and says what waits for space.
//!
//! Always holds: a split, a merge or a move begins only if its copy is expected to fit above the reserve. The writes of the copy are
//! checked again, because the expectation may be wrong.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, CollectionId, Error, MonoTime, NodeId, ReshardId, Result, ShardId};
use catalog::balance::{Action, Proposal, split_batches};
use catalog::{Catalog, Command, placement};
use cluster::{Cluster, ShardHandle};
use parking_lot::Mutex;
use storage::Purpose;

use crate::loads::{Loads, survey_loads};

/// The most by which a copy is expected to let the Raft log grow.
const LOG_GROWTH_BYTES_MAX: u64 = 256 << 20;
/// How long the balancer leaves a collection alone after its reshard has run out of space.
const RESHARD_BACKOFF: Duration = Duration::from_secs(600);
/// Splits run side by side only if so many times their copies fit, because clients go on writing to sources and targets.
const BATCH_MARGIN: u64 = 2;
/// Most sentences in a node's report.
const WAITING_MAX: usize = 4;

/// What this node remembers about disk space.
#[derive(Default)]
struct SpaceMemory {
    /// The last stopped purpose that the leaders on this node were woken for.
    stopped: Option<Purpose>,
    /// Since when clients' writes have been stopped.
    full_since: Option<MonoTime>,
    /// What the balancer has left out in its last round, each with a sentence.
    postponed: BTreeMap<Action, String>,
    /// When the balancer first saw that the last reshard of a collection has run out of space.
    aborted: BTreeMap<(CollectionId, ReshardId), MonoTime>,
}

/// Follows this node's disk, and remembers what waits for space.
pub struct DiskSpace {
    cluster: Arc<Cluster>,
    memory: Mutex<SpaceMemory>,
}

impl DiskSpace {
    pub(crate) fn new(cluster: &Arc<Cluster>) -> DiskSpace {
        DiskSpace { cluster: Arc::clone(cluster), memory: Mutex::default() }
    }

    /// Wakes the quiesced leaders of this node when its disk has become fuller, so that they hand over.
    pub(crate) async fn follow_disk(&self) {
        let stopped = self.cluster.host.disk().stopped();
        let before = std::mem::replace(&mut self.memory.lock().stopped, stopped);
        self.disk_full_for();
        if stopped > before {
            for replica in
                self.cluster.host.shards().iter().filter(|replica| self.cluster.replicas.is_leader(replica))
            {
                replica.wake().await;
            }
        }
    }

    /// For how long this node has had no room for clients' writes, counted from the first call that saw it.
    pub(crate) fn disk_full_for(&self) -> Option<Duration> {
        let since = &mut self.memory.lock().full_since;
        if self.cluster.host.disk().allows(Purpose::Write) {
            *since = None;
            return None;
        }
        let now = self.cluster.clock.monotonic();
        Some(now.since(*since.get_or_insert(now)))
    }

    /// Sentences about the work of this node that waits for disk space.
    pub(crate) fn waiting_for_space(&self) -> Vec<String> {
        let catalog = self.cluster.catalog.copy();
        let of_replica = |replica: ShardHandle| {
            let (node, shard) = (catalog.name_of(replica.node_without_space()?), replica.shard());
            let (record, _) = catalog.placement(shard)?;
            Some(format!(
                "The copy of shard {} of {} waits for disk space on {node}",
                shard.get(),
                record.namespace
            ))
        };
        let is_balancer = self.cluster.replicas.is_leader(&self.cluster.catalog.replica());
        let postponed =
            Vec::from_iter(self.memory.lock().postponed.values().filter(|_| is_balancer).cloned());
        postponed
            .into_iter()
            .chain(self.cluster.host.shards().into_iter().filter_map(of_replica))
            .take(WAITING_MAX)
            .collect()
    }

    /// Takes the proposals out that must wait for disk space, and returns a sentence for each.
    pub(crate) fn postpone(
        &self,
        catalog: &Catalog,
        loads: &Loads,
        proposals: &mut Vec<Proposal>,
    ) -> Vec<String> {
        let (now, mut memory) = (self.cluster.clock.monotonic(), self.memory.lock());
        let aborted = catalog.active().filter_map(|record| {
            let last = record.last_reshard.as_ref()?;
            (Code(last.failure.as_ref()?.code) == Code::OUT_OF_DISK_SPACE).then_some((record.id, last.id))
        });
        memory.aborted = aborted.map(|key| (key, memory.aborted.get(&key).copied().unwrap_or(now))).collect();
        let of_reshard = |sources: &[ShardId], targets: u32| {
            let (record, _) = catalog.placement(*sources.first()?)?;
            shortage(catalog, loads, reshard_needs(catalog, loads, sources, targets)).or_else(|| {
                let since = memory.aborted.get(&(record.id, record.last_reshard.as_ref()?.id))?;
                (now.since(*since) < RESHARD_BACKOFF)
                    .then(|| "the last attempt has run out of disk space".to_owned())
            })
        };
        let mut postponed = BTreeMap::new();
        proposals.retain(|Proposal { action, .. }| {
            let (kind, shard, why) = match action {
                Action::Split { shard, into } => ("split", Some(shard), of_reshard(&[*shard], *into)),
                Action::SplitForLoad { collection, split, .. } => {
                    let Some(record) = catalog.collection(*collection) else { return true };
                    let shards = || record.shard_map.shards.iter().map(|placed| &placed.shard);
                    ("split", shards().next(), of_reshard(&Vec::from_iter(shards().copied()), split.shards))
                }
                Action::Merge { shards } => ("merge", shards.first(), of_reshard(shards, 1)),
                Action::MergeAll { shards, targets } => {
                    ("merge", shards.first(), of_reshard(shards, targets.len() as u32))
                }
                Action::ChangeKey { shards } => {
                    ("new key", shards.first(), of_reshard(shards, shards.len() as u32))
                }
                Action::MoveReplica { shard, to, .. } => (
                    "move",
                    Some(shard),
                    shortage(catalog, loads, [(*to, stored_bytes(loads, *shard))].into()),
                ),
                Action::PlaceReplica { .. }
                | Action::RetireReplica { .. }
                | Action::MoveWitness { .. }
                | Action::CancelMove { .. }
                | Action::TransferPrimary { .. } => return true,
            };
            let Some((why, (record, placed))) = why.zip(shard.and_then(|shard| catalog.placement(*shard)))
            else {
                return true;
            };
            let sentence =
                format!("The {kind} of shard {} of {} waits: {why}", placed.shard.get(), record.namespace);
            if !memory.postponed.contains_key(action) {
                tracing::warn!("{sentence}");
            }
            postponed.insert(action.clone(), sentence);
            false
        });
        limit_splits(catalog, loads, proposals);
        memory.postponed = postponed;
        memory.postponed.values().cloned().collect()
    }
}

/// Leaves splits to later plans until the remaining ones fit together. Each of them fits alone.
fn limit_splits(catalog: &Catalog, loads: &Loads, proposals: &mut Vec<Proposal>) {
    let (mut taken, mut kept) = (BTreeMap::<NodeId, u64>::new(), Vec::new());
    for (_, mut splits) in split_batches(catalog, proposals) {
        while !splits.is_empty() {
            let sources = Vec::from_iter(splits.iter().map(|(shard, _)| *shard));
            let mut needs =
                reshard_needs(catalog, loads, &sources, splits.iter().map(|(_, into)| into).sum());
            for (node, bytes) in &mut needs {
                *bytes =
                    bytes.saturating_mul(BATCH_MARGIN).saturating_add(taken.get(node).copied().unwrap_or(0));
            }
            if kept.len() + sources.len() == 1 || shortage(catalog, loads, needs.clone()).is_none() {
                taken.extend(needs);
                kept.extend(sources);
                break;
            }
            splits.truncate(splits.len() * 3 / 4);
        }
    }
    proposals.retain(|own| !matches!(own.action, Action::Split { shard, .. } if !kept.contains(&shard)));
}

/// Fails with `OutOfDiskSpace` (14031) if neither this node nor another one has room for new shards.
pub(crate) fn check_space_for_shards(cluster: &Cluster) -> Result<()> {
    let Err(shortage) = cluster.host.disk().check(Purpose::Write) else { return Ok(()) };
    let catalog = cluster.catalog.copy();
    let mut others = catalog.nodes().filter(|node| node.id != cluster.node);
    match others.any(|node| node.takes_replicas() && !node.lacks_space) {
        true => Ok(()),
        false => Err(shortage.error("writes are refused")),
    }
}

/// Fails with `OutOfDiskSpace` (14031) if a node has no room to lead a shard, or for its replica if it `needs_copy`.
pub(crate) async fn check_space_on(
    cluster: &Cluster,
    node: NodeId,
    shard: ShardId,
    needs_copy: bool,
) -> Result<()> {
    let catalog = cluster.catalog.copy();
    let loads = survey_loads(cluster, &catalog).await;
    let bytes = if needs_copy { stored_bytes(&loads, shard) } else { 0 };
    match shortage(&catalog, &loads, [(node, bytes)].into()) {
        Some(why) => Err(Error::new(Code::OUT_OF_DISK_SPACE, format!("shard {shard} cannot move: {why}"))),
        None => Ok(()),
    }
}

/// Records in the catalog which nodes lack space.
pub(crate) async fn mark_space(cluster: &Cluster, catalog: &Catalog, loads: &Loads) -> Result<()> {
    for (&node, load) in loads {
        let lacks_space = !load.has_room;
        if catalog.node(node).is_some_and(|record| record.lacks_space != lacks_space) {
            cluster.catalog.change(Command::MarkSpace { node, lacks_space }).await?;
        }
    }
    Ok(())
}

/// The space that a reshard is expected to need for a source: its tables, and the entries that carry its documents. The tables may
/// consist mostly of events and old versions, which are not copied.
pub(crate) fn reshard_bytes(stored_bytes: u64, document_bytes: u64) -> u64 {
    stored_bytes
        .min(document_bytes.saturating_mul(2))
        .saturating_add(document_bytes.min(LOG_GROWTH_BYTES_MAX))
}

/// What a reshard would write on each node.
fn reshard_needs(
    catalog: &Catalog,
    loads: &Loads,
    sources: &[ShardId],
    targets: u32,
) -> BTreeMap<NodeId, u64> {
    let led = loads.values().flat_map(|node| &node.shards).filter(|led| sources.contains(&led.shard));
    let bytes = led.map(|led| reshard_bytes(led.stored_bytes, led.load.bytes)).fold(0, u64::saturating_add);
    let mut needs = BTreeMap::new();
    let record = sources.first().and_then(|source| catalog.placement(*source));
    let policy = record.map(|(record, _)| catalog.policies().of(&record.namespace)).unwrap_or_default();
    for node in placement::for_new_shards(catalog, &policy, targets as usize).into_iter().flatten() {
        *needs.entry(node).or_default() += bytes / u64::from(targets);
    }
    needs
}

fn stored_bytes(loads: &Loads, shard: ShardId) -> u64 {
    loads
        .values()
        .flat_map(|node| &node.shards)
        .find(|led| led.shard == shard)
        .map_or(0, |led| led.stored_bytes)
}

/// Names a node that has less room than it needs.
fn shortage(catalog: &Catalog, loads: &Loads, needs: BTreeMap<NodeId, u64>) -> Option<String> {
    needs.into_iter().find_map(|(node, bytes)| {
        let load = loads.get(&node).filter(|load| !load.has_room || load.room_bytes < bytes)?;
        let name = catalog.name_of(node);
        Some(match load.has_room {
            true => format!(
                "it needs {} MiB of disk space on {name}, which has {} MiB above its reserve",
                bytes.div_ceil(1 << 20),
                load.room_bytes >> 20
            ),
            false => format!("{name} has no disk space above its reserve"),
        })
    })
}
