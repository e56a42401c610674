//! The field `background` in a node's status and health: the limits of its scheduler, and its tasks.
//!
//! Always holds: its size does not grow with the number of shards.

use std::cmp::Reverse;

use bson::{Document, doc};
use cluster::Cluster;
use replica::pace::TaskStatus;

use crate::number::number;

pub(crate) const BACKGROUND: &str = "background";
const TASKS_MAX: usize = 32;

/// A task is listed once it has a rate. Those that have begun to copy come first.
pub(crate) fn describe(cluster: &Cluster) -> Document {
    let (scheduler, catalog) = (cluster.host.scheduler(), cluster.catalog_copy());
    let (limits, mut tasks) = (scheduler.limits(), scheduler.tasks());
    tasks.retain(|task| task.bytes_per_s.is_some());
    tasks.sort_by_key(|task| Reverse((task.bytes > 0, task.priority)));
    let describe = |task: &TaskStatus| {
        let placement = task.shard.and_then(|shard| catalog.placement(shard));
        doc! {
            "kind": task.kind.name(),
            "priority": task.priority.name(),
            "shard": task.shard.map(|shard| number(shard.get())),
            "collection": placement.map(|(record, _)| record.namespace.to_string()),
            "peer": task.peer.map(|peer| catalog.name_of(peer)),
            "bytes": number(task.bytes),
            "bytesPerSecond": task.bytes_per_s.map(number),
            "percent": task.done.map(|done| (done * 100.0) as i64),
            "secondsLeft": task.time_left.map(|left| left.as_secs_f64().ceil() as i64),
        }
    };
    doc! {
        "sharePercent": i64::from(limits.share_percent),
        "maxBytesPerSecond": limits.bytes_per_s_max.map(number),
        "taskCount": number(tasks.len() as u64),
        "tasks": Vec::from_iter(tasks.iter().take(TASKS_MAX).map(describe)),
    }
}
