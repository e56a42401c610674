//! Describes the nodes and groups of a cluster whose run has failed. The end of the trace seldom says why something is stuck.

use base::ShardId;
use base::id::CATALOG_SHARD;
use catalog::ReplicaPlacement;

use crate::world::World;
use crate::world::members::RunningMember;

/// Adds the newest copy of the catalog to the report, and what each running replica knows of its group.
pub(crate) fn describe(world: &World) {
    let copies = world.processes().into_iter().filter_map(|(_, process)| process.host.catalog());
    let Some(catalog) = copies.max_by_key(|copy| copy.applied_index()).map(|copy| copy.state()) else {
        return;
    };
    for node in catalog.nodes().filter(|node| node.is_member()) {
        let flags = [
            ("witness", node.facts.witness),
            ("dead", node.dead),
            ("full", node.lacks_space),
            ("slow", node.slow.is_some()),
        ];
        let flags = Vec::from_iter(flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)));
        world.figure(format!("{} {:?} {:?} {flags:?}", node.id, node.facts.labels.values(), node.state));
    }
    describe_group(world, CATALOG_SHARD, &catalog.cluster().catalog, &catalog.cluster().leaving);
    for record in catalog.collections() {
        let (name, policy) = (&record.namespace, catalog.policies().of(&record.namespace));
        let (phase, is_kept) =
            (record.reshard.as_ref().map(|reshard| &reshard.phase), record.kept_drop.is_some());
        let retired = Vec::from_iter(record.retired.iter().map(|placed| placed.shard));
        world.figure(format!(
            "{name} ({policy}) {:?}, kept {is_kept}, reshard {phase:?}, retired {retired:?}",
            record.state
        ));
        for placed in record.all_shards() {
            describe_group(world, placed.shard, &placed.replicas, &placed.leaving);
            for witness in placed.witnesses() {
                let state = if placed.witness.as_ref() == Some(witness) { "placed" } else { "leaving" };
                world.figure(format!("    the witness {} on {} is {state}", witness.replica, witness.node));
            }
        }
    }
}

fn describe_group(world: &World, shard: ShardId, placed: &[ReplicaPlacement], leaving: &[ReplicaPlacement]) {
    let list = |replicas: &[ReplicaPlacement]| {
        Vec::from_iter(replicas.iter().map(|placed| (placed.replica, placed.node)))
    };
    world.figure(format!("  {shard}: placed {:?}, leaving {:?}", list(placed), list(leaving)));
    for RunningMember { node, replica, leads, applied, membership } in world.running_members(shard) {
        let members = replica::trace::Event::Changed { membership: membership.as_ref().clone() };
        let role = if leads { "leads" } else { "follows" };
        world.figure(format!("    {replica} on {node} {role} at {applied}: {members}"));
    }
}
