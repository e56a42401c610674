//! What is available, and which losses would be survived. Every report on that reads it from here.
//!
//! Each Raft group is judged once, from its real voters, their disks and their copies. The voters are those that the group's leader
//! reports, or else those that its most advanced replica knows.
//!
//! Always holds: a doubt counts against survival. A voter is relied on only if it answers, is intact, is known to be up to date, and has
//! room on its disk. A loss is survived only if all nodes that remain still reach each other, and one of them accepts clients.
//! A witness is a voter, and never a copy. It is relied on only while its log has room.

use std::collections::{BTreeMap, BTreeSet};

use base::id::CATALOG_SHARD;
use base::{LogIndex, NodeId, ReplicaId, ShardId};
use bson::{Document, doc};
use catalog::placement::{next_witness, unfit_voters, voters_among, voters_max};
use catalog::policy::Policy;
use catalog::survival::{Places, Survival};
use catalog::{CollectionRecord, ReplicaPlacement, ReshardPhase};
use cluster::peer::Quorum;

use super::Picture;
use crate::number::number;

/// What a group can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GroupState {
    Ok,
    /// It has fewer up-to-date copies than it should.
    Degraded,
    /// A majority of its voters is up, but none of them leads.
    Leaderless,
    /// No majority of its voters is up.
    NoQuorum,
}

/// How clients depend on a group.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum GroupRole {
    Catalog,
    /// A shard of a collection.
    Data,
    /// A shard of an archive, or the target of a reshard that has sealed its sources. It is created in the background, so it may
    /// still lack a primary.
    Background,
    /// The target of a reshard whose sources still serve.
    Future,
}

/// A Raft group with its judgement.
pub(super) struct Group<'c> {
    pub(super) shard: ShardId,
    /// `None` for the catalog.
    pub(super) record: Option<&'c CollectionRecord>,
    pub(super) role: GroupRole,
    pub(super) placed: &'c [ReplicaPlacement],
    pub(super) quorum: Quorum,
    pub(super) state: GroupState,
    /// The nodes whose copies are up and known to be up to date.
    pub(super) current: Vec<NodeId>,
    /// The node of the witness that votes, according to the primary.
    pub(super) witness: Option<NodeId>,
    /// The same, if that witness is up and up to date.
    current_witness: Option<NodeId>,
    /// Whether it has or should have a witness, and has none that is up to date.
    pub(super) lacks_witness: bool,
    /// How many of the wanted copies it lacks.
    missing_copies: usize,
    /// Whether it has a majority, but full disks or its witness's full log make it refuse writes.
    pub(super) lacks_space: bool,
    /// Whether it has fewer voters than the replication factor and the number of nodes ask for.
    pub(super) lacks_voters: bool,
}

impl Group<'_> {
    pub(super) fn name(&self) -> String {
        match self.record {
            Some(record) => format!("shard {} of {}", self.shard.get(), record.namespace),
            None => "the catalog".to_owned(),
        }
    }

    /// The voters that a shard gets by a move, or a group by further replicas. That change may end at any moment.
    fn next_voters(&self, picture: &Picture<'_>) -> Option<Vec<NodeId>> {
        let (now, mut nodes) = (&self.quorum.voters, Vec::from_iter(self.placed.iter().map(|own| own.node)));
        nodes.extend(next_witness(picture.catalog, self.shard));
        let count = |nodes: &[NodeId]| voters_among(nodes.len().min(voters_max(picture.catalog, self.shard)));
        let is_catalog = self.role == GroupRole::Catalog;
        let is_leaving = |nodes: &[NodeId]| now.iter().any(|voter| !nodes.contains(voter));
        if !is_catalog && !is_leaving(&nodes) && count(&nodes) <= now.len() {
            return None;
        }
        let unfit = unfit_voters(picture.catalog, self.shard, now);
        if is_catalog {
            // The catalog also has replicas on nodes that will get no vote. An unfit voter stays unless another node can take over.
            nodes.retain(|node| !unfit.contains(node));
        }
        let is_moving = is_leaving(&nodes) && (!is_catalog || nodes.len() >= now.len());
        nodes.sort_by_key(|node| (unfit.contains(node), !now.contains(node)));
        nodes.truncate(count(&nodes));
        (is_moving || nodes.len() > now.len()).then_some(nodes)
    }

    /// The nodes of the copies for which its witness keeps entries. A copy on a full disk may lack few entries, but large ones.
    pub(super) fn lagging_copies(&self, picture: &Picture<'_>) -> Vec<NodeId> {
        let lags = |node: &NodeId| {
            self.witness.is_some_and(|witness| witness != *node)
                && (!self.current.contains(node) || picture.is_full(*node))
        };
        self.quorum.voters.iter().copied().filter(lags).collect()
    }

    /// Whether clients wait for it.
    pub(super) fn is_unavailable(&self) -> bool {
        match self.state {
            GroupState::Ok | GroupState::Degraded => false,
            GroupState::Leaderless => matches!(self.role, GroupRole::Catalog | GroupRole::Data),
            GroupState::NoQuorum => self.role != GroupRole::Future,
        }
    }
}

