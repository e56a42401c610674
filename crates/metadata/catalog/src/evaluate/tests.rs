//! Tests of the catalog's commands: their effects, and the errors of invalid ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::versions::{ClusterVersion, LAST_RELEASE, SUPPORTED, Versions};
use base::{Code, CollectionId, Epoch, IndexId, Namespace, NodeId, ReplicaId, ReshardId, ShardId};
use document::HashRange;

use super::*;

use crate::{
    AuthorityRecord, CollectionOptions, CollectionRecord, CollectionState, Failure, IndexOptions, IndexSpec,
    IndexState, InvitationRecord, KeyKind, NodeFacts, ReplicaPlacement, ReshardOutcome, ReshardPhase,
    ReshardPlan, ReshardStep, ShardPlacement, TrustChange, balance, placement,
};

fn namespace() -> Namespace {
    Namespace::new("shop", "orders").expect("valid")
}

/// A command that creates the collection, from a router that has seen `drops_seen` drops. Different numbers give
/// different commands.
fn create_after(drops_seen: u64, number: u8) -> Command {
    let (namespace, options) = (namespace(), CollectionOptions::default());
    Command::CreateCollection { namespace, uuid: [number; 16], options, sharding: None, drops_seen }
}

pub(super) fn create() -> Command {
    create_after(0, 1)
}

pub(super) fn facts(name: &str) -> NodeFacts {
    NodeFacts {
        name: name.into(),
        listen: "127.0.0.1:27017".into(),
        peer: "127.0.0.1:27117".into(),
        storage: true,
        witness: false,
        protections: Default::default(),
        labels: BTreeMap::new(),
        versions: SUPPORTED,
    }
}

/// A catalog with one node.
fn founded() -> Catalog {
    founded_by(SUPPORTED)
}

/// A catalog with one node that supports these versions.
pub(super) fn founded_by(versions: Versions) -> Catalog {
    let mut catalog = Catalog::default();
    let node = NodeFacts { versions, ..facts("n1") };
    let found = Command::Found { name: "shop".into(), replication_factor: 3, node };
    run(&mut catalog, &found).expect("founded");
    catalog
}

pub(super) fn run(catalog: &mut Catalog, command: &Command) -> Result<Reply> {
    let (batch, reply) = catalog.evaluate(command)?;
    catalog.apply(&batch).expect("an evaluated batch can be applied");
    Ok(reply)
}

fn index(name: &str, path: &str, unique: bool) -> IndexSpec<()> {
    IndexSpec {
        id: (),
        name: name.to_owned(),
        key: vec![(path.to_owned(), KeyKind::Ascending)],
        options: IndexOptions::unique(unique),
    }
}

#[test]
fn a_new_collection_has_one_shard_that_owns_every_hash() {
    let mut catalog = founded();
    run(&mut catalog, &create()).expect("created");
    let record = catalog.find(&namespace()).expect("found");
    for hash in [0, 1, u64::MAX / 2, u64::MAX] {
        assert_eq!(record.shard_map.owner(hash).shard, ShardId(100));
    }
    assert_eq!(run(&mut catalog, &create_after(0, 2)).expect_err("exists").code, Code::NAMESPACE_EXISTS);
}

#[test]
fn the_name_of_a_dropped_collection_can_be_reused_but_its_ids_are_not() {
    let mut catalog = founded();
    run(&mut catalog, &create()).expect("created");
    run(&mut catalog, &Command::DropCollection { collection: CollectionId(1) }).expect("dropped");
    assert!(catalog.find(&namespace()).is_none());
    run(&mut catalog, &create_after(1, 2)).expect("created again");
    let second = catalog.find(&namespace()).expect("found").clone();
    assert_eq!((second.id, second.shard_map.shards[0].shard), (CollectionId(2), ShardId(101)));
    let gone = Command::ReplicaGone { collection: CollectionId(1), replica: ReplicaId(100) };
    run(&mut catalog, &gone).expect("forgotten");
    assert_eq!(catalog.collections().count(), 1);
    assert!(catalog.find(&namespace()).is_some());
}

fn named(name: &str) -> Namespace {
    Namespace::new("shop", name).expect("valid")
}

/// A command that renames the first collection, from a router that has seen this revision of it.
fn rename(to: &str, token: u64, seen: u64, drop_target: Option<u64>) -> Command {
    let (to, drop_target) = (named(to), drop_target.map(CollectionId));
    let (collection, revision_seen) = (CollectionId(1), Epoch(seen));
    Command::RenameCollection { collection, revision_seen, token, to, drop_target }
}

