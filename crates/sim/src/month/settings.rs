//! The steps of a month that change settings: placements, the replication factor and the balancer.
//!
//! Invariant: after each step, the operator's record of the settings is that of the cluster.

use catalog::locality::Domain;
use catalog::policy::Policy;
use catalog::settings::{HISTORY_DROP_MIN_SECONDS, HISTORY_ENABLED};
use catalog::{BalancerSettings, SettingChange};
use router::{ClusterBackend, PlacementRequest};

use super::clients::DATABASES;
use super::confinement;
use super::faults::DEAD_AFTER_S;
use super::layout::Area;
use super::operator::{NotDone, Operator, Step};
use crate::cluster::check::catalog;

/// Keeps the history and every dropped collection, and lets nodes count as dead soon.
pub(super) async fn turn_everything_on(operator: &mut Operator<'_>) -> Step {
    let command = operator.command("turn everything on", |router| async move {
        let settings =
            BalancerSettings { node_dead_after_s: DEAD_AFTER_S, ..router.balancer_settings().await? };
        router.change_balancer_settings(settings).await?;
        let age = SettingChange::set(HISTORY_DROP_MIN_SECONDS.name, 0)?;
        router.change_settings(vec![SettingChange::set(HISTORY_ENABLED.name, true)?, age]).await
    });
    command.await
}

pub(super) async fn confine(operator: &mut Operator<'_>) -> Step {
    let (world, area) = (operator.world, draw_area(operator));
    let is_too_small = operator.nodes_given(area) < operator.machines.len().min(operator.factor as usize);

    if is_too_small && world.chance(85) {
        return Err(NotDone::Impossible);
    }
    let survive = world.chance(10).then_some(Domain::Zone);
    let policy = Policy { only: Some(name_of(operator, area)), survive, ..Policy::default() };
    place(operator, draw_database(operator), policy, Some(area)).await
}

pub(super) async fn set_home(operator: &mut Operator<'_>) -> Step {
    let survive = operator.world.pick(&[None, None, Some(Domain::Zone), Some(Domain::Region)]);
    let home =
        (survive.is_none() || operator.world.chance(70)).then(|| name_of(operator, draw_area(operator)));
    place(operator, draw_database(operator), Policy { home, survive, ..Policy::default() }, None).await
}

pub(super) async fn reset_placement(operator: &mut Operator<'_>) -> Step {
    let database =
        operator.world.draw(operator.placements.keys().copied().collect()).ok_or(NotDone::Impossible)?;
    place(operator, database, Policy::default(), None).await
}

pub(super) async fn change_factor(operator: &mut Operator<'_>) -> Step {
    let world = operator.world;
    let factor = match world.options.has_witnesses() {
        true => world.pick(&[1, 2, 2, 2, 2, 3, 3, 4]),
        false => world.pick(&[1, 2, 3, 3, 3, 3, 4, 5, 5]),
    };
    // A cluster without witnesses gets its witnesses when the factor is set to 2 again.
    let adds_witnesses =
        factor == 2 && catalog(world).is_some_and(|catalog| !catalog.cluster().has_witnesses);
    if factor == operator.factor && !adds_witnesses {
        return Err(NotDone::Impossible);
    }
    set_factor(operator, factor).await
}

pub(super) async fn set_factor(operator: &mut Operator<'_>, factor: u32) -> Step {
    let what = format!("set the replication factor to {factor}");
    operator.command(&what, move |router| async move { router.set_replication_factor(factor).await }).await?;
    operator.factor = factor;
    Ok(())
}

pub(super) async fn switch_balancer(operator: &mut Operator<'_>) -> Step {
    let is_on = operator.world.chance(40);
    let what = if is_on { "start the balancer" } else { "stop the balancer" };
    operator.command(what, move |router| async move { router.set_balancer(is_on).await }).await
}

/// A zone is written with its region only if another region has a zone of that name.
fn name_of(operator: &Operator<'_>, area: Area) -> String {
    let mut others = operator.machines.values().filter(|machine| !area.contains(machine.place));
    match area {
        Area::Region(region) => region.to_owned(),
        Area::Zone(place) if others.any(|other| other.place.zone == place.zone) => place.to_string(),
        Area::Zone(place) => place.zone.to_owned(),
    }
}

fn draw_area(operator: &Operator<'_>) -> Area {
    operator.machines[&operator.draw_up()].place.draw_area(operator.world)
}

/// A database, or `None` for the cluster.
fn draw_database(operator: &Operator<'_>) -> Option<&'static str> {
    operator.world.chance(75).then(|| operator.world.pick(&DATABASES))
}

async fn place(
    operator: &mut Operator<'_>,
    database: Option<&'static str>,
    policy: Policy,
    area: Option<Area>,
) -> Step {
    let before = operator.placements.clone();
    match policy == Policy::default() {
        true => operator.placements.remove(&database),
        false => operator.placements.insert(database, area),
    };
    confinement::lift_bars(operator);
    let what = format!("place {}: {policy}", database.unwrap_or("the cluster"));
    let request = PlacementRequest {
        database: database.map(str::to_owned),
        policy: Some(policy),
        ..Default::default()
    };
    let placed =
        operator.command(&what, |router| async move { router.placement(request).await.map(drop) }).await;
    if placed.is_err() {
        operator.placements = before;
    }
    placed
}
