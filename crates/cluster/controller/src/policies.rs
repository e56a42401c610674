//! Shows, previews and changes the placement policy of a database or of the cluster (`catalog::policy`).
//!
//! A change is one entry of the catalog, which the balancer then follows. Always holds: a policy is accepted only if the nodes can meet it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, Error, NodeId, Result};
use bson::{Document, doc};
use catalog::balance::Preview;
use catalog::locality::{Domain, Locality};
use catalog::placement::{voters_among, voters_of_new_shard};
use catalog::policy::{EVEN_REPLICAS, Policy};
use catalog::survival::Survival;
use catalog::{Catalog, CollectionRecord, Command, NodeRecord};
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
    let (database, mut catalog) = (request.database.as_deref(), cluster.catalog.now().await?);
    let former = catalog.policies().of_database(database);
    if let Some(policy) = &request.policy {
        let policy = with_region(&catalog, policy, &former)?;
        check(&catalog, &policy)?;
        let changes = vec![catalog.policies().pinned(&policy, None).change(database)?];
        let (batch, _) = catalog.evaluate(&Command::ChangeSettings { changes: changes.clone() })?;
        catalog = catalog.after(&batch)?.into();
        if !request.is_dry_run {
            cluster.catalog.change_settings(changes).await?;
            catalog = release_drops(cluster, database).await?;
        }
    }
    let (loads, policy) = (survey_loads(cluster, &catalog).await, catalog.policies().of_database(database));
    let selects = |record: &CollectionRecord| {
        !record.is_archive() && catalog.confinement().has_values_of(record, database)
    };
    // The preview has the shards in use. Ended shards and archives are not in place either while they are abroad.
    let mut remains = catalog.confinement().abroad(database);
    remains.retain(|abroad| abroad.record.is_archive() || catalog.kept(abroad.shard.shard).is_none());
    let released = remains.iter().filter(|abroad| abroad.record.keeps(abroad.shard.shard));
    let released = BTreeSet::from_iter(released.map(|abroad| abroad.record.namespace.full_name()));
    let preview = Preview::of(&catalog, &balancer.observe(&catalog, &loads), selects);
    let new = [("a new shard".to_owned(), voters_of_new_shard(&catalog, &policy))];
    let (groups, mut survival) =
        (Vec::from_iter(preview.shards.iter().cloned().chain(new)), Survival::new(&catalog));
    let can_vote = |node| loads.get(&node).is_some_and(|load| load.has_room);
    groups
        .iter()
        .for_each(|(name, nodes)| survival.add(|| name.clone(), &voters_of(&catalog, nodes), can_vote));
    let write = groups.iter().map(|(_, nodes)| write_round_trip(&loads, nodes)).collect::<Option<Vec<_>>>();
    let copies = |policy: &Policy| number(catalog.policies().replicas_under(policy) as u64);
    let mut reply = doc! {
        "placement": policy.describe(),
        "inherited": database.is_some() && catalog.policies().own(database).is_none(),
        "survives": survival.describe(),
        "writeRoundTripMs": write.and_then(|times| Some(number(times.iter().max()?.as_millis() as u64))),
        "writesCrossRegions": groups.iter().any(|(_, nodes)| crosses_regions(&catalog, nodes)),
        "shards": number((preview.shards.len() + remains.len()) as u64),
        "pending": number((preview.pending + remains.len()) as u64),
        "replicasToMove": number(preview.replicas as u64),
        "bytesToMove": number(preview.bytes),
        "primariesToMove": number(preview.primaries as u64),
        "region": &policy.region,
        "copies": copies(&policy),
        "replicationFactor": i64::from(catalog.cluster().replication_factor),
        "exists": database.is_none_or(|name| catalog.active().any(|record| record.namespace.database == name)),
        "leavesArea": former.only.as_ref().filter(|_| former.is_left_by(&policy, &catalog)),
        "dropsToRelease": Vec::from_iter(released),
    };
    if catalog.policies().wants_witness(&policy) {
        reply.insert("witness", true);
    } else if catalog.policies().wants_witness(&former) {
        reply.insert("losesWitness", true);
    }
    let outside = catalog.nodes().filter(|node| !policy.allows(&node.facts));
    let erasing = outside.filter(|node| loads.get(&node.id).is_some_and(|load| load.is_erasing));
    let erasing = Vec::from_iter(erasing.map(|node| node.facts.name.clone()));
    if !erasing.is_empty() {
        reply.insert("erasing", erasing);
    }
    if database.is_none() {
        let own = catalog.policies().all().filter_map(|(name, policy)| {
            Some(doc! { "database": name?, "placement": policy.describe(), "copies": copies(&policy), "region": policy.region })
        });
        reply.insert("databases", Vec::from_iter(own));
    }
    Ok(reply)
}

