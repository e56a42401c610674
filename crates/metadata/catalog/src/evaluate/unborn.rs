//! The targets of a reshard that are born from tables (`docs/decisions/123-targets-from-tables.md`).
//!
//! Such a target has no founders. One replica, its *builder*, writes the tables and begins the group alone, and the others join from
//! snapshots. The target is *unborn* until its leader reports that the group has its voters.
//!
//! Always holds: a shard id has at most one builder, ever. Another attempt takes new ids, so two groups never share an id. Only an
//! unborn target is replaced: it has nothing that its sources could not send again.

use std::collections::BTreeSet;

use base::{NodeId, ShardId};
use storage::KvBatch;

use super::nodes::new_replica;
use crate::policy::region_of;
use crate::state::put_counters;
use crate::witness::COPIES;
use crate::{Catalog, CollectionRecord, ReplicaPlacement, ReshardPlan, ShardPlacement};

/// Gives new targets their builders, unless their documents must pass through their Raft logs.
pub(super) fn choose_builders(
    catalog: &Catalog,
    record: &CollectionRecord,
    plan: &ReshardPlan,
    targets: &mut [ShardPlacement],
) {
    // Only an owner loop writes the order of a capped collection, and the buckets of a time series.
    let is_plain =
        plan.options.is_none() && record.options.capped.is_none() && record.options.time_series.is_none();
    if !is_plain || plan.is_small {
        return;
    }
    let sources = BTreeSet::from_iter(&plan.sources);
    let sources = record.shard_map.shards.iter().filter(|placed| sources.contains(&placed.shard));
    let busy = BTreeSet::from_iter(sources.flat_map(ShardPlacement::members).map(|placed| placed.node));
    let region = |node: NodeId| catalog.node(node).map(|node| region_of(&node.facts));
    for target in targets {
        // The nodes of the sources still serve all clients. The builder is the first leader, so it stays in the leader's region.
        let first = possible_builders(catalog, target).next();
        let is_better = |node: &NodeId| !busy.contains(node) && region(*node) == first.and_then(region);
        let builder = possible_builders(catalog, target).find(is_better).or(first);
        set_builder(target, builder);
    }
}

/// The nodes that can build a target, the best first. A witness gets no tables, so beside one, both copies must be able to take them.
pub fn possible_builders(catalog: &Catalog, target: &ShardPlacement) -> impl Iterator<Item = NodeId> {
    let nodes = target.replicas.iter().filter_map(|placed| catalog.node(placed.node));
    let able = nodes.filter(|node| node.is_member() && !node.dead && !node.lacks_space);
    let is_possible = target.witness.is_none() || able.clone().count() == COPIES;
    able.filter(move |_| is_possible).map(|node| node.id)
}

/// Retires an unborn target, and puts a new shard on the same nodes in its place.
pub(super) fn rebuild_target(
    catalog: &Catalog,
    batch: &mut KvBatch,
    record: &mut CollectionRecord,
    shard: ShardId,
    builder: Option<NodeId>,
) {
    let Some(target) = unborn_target(record, shard) else { return };
    let mut counters = catalog.counters;
    let replicas = target.replicas.iter().map(|placed| new_replica(&mut counters, placed.node)).collect();
    let witness = target.witness.map(|placed| new_replica(&mut counters, placed.node));
    let mut new = ShardPlacement {
        shard: counters.shard,
        replicas,
        leaving: Vec::new(),
        witness,
        leaving_witnesses: Vec::new(),
        cancels: 0,
        ..*target
    };
    counters.shard = counters.shard.next();
    set_builder(&mut new, builder);
    let replaced = std::mem::replace(target, new);
    record.retired.push(replaced);
    record.note_archived([shard]);
    put_counters(batch, &counters);
}

pub(super) fn note_born(record: &mut CollectionRecord, shard: ShardId) {
    if let Some(target) = unborn_target(record, shard) {
        target.builder = None;
    }
}

fn unborn_target(record: &mut CollectionRecord, shard: ShardId) -> Option<&mut ShardPlacement> {
    record.reshard.as_mut()?.targets.iter_mut().find(|target| target.shard == shard && target.is_unborn())
}

/// Without a replica on such a node, all voters found the group, which begins empty.
fn set_builder(target: &mut ShardPlacement, node: Option<NodeId>) {
    let is_there = |placed: &&ReplicaPlacement| Some(placed.node) == node;
    target.builder = target.replicas.iter().find(is_there).map(|placed| placed.replica);
    for (at, placed) in target.replicas.iter_mut().chain(&mut target.witness).enumerate() {
        placed.founder = target.builder.is_none() && (at == 0 || !target.is_paired);
    }
}

#[cfg(test)]
mod tests {
    use base::versions::{SUPPORTED, Versions};
    use base::{Epoch, ReshardId};
    use document::HashRange;

    use super::super::tests::{create, facts, founded_by, run};
    use super::*;
    use crate::{Command, IndexState, KeyChoice, ReshardStep};