#[test]
fn a_renamed_collection_keeps_its_shards_and_frees_its_name() {
    let mut catalog = founded();
    run(&mut catalog, &create()).expect("created");
    let before = catalog.find(&namespace()).expect("found").clone();
    run(&mut catalog, &rename("archive", 7, 1, None)).expect("renamed");
    assert!(catalog.find(&namespace()).is_none());
    let after = catalog.find(&named("archive")).expect("found").clone();
    assert_eq!((after.id, &after.shard_map.shards), (before.id, &before.shard_map.shards));
    let shard = &after.shard_map.shards[0];
    assert!(after.served_since(shard) > before.served_since(shard), "shards can refuse the former name");
    let duplicate = run(&mut catalog, &create()).expect_err("it must not restore the collection");
    assert_eq!(duplicate.code, Code::WRITE_CONFLICT);
    run(&mut catalog, &create_after(1, 2)).expect("the name is free");
}

#[test]
fn a_repeated_rename_has_no_effect_and_a_delayed_one_fails() {
    let mut catalog = founded();
    run(&mut catalog, &create()).expect("created");
    run(&mut catalog, &rename("archive", 7, 1, None)).expect("renamed");
    run(&mut catalog, &rename("archive", 7, 1, None)).expect("recognised");
    run(&mut catalog, &rename("orders", 8, 2, None)).expect("renamed back");
    let delayed =
        run(&mut catalog, &rename("archive", 7, 1, None)).expect_err("another rename came after it");
    assert_eq!(delayed.code, Code::WRITE_CONFLICT);
    assert!(catalog.find(&namespace()).is_some());
}

#[test]
fn a_rename_drops_the_target_only_if_the_router_has_seen_it() {
    let mut catalog = founded();
    run(&mut catalog, &create()).expect("created");
    let uuid = [2; 16];
    let target = Command::CreateCollection {
        namespace: named("archive"),
        uuid,
        options: CollectionOptions::default(),
        sharding: None,
        drops_seen: 0,
    };
    run(&mut catalog, &target).expect("created");
    let refused = |catalog: &mut Catalog, drop_target| {
        run(catalog, &rename("archive", 7, 1, drop_target)).expect_err("the target exists").code
    };
    assert_eq!(refused(&mut catalog, None), Code::NAMESPACE_EXISTS);
    assert_eq!(refused(&mut catalog, Some(9)), Code::WRITE_CONFLICT);
    run(&mut catalog, &rename("archive", 7, 1, Some(2))).expect("renamed");
    assert_eq!(catalog.find(&named("archive")).expect("found").id, CollectionId(1));
    assert_eq!(catalog.collection(CollectionId(2)).expect("has replicas").state, CollectionState::Dropping);
}

#[test]
fn a_retried_join_adds_one_node_with_a_replica_of_the_catalog() {
    let mut catalog = founded();
    let join = Command::JoinNode { token: "t".into(), facts: facts("n2") };
    let first = run(&mut catalog, &join).expect("joined");
    assert_eq!(run(&mut catalog, &join).expect("joined"), first);
    assert_eq!((catalog.nodes().count(), catalog.cluster().catalog.len()), (2, 2));
}

