//! Chooses the nodes that vote in the catalog, which has a replica on every node.
//!
//! Always holds: the voters are spread over regions and zones as evenly as possible, and voters that are so spread stay. Of two
//! sites, the one at which all data is at home has the majority.

use std::collections::{BTreeMap, BTreeSet};

use base::NodeId;

use crate::locality::{Domain, Locality};
use crate::policy::Policy;
use crate::survival::Survival;
use crate::{Catalog, NodeRecord, NodeState};

/// The number of voters, unless the replication factor is higher: each change waits for a majority of them.
const FEW: usize = 3;
/// The same from so many nodes with data on. Two of them can then be lost.
const MANY: usize = 5;

/// The most voters that the catalog may have. It survives the loss of as many nodes as a shard does, and needs no vote of a node that
/// is being drained. It does without two more voters if they would give one zone or region a majority.
pub fn count(catalog: &Catalog) -> usize {
    let staying = catalog.nodes().filter(|node| node.is_member() && node.state == NodeState::InUse);
    let staying = Vec::from_iter(staying.map(AsRef::as_ref));
    let least = staying.len().clamp(1, FEW.max(catalog.cluster().replication_factor as usize));
    let storing = staying.iter().filter(|node| node.facts.storage).count();
    if least >= MANY || storing < MANY {
        return least;
    }
    if home_site(catalog)
        .is_some_and(|site| staying.iter().filter(|node| site.contains(&node.id)).count() == FEW / 2 + 1)
    {
        return least;
    }
    let survived = |count| {
        let mut survival = Survival::new(catalog);
        survival.add(String::new, &spread(catalog, staying.clone(), count, &[], None), |_| true);
        [Domain::Region, Domain::Zone].map(|domain| survival.survives(domain))
    };
    if survived(MANY) >= survived(FEW) { MANY } else { least }
}

/// The nodes that must not vote if others can, while these are the `voters`: draining and dead ones, and those that would crowd a zone.
pub fn unfit(catalog: &Catalog, voters: &[NodeId]) -> BTreeSet<NodeId> {
    let able = Vec::from_iter(catalog.nodes().filter(|node| node.may_vote()).map(AsRef::as_ref));
    let home = home_site(catalog);
    let chosen = spread(catalog, able.clone(), (count(catalog) - 1) | 1, voters, home.as_ref());
    let localities = Locality::of_all(catalog);
    // A witness would take the vote from its stand-in again, so it has one only while a voter is lost.
    let is_voter_lost = voters.iter().any(|voter| able.iter().all(|node| node.id != *voter));
    let may_have_stand_in =
        |new: &&NodeId| is_voter_lost || catalog.node(**new).is_some_and(|node| !node.facts.witness);
    // A node may stand in for a chosen one if it fits as well, because that one may be down.
    let fits = |node: &NodeRecord| {
        let replaces = |new: &NodeId| {
            let others = || {
                chosen.iter().filter(|other| *other != new).filter_map(|other| localities.get(other).copied())
            };
            let rank = |node: &NodeId| localities.get(node).map(|own| own.crowding(others()));
            let is_at_same_site =
                home.as_ref().is_none_or(|site| site.contains(&node.id) == site.contains(new));
            rank(&node.id) <= rank(new) && is_at_same_site && node.facts.storage && !voters.contains(&node.id)
        };
        let mut new = chosen.iter().filter(|node| !voters.contains(node));
        let only_new = new.next().filter(|_| new.next().is_none());
        chosen.contains(&node.id) || only_new.filter(may_have_stand_in).is_some_and(replaces)
    };
    let is_fit = |node: &NodeRecord| node.may_vote() && fits(node);
    catalog.nodes().filter(|node| !is_fit(node)).map(|node| node.id).collect()
}

/// The nodes of the site at which all data is at home, if the cluster has two sites.
fn home_site(catalog: &Catalog) -> Option<BTreeSet<NodeId>> {
    let staying = catalog.nodes().filter(|node| node.is_member() && node.state == NodeState::InUse);
    let staying = Vec::from_iter(staying.map(AsRef::as_ref));
    let mut policies = BTreeSet::from_iter(catalog.policies().all().map(|(_, policy)| policy));
    // Most clusters end here, without a look at their collections.
    policies.iter().find_map(|policy| policy.home_of_two_sites(catalog, &staying))?;
    let databases = BTreeSet::from_iter(catalog.active().map(|record| record.namespace.database.as_str()));
    if !databases.is_empty() {
        policies =
            databases.into_iter().map(|database| catalog.policies().of_database(Some(database))).collect();
    }
    let mut sites =
        BTreeSet::from_iter(policies.iter().map(|policy| policy.home_of_two_sites(catalog, &staying)));
    sites.pop_first().filter(|_| sites.is_empty())?
}

/// Takes one node after the other from where the fewest were taken, but first a majority from `home`.
/// Among equals it prefers nodes with data, then witnesses, and then `voters`. A second witness comes last, so that the
/// other voters are a majority and wait for no witness. But while shards have witnesses, a witness is preferred for the last vote:
/// it is at a third place, even if no label says so.
fn spread(
    catalog: &Catalog,
    mut nodes: Vec<&NodeRecord>,
    count: usize,
    voters: &[NodeId],
    home: Option<&BTreeSet<NodeId>>,
) -> Vec<NodeId> {
    let (localities, mut chosen): (BTreeMap<_, _>, Vec<NodeId>) = (Locality::of_all(catalog), Vec::new());
    let wants_witness = count >= FEW && catalog.policies().wants_witness(&Policy::default());
    while chosen.len() < count {
        let is_for_witness = wants_witness && chosen.len() + 1 == count;
        let has_witness = chosen.iter().filter_map(|node| catalog.node(*node)).any(|node| node.facts.witness);
        let rank = |node: &NodeRecord| {
            let others = chosen.iter().filter_map(|other| localities.get(other).copied());
            let crowding = localities.get(&node.id).map(|own| own.crowding(others));
            let is_away = home.is_some_and(|site| 2 * chosen.len() < count && !site.contains(&node.id));
            let role = (is_for_witness && !node.facts.witness, !node.facts.storage, !node.facts.witness);
            (
                has_witness && node.facts.witness,
                is_away,
                crowding,
                role,
                !voters.contains(&node.id),
                node.is_silent,
                node.id,
            )
        };
        let Some((at, _)) = nodes.iter().enumerate().min_by_key(|(_, node)| rank(node)) else { break };
        chosen.push(nodes.swap_remove(at).id);
    }
    chosen
}
