//! The reshards, drains and copies of replicas that are under way, with their progress.
//!
//! A rate is the mean since this node first saw the task, so it is known from the second request on.

use std::time::Duration;

use base::ShardId;
use bson::{Document, doc};
use catalog::{CollectionRecord, NodeRecord, NodeState, ReplicaPlacement, ReshardPhase, ShardPlacement};

use super::verdict::counted;
use super::{Picture, Sightings, number};
use crate::background_status::snapshot_progress;

/// Most tasks in a reply.
const TASKS_MAX: usize = 200;
/// A shorter time gives no rate.
const MEASURED_MIN: Duration = Duration::from_millis(500);

struct Task {
    /// Does not change while the task advances.
    title: String,
    done: u64,
    total: u64,
    details: Document,
}

/// The `tasks` of `psdbHealth`.
pub(super) fn of(picture: &Picture<'_>, sightings: &mut Sightings) -> Vec<Document> {
    let mut tasks = Vec::from_iter(picture.nodes.iter().filter_map(|seen| drain(picture, seen.record)));
    tasks.extend(picture.catalog.active().filter_map(|record| reshard(picture, record, sightings)));
    for record in picture.catalog.active() {
        for shard in &record.shard_map.shards {
            tasks.extend(shard.replicas.iter().filter_map(|replica| copy(picture, record, shard, replica)));
        }
    }
    tasks.into_iter().take(TASKS_MAX).map(|task| describe(task, sightings)).collect()
}

fn describe(Task { title, done, total, mut details }: Task, sightings: &mut Sightings) -> Document {
    let (elapsed, advanced) = sightings.see(&title, done);
    // A total is an estimate: clients write meanwhile, and a snapshot also has the indexes.
    let total = total.max(done);
    details.extend(doc! { "title": title, "done": number(done), "total": number(total) });
    if advanced > 0 && elapsed >= MEASURED_MIN {
        let rate = advanced as f64 / elapsed.as_secs_f64();
        details
            .extend(doc! { "perSecond": rate, "secondsLeft": ((total - done) as f64 / rate).ceil() as i64 });
    }
    details
}

fn drain(picture: &Picture<'_>, node: &NodeRecord) -> Option<Task> {
    let (name, total) = (&node.facts.name, u64::from(node.drain_total));
    let left = (node.state == NodeState::Draining).then(|| picture.catalog.left_to_drain(node))?;
    Some(Task {
        title: if left == 0 {
            format!("{name} is empty and can be removed")
        } else {
            format!("{name} is being drained")
        },
        done: total.saturating_sub(left as u64),
        total,
        details: doc! { "kind": "drain", "from": name, "unit": "replicas" },
    })
}

fn reshard(picture: &Picture<'_>, record: &CollectionRecord, sightings: &mut Sightings) -> Option<Task> {
    let (reshard, name) = (record.reshard.as_deref()?, record.namespace.to_string());
    let documents = |shard: ShardId| picture.primary(shard).map_or(0, |primary| primary.documents);
    let phase = match reshard.phase {
        _ if reshard.paused => "paused",
        ReshardPhase::Copying => "copying",
        ReshardPhase::Sealing => "sealing",
    };
    let (sources, targets) = (counted(reshard.sources.len(), "shard", "shards"), reshard.targets.len());
    let copied = reshard
        .targets
        .iter()
        .map(|target| documents(target.shard).max(built(picture, reshard, target).unwrap_or(0)))
        .fold(0, u64::saturating_add);
    let total = reshard.sources.iter().copied().map(documents).fold(0, u64::saturating_add);
    Some(Task {
        title: match reshard.paused {
            true => format!("The reshard of {name} from {sources} into {targets} is paused"),
            false => format!("{name} is being resharded from {sources} into {targets}"),
        },
        // A target reports nothing between its build and its first primary, and a builder's number is an estimate.
        done: sightings
            .highest(format!("reshard {} of {}", reshard.id.get(), record.id.get()), copied)
            .min(total),
        total,
        details: doc! { "kind": "reshard", "collection": name, "phase": phase, "unit": "documents" },
    })
}

/// About how many documents the builder of a target has written. It reports only bytes.
fn built(picture: &Picture<'_>, reshard: &catalog::Reshard, target: &ShardPlacement) -> Option<u64> {
    let (_, bytes) =
        picture.report(target.builder_node()?)?.receiving.iter().find(|(shard, _)| *shard == target.shard)?;
    let source = reshard
        .sources
        .iter()
        .filter_map(|source| picture.primary(*source))
        .max_by_key(|source| source.documents)?;
    let share = source.documents.saturating_mul(reshard.sources.len() as u64) / reshard.targets.len() as u64;
    Some(bytes.checked_div(source.bytes.checked_div(source.documents)?)?.min(share))
}

/// The copy to a replica that does not vote yet, or that needs a snapshot to catch up.
fn copy(
    picture: &Picture<'_>,
    record: &CollectionRecord,
    shard: &ShardPlacement,
    replica: &ReplicaPlacement,
) -> Option<Task> {
    let (id, name) = (shard.shard, &record.namespace);
    let (sender, primary) = picture.primaries.get(&id)?;
    // A copy to a silent node is listed too, so that the operator can cancel it.
    let received =
        picture.report(replica.node).and_then(|report| report.receiving.iter().find(|(of, _)| *of == id));
    let is_witness = primary.witness.is_some_and(|(_, node, _)| node == replica.node);
    if received.is_none() && primary.voters.contains(&replica.node) && !is_witness {
        return None;
    }
    let leaving = shard.leaving.iter().find(|leaving| shard.replacement_of(leaving) == Some(replica.replica));
    let (from, to) = (leaving.map(|leaving| picture.name(leaving.node)), picture.name(replica.node));
    // Only the sender knows the size of a snapshot, once it has begun. Until then, that of the documents is an estimate.
    let (done, total) = picture
        .report(*sender)
        .and_then(|report| snapshot_progress(&report.process, id, &to))
        .unwrap_or((received.map_or(0, |(_, bytes)| *bytes), primary.bytes));
    Some(Task {
        title: match &from {
            Some(from) => format!("Shard {id} of {name} is moving from {from} to {to}"),
            None => format!("Shard {id} of {name} is being copied to {to}"),
        },
        done,
        total,
        details: doc! {
            "kind": "move", "collection": name.to_string(), "shard": number(id.get()), "from": from, "to": to, "unit": "bytes",
        },
    })
}

#[cfg(test)]
mod tests {
    use base::MonoTime;

    use super::*;

    #[test]
    fn progress_does_not_step_back_until_another_reshard_begins() {
        let mut sightings = Sightings::default();
        let shown = [("first", 90), ("first", 60), ("first", 70), ("second", 5)].map(|(name, copied)| {
            sightings.begin(MonoTime::default(), Duration::from_secs(2));
            sightings.highest(name.to_owned(), copied)
        });
        assert_eq!(shown, [90, 90, 90, 5]);
    }

    #[test]
    fn a_task_has_a_rate_until_it_begins_again() {
        let mut sightings = Sightings::default();
        for (seconds, done, left) in
            [(1, 100, None), (3, 300, Some(6)), (5, 0, None), (6, 300, Some(2)), (999, 400, None)]
        {
            sightings.begin(MonoTime(Duration::from_secs(seconds)), Duration::from_secs(2));
            let task = Task { title: "copy".to_owned(), done, total: 900, details: Document::new() };
            assert_eq!(describe(task, &mut sightings).get_i64("secondsLeft").ok(), left, "after {seconds} s");
        }
    }
}
