//! Scenarios of zones, regions and placement policies (`docs/decisions/090-placement-policies.md`). Invariant: service returns after
//! the loss of any one zone, and no policy costs a guarantee.

use std::collections::BTreeSet;
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::{Code, NodeId};
use bson::doc;
use catalog::locality::Domain;
use catalog::policy::Policy;
use catalog::{Command, NodeFacts};
use router::read_time::ReadAt;
use router::{ClusterBackend, OperationContext, PlacementRequest};
use tokio::time::Instant;

use super::Outcome;
use super::fixture::{ANCHOR, Fixture, OTHER_ROUTER, PARTICIPANT, ROUTER, expect, increment, insertion};
use crate::cluster::check;
use crate::cluster::client::namespace;
use crate::faults::isolation;
use crate::groups::{self, Member};
use crate::rpc::CallFailure;
use crate::world::{World, sleep_ms};

/// One way between two regions.
const DISTANCE_MS: u64 = 60;

/// Adds nodes with data, and gives each node the label of its place. Returns the nodes of each place.
pub(super) async fn label(
    fixture: &Fixture,
    domain: Domain,
    places: &[&[u32]; 3],
) -> Outcome<[BTreeSet<NodeId>; 3]> {
    fixture.upgrade().await?;
    for machine in OTHER_ROUTER.get() + 1..=places.concat().into_iter().max().unwrap_or_default() {
        fixture.join(machine, true).await?;
    }
    for (name, nodes) in ["a", "b", "c"].into_iter().zip(places) {
        for node in nodes.iter().copied().map(NodeId) {
            let known =
                check::catalog(&fixture.world).and_then(|catalog| Some(catalog.node(node)?.facts.clone()));
            let labels = [(domain.name().to_owned(), name.to_owned())].into();
            let facts = NodeFacts { labels, ..known.ok_or("the catalog has no leader")? };
            fixture.call(node, |router| async move { router.renew_node(facts).await }).await?;
        }
    }
    Ok(places.map(|nodes| nodes.iter().copied().map(NodeId).collect()))
}

/// The directions between these nodes and all others.
fn border(world: &World, nodes: &BTreeSet<NodeId>) -> BTreeSet<(NodeId, NodeId)> {
    let ways = nodes.iter().flat_map(|node| isolation(world, *node));
    ways.filter(|(from, to)| nodes.contains(from) != nodes.contains(to)).collect()
}

/// Sets the policy of the scenarios' database, and waits until its shards have followed.
pub(super) async fn place(fixture: &Fixture, policy: Policy) -> Outcome {
    let mut policy = Some(policy);
    loop {
        let request = PlacementRequest {
            database: Some(namespace(ANCHOR).database),
            policy: policy.take(),
            is_dry_run: false,
        };
        let reply = fixture.call(ROUTER, |router| async move { router.placement(request).await }).await?;
        if reply.get_i64("pending").is_ok_and(|pending| pending == 0) {
            return fixture.await_replicas().await;
        }
        sleep_ms(1_000).await;
    }
}

/// The first three nodes are in one zone, and have all votes and replicas.
pub(super) async fn any_zone_is_lost(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    let zones = label(fixture, Domain::Zone, &[&[1, 2, 3], &[4, 6, 7], &[5, 8]]).await?;
    place(fixture, Policy { survive: Some(Domain::Zone), ..Policy::default() }).await?;
    for (round, lost) in (1..).zip(&zones) {
        let cut = border(world, lost);
        world.network.block(&cut);
        let node = if lost.contains(&ROUTER) { OTHER_ROUTER } else { ROUTER };
        let work = async {
            for collection in [PARTICIPANT, ANCHOR] {
                fixture.write_with(node, OperationContext::default(), collection, increment()).await?;
            }
            fixture
                .write_with(
                    node,
                    OperationContext::default(),
                    &format!("new{round}"),
                    insertion(&doc! { "_id": 0 }),
                )
                .await?;
            fixture.read(node, ReadAt::Snapshot(None), ANCHOR).await
        };
        let read = tokio::time::timeout(Duration::from_secs(10), work).await;
        expect(
            "the snapshot",
            read.map_err(|_| format!("service does not return without {lost:?}"))??,
            vec![round],
        )?;
        world.network.unblock(&cut);
        fixture.await_replicas().await?;
    }
    Ok(())
}

