//! What an operator wants to know of a cluster's size: how busy and how full it is, whether more nodes would help, and when it will be balanced.
//!
//! Invariant: it follows from the same review as the balancer's actions, so the two never disagree.

use std::collections::BTreeMap;
use std::time::Duration;

use base::NodeId;
use bson::Document;
use serde::{Deserialize, Serialize};

use super::cpu::{BUSY, CALM, CpuLoad, NodeCpu, percent, ratio};
use super::weights::Disk;
use super::{Model, Review};
use crate::Catalog;

/// A fuller cluster should grow: it needs room for the replicas of a lost node, and for splits.
const FULL: f64 = 0.75;
/// Most sentences about straining collections, and about earlier splits.
const NOTES_MAX: usize = 8;

/// Whether more nodes would help.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum MoreNodes {
    /// The cluster has CPU time and space to spare.
    #[default]
    NotNeeded,
    /// Yes, because the nodes are busy.
    ForCpu,
    /// Yes, because the disks are nearly full.
    ForSpace,
    /// Only if the busiest collection gets a key that sends its operations to one shard.
    WithKey,
    /// That shows once the balancer has used the present nodes.
    AfterBalancing,
    /// No, because the work would not reach them.
    NoHelp,
}

/// The outlook of one node. A figure is null if the node has not reported it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeOutlook {
    /// Its name.
    pub name: String,
    /// Its cores, or its quota.
    pub cores: Option<f64>,
    /// The part that it uses of the CPU time that other processes leave, from 0 to 1.
    pub busy: Option<f64>,
    /// The part that its replicas fill of the space above the reserve that other files leave, from 0 to 1.
    pub full: Option<f64>,
    /// Its share of the replicas, against that of the median node.
    pub weight_percent: u32,
}

/// The outlook of the cluster, as clients get it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Outlook {
    /// As for a node, over all nodes that take replicas.
    pub busy: Option<f64>,
    /// The same for the space.
    pub full: Option<f64>,
    /// All members.
    pub nodes: Vec<NodeOutlook>,
    /// Whether more nodes would help.
    pub more_nodes: MoreNodes,
    /// The same with its reason, as a sentence without a capital and a full stop.
    pub advice: String,
    /// Whether nothing is being copied, and the balancer neither plans nor awaits a change.
    pub is_balanced: bool,
    /// An estimate of the documents that moves and running reshards copy until then, counted for each replica.
    pub bytes_left: u64,
    /// An estimate of the time for that. It is null until the copies have a speed.
    pub seconds_left: Option<u64>,
    /// Sentences that say why busy collections are not split, and why others were.
    pub notes: Vec<String>,
}

/// The copies that remain.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backlog {
    is_copying: bool,
    moved_bytes: u64,
    resharded_bytes: u64,
}

impl Backlog {
    /// That of a model with its proposals.
    pub(super) fn of(model: &Model<'_>) -> Backlog {
        let moving = Vec::from_iter(model.shards.iter().filter(|shard| !shard.leaving.is_empty()));
        let mut backlog = Backlog {
            is_copying: !moving.is_empty() || !model.resharding.is_empty(),
            moved_bytes: moving.iter().map(|shard| shard.load.bytes).sum(),
            resharded_bytes: 0,
        };
        for shard in &model.shards {
            if shard
                .record
                .reshard
                .as_ref()
                .is_some_and(|reshard| reshard.sources.contains(&shard.placement.shard))
            {
                backlog.resharded_bytes += shard.load.bytes * shard.replicas.len() as u64;
            }
        }
        // Without a move, what remains uneven is as the zones and policies want it.
        if !moving.is_empty() {
            let nodes = Vec::from_iter(model.nodes.iter().filter(|node| node.record.takes_replicas()));
            let even = nodes.iter().map(|node| node.replica_level()).sum::<usize>() / nodes.len().max(1);
            let lacking: usize = nodes.iter().map(|node| even.saturating_sub(node.replica_level())).sum();
            let mean_bytes =
                model.shards.iter().map(|shard| shard.load.bytes).sum::<u64>() / model.shards.len() as u64;
            let leaving =
                model.nodes.iter().filter(|node| !node.record.takes_replicas()).map(|node| node.bytes).sum();
            backlog.moved_bytes +=
                (u64::from(model.settings.enabled) * lacking as u64 * mean_bytes).max(leaving);
        }
        backlog
    }
}

/// Follows how fast moves reduce their backlog.
#[derive(Default)]
pub struct MoveSpeed {
    /// The largest backlog of the present moves, and the time since then.
    peak_bytes: u64,
    elapsed: Duration,
}

