//! A whole cluster whose clients know documents only by a unique key, during the same faults and reshards as in other runs.
//!
//! The key is a field with a unique index, or `_id` under another shard key. Invariants: the operations are linearizable, and each
//! write is applied once, through whichever routers it is retried (`model`).

mod client;
mod model;
mod records;
mod statements;

use std::sync::Arc;

use bson::{Bson, Document, doc};
use router::command::ReadMode;
use router::{FIRST_NODE, MonitoringBackend, OperationContext, ShardRequest, ShardingBackend};

use self::client::KeyClient;
use self::model::Key;
use self::records::KeyRecords;
use self::statements::{HOME, LOGIN};
use super::client::{Client, THINGS, namespace};
use super::invariants::InvariantChecker;
use super::shards::{self, Layout, ReshardChoices};
use super::{check, faults, nodes};
use crate::boot;
use crate::faults::{Ending, restart_after};
use crate::phases::{clients, end_in_time, run_faults};
use crate::world::World;

/// Runs a cluster from its creation to the checks at the end.
pub(crate) async fn run(world: &Arc<World>) {
    nodes::form(world, &[3, 3, 4, 5]).await;
    if world.chance(50) {
        faults::shorten_dead_timeout(world).await;
    }
    let (field, shard_keys) = match world.chance(70) {
        true => (LOGIN, ["_id", "_id", "_id", HOME, HOME, LOGIN]),
        false => ("_id", [HOME, HOME, HOME, HOME, LOGIN, "_id"]),
    };
    let keys = shard_keys.map(|field| doc! { field: "hashed" }).to_vec();
    let choices = ReshardChoices {
        keys,
        shards: 2..=6,
        pauses_ms: [1_000, 4_000, 8_000],
        commands_min: 0,
        placements: &[],
    };
    let choices = choices.or_placed(world, &["_id", HOME, LOGIN, LOGIN]);
    let records = KeyRecords::default();
    let client = |number| {
        let client = Client::new(world.clone(), Layout { unique_seats: false }, number);
        KeyClient { client, records: &records, field }
    };
    let working = async {
        let clients = futures::future::join_all(clients(world).map(|number| client(number).run()));
        futures::join!(
            clients,
            shards::change_shards(world, &choices),
            shards::interfere(world),
            upgrade(world)
        );
    };
    let all = async {
        let mut first = client(0);
        let has_unique_ids = field == "_id" && boot::older_versions(world).is_none() && world.chance(50);
        let shard_key = if choices.placements.is_empty() { world.pick(&shard_keys[..5]) } else { "_id" };
        set_up(&mut first.client, shard_key, has_unique_ids).await;
        futures::join!(
            end_in_time(world, working),
            run_faults(world, |world| Box::pin(faults::inject(world)))
        );
        let routers = world.processes().into_iter().filter_map(|(_, process)| process.router());
        world.history.lock().lookups = routers.map(|router| router.directory_metrics().answered).sum();
        end_in_time(world, read_all(&mut first)).await;
        records.check().unwrap_or_else(|what| world.violation(what));
        check::check(world).await;
    };
    let mut invariants = InvariantChecker::default();
    tokio::select! {
        biased;
        () = all => {}
        () = invariants.run(world) => {}
    }
}

/// Creates the collection with its shards. If clients use `_id`, either the option `uniqueIds` keeps it unique, or a unique field
/// with the same value.
async fn set_up(client: &mut Client, shard_key: &str, has_unique_ids: bool) {
    create_collections(client, shard_key, has_unique_ids).await;
    client.create_index(THINGS, LOGIN, !has_unique_ids).await;
}

/// Creates the quiet collection, and the shared one with several shards.
pub(super) async fn create_collections(client: &mut Client, shard_key: &str, has_unique_ids: bool) {
    client.create_quiet_collection().await;
    let shards = Some(client.world.pick(&[3, 4, 6]));
    let request = ShardRequest {
        namespace: namespace(THINGS),
        key: doc! { shard_key: "hashed" },
        shards,
        unique_ids: has_unique_ids.then_some(true),
    };
    client
        .until_done(&format!("sends {request:?}"), move |router| {
            let request = request.clone();
            Box::pin(async move { router.shard_collection(&OperationContext::default(), request).await })
        })
        .await;
}

/// Upgrades a cluster of an older version while its clients work.
pub(super) async fn upgrade(world: &Arc<World>) {
    world.pause(4_000).await;
    if boot::older_versions(world).is_some() && world.members().contains(&FIRST_NODE) {
        restart_after(world, FIRST_NODE, Ending::PowerOff, 0).await;
    }
}

/// Reads each key, and then the whole collection, which also shows documents that cannot be found by their keys.
async fn read_all(reader: &mut KeyClient<'_>) {
    let keys = reader.records.keys();
    for key in &keys {
        reader.read(*key).await;
    }
    let invoked = reader.client.now();
    let all = loop {
        match reader.client.find_once(THINGS, doc! {}, ReadMode::Primary).await {
            Ok(all) => break all,
            Err(failure) => reader.client.wait_after(&failure).await,
        }
    };
    for key in keys {
        reader.note_found(
            key,
            invoked,
            &Vec::from_iter(all.iter().filter(|found| has_key(found, key)).cloned()),
        );
    }
}

fn has_key(document: &Document, key: Key) -> bool {
    let values = [Bson::Int32(key), Bson::Int64(key.into()), Bson::Double(key.into())];
    document.get(LOGIN).is_some_and(|login| values.contains(login))
}