    fn record(catalog: &Catalog) -> CollectionRecord {
        CollectionRecord::clone(catalog.active().next().expect("created"))
    }

    fn first_target(catalog: &Catalog) -> ShardPlacement {
        record(catalog).reshard.expect("begun").targets.remove(0)
    }

    fn begin(catalog: &mut Catalog, plan: ReshardPlan) {
        let now = record(catalog);
        run(catalog, &Command::BeginReshard { collection: now.id, reshards_seen: now.reshards, plan })
            .expect("begun");
    }

    fn step(catalog: &mut Catalog, step: ReshardStep) {
        let now = record(catalog);
        run(catalog, &Command::StepReshard { collection: now.id, reshard: ReshardId(now.reshards), step })
            .expect("stepped");
    }

    fn finish(catalog: &mut Catalog) {
        let sources = record(catalog).reshard.expect("begun").sources;
        sources.iter().for_each(|&source| step(catalog, ReshardStep::CaughtUp { source }));
        sources.iter().for_each(|&source| step(catalog, ReshardStep::Complete { source }));
    }

    fn splitting(versions: Versions, is_small: bool) -> Catalog {
        let mut catalog = founded_by(versions);
        run(&mut catalog, &create()).expect("created");
        let now = record(&catalog);
        let plan = ReshardPlan::of_key(&now, vec![now.shard_map.owner(0).shard], HashRange::WHOLE.split(2));
        begin(&mut catalog, ReshardPlan { is_small, ..plan });
        catalog
    }

    #[test]
    fn the_node_of_a_source_builds_no_target_that_another_node_can_build() {
        let mut catalog = founded_by(SUPPORTED);
        run(&mut catalog, &create()).expect("created");
        for name in ["n2", "n3", "n4", "n5", "n6", "n7"] {
            let (listen, peer) = (format!("{name}:1"), format!("{name}:2"));
            let facts = crate::NodeFacts { listen, peer, ..facts(name) };
            run(&mut catalog, &Command::JoinNode { token: name.into(), facts }).expect("joined");
        }
        let now = record(&catalog);
        let source = now.shard_map.owner(0);
        begin(&mut catalog, ReshardPlan::of_key(&now, vec![source.shard], HashRange::WHOLE.split(14)));
        let is_busy = |node| source.members().any(|placed| placed.node == node);
        let mut targets = record(&catalog).reshard.expect("begun").targets;
        targets.retain(|target| !target.members().all(|placed| is_busy(placed.node)));
        assert!(targets.iter().any(|target| is_busy(target.replicas[0].node)));
        assert!(targets.iter().all(|target| !is_busy(target.builder_node().expect("has a builder"))));
    }

    #[test]
    fn small_reshards_have_founders_instead_of_builders() {
        for (is_small, is_built) in [(false, true), (true, false)] {
            let target = first_target(&splitting(SUPPORTED, is_small));
            assert_eq!((target.is_unborn(), target.replicas[0].founder), (is_built, !is_built));
        }
    }

    #[test]
    fn a_target_is_replaced_once_and_only_while_it_is_unborn() {
        let mut catalog = splitting(SUPPORTED, false);
        let rebuild =
            |target: &ShardPlacement| ReshardStep::Rebuild { target: target.shard, builder: Some(NodeId(1)) };
        let old = first_target(&catalog);
        step(&mut catalog, rebuild(&old));
        let new = first_target(&catalog);
        assert!(new.shard > old.shard && new.builder > old.builder && new.hashes == old.hashes);
        step(&mut catalog, rebuild(&old));
        step(&mut catalog, ReshardStep::Born { target: old.shard });
        assert_eq!((first_target(&catalog), record(&catalog).retired), (new.clone(), vec![old]));
        step(&mut catalog, ReshardStep::Born { target: new.shard });
        step(&mut catalog, rebuild(&new));
        assert_eq!(first_target(&catalog), ShardPlacement { builder: None, ..new });
    }

    #[test]
    fn only_the_targets_of_a_placement_key_get_its_index_of_ids() {
        let mut catalog = splitting(SUPPORTED, true);
        finish(&mut catalog);
        let before = record(&catalog);
        let choice = KeyChoice {
            key: document::ShardKey::placing_by("user", Epoch(0)).into(),
            number: 1,
            ..KeyChoice::default()
        };
        run(&mut catalog, &Command::ChooseKey { collection: before.id, choice, key_seen: None })
            .expect("chosen");
        let plan = ReshardPlan::of_pending_key(&record(&catalog)).expect("no index is awaited");
        begin(&mut catalog, plan);
        let during = record(&catalog);
        assert_eq!((&during.indexes, during.next_index), (&before.indexes, before.next_index));
        finish(&mut catalog);
        let after = record(&catalog);
        let born = after.birth(after.shard_map.owner(0)).expect("recorded").indexes[0].clone();
        assert!(born.is_placed_ids_index() && born.id < after.next_index);
        assert_eq!(after.indexes.last(), Some(&(born, IndexState::Ready)));
    }
}