impl MoveSpeed {
    /// Notes a round that took `interval`, and returns the time that the moves still need.
    pub fn observe(&mut self, review: &Review, interval: Duration) -> Option<Duration> {
        let left = review.backlog.moved_bytes;
        self.elapsed += interval;
        if left == 0 || left > self.peak_bytes {
            *self = MoveSpeed { peak_bytes: left, elapsed: Duration::ZERO };
        }
        let done = Some(self.peak_bytes - left).filter(|done| *done > 0)?;
        Duration::try_from_secs_f64(self.elapsed.as_secs_f64() * left as f64 / done as f64).ok()
    }
}

impl Outlook {
    /// That of a review. `time_left` is what the slowest copy or the moves still need.
    pub fn of(
        catalog: &Catalog,
        review: &Review,
        cpu: &CpuLoad,
        disks: &BTreeMap<NodeId, Disk>,
        time_left: Option<Duration>,
    ) -> Outlook {
        let nodes = catalog.nodes().filter(|node| node.is_member()).map(|node| NodeOutlook {
            name: node.facts.name.clone(),
            cores: cpu.node(node.id).map(|cpu| cpu.cores),
            busy: cpu.node(node.id).map(NodeCpu::busy),
            full: disks.get(&node.id).map(|disk| 1.0 - ratio(disk.room_bytes as f64, disk.usable_bytes())),
            weight_percent: node.weight_percent,
        });
        let overall = |of: &dyn Fn(NodeId) -> Option<(f64, f64)>| {
            let parts = catalog.nodes().filter(|node| node.takes_replicas()).filter_map(|node| of(node.id));
            parts.reduce(|a, b| (a.0 + b.0, a.1 + b.1)).map(|(part, whole)| ratio(part, whole))
        };
        let free =
            overall(&|node| disks.get(&node).map(|disk| (disk.room_bytes as f64, disk.usable_bytes())));
        let (notes, backlog) = (&review.findings.notes, review.backlog);
        let waits = notes.iter().any(|(more_nodes, _)| *more_nodes == MoreNodes::AfterBalancing);
        let is_balanced = review.proposals.is_empty() && !backlog.is_copying && !waits;
        let splits = catalog.active().filter_map(|record| record.explain_load_split()).take(NOTES_MAX);
        let mut outlook = Outlook {
            busy: overall(&|node| cpu.node(node).map(|cpu| (cpu.own, cpu.capacity()))),
            full: free.map(|free| 1.0 - free),
            nodes: nodes.collect(),
            is_balanced,
            bytes_left: backlog.moved_bytes + backlog.resharded_bytes,
            // A reshard whose scan has ended still builds its targets, and nobody knows for how long.
            seconds_left: time_left
                .filter(|time| !is_balanced && !time.is_zero())
                .map(|time| time.as_secs().min(u32::MAX.into())),
            notes: notes.iter().take(NOTES_MAX).map(|(_, note)| note.clone()).chain(splits).collect(),
            ..Outlook::default()
        };
        (outlook.more_nodes, outlook.advice) = outlook.advise(notes.first(), waits || backlog.is_copying);
        outlook
    }

    /// The form for clients and other nodes.
    pub fn to_document(&self) -> Document {
        bson::serialize_to_document(self).expect("its numbers are far below 2^63")
    }

    /// `busiest` is the note on the straining collection with the most work.
    fn advise(&self, busiest: Option<&(MoreNodes, String)>, is_changing: bool) -> (MoreNodes, String) {
        let (busy, full) = (self.busy.unwrap_or_default(), self.full.unwrap_or_default());
        let busy_node = self.nodes.iter().find(|node| node.busy >= Some(BUSY));
        match (busiest, busy_node) {
            _ if full >= FULL => {
                (MoreNodes::ForSpace, format!("more nodes would help: the disks are {} full", percent(full)))
            }
            _ if self.busy.is_none() => {
                (MoreNodes::NotNeeded, "the disks have room, and the CPU time is not measured yet".to_owned())
            }
            (None, None) => (
                MoreNodes::NotNeeded,
                "more nodes are not needed: no node is busy, and the disks have room".to_owned(),
            ),
            (Some((MoreNodes::NoHelp, note)), _) => {
                (MoreNodes::NoHelp, format!("more nodes would not help; {note}"))
            }
            _ if is_changing => (
                MoreNodes::AfterBalancing,
                "the balancer is still spreading the work over the present nodes".to_owned(),
            ),
            (Some((MoreNodes::WithKey, note)), _) => (
                MoreNodes::WithKey,
                format!("more nodes would help only with a placement key or a shard key; {note}"),
            ),
            _ if busy >= if busiest.is_some() { CALM } else { BUSY } => (
                MoreNodes::ForCpu,
                format!("more nodes would help: the nodes use {} of their CPU time", percent(busy)),
            ),
            (Some(_), _) => (
                MoreNodes::NoHelp,
                format!("more nodes would not help: {} of the CPU time is idle already", percent(1.0 - busy)),
            ),
            (None, Some(node)) => (
                MoreNodes::NoHelp,
                format!(
                    "more nodes would not help: {} is busy with its connections or with background work",
                    node.name
                ),
            ),
        }
    }
}