/// Judges all groups. `running` has the replicas that the nodes say they have.
pub(super) fn groups<'c>(
    picture: &Picture<'c>,
    running: &BTreeMap<ReplicaId, LogIndex>,
) -> BTreeMap<ShardId, Group<'c>> {
    let catalog = picture.catalog;
    let mut all =
        vec![judge(picture, running, CATALOG_SHARD, None, GroupRole::Catalog, &catalog.cluster().catalog)];
    let collections = catalog.active().map(|record| (record, GroupRole::Data));
    for (record, role) in collections.chain(catalog.archives().map(|record| (record, GroupRole::Background)))
    {
        let targets = record.reshard.iter().flat_map(|reshard| {
            let role = match reshard.phase {
                ReshardPhase::Copying => GroupRole::Future,
                ReshardPhase::Sealing => GroupRole::Background,
            };
            // No loss of an unborn target concerns clients: it is built again.
            reshard.targets.iter().filter(|target| !target.is_unborn()).map(move |target| (target, role))
        });
        for (shard, role) in record.shard_map.shards.iter().map(|shard| (shard, role)).chain(targets) {
            all.push(judge(picture, running, shard.shard, Some(record), role, &shard.replicas));
        }
    }
    all.into_iter().map(|group| (group.shard, group)).collect()
}