/// Gives up the kept drops outside of the area, until the cluster can move them. Only this command does, after its preview: a wrong label must not end an undo.
/// Returns the catalog that still has them, so that the reply names them.
async fn release_drops(cluster: &Cluster, database: Option<&str>) -> Result<Arc<Catalog>> {
    let catalog = cluster.catalog.now().await?;
    let kept = catalog.confinement().abroad(database).into_iter().filter(|abroad| {
        abroad.record.keeps(abroad.shard.shard) && catalog.kept(abroad.shard.shard).is_none()
    });
    let kept = BTreeSet::from_iter(
        kept.filter_map(|abroad| Some((abroad.record.id, abroad.record.kept_drop.as_ref()?.time))),
    );
    for (collection, dropped) in kept {
        cluster.catalog.change(Command::ReleaseCollection { collection, dropped }).await?;
    }
    Ok(catalog)
}

/// Of an even number of replicas, the one in the most crowded place has no vote.
fn voters_of(catalog: &Catalog, nodes: &[NodeId]) -> Vec<NodeId> {
    let localities = Locality::of_all(catalog);
    let all = || nodes.iter().filter_map(|node| localities.get(node).copied());
    let mut voters = nodes.to_vec();
    voters.sort_by_key(|node| localities.get(node).map(|own| own.crowding(all())));
    voters.truncate(voters_among(nodes.len()));
    voters
}

/// Takes the region out of areas that are written `REGION/ZONE`. An area that the `former` policy has, too, keeps its meaning.
fn with_region(catalog: &Catalog, given: &Policy, former: &Policy) -> Result<Policy> {
    let mut policy = given.clone();
    for area in policy.home.iter_mut().chain(&mut policy.only) {
        let is_label = catalog.nodes().any(|node| node.facts.is_in(area));
        let Some((region, zone)) = area.split_once('/').filter(|_| !is_label) else {
            continue;
        };
        if policy.region.get_or_insert_with(|| region.to_owned()) != region {
            return Err(refused("home and only must be in the same region".to_owned()));
        }
        *area = zone.to_owned();
    }
    let is_same_area =
        policy.only.as_ref().or(policy.home.as_ref()) == former.only.as_ref().or(former.home.as_ref());
    if policy.region.is_none()
        && is_same_area
        && catalog.nodes().any(|node| node.is_in_use() && former.is_home(&node.facts))
    {
        policy.region.clone_from(&former.region);
    }
    Ok(policy)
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
        check_area(&nodes, policy, area)?;
    }
    let (allowed, wanted) =
        (nodes.iter().filter(|node| policy.allows(&node.facts)).count(), catalog.replicas_wanted());
    match (&policy.home, &policy.only) {
        _ if wanted.is_multiple_of(2)
            && !catalog.policies().wants_witness(policy)
            && policy.needs_all_votes() =>
        {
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
    survival.add(|| "a shard".to_owned(), &voters_of_new_shard(catalog, policy), |_| true);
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
fn check_area(nodes: &[&NodeRecord], policy: &Policy, area: &str) -> Result<()> {
    let there = nodes.iter().filter(|node| policy.covers(area, &node.facts));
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
            let area = policy.region.as_ref().map_or(area.to_owned(), |region| format!("{region}/{area}"));
            Err(refused(format!("no node with data is in a region or zone called {area:?}: {known}")))
        }
        _ => Err(refused(format!("several regions have a zone called {area:?}: write it as REGION/{area}"))),
    }
}

fn refused(message: String) -> Error {
    Error::new(Code::ILLEGAL_OPERATION, message)
}
