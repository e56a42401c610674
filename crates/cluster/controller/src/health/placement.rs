//! Watches the placement policies: nodes, labels and the replication factor can change after a policy was accepted.
//!
//! Always holds: a policy that is not met is a problem, and its advice says whether waiting is enough.

use std::collections::{BTreeMap, BTreeSet};

use catalog::confinement::Abroad;
use catalog::locality::Domain;
use catalog::placement::voters_of_new_shard;
use catalog::policy::Policy;
use catalog::survival::Survival;
use catalog::{Catalog, CollectionState};

use super::availability::{self, Group, GroupRole};
use super::verdict::Problem;
use super::{Picture, Sightings};

/// Values of a confined database on a node outside of its area.
pub(super) fn abroad(picture: &Picture<'_>, sightings: &mut Sightings) -> Option<Problem> {
    let catalog = picture.catalog;
    let mut all = Vec::new();
    for (database, area) in
        catalog.policies().all().filter_map(|(database, policy)| Some((database, policy.only?)))
    {
        all.extend(
            catalog.confinement().abroad(database).into_iter().map(|abroad| (database, area.clone(), abroad)),
        );
    }
    let others = match BTreeSet::from_iter(all.iter().map(|(_, _, abroad)| abroad.record.id)).len() {
        0 | 1 => String::new(),
        count => format!("; {count} collections in all have a replica outside of their area"),
    };
    // A collection in use comes first, because its new writes go abroad too.
    let (database, area, Abroad { record, shard, node }) = all.into_iter().min_by_key(|(_, _, abroad)| {
        abroad.record.is_archive() || abroad.record.state != CollectionState::Active
    })?;
    let holder = match record.state {
        _ if record.is_archive() => format!("The archived change log of {}", owner(database)),
        CollectionState::Dropping => format!("The dropped collection {}", record.namespace),
        CollectionState::Active => record.namespace.to_string(),
    };
    let remedy = match catalog.kept(shard.shard).filter(|_| !record.is_archive()) {
        Some(_) if record.reshard.is_some() && record.kept_drop.is_none() => format!("The balancer moves it after the reshard of {}. Resume that if it is paused, or abort it.", record.namespace),
        Some(_) => format!("The balancer moves it as soon as a node in {area} can take it."),
        None if record.keeps(shard.shard) => "It is kept for an undo, and moves once the cluster version has risen.".to_owned(),
        None => "That replica is removed once its events are copied to other archives, which need a majority, disk space, and nodes in their areas.".to_owned(),
    };
    Some(Problem {
        is_critical: false,
        what: format!("{holder} must stay in {area}, but has a replica on {}{others}", node.facts.name),
        duration: sightings.see("outside", 0).0,
        advice: format!(
            "{remedy} If this lasts, check the labels and the disks of the nodes, or add a node in {area}."
        ),
        command: Some(command(database)),
    })
}

/// A home without a node, or a loss that a policy promises to survive and does not.
pub(super) fn unmet(picture: &Picture<'_>, sightings: &mut Sightings) -> Option<Problem> {
    let catalog = picture.catalog;
    catalog.policies().all().find(|(_, policy)| policy.needs_all_votes())?;
    let mut groups: BTreeMap<Option<&str>, Vec<&Group<'_>>> = BTreeMap::new();
    for group in picture.groups.values().filter(|group| group.role == GroupRole::Data) {
        let database = group.record.map(|record| record.namespace.database.as_str());
        groups
            .entry(database.filter(|_| catalog.policies().own(database).is_some()))
            .or_default()
            .push(group);
    }
    let (database, (what, advice)) = catalog.policies().all().find_map(|(database, policy)| {
        let own = groups.get(&database).map_or(&[][..], Vec::as_slice);
        Some((database, lost_home(catalog, &policy).or_else(|| fatal_loss(picture, &policy, own))?))
    })?;
    Some(Problem {
        is_critical: false,
        what: format!("The placement of {} {what}", owner(database)),
        duration: sightings.see("unmet placement", 0).0,
        advice,
        command: Some(command(database)),
    })
}

fn lost_home(catalog: &Catalog, policy: &Policy) -> Option<(String, String)> {
    let home = policy.home.as_ref()?;
    catalog.nodes().all(|node| !node.is_in_use() || !policy.is_home(&node.facts)).then(|| {
        (
            format!("has its home in {home}, where no node is in use"),
            format!("Add a node in {home}, or change the placement."),
        )
    })
}

fn fatal_loss<'c>(picture: &Picture<'c>, policy: &Policy, groups: &[&Group<'c>]) -> Option<(String, String)> {
    let (catalog, domain) = (picture.catalog, policy.survive?);
    let (now, mut best) = (availability::survival(picture, groups.iter().copied()), Survival::new(catalog));
    let is_alive = |node| catalog.node(node).is_some_and(|node| !node.dead);
    best.add(|| "a new shard".to_owned(), &voters_of_new_shard(catalog, policy), is_alive);
    let (name, why) = (domain.name(), flaw(&now, domain).or_else(|| flaw(&best, domain))?);
    let advice = match best.survives(domain) {
        true => "The nodes can meet the placement once all of them are healthy, and the balancer has moved the replicas.".to_owned(),
        false => format!("That takes at least three replicas, on live nodes in three {name}s. Start or add a node, raise the replication factor, or change the placement."),
    };
    Some((format!("asks to survive the loss of a {name}, which it would not: {why}"), advice))
}

fn flaw(survival: &Survival<'_>, domain: Domain) -> Option<String> {
    (!survival.survives(domain))
        .then(|| survival.weakness(domain).unwrap_or_else(|| "a shard has no voter to spare".to_owned()))
}

fn owner(database: Option<&str>) -> &str {
    database.unwrap_or("the cluster")
}

/// Names only a database that needs no quotes in a shell.
fn command(database: Option<&str>) -> String {
    let is_plain = |name: &&str| name.chars().all(|letter| letter.is_alphanumeric() || letter == '_');
    database
        .filter(is_plain)
        .map_or_else(|| "psdb placement".to_owned(), |name| format!("psdb placement {name}"))
}