fn judge<'c>(
    picture: &Picture<'c>,
    running: &BTreeMap<ReplicaId, LogIndex>,
    shard: ShardId,
    record: Option<&'c CollectionRecord>,
    role: GroupRole,
    placed: &'c [ReplicaPlacement],
) -> Group<'c> {
    let (leader, primary) = picture.primaries.get(&shard).map(|(node, primary)| (*node, primary)).unzip();
    let quorum = match (primary, picture.quorums.get(&shard).map(|(_, told)| told)) {
        (Some(primary), Some(told)) if told.voters == primary.voters => told.clone(),
        (Some(primary), _) => Quorum { voters: primary.voters.clone(), outgoing: Vec::new() },
        (None, Some(told)) => told.clone(),
        (None, None) => {
            picture.catalog.placement(shard).map(|(_, shard)| Quorum::of_placed(shard)).unwrap_or_default()
        }
    };
    let is_up = |node: NodeId| picture.report(node).is_some() && !picture.damaged.contains(&(shard, node));
    let is_absent = |replica: &ReplicaPlacement| !running.contains_key(&replica.replica);
    // A leaving replica votes until a leader removes it, and may never have got a copy.
    let leaving = match picture.catalog.placement(shard) {
        Some((_, shard)) => &shard.leaving,
        None => &picture.catalog.cluster().leaving,
    };
    // A primary may have removed it since its report, unless it waits for that disk.
    let stays = |replica: &&ReplicaPlacement| primary.is_none() || picture.is_full(replica.node);
    let members = || placed.iter().chain(leaving.iter().filter(stays));
    let has_copy =
        |node: NodeId| is_up(node) && !members().any(|replica| replica.node == node && is_absent(replica));
    let up_to_date = primary.iter().flat_map(|primary| &primary.up_to_date);
    let current = Vec::from_iter(up_to_date.copied().filter(|node| is_up(*node)));
    let witnesses = || picture.catalog.placement(shard).into_iter().flat_map(|(_, shard)| shard.witnesses());
    let voting = primary.and_then(|primary| primary.witness);
    let witness = voting.map(|(_, node, _)| node);
    let current_witness = witness.filter(|_| voting.is_some_and(|(_, _, is_current)| is_current));
    // A node can have a witness beside a copy that is still empty, or damaged.
    let has_witness = |node: NodeId| {
        (primary.is_none() || witness == Some(node) || !quorum.outgoing.is_empty())
            && witnesses().any(|replica| replica.node == node && !is_absent(replica))
    };
    let has_voter = |node: NodeId| {
        let is_only_witness =
            witnesses().any(|replica| replica.node == node) && !holds_copy(picture, shard, node);
        has_witness(node) || current.contains(&node) || has_copy(node) && !is_only_witness
    };
    let is_up = |node: NodeId| is_up(node) || has_witness(node);
    // A replica that joins later gets its state from a leader, so it cannot help to elect one.
    let is_founder =
        |node: NodeId| members().chain(witnesses()).any(|replica| replica.node == node && replica.founder);
    let waits_for_node = primary.is_none()
        && !quorum.sets().flatten().all(|node| is_up(*node))
        && !quorum.is_met(|node| has_voter(node) || is_up(node) && is_founder(node));
    // A voter on a full disk gets no copy, even from a leader.
    let can_vote = |node: NodeId| has_voter(node) || is_up(node) && !picture.is_full(node);
    let waits_for_space = !quorum.sets().flatten().all(|node| is_up(*node)) && !quorum.is_met(can_vote);
    let state = if !quorum.is_met(is_up) || waits_for_node || primary.is_some() && waits_for_space {
        GroupState::NoQuorum
    } else if primary.is_none() || !quorum.is_met(has_voter) {
        // The leader of a quiesced group does not notice that its followers have lost their replicas.
        GroupState::Leaderless
    } else if current.len() < picture.copies_wanted {
        GroupState::Degraded
    } else {
        GroupState::Ok
    };
    let copies = match primary {
        Some(_) => current.len(),
        None => placed.iter().filter(|replica| has_copy(replica.node)).count(),
    };
    let stores = |node: NodeId| {
        is_up(node)
            && picture.report(node).is_some_and(|report| report.stops_replication != Some(true))
            && !(witness == Some(node) && picture.has_full_log(node))
    };
    let lacks_space = role == GroupRole::Data
        && state != GroupState::NoQuorum
        && (leader.is_some_and(|leader| picture.is_full(leader)) || !quorum.is_met(stores));
    let policy =
        || record.map_or_else(Policy::default, |record| picture.catalog.policies().of(&record.namespace));
    let wants_witness = picture.copies_wanted == 2 && picture.catalog.policies().wants_witness(&policy());
    let members_wanted = picture.copies_wanted + usize::from(wants_witness);
    let voters_wanted = voters_among(members_wanted.min(voters_max(picture.catalog, shard)));
    // A third copy may still have the vote.
    let lacks_witness = current_witness.is_none() && (witness.is_some() || wants_witness && copies <= 2);
    let lacks_voters = primary.is_some() && quorum.voters.len() < voters_wanted;
    let missing_copies = picture.copies_wanted.saturating_sub(copies);
    Group {
        shard,
        record,
        role,
        placed,
        quorum,
        state,
        current,
        witness,
        current_witness,
        lacks_witness,
        missing_copies,
        lacks_space,
        lacks_voters,
    }
}

fn holds_copy(picture: &Picture<'_>, shard: ShardId, node: NodeId) -> bool {
    picture
        .catalog
        .placement(shard)
        .is_some_and(|(_, shard)| shard.members().any(|placed| placed.node == node))
}

