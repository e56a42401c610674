//! Gives up reshards whose targets have lost their majority. The balancer asks in each round, also while it is stopped.
//!
//! Such a target can be neither repaired nor completed. Its reshard would hold up index builds and further splits, and after the seal all
//! clients of its sources. Always holds: nothing is lost, because the sources have every write until the switch.

use std::collections::BTreeSet;
use std::time::Duration;

use base::{Code, Error, NodeId, ShardId};
use catalog::{Catalog, Command, Failure, ReshardPhase, ReshardStep, ShardPlacement};
use cluster::peer::Quorum;

/// Long enough for a restart, or for the replacement of an unborn target. The clients of a sealed source wait longer.
const PATIENCE: Duration = Duration::from_secs(15);

/// The aborts that are due. `is_led` says whether a shard has a primary, and `silence` for how long a node has not answered.
pub(crate) fn aborts(
    catalog: &Catalog,
    is_led: impl Fn(ShardId) -> bool,
    silence: impl Fn(NodeId) -> Duration,
) -> Vec<Command> {
    let dead_after = Duration::from_secs(catalog.cluster().balancer.node_dead_after_s.into());
    let due = catalog.active().filter_map(|record| {
        // If no source could serve either, an abort would only waste the copy.
        let reshard = record.reshard.as_ref().filter(|reshard| reshard.sources.iter().copied().any(&is_led))?;
        let limit = match reshard.phase {
            ReshardPhase::Copying => dead_after + PATIENCE,
            ReshardPhase::Sealing => PATIENCE,
        };
        let may_answer = |node: NodeId| silence(node) < limit;
        let is_lost = |target: &&ShardPlacement| {
            !is_led(target.shard)
                && !target.builder_node().is_some_and(may_answer)
                && !Quorum::of_placed(target).is_met(may_answer)
        };
        let target = reshard.targets.iter().find(is_lost)?;
        let silent = BTreeSet::from_iter(target.all_members().map(|placed| placed.node).filter(|node| !may_answer(*node)));
        let message = format!(
            "the reshard of {} was aborted, because its new shard {} has no majority without {}; the collection keeps its shards",
            record.namespace,
            target.shard,
            Vec::from_iter(silent.into_iter().map(|node| catalog.name_of(node))).join(", ")
        );
        tracing::warn!("{message}");
        let step = ReshardStep::Abort { failure: Failure::new(&Error::new(Code::INTERRUPTED, message)) };
        Some(Command::StepReshard { collection: record.id, reshard: reshard.id, step })
    });
    due.collect()
}
