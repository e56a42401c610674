//! A whole cluster: one node creates it, and others join. The catalog places replicas. Clients use any router to access
//! documents, collections and indexes, while others reshard collections, follow their changes, and back them up.
//!
//! Only the code of `controller` and `catalog` creates, moves and removes replicas here; the simulator only starts, stops
//! and destroys nodes. A fixed share of the seeds runs it.

mod backups;
mod batches;
pub(crate) mod check;
pub(crate) mod client;
mod cursors;
mod cutoffs;
mod drain;
mod faults;
mod invariants;
mod journals;
pub(crate) mod keys;
mod nodes;
mod quiet;
pub(crate) mod scenario;
pub(crate) mod search;
mod shards;
mod snapshots;
mod streams;
mod transactions;

use std::sync::Arc;

use futures::future::OptionFuture;

use self::backups::Backups;
use crate::phases::{clients, end_in_time, run_faults};
use crate::world::World;

pub(crate) use check::catalog as catalog_of_leader;

/// Runs a cluster from its creation to the checks at the end.
pub(crate) async fn run(world: &Arc<World>) {
    nodes::form(world, &[2, 3, 3, 3, 3, 3, 4]).await;
    if world.chance(50) {
        faults::shorten_dead_timeout(world).await;
    }
    let layout = shards::Layout::draw(world);
    let mut invariants = invariants::InvariantChecker::default();
    let mut watchers = streams::Watchers::draw(world).await;
    let mut backups = Backups::draw(world);
    let working = async {
        client::Client::new(world.clone(), layout, 0).set_up().await;
        let run = |number: u8| {
            let mut client = client::Client::new(world.clone(), layout, number);
            async move { client.run().await }
        };
        let clients = futures::future::join_all(clients(world).map(run));
        let choices = shards::ReshardChoices::usual(world);
        futures::join!(clients, shards::change_shards(world, &choices), shards::interfere(world));
    };
    let faulting = run_faults(world, |world| Box::pin(faults::inject(world)));
    let all = async {
        tokio::select! {
            biased;
            () = watchers.follow_during(futures::future::join(end_in_time(world, working), faulting)) => {}
            Some(()) = OptionFuture::from(backups.as_mut().map(Backups::run)) => {}
        }
        end_in_time(world, watchers.check()).await;
        if let Some(backups) = &mut backups {
            end_in_time(world, backups.check()).await;
        }
        journals::check(&mut world.history.lock());
        quiet::check(world).await;
        check::check(world).await;
    };
    tokio::select! {
        biased;
        () = all => {}
        () = invariants.run(world) => {}
    }
}