/// Its shards move into its region, and so do the targets of a split, and the log of the source.
pub(super) async fn a_confined_database_leaves_nothing_elsewhere(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    let [_, home, _] = label(fixture, Domain::Region, &[&[1, 2, 5], &[4, 6, 7, 8], &[3]]).await?;
    place(fixture, Policy { only: Some("b".to_owned()), ..Policy::default() }).await?;
    let (is_logged, source) = (
        || check::catalog(world).is_some_and(|catalog| catalog.active().all(|record| record.log.is_complete)),
        fixture.shard(PARTICIPANT)?,
    );
    check::await_none(30, || (!is_logged()).then(|| "the change log does not begin".to_owned())).await?;
    fixture.write(PARTICIPANT, increment()).await?;
    fixture.split(PARTICIPANT).await?;
    let has_ended = || check::catalog(world).is_some_and(|catalog| catalog.placement(source).is_none());
    check::await_none(60, || (!has_ended()).then(|| "the source stays".to_owned())).await?;
    let archives = check::catalog(world).ok_or("the catalog has no leader")?.archives().count();
    let processes = world.processes().into_iter();
    let elsewhere =
        processes.filter(|(node, process)| !home.contains(node) && !process.host.shards().is_empty());
    expect(
        "the archives, and other nodes with data",
        (archives, Vec::from_iter(elsewhere.map(|(node, _)| node))),
        (1, Vec::new()),
    )?;
    fixture.expect(PARTICIPANT, &[1]).await
}

/// The catalog is closed ahead. Then the home region is cut off, while the others create a collection of another policy.
pub(super) async fn work_at_home_needs_no_other_region_and_misses_no_definition(
    fixture: &Fixture,
) -> Outcome {
    let world = &fixture.world;
    let regions = label(fixture, Domain::Region, &[&[1, 2, 5], &[4, 6, 7, 8], &[3, 9]]).await?;
    place(fixture, Policy { only: Some("b".to_owned()), ..Policy::default() }).await?;
    let Some(Member::Catalog(catalog)) = groups::leader(world, CATALOG_SHARD) else {
        return Err("the catalog has no leader".to_owned());
    };
    let abroad = Policy { only: Some("a".to_owned()), ..Policy::default() }
        .change(Some("abroad"))
        .map_err(CallFailure::Refused)?;
    catalog.write(Command::ChangeSettings { changes: vec![abroad] }).await.map_err(CallFailure::Refused)?;
    let membership = catalog.membership();
    let away = membership
        .voters
        .iter()
        .find(|voter| membership.nodes.get(voter).is_some_and(|node| regions[0].contains(node)));
    catalog.transfer_to(*away.ok_or("a region has no voter")?).await;
    sleep_ms(1_000).await;
    world.network.set_distance(&border(world, &regions[1]), DISTANCE_MS);
    let mut fastest = Duration::MAX;
    for number in 1..=8 {
        sleep_ms(500).await;
        let began = Instant::now();
        fixture.begin(number).await?;
        fastest = fastest.min(began.elapsed());
    }
    expect(
        "whether a transaction has left the region",
        fastest.as_millis() >= u128::from(2 * DISTANCE_MS),
        false,
    )?;
    let (cut, new) =
        (border(world, &regions[1]), base::Namespace::new("abroad", "new").map_err(CallFailure::Refused)?);
    let process = |node| world.node(node).process().ok_or("a node is down");
    let home = process(ROUTER)?.router().ok_or("a node has no router")?;
    world.network.block(&cut);
    let write = router::command::WriteCommand::new(new.clone(), vec![insertion(&doc! { "_id": 0, "n": 1 })]);
    let create = fixture
        .command(|router, cx| async move { router::WriteBackend::write(router.as_ref(), &cx, write).await });
    let is_written = tokio::time::timeout(Duration::from_millis(400), create).await.is_ok();
    expect(
        "whether the catalog has changed while it was closed",
        is_written && home.has_closed_catalog_ahead(process(OTHER_ROUTER)?.host.clock().now()),
        false,
    )?;
    let read = async {
        let cx = fixture.begin(9).await?.context();
        let find = router::command::FindCommand::new(new, Default::default());
        Outcome::Ok(
            fixture
                .call(
                    ROUTER,
                    |router| async move { router::ReadBackend::find(router.as_ref(), &cx, find).await },
                )
                .await,
        )
    };
    let heal = async {
        sleep_ms(300).await;
        world.network.unblock(&cut);
    };
    match tokio::join!(read, heal).0? {
        Err(CallFailure::Refused(error)) if error.code == Code::SNAPSHOT_UNAVAILABLE => Ok(()),
        read => {
            expect("whether an acknowledged write is missing", is_written && read?.batch.is_empty(), false)
        }
    }
}
