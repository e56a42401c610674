//! The field `background` in a node's status and health: the limits of its scheduler, and its tasks.
//!
//! Always holds: its size does not grow with the number of shards.

use std::cmp::Reverse;

use base::ShardId;
use bson::{Bson, Document, doc};
use cluster::Cluster;
use replica::pace::{Kind, TaskStatus};

use crate::number::number;

pub(crate) const BACKGROUND: &str = "background";
const TASKS_MAX: usize = 32;

/// A task is listed once it has a rate. Those that have begun to copy come first.
pub(crate) fn describe(cluster: &Cluster) -> Document {
    let (scheduler, catalog) = (cluster.host.scheduler(), cluster.catalog.copy());
    let (limits, mut tasks) = (scheduler.limits(), scheduler.tasks());
    tasks.retain(|task| task.bytes_per_s.is_some());
    tasks.sort_by_key(|task| Reverse((task.bytes > 0, task.priority)));
    let describe = |task: &TaskStatus| {
        let placement = task.shard.and_then(|shard| catalog.placement(shard));
        let total_bytes = task.total.filter(|_| task.kind == Kind::SnapshotSent);
        doc! {
            "kind": task.kind.name(),
            "priority": task.priority.name(),
            "shard": task.shard.map(|shard| number(shard.get())),
            "collection": placement.map(|(record, _)| record.namespace.to_string()),
            "peer": task.peer.map(|peer| catalog.name_of(peer)),
            "bytes": number(task.bytes),
            "bytesPerSecond": task.bytes_per_s.map(number),
            "doneBytes": total_bytes.zip(task.done).map(|(total, done)| (total as f64 * done).round() as i64),
            "totalBytes": total_bytes.map(number),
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

/// How many of a snapshot's stored bytes were sent to a node, and their total, from the description of the sender's process.
pub(crate) fn snapshot_progress(sender: &Document, shard: ShardId, to: &str) -> Option<(u64, u64)> {
    let tasks = sender.get_document(BACKGROUND).ok()?.get_array("tasks").ok()?;
    tasks.iter().filter_map(Bson::as_document).find_map(|task| {
        let field = |name| u64::try_from(task.get_i64(name).ok()?).ok();
        let is_wanted = field("shard")? == shard.get() && task.get_str("peer").ok()? == to;
        is_wanted.then_some((field("doneBytes")?, field("totalBytes")?))
    })
}
