//! Shows, previews and changes the placement policy of a database or of the cluster (`catalog::policy`).
//!
//! A change is one entry of the catalog, which the balancer then follows. Always holds: a policy is accepted only if the nodes can meet it.

use std::collections::BTreeSet;
use std::time::Duration;

use base::versions::Feature;
use base::{Code, Error, NodeId, Result};
use bson::{Document, doc};
use catalog::balance::Preview;
use catalog::locality::Domain;
use catalog::placement::for_new_shards;
use catalog::policy::{EVEN_REPLICAS, Policy};
use catalog::survival::Survival;
use catalog::{Catalog, CollectionRecord, NodeRecord};
use cluster::Cluster;

use crate::balancing::Balancer;
use crate::loads::{Loads, survey_loads};
use crate::number::number;

/// What a client asks about a placement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlacementRequest {
    /// `None` for the cluster.
    pub database: Option<String>,
    /// The new policy. An empty one removes the setting, and `None` only asks.
    pub policy: Option<Policy>,
    /// Whether to tell only what would happen.
    pub is_dry_run: bool,
}

/// The reply to `psdbPlacement`. Fails with `IllegalOperation` (20) for a policy that the nodes cannot meet, and during an upgrade.
pub async fn placement(
    cluster: &Cluster,
    balancer: &Balancer,
    request: PlacementRequest,
) -> Result<Document> {
    let (database, mut catalog) = (request.database.as_deref(), cluster.catalog_now().await?);
    if let Some(policy) = &request.policy {
        if !catalog.has(Feature::Regions) {
            return Err(refused(
                "a placement can be set once all nodes are upgraded to this release".to_owned(),
            ));
        }
        let change = policy.change(database)?;
        check(&catalog, policy)?;
        catalog = catalog.with_setting(&change)?.into();
        if !request.is_dry_run {
            cluster.change_settings(vec![change]).await?;
        }
    }
    let (loads, policy) = (survey_loads(cluster, &catalog).await, catalog.policy(database));
    let selects = |record: &CollectionRecord| match database {
        Some(database) => record.namespace.database == database,
        None => catalog.own_policy(Some(&record.namespace.database)).is_none() && !record.is_archive(),
    };
    let preview = Preview::of(&catalog, &balancer.observe(&catalog, &loads), selects);
    let new = for_new_shards(&catalog, &policy, 1).into_iter().map(|nodes| ("a new shard".to_owned(), nodes));
    let (groups, mut survival) =
        (Vec::from_iter(preview.shards.iter().cloned().chain(new)), Survival::new(&catalog));
    groups.iter().for_each(|(name, nodes)| survival.add(|| name.clone(), nodes, |_| true));
    let write = groups.iter().map(|(_, nodes)| write_round_trip(&loads, nodes)).collect::<Option<Vec<_>>>();
    let mut reply = doc! {
        "placement": policy.describe(),
        "inherited": database.is_some() && catalog.own_policy(database).is_none(),
        "survives": survival.describe(),
        "writeRoundTripMs": write.and_then(|times| Some(number(times.iter().max()?.as_millis() as u64))),
        "writesCrossRegions": groups.iter().any(|(_, nodes)| crosses_regions(&catalog, nodes)),
        "shards": number(preview.shards.len() as u64),
        "pending": number(preview.pending as u64),
        "replicasToMove": number(preview.replicas as u64),
        "bytesToMove": number(preview.bytes),
        "primariesToMove": number(preview.primaries as u64),
    };
    if database.is_none() {
        let own = catalog
            .policies()
            .filter_map(|(name, policy)| Some(doc! { "database": name?, "placement": policy.describe() }));
        reply.insert("databases", Vec::from_iter(own));
    }
    Ok(reply)
}

/// How long a write waits for a majority of these nodes, of which the first has the primary. `None` if that was not measured.
fn write_round_trip(loads: &Loads, nodes: &[NodeId]) -> Option<Duration> {
    let (primary, others) = nodes.split_first()?;
    let measured = &loads.get(primary)?.vitals.as_ref()?.round_trips;
    let mut times =
        Vec::from_iter(others.iter().filter_map(|node| measured.get(node).copied()).chain([Duration::ZERO]));
    times.sort_unstable();
    times.get(nodes.len() / 2).copied()
}

fn crosses_regions(catalog: &Catalog, nodes: &[NodeId]) -> bool {
    let region = |node: &NodeId| catalog.node(*node)?.facts.label(Domain::Region);
    nodes.first().is_some_and(|primary| {
        2 * nodes.iter().filter(|node| region(node) == region(primary)).count() <= nodes.len()
    })
}

fn check(catalog: &Catalog, policy: &Policy) -> Result<()> {
    let nodes = Vec::from_iter(catalog.nodes().filter(|node| node.takes_replicas()).map(AsRef::as_ref));
    for area in policy.home.iter().chain(&policy.only) {
        check_area(&nodes, area)?;
    }
    let (allowed, wanted) =
        (nodes.iter().filter(|node| policy.allows(&node.facts)).count(), catalog.replicas_wanted());
    match (&policy.home, &policy.only) {
        _ if wanted.is_multiple_of(2) && policy.needs_all_votes() => {
            return Err(refused(EVEN_REPLICAS.to_owned()));
        }
        (_, Some(only)) if allowed < wanted => {
            return Err(refused(format!(
                "each shard has {wanted} replicas, but {only} has nodes for only {allowed}: add nodes there"
            )));
        }
        (Some(home), Some(only)) if !nodes.iter().any(|node| policy.is_home(&node.facts)) => {
            return Err(refused(format!("the home {home} has no node in {only}")));
        }
        _ => {}
    }
    let (Some(domain), mut survival) = (policy.survive, Survival::new(catalog)) else { return Ok(()) };
    for_new_shards(catalog, policy, 1)
        .iter()
        .for_each(|nodes| survival.add(|| "a shard".to_owned(), nodes, |_| true));
    if survival.survives(domain) {
        return Ok(());
    }
    let (name, why) = (
        domain.name(),
        survival.weakness(domain).unwrap_or_else(|| "a shard has too few replicas".to_owned()),
    );
    Err(refused(format!(
        "the loss of a {name} would not be survived, because {why}: it takes replicas in three {name}s"
    )))
}

/// An area must have a node, and its name must mean one place.
fn check_area(nodes: &[&NodeRecord], area: &str) -> Result<()> {
    let there = nodes.iter().filter(|node| node.facts.is_in(area));
    match BTreeSet::from_iter(there.map(|node| node.facts.label(Domain::Region))).len() {
        1 => Ok(()),
        0 => {
            let labels = [Domain::Region, Domain::Zone]
                .into_iter()
                .flat_map(|domain| nodes.iter().filter_map(move |node| node.facts.label(domain)));
            let known = Vec::from_iter(BTreeSet::from_iter(labels)).join(", ");
            let known = if known.is_empty() {
                "start nodes with --region and --zone".to_owned()
            } else {
                format!("there are {known}")
            };
            Err(refused(format!("no node with data is in a region or zone called {area:?}: {known}")))
        }
        _ => Err(refused(format!(
            "several regions have a zone called {area:?}: name a region, or give the zones names of their own"
        ))),
    }
}

fn refused(message: String) -> Error {
    Error::new(Code::ILLEGAL_OPERATION, message)
}