#[test]
fn a_node_without_a_name_gets_a_short_one_and_keeps_it_when_it_rejoins() {
    let mut catalog = founded();
    let mut join = |token: &str, name: &str, address: &str| {
        let facts = NodeFacts { listen: address.into(), peer: address.into(), ..facts(name) };
        match run(&mut catalog, &Command::JoinNode { token: token.into(), facts }) {
            Ok(Reply::Node(node)) => node.facts.name,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(join("new", "b:1", "b:1"), "n2");
    assert_eq!(join("without its data", "b:1", "b:1"), "n2");
    assert_eq!(join("named", "n5", "c:1"), "n5");
    assert_eq!(join("its id is taken", "d:1", "d:1"), "d:1");
}

#[test]
fn a_node_that_rejoins_without_its_data_gets_new_replicas_of_the_same_shards() {
    let mut catalog = founded();
    for name in ["n2", "n3"] {
        let facts = NodeFacts { peer: name.into(), ..facts(name) };
        run(&mut catalog, &Command::JoinNode { token: name.into(), facts }).expect("joined");
    }
    run(&mut catalog, &create()).expect("created");
    let again = NodeFacts { peer: "n2".into(), ..facts("n2") };
    run(&mut catalog, &Command::JoinNode { token: "again".into(), facts: again }).expect("joined");
    let placed = &catalog.find(&namespace()).expect("there").shard_map.shards[0].replicas;
    let placed: Vec<_> = placed.iter().map(|placed| (placed.node.get(), placed.founder)).collect();
    assert_eq!(placed, [(1, true), (4, false), (3, true)]);
    let nodes: Vec<_> = catalog.cluster().catalog.iter().map(|placed| placed.node.get()).collect();
    assert_eq!(nodes, [1, 3, 4]);
    assert_eq!(catalog.node(NodeId(2)).expect("remembered").replaced_by, Some(NodeId(4)));
    let moved = NodeFacts { peer: "elsewhere".into(), ..facts("n3") };
    let refused = run(&mut catalog, &Command::JoinNode { token: "other".into(), facts: moved });
    assert_eq!(refused.expect_err("refused").code, Code::CONFLICTING_OPERATION_IN_PROGRESS);
}

#[test]
fn a_move_to_a_node_that_rejoins_without_its_data_continues_and_can_be_cancelled() {
    let mut catalog = founded();
    let join = |catalog: &mut Catalog, name: &str, token: &str| {
        let facts = NodeFacts { peer: name.into(), ..facts(name) };
        run(catalog, &Command::JoinNode { token: token.into(), facts }).expect("joined");
    };
    for name in ["n2", "n3"] {
        join(&mut catalog, name, name);
    }
    run(&mut catalog, &create()).expect("created");
    join(&mut catalog, "n4", "n4");
    let placement =
        |catalog: &Catalog| catalog.find(&namespace()).expect("there").shard_map.shards[0].clone();
    let (shard, before) = (placement(&catalog).shard, placement(&catalog).replicas);
    let (from, to) = (NodeId(2), NodeId(4));
    run(&mut catalog, &Command::MoveReplica { shard, from, to, cancels_seen: 0 }).expect("begun");
    join(&mut catalog, "n4", "again");
    let moving = placement(&catalog);
    let taker = moving.replacement_of(&moving.leaving[0]).expect("it is still moving");
    assert!(moving.replicas.iter().any(|placed| placed.replica == taker && placed.node == NodeId(5)));
    let replica = moving.leaving[0].replica;
    run(&mut catalog, &Command::CancelMove { shard, replica, cancels_seen: 0 }).expect("cancelled");
    assert_eq!(placement(&catalog).replicas, before);
}

#[test]
fn shards_get_more_replicas_as_nodes_join_up_to_the_replication_factor() {
    let mut catalog = founded();
    run(&mut catalog, &create()).expect("created");
    assert_eq!(balance::repairs(&catalog), []);
    for name in ["n2", "n3", "n4"] {
        run(&mut catalog, &Command::JoinNode { token: name.into(), facts: facts(name) }).expect("joined");
        while let Some(repair) = balance::repairs(&catalog).first() {
            let place = repair.action.command(&catalog).expect("the catalog places it");
            run(&mut catalog, &place).expect("placed");
        }
    }
    let record = catalog.find(&namespace()).expect("there").clone();
    let nodes: Vec<_> =
        record.shard_map.shards[0].replicas.iter().map(|replica| replica.node.get()).collect();
    assert_eq!(nodes, [1, 2, 3]);
    assert_eq!(
        placement::for_new_shards(&catalog, &Default::default(), 1),
        [[NodeId(4), NodeId(1), NodeId(2)]]
    );
}

#[test]
fn a_second_found_command_has_no_effect() {
    let mut catalog = founded();
    run(&mut catalog, &create()).expect("created");
    let before = format!("{catalog:?}");
    let again = Command::Found { name: "other".into(), replication_factor: 1, node: facts("n9") };
    assert!(matches!(run(&mut catalog, &again), Ok(Reply::Node(node)) if node.facts.name == "n1"));
    assert_eq!(format!("{catalog:?}"), before);
}

#[test]
fn a_delayed_duplicate_does_not_restore_what_was_dropped() {
    let mut catalog = founded();
    run(&mut catalog, &create()).expect("created");
    let add = Command::AddIndexes {
        collection: CollectionId(1),
        drops_seen: 0,
        indexes: vec![index("a_1", "a", false)],
    };
    run(&mut catalog, &add).expect("added");
    let drop = Command::DropIndexes { collection: CollectionId(1), indexes: vec![IndexId(1)] };
    run(&mut catalog, &drop).expect("dropped");
    assert_eq!(run(&mut catalog, &add).expect_err("late").code, Code::WRITE_CONFLICT);
    run(&mut catalog, &Command::DropCollection { collection: CollectionId(1) }).expect("dropped");
    assert_eq!(run(&mut catalog, &create()).expect_err("late").code, Code::WRITE_CONFLICT);
    run(&mut catalog, &create_after(1, 3)).expect("its router has seen the drop");
}

#[test]
fn creating_an_existing_index_has_no_effect_and_a_conflicting_one_is_refused() {
    let mut catalog = founded();
    run(&mut catalog, &create()).expect("created");
    let add =
        |index| Command::AddIndexes { collection: CollectionId(1), drops_seen: 0, indexes: vec![index] };
    let reply = run(&mut catalog, &add(index("a_1", "a", false))).expect("added");
    assert_eq!(reply, Reply::Indexes(vec![IndexId(1)]));
    assert_eq!(run(&mut catalog, &add(index("a_1", "a", false))), Ok(Reply::Indexes(vec![])));
    assert_eq!(run(&mut catalog, &add(index("_id_", "_id", false))), Ok(Reply::Indexes(vec![])));
    let code = |catalog: &mut Catalog, index| run(catalog, &add(index)).expect_err("refused").code;
    assert_eq!(code(&mut catalog, index("other", "a", false)), Code::INDEX_OPTIONS_CONFLICT);
    assert_eq!(code(&mut catalog, index("a_1", "a", true)), Code::INDEX_KEY_SPECS_CONFLICT);
    assert_eq!(code(&mut catalog, index("a_1", "b", false)), Code::INDEX_KEY_SPECS_CONFLICT);
    let mut hidden = index("a_1", "a", false);
    hidden.options.hidden = true;
    assert_eq!(code(&mut catalog, hidden), Code::INDEX_OPTIONS_CONFLICT);
    let mut sparse = index("sparse", "a", false);
    sparse.options.sparse = true;
    run(&mut catalog, &add(sparse)).expect("it has other documents");
}

#[test]
fn a_catalog_loaded_from_its_stored_keys_equals_the_original() {
    let mut catalog = Catalog::default();
    let mut stored = BTreeMap::new();
    let commands = [
        Command::Found { name: "shop".into(), replication_factor: 3, node: facts("n1") },
        create(),
        Command::AddIndexes {
            collection: CollectionId(1),
            drops_seen: 0,
            indexes: vec![index("a_1", "a", true)],
        },
        Command::IndexReady { collection: CollectionId(1), index: IndexId(1), shard: ShardId(100) },
        Command::JoinNode { token: "t".into(), facts: facts("n2") },
        Command::RenewNode { node: NodeId(2), facts: facts("n3") },
        Command::DropIndexes { collection: CollectionId(1), indexes: vec![IndexId(1)] },
        Command::ForgetIndexes { collection: CollectionId(1), indexes: vec![IndexId(1)] },
        rename("archive", 7, 1, None),
    ];
    for command in &commands {
        let (batch, _) = catalog.evaluate(command).expect("valid");
        catalog.apply(&batch).expect("applies");
        stored.extend(batch.ops.iter().filter_map(|op| Some((op.key().clone(), op.value()?.clone()))));
    }
    let loaded = Catalog::load(stored.into_iter().map(Ok)).expect("loads");
    assert_eq!(format!("{loaded:?}"), format!("{catalog:?}"));
}

#[test]
fn a_record_with_a_flipped_bit_is_a_fault() {
    let (batch, _) = founded().evaluate(&create()).expect("valid");
    let op = batch.ops.last().expect("the collection");
    let mut value = op.value().expect("a put").to_vec();
    *value.last_mut().expect("not empty") ^= 1;
    let fault = Catalog::load([Ok((op.key().clone(), value.into()))].into_iter()).expect_err("corrupt");
    assert_eq!(fault.kind, storage::fault::FaultKind::Corruption);
}

fn three_nodes() -> Catalog {
    let mut catalog = founded();
    for name in ["n2", "n3"] {
        let facts = NodeFacts { peer: name.into(), ..facts(name) };
        run(&mut catalog, &Command::JoinNode { token: name.into(), facts }).expect("joined");
    }
    run(&mut catalog, &create()).expect("created");
    catalog
}

fn record(catalog: &Catalog) -> CollectionRecord {
    catalog.find(&namespace()).expect("there").as_ref().clone()
}

/// Begins a reshard that replaces `sources` with `count` shards.
fn begin(catalog: &mut Catalog, sources: &[u64], count: usize) -> Result<Reply> {
    let record = record(catalog);
    let sources: Vec<ShardId> = sources.iter().copied().map(ShardId).collect();
    let replaced = record.shard_map.shards.iter().filter(|shard| sources.contains(&shard.shard));
    let replaced: Vec<HashRange> = replaced.map(|shard| shard.hashes).collect();
    let whole = HashRange { first: replaced[0].first, last: replaced[replaced.len() - 1].last };
    let plan = ReshardPlan::of_key(&record, sources, whole.split(count));
    let begin = Command::BeginReshard { collection: record.id, reshards_seen: record.reshards, plan };
    run(catalog, &begin)
}

fn step(catalog: &mut Catalog, step: ReshardStep) {
    let record = record(catalog);
    let reshard = ReshardId(record.reshards);
    run(catalog, &Command::StepReshard { collection: record.id, reshard, step }).expect("stepped");
}

/// Completes the reshard of these sources.
fn finish(catalog: &mut Catalog, sources: &[u64]) {
    for source in sources.iter().copied().map(ShardId) {
        step(catalog, ReshardStep::CaughtUp { source });
    }
    for source in sources.iter().copied().map(ShardId) {
        step(catalog, ReshardStep::Complete { source });
    }
}

fn shards(catalog: &Catalog) -> Vec<u64> {
    record(catalog).shard_map.shards.iter().map(|shard| shard.shard.get()).collect()
}

#[test]
fn a_split_replaces_the_source_with_the_targets_when_it_is_copied() {
    let mut catalog = three_nodes();
    assert_eq!(begin(&mut catalog, &[100], 3), Ok(Reply::Reshard(ReshardId(1))));
    assert_eq!(
        begin(&mut catalog, &[100], 3).expect_err("one at a time").code,
        Code::CONFLICTING_OPERATION_IN_PROGRESS
    );
    let targets = record(&catalog).reshard.expect("in progress").targets;
    let firsts: Vec<u32> = targets.iter().map(|target| target.replicas[0].node.get()).collect();
    assert_eq!(firsts, [2, 3, 1], "each node leads one");
    step(&mut catalog, ReshardStep::Complete { source: ShardId(100) });
    assert_eq!(shards(&catalog), [100], "it cannot be complete before it is sealed");
    finish(&mut catalog, &[100]);
    assert_eq!(shards(&catalog), [101, 102, 103]);
    let now = record(&catalog);
    assert_eq!((now.shard_map.epoch, now.shard_map.shards[0].since), (Epoch(2), Epoch(2)));
    assert_eq!(now.shard_map.owner(u64::MAX / 2).shard, ShardId(102));
    assert_eq!(now.retired.len(), 1);
    assert!(catalog.placement(ShardId(100)).is_some() && catalog.kept(ShardId(100)).is_none());
    assert_eq!(catalog.placement(ShardId(100)).expect("being removed").1.hashes, HashRange::WHOLE);
    for placed in now.retired[0].replicas.clone() {
        run(&mut catalog, &Command::ReplicaGone { collection: now.id, replica: placed.replica })
            .expect("gone");
    }
    assert!(record(&catalog).retired.is_empty() && catalog.placement(ShardId(100)).is_none());
}

#[test]
fn shards_that_are_no_neighbours_split_side_by_side_and_switch_together() {
    let mut catalog = three_nodes();
    begin(&mut catalog, &[100], 3).expect("begun");
    finish(&mut catalog, &[100]);
    let plan = ReshardPlan::of_splits(&record(&catalog), &[(ShardId(103), 3), (ShardId(101), 2)]);
    let command = Command::BeginReshard { collection: CollectionId(1), reshards_seen: 1, plan };

    run(&mut catalog, &command).expect("begun");
    let part =
        |shard| record(&catalog).reshard_part(ShardId(shard)).map(|own| (own.sources, own.targets.len()));
    assert_eq!(
        [101, 102, 108].map(part),
        [Some((vec![ShardId(101)], 2)), None, Some((vec![ShardId(103)], 3))]
    );
    finish(&mut catalog, &[101]);
    assert_eq!(shards(&catalog), [101, 102, 103]);
    finish(&mut catalog, &[101, 103]);
    assert_eq!(shards(&catalog), [104, 105, 102, 106, 107, 108]);
}

#[test]
fn only_adjacent_shards_can_be_merged() {
    let mut catalog = three_nodes();
    begin(&mut catalog, &[100], 4).expect("begun");
    finish(&mut catalog, &[100]);
    assert_eq!(begin(&mut catalog, &[101, 103], 1).expect_err("refused").code, Code::CANNOT_SPLIT);
    begin(&mut catalog, &[102, 103], 1).expect("begun");
    step(&mut catalog, ReshardStep::CaughtUp { source: ShardId(103) });
    assert_eq!(record(&catalog).reshard.expect("in progress").phase, ReshardPhase::Copying);
    finish(&mut catalog, &[103, 102]);
    assert_eq!(shards(&catalog), [101, 105, 104]);
}

#[test]
fn an_aborted_reshard_keeps_the_old_shards() {
    let mut catalog = three_nodes();
    begin(&mut catalog, &[100], 2).expect("begun");
    step(&mut catalog, ReshardStep::CaughtUp { source: ShardId(100) });
    let failure = Failure::new(&Error::new(Code::INTERRUPTED, "aborted by a test"));
    step(&mut catalog, ReshardStep::Abort { failure: failure.clone() });
    let now = record(&catalog);
    assert_eq!((shards(&catalog), now.retired.len()), (vec![100], 2));
    assert_eq!(
        now.last_reshard,
        Some(ReshardOutcome { id: ReshardId(1), failure: Some(failure), token: 0, ended_ms: None })
    );
    step(&mut catalog, ReshardStep::Complete { source: ShardId(100) });
    assert_eq!(shards(&catalog), [100], "a delayed step has no effect");
}

#[test]
fn a_resumed_reshard_seals_no_source_before_it_has_caught_up_again() {
    let mut catalog = three_nodes();
    begin(&mut catalog, &[100], 2).expect("begun");
    step(&mut catalog, ReshardStep::Pause { paused: true });
    step(&mut catalog, ReshardStep::CaughtUp { source: ShardId(100) });
    step(&mut catalog, ReshardStep::Pause { paused: false });
    assert_eq!(record(&catalog).reshard.expect("in progress").phase, ReshardPhase::Copying);
    finish(&mut catalog, &[100]);
    assert_eq!(shards(&catalog), [101, 102]);
}

#[test]
fn an_index_is_ready_when_it_is_ready_on_every_shard() {
    let mut catalog = three_nodes();
    begin(&mut catalog, &[100], 2).expect("begun");
    finish(&mut catalog, &[100]);
    let add = Command::AddIndexes {
        collection: CollectionId(1),
        drops_seen: 0,
        indexes: vec![index("a_1", "a", false)],
    };
    run(&mut catalog, &add).expect("added");
    let state = |catalog: &Catalog| record(catalog).index("a_1").expect("there").1;
    for (shard, expected) in
        [(102, IndexState::Building), (102, IndexState::Building), (101, IndexState::Ready)]
    {
        let ready =
            Command::IndexReady { collection: CollectionId(1), index: IndexId(1), shard: ShardId(shard) };
        run(&mut catalog, &ready).expect("recorded");
        assert_eq!(state(&catalog), expected);
    }
    assert!(record(&catalog).built.is_empty());
}

#[test]
fn a_retried_plan_does_not_begin_another_reshard() {
    let mut catalog = three_nodes();
    let now = record(&catalog);
    let targets = HashRange::WHOLE.split(2);
    let plan = ReshardPlan { token: 7, ..ReshardPlan::of_key(&now, vec![ShardId(100)], targets) };
    let begin = Command::BeginReshard { collection: now.id, reshards_seen: 0, plan };
    for _ in 0..2 {
        assert_eq!(run(&mut catalog, &begin), Ok(Reply::Reshard(ReshardId(1))));
    }
    finish(&mut catalog, &[100]);
    assert_eq!(run(&mut catalog, &begin), Ok(Reply::Reshard(ReshardId(1))), "it is complete");
    assert_eq!(shards(&catalog), [101, 102]);
}

#[test]
fn a_node_that_rejoins_without_its_data_has_no_replicas_of_replaced_shards() {
    let mut catalog = three_nodes();
    begin(&mut catalog, &[100], 2).expect("begun");
    finish(&mut catalog, &[100]);
    let again = NodeFacts { peer: "n2".into(), ..facts("n2") };
    run(&mut catalog, &Command::JoinNode { token: "again".into(), facts: again }).expect("joined");
    let now = record(&catalog);
    let left: Vec<u32> = now.retired[0].members().map(|placed| placed.node.get()).collect();
    assert_eq!(left, [1, 3]);
    let held: Vec<u32> = now.shard_map.shards[0].members().map(|placed| placed.node.get()).collect();
    assert!(!held.contains(&2), "{held:?}");
}

/// Removes a dead node from the cluster. Its replicas have not left their groups yet.
fn remove_dead_node(catalog: &mut Catalog) {
    for command in
        [Command::MarkDead { node: NodeId(3) }, Command::RemoveNode { node: NodeId(3), keeps_quorums: false }]
    {
        run(catalog, &command).expect("removed");
    }
    assert_eq!(nodes_of(record(catalog).shard_map.shards[0].leaving.iter()), [3]);
}

fn nodes_of<'p>(placed: impl Iterator<Item = &'p ReplicaPlacement>) -> Vec<u32> {
    placed.map(|placed| placed.node.get()).collect()
}

#[test]
fn retired_shards_do_not_wait_for_the_replicas_of_a_removed_node() {
    let mut catalog = three_nodes();
    begin(&mut catalog, &[100], 2).expect("begun");
    remove_dead_node(&mut catalog);
    let failure = Failure::new(&Error::new(Code::INTERRUPTED, "aborted by a test"));
    step(&mut catalog, ReshardStep::Abort { failure });
    let aborted = record(&catalog).retired;
    assert_eq!(nodes_of(aborted.iter().flat_map(ShardPlacement::members)), [2, 1, 1, 2]);
    begin(&mut catalog, &[100], 2).expect("begun");
    finish(&mut catalog, &[100]);
    let replaced = record(&catalog).retired.pop().expect("there");
    assert_eq!((replaced.shard, nodes_of(replaced.members())), (ShardId(100), vec![1, 2]));
}

#[test]
fn a_dropped_collection_does_not_wait_for_the_replicas_of_a_removed_node() {
    let mut catalog = three_nodes();
    remove_dead_node(&mut catalog);
    let before = record(&catalog);
    let dropped = run(&mut catalog, &Command::DropCollection { collection: before.id }).expect("dropped");
    let Reply::Collection(dropped) = dropped else { panic!("the reply is the dropped collection") };
    for placed in dropped.all_shards().flat_map(|shard| shard.members()) {
        run(&mut catalog, &Command::ReplicaGone { collection: before.id, replica: placed.replica })
            .expect("gone");
    }
    assert_eq!(nodes_of(dropped.all_shards().flat_map(|shard| shard.members())), [1, 2]);
    assert!(catalog.collection(before.id).is_none());
}

#[test]
fn a_dropped_collection_is_removed_when_the_last_node_with_replicas_rejoins_without_its_data() {
    let mut catalog = three_nodes();
    begin(&mut catalog, &[100], 2).expect("begun");
    finish(&mut catalog, &[100]);
    let dropped = record(&catalog);
    run(&mut catalog, &Command::DropCollection { collection: dropped.id }).expect("dropped");
    let placed = dropped.all_shards().flat_map(|shard| shard.members());
    for placed in placed.filter(|placed| placed.node != NodeId(2)) {
        run(&mut catalog, &Command::ReplicaGone { collection: dropped.id, replica: placed.replica })
            .expect("gone");
    }
    assert!(catalog.collection(dropped.id).is_some(), "a node still has replicas");
    let again = NodeFacts { peer: "n2".into(), ..facts("n2") };
    run(&mut catalog, &Command::JoinNode { token: "again".into(), facts: again }).expect("joined");
    assert!(catalog.collection(dropped.id).is_none());
}

#[test]
fn a_shard_with_enough_replicas_gets_no_further_one() {
    let mut catalog = three_nodes();
    let facts = NodeFacts { peer: "n4".into(), ..facts("n4") };
    run(&mut catalog, &Command::JoinNode { token: "n4".into(), facts }).expect("joined");
    // The command was planned with an older catalog, in which the shard had only two replicas.
    run(&mut catalog, &Command::PlaceReplica { shard: ShardId(100), node: NodeId(4) })
        .expect("nothing to do");
    let held: Vec<u32> =
        record(&catalog).shard_map.shards[0].replicas.iter().map(|placed| placed.node.get()).collect();
    assert_eq!(held, [1, 2, 3]);
}

#[test]
fn the_version_rises_once_every_node_supports_the_next() {
    let version = |steps: u32| (1..steps).fold(LAST_RELEASE, |version, _| version.next());
    let supporting = |name: &str, max| NodeFacts {
        peer: name.into(),
        versions: Versions::up_to(version(max)),
        ..facts(name)
    };
    let mut catalog = Catalog::default();
    let found = Command::Found { name: "shop".into(), replication_factor: 3, node: supporting("n1", 1) };
    run(&mut catalog, &found).expect("founded");
    let join = |name: &str, max| Command::JoinNode { token: name.into(), facts: supporting(name, max) };
    let renew = |node, name: &str, max| Command::RenewNode { node, facts: supporting(name, max) };
    run(&mut catalog, &join("n2", 1)).expect("joined");
    run(&mut catalog, &renew(NodeId(1), "n1", 3)).expect("renewed");
    assert_eq!((catalog.cluster().version, catalog.supported_version()), (version(1), version(1)));
    let raise = Command::RaiseVersion { to: version(2) };
    assert_eq!(run(&mut catalog, &raise).expect_err("n2 does not").code, Code::ILLEGAL_OPERATION);
    run(&mut catalog, &renew(NodeId(2), "n2", 2)).expect("renewed");
    assert_eq!(catalog.supported_version(), version(2));
    run(&mut catalog, &raise).expect("raised");
    run(&mut catalog, &Command::RaiseVersion { to: version(1) }).expect("does nothing");
    assert_eq!(catalog.cluster().version, version(2));

    let error = run(&mut catalog, &join("n3", 1)).expect_err("too old");
    assert!(error.message.contains("install a newer release"), "{error}");
    let newer = NodeFacts { versions: Versions { min: version(3), max: version(4) }, ..facts("n3") };
    let error =
        run(&mut catalog, &Command::JoinNode { token: "n3".into(), facts: newer }).expect_err("too new");
    assert!(error.message.contains("first upgrade all nodes"), "{error}");
}

/// Three nodes of which the first runs this program, in a cluster of this version.
fn upgraded_from(version: ClusterVersion) -> Catalog {
    let mut catalog = three_nodes();
    Arc::make_mut(&mut catalog.cluster).version = version;
    for node in catalog.nodes.values_mut().skip(1) {
        Arc::make_mut(node).facts.versions = Versions { min: ClusterVersion::FIRST, max: version };
    }
    catalog
}

#[test]
fn members_that_are_down_keep_no_outdated_cluster_at_its_version() {
    let mut catalog = upgraded_from(LAST_RELEASE.previous());
    let last =
        NodeFacts { versions: Versions { min: ClusterVersion::FIRST, max: LAST_RELEASE }, ..facts("n4") };
    assert!(run(&mut catalog, &Command::JoinNode { token: "n4".into(), facts: last }).is_err());
    let raise = Command::RaiseVersion { to: catalog.supported_version() };
    run(&mut catalog, &raise).expect("raised");
    assert_eq!(catalog.cluster().version, SUPPORTED.max);
    assert_eq!(upgraded_from(LAST_RELEASE).supported_version(), LAST_RELEASE);
}

fn binary(bytes: &[u8]) -> bson::Binary {
    bson::Binary { subtype: bson::spec::BinarySubtype::Generic, bytes: bytes.to_vec() }
}

fn add_authority(seen: u64, certificate: &[u8]) -> Command {
    let (certificate, key) = (binary(certificate), binary(b"key"));
    let authority = AuthorityRecord { certificate, key, endorsement: None };
    Command::ChangeTrust(Box::new(TrustChange::AddAuthority { seen, authority }))
}

#[test]
fn the_two_newest_authorities_are_trusted_and_concurrent_ones_are_ignored() {
    let mut catalog = founded();
    for (seen, certificate) in [(0, b"a"), (0, b"b"), (1, b"c"), (2, b"d")] {
        run(&mut catalog, &add_authority(seen, certificate)).expect("evaluated");
    }
    let trusted = catalog.trust().authorities.iter().map(|authority| authority.certificate.bytes.as_slice());
    assert_eq!(trusted.collect::<Vec<_>>(), [b"c", b"d"]);
    assert!(!format!("{:?}", add_authority(0, b"a")).contains("key"), "keys are never shown");
}

#[test]
fn an_invitation_admits_as_many_nodes_as_it_says_until_it_expires() {
    let mut catalog = founded();
    let invite = |secret: &[u8], uses, now_ms| {
        let invitation = InvitationRecord { secret_hash: binary(secret), expires_ms: 100, uses };
        Command::ChangeTrust(Box::new(TrustChange::Invite { invitation, now_ms }))
    };
    let join = |name: &str, secret: &[u8], now_ms| {
        let facts = NodeFacts { peer: name.into(), ..facts(name) };
        Command::JoinInvited { token: name.into(), facts, secret_hash: binary(secret), now_ms }
    };
    run(&mut catalog, &invite(b"one", 1, 0)).expect("invited");
    let Ok(Reply::Node(joined)) = run(&mut catalog, &join("n2", b"one", 50)) else { panic!("not joined") };
    let again = run(&mut catalog, &join("n2", b"one", 200)).expect("a repeated request");
    assert_eq!(again, Reply::Node(joined));
    let refused = run(&mut catalog, &join("n3", b"one", 50)).expect_err("it was used");
    assert_eq!(refused.code, Code::UNAUTHORIZED);

    run(&mut catalog, &invite(b"two", 2, 50)).expect("invited");
    run(&mut catalog, &join("n3", b"two", 99)).expect("joined");
    run(&mut catalog, &join("n4", b"two", 100)).expect_err("it has expired");
    run(&mut catalog, &invite(b"three", 1, 100)).expect("invited");
    assert_eq!(catalog.trust().invitations.len(), 1, "expired invitations are removed");
}

#[test]
fn connections_without_tls_are_needed_until_every_node_has_a_certificate() {
    let mut catalog = founded();
    let join = |name: &str| Command::JoinNode {
        token: name.into(),
        facts: NodeFacts { peer: name.into(), ..facts(name) },
    };
    let certified = |node| Command::ChangeTrust(Box::new(TrustChange::NodeIsCertified { node }));
    run(&mut catalog, &join("n2")).expect("joined");
    run(&mut catalog, &add_authority(0, b"a")).expect("added");
    run(&mut catalog, &certified(NodeId(1))).expect("reported");
    assert!(!catalog.is_every_node_certified());
    run(&mut catalog, &certified(NodeId(2))).expect("reported");
    assert!(catalog.is_every_node_certified());
    run(&mut catalog, &join("n3")).expect("joined");
    assert!(catalog.is_every_node_certified(), "it got a certificate when it joined");
}

#[test]
fn a_shard_that_has_ended_before_the_first_log_is_not_archived() {
    let switch = |catalog: &mut Catalog, is_on: bool| {
        let change =
            crate::SettingChange::set(crate::settings::CHANGE_LOG_ENABLED.name, is_on).expect("valid");
        run(catalog, &Command::ChangeSettings { changes: vec![change] }).expect("changed");
    };
    let mut catalog = founded();
    switch(&mut catalog, false);
    run(&mut catalog, &create()).expect("created");
    begin(&mut catalog, &[100], 2).expect("begun");
    finish(&mut catalog, &[100]);
    switch(&mut catalog, true);
    run(&mut catalog, &Command::SwitchLog { collection: CollectionId(1) }).expect("switched");
    assert_eq!(record(&catalog).retired.len(), 1);
    assert!(record(&catalog).logging_shards().eq([ShardId(101), ShardId(102)]));
}