/// The losses that these groups survive as they are now, and still survive with their next voters.
pub(super) fn survival<'g, 'c: 'g>(
    picture: &Picture<'c>,
    groups: impl Iterator<Item = &'g Group<'c>>,
) -> Survival<'c> {
    let (catalog, mut chosen) = (picture.catalog, BTreeMap::new());
    let mut survival = Survival::new(catalog);
    // The catalog and the archives serve all databases, so they may depend on a place that was chosen for any of them.
    let shared =
        Places::from_iter(catalog.policies().all().flat_map(|(_, policy)| survival.chosen_by(&policy)));
    for group in groups {
        let chosen: &Places = match group.record.filter(|record| catalog.find(&record.namespace).is_some()) {
            Some(record) => chosen
                .entry(catalog.policies().of(&record.namespace))
                .or_insert_with_key(|policy| survival.chosen_by(policy)),
            None => &shared,
        };
        if picture.primary(group.shard).is_none() {
            let lack = if group.state == GroupState::NoQuorum { "majority" } else { "leader" };
            survival.doubt(&format!("{} has no {lack}", group.name()));
        }
        let acknowledges = |node| match picture.is_full(node) {
            true => picture.relies_on_full_disks,
            false if group.witness == Some(node) => {
                group.current_witness.is_some() && !picture.has_full_log(node)
            }
            false => group.current.contains(&node),
        };
        group
            .quorum
            .sets()
            .for_each(|voters| survival.add_placed(|| group.name(), voters, acknowledges, chosen));
        if let Some(voters) = group.next_voters(picture) {
            let name = || format!("{}, when its voters have changed", group.name());
            // A replica gets its vote only after it has caught up. On a dead or full node, a witness gets it at once, and so does a
            // copy of a group that lacks voters.
            let (witness, grows) =
                (next_witness(catalog, group.shard), voters.len() > group.quorum.voters.len());
            let is_absent = |node| {
                (grows || witness == Some(node))
                    && catalog.node(node).is_some_and(|node| node.dead || node.lacks_space)
            };
            let will_acknowledge =
                |node| acknowledges(node) || !group.quorum.voters.contains(&node) && !is_absent(node);
            survival.add_placed(name, &voters, will_acknowledge, chosen);
        }
    }
    let answering = || picture.nodes.iter().filter(|seen| seen.report.is_ok());
    let broken = indirect_links(picture);
    for ends @ [a, b] in &broken {
        let is_relay =
            |node: &NodeId| ends.iter().all(|end| end != node && !broken.contains(&link(*end, *node)));
        let task = format!("relay between {} and {}", picture.name(*a), picture.name(*b));
        survival.add_task(&task, answering().map(|seen| seen.record.id).filter(is_relay), ends);
    }
    if answering().any(|seen| seen.refusal().is_some()) {
        let serving = answering().filter(|seen| seen.refusal().is_none() && !seen.record.facts.witness);
        survival.add_task("serve clients", serving.map(|seen| seen.record.id), &[]);
    }
    survival
}

/// The pairs of answering nodes that have no connection of their own, with a relay or without.
fn indirect_links(picture: &Picture<'_>) -> BTreeSet<[NodeId; 2]> {
    let mut links = BTreeSet::new();
    for seen in &picture.nodes {
        let Ok(report) = &seen.report else { continue };
        let others =
            report.relayed.iter().flatten().map(|(to, _)| to).chain(report.unreachable.iter().flatten());
        links.extend(others.filter(|to| picture.report(**to).is_some()).map(|to| link(seen.record.id, *to)));
    }
    links
}

pub(super) fn link(a: NodeId, b: NodeId) -> [NodeId; 2] {
    [a.min(b), a.max(b)]
}

/// `survives`, `unavailable` and `counts` of `psdbHealth`.
pub(super) fn describe(picture: &Picture<'_>, is_removed: bool) -> Document {
    let groups = || picture.groups.values();
    let shards = || groups().filter(|group| matches!(group.role, GroupRole::Data | GroupRole::Background));
    let unavailable = groups().filter(|group| group.is_unavailable()).map(|group| {
        doc! { "shard": number(group.shard.get()), "hasMajority": group.state != GroupState::NoQuorum }
    });
    let counts = [
        ("unavailableShards", shards().filter(|group| group.is_unavailable()).count()),
        ("shardsWithoutSpace", shards().filter(|group| group.lacks_space).count()),
        ("missingCopies", shards().map(|group| group.missing_copies).sum()),
        ("missingWitnesses", shards().filter(|group| group.lacks_witness).count()),
        ("fullWitnessLogs", picture.nodes.iter().filter(|seen| picture.has_full_log(seen.record.id)).count()),
        ("groupsLackingVoters", groups().filter(|group| group.lacks_voters).count()),
        ("silentNodes", picture.nodes.iter().filter(|seen| seen.report.is_err()).count()),
        ("fullNodes", picture.nodes.iter().filter(|seen| picture.is_full(seen.record.id)).count()),
        ("brokenLinks", indirect_links(picture).len()),
    ];
    let mut survives = if is_removed { Survival::new(picture.catalog) } else { survival(picture, groups()) };
    if is_removed {
        survives.doubt("a removed node cannot tell, so ask another node");
    } else if picture.is_outdated {
        survives.doubt("this node's copy of the catalog is behind, so ask another node");
    }
    doc! {
        "survives": survives.describe(),
        "unavailable": Vec::from_iter(unavailable),
        "counts": Document::from_iter(counts.map(|(name, count)| (name.to_owned(), number(count as u64).into()))),
    }
}
