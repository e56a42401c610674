//! Keeps the logs of witnesses from filling while a copy is away. The balancer asks in each round, also while it is stopped.
//!
//! Always holds: the log's budget is for the writes of clients. A reshard, which would send whole shards through it, gives way.

use std::collections::BTreeSet;
use std::time::Duration;

use base::{Code, Error, NodeId};
use catalog::balance::{Action, Proposal};
use catalog::{Catalog, CollectionRecord, Command, Failure, ReshardPhase, ReshardStep, ShardPlacement};

use crate::loads::Loads;

/// One of the [`overdue_nodes`] counts as dead after this silence. A restart takes less.
pub(crate) const OVERDUE_SILENCE: Duration = Duration::from_secs(10);

/// The silent nodes for whose copies a filling log waits. With them go the other silent nodes with data, which could take no new copy.
pub(crate) fn overdue_nodes(catalog: &Catalog, loads: &Loads) -> BTreeSet<NodeId> {
    if !loads.values().any(|load| load.has_filling_log) {
        return BTreeSet::new();
    }
    let shards = catalog.active().chain(catalog.archives()).flat_map(|record| record.kept_shards());
    let copies = shards.filter(|shard| has_filling_log(shard, loads)).flat_map(ShardPlacement::members);
    let is_silent = |node: &NodeId| !loads.contains_key(node);
    let mut overdue = BTreeSet::from_iter(copies.map(|placed| placed.node).filter(is_silent));
    if !overdue.is_empty() {
        overdue.extend(catalog.nodes().filter(|node| node.is_in_use()).map(|node| node.id).filter(is_silent));
    }
    overdue
}

/// Aborts the reshards whose targets fill a log. Their sources have every write.
pub(crate) fn aborts(catalog: &Catalog, loads: &Loads, is_silent: impl Fn(NodeId) -> bool) -> Vec<Command> {
    let due = catalog.active().filter_map(|record| {
        let reshard = record.reshard.as_ref().filter(|reshard| reshard.phase == ReshardPhase::Copying)?;
        let filling =
            reshard.targets.iter().filter(|target| !target.is_unborn() && has_filling_log(target, loads));
        let absent = filling.flat_map(|target| &target.replicas).find(|placed| is_silent(placed.node))?;
        let message = format!(
            "the reshard of {} was aborted, because it would fill the log that a witness keeps for {name}; the collection keeps its \
             shards. Start or remove {name}, and try again",
            record.namespace,
            name = catalog.name_of(absent.node)
        );
        tracing::warn!("{message}");
        let step = ReshardStep::Abort { failure: Failure::new(&Error::new(Code::INTERRUPTED, message)) };
        Some(Command::StepReshard { collection: record.id, reshard: reshard.id, step })
    });
    due.collect()
}

/// Takes the reshards out whose targets would lack one of their two copies. Returns a sentence for each collection.
pub(crate) fn postpone(catalog: &Catalog, loads: &Loads, proposals: &mut Vec<Proposal>) -> BTreeSet<String> {
    let obstacle = |action: &Action| {
        let record = resharded(catalog, action)?;
        let policy = catalog.policies().of(&record.namespace);
        let allowed = catalog.nodes().filter(|node| node.is_in_use() && policy.allows(&node.facts));
        let (answering, silent): (Vec<_>, Vec<_>) = allowed.partition(|node| loads.contains_key(&node.id));
        // New shards avoid a dead node if they can.
        let absent = silent
            .iter()
            .find(|node| !node.dead || answering.len() < catalog.policies().replicas_under(&policy))?;
        catalog.policies().wants_witness(&policy).then(|| {
            format!(
                "The reshard of {} waits: {} does not answer, so the documents would fill the log of a witness",
                record.namespace, absent.facts.name
            )
        })
    };
    let mut sentences = BTreeSet::new();
    proposals.retain(|proposal| {
        let Some(sentence) = obstacle(&proposal.action) else { return true };
        sentences.insert(sentence);
        false
    });
    sentences
}

/// The collection whose documents an action copies to new shards.
fn resharded<'c>(catalog: &'c Catalog, action: &Action) -> Option<&'c CollectionRecord> {
    let shard = match action {
        Action::SplitForLoad { collection, .. } => return catalog.collection(*collection).map(AsRef::as_ref),
        Action::Split { shard, .. } => shard,
        Action::Merge { shards } | Action::MergeAll { shards, .. } | Action::ChangeKey { shards } => {
            shards.first()?
        }
        _ => return None,
    };
    catalog.placement(*shard).map(|(record, _)| record.as_ref())
}

fn has_filling_log(shard: &ShardPlacement, loads: &Loads) -> bool {
    shard.witnesses().any(|placed| loads.get(&placed.node).is_some_and(|load| load.has_filling_log))
}
