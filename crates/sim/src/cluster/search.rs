//! A whole cluster whose clients write and search, during the same faults and reshards as in other runs. The files of segments are
//! damaged and lost as well.
//!
//! Invariants: `$search`, exact `$vectorSearch` and scans of columns agree with a plain evaluator (`model`). No file outlasts its index.

mod client;
mod model;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::Code;
use bson::doc;
use catalog::settings::{COLUMNS_MIN_DOCUMENTS, COLUMNS_UNUSED_SECONDS, Number};
use catalog::{SearchIndexKind, SettingChange};
use parking_lot::Mutex;
use router::{
    ClusterBackend, DefinitionBackend, MonitoringBackend, OperationContext, SearchIndexChange,
    SearchIndexSelector,
};
use storage::derived::DerivedFolder;

use self::client::SearchClient;
use self::model::{TEXT_INDEX, VECTOR_INDEX};
use super::client::{Client, THINGS, TIMEOUT_MS_MAX, namespace};
use super::invariants::InvariantChecker;
use super::shards::{self, Layout, ReshardChoices};
use super::{check, faults, keys, nodes};
use crate::boot;
use crate::phases::{clients, end_in_time, run_faults};
use crate::world::World;

/// More documents than the first page of a search has.
const STOCK: usize = 120;

/// Runs a cluster from its creation to the checks at the end.
pub(crate) async fn run(world: &Arc<World>) {
    nodes::form(world, &[3, 3, 4]).await;
    if world.chance(50) {
        faults::shorten_dead_timeout(world).await;
    }
    let keys = ["_id", "_id", "owner"].map(|field| doc! { field: "hashed" }).to_vec();
    let choices = ReshardChoices {
        keys,
        shards: 2..=5,
        pauses_ms: [1_000, 4_000, 8_000],
        commands_min: 0,
        placements: &[],
    };
    // An older cluster has only a vector index, which gets its segments with the upgrade.
    let has_text = boot::older_versions(world).is_none();
    let model = Mutex::default();
    let client = |number| SearchClient {
        client: Client::new(world.clone(), Layout { unique_seats: false }, number),
        model: &model,
        has_text,
        own: Vec::new(),
    };
    let working = async {
        let clients = futures::future::join_all(clients(world).map(|number| client(number).run()));
        futures::join!(
            clients,
            shards::change_shards(world, &choices),
            shards::interfere(world),
            keys::upgrade(world),
            harm_files(world)
        );
    };
    let all = async {
        let mut first = client(0);
        // With a short timeout, no attempt at its large insert would end.
        first.client.timeout_ms = TIMEOUT_MS_MAX;
        keys::create_collections(&mut first.client, "_id", false).await;
        first.insert(STOCK).await;
        change_indexes(&mut first.client, new_indexes(world, has_text)).await;
        if world.options.has_columns() {
            set_parameter(&mut first.client, COLUMNS_MIN_DOCUMENTS, 1).await;
            set_parameter(&mut first.client, COLUMNS_UNUSED_SECONDS, world.pick(&[3, 10])).await;
        }
        futures::join!(
            end_in_time(world, working),
            run_faults(world, |world| Box::pin(faults::inject(world)))
        );
        end_in_time(world, first.search_everything()).await;
        let routers = world.processes().into_iter().filter_map(|(_, process)| process.router());
        world.history.lock().column_scans = routers.map(|router| router.query_metrics().columns.scans).sum();
        drop_indexes(&mut first.client).await;
        check::check(world).await;
    };
    let mut invariants = InvariantChecker::default();
    tokio::select! {
        biased;
        () = all => {}
        () = invariants.run(world) => {}
    }
}

async fn set_parameter(client: &mut Client, parameter: Number, value: i32) {
    client
        .until_done("sets a parameter", move |router| {
            Box::pin(
                async move { router.change_settings(vec![SettingChange::set(parameter.name, value)?]).await },
            )
        })
        .await;
}

fn new_indexes(world: &World, has_text: bool) -> SearchIndexChange {
    let mut vectors = doc! { "fields": [
        { "type": "vector", "path": "at", "numDimensions": 2, "similarity": "euclidean" },
        { "type": "filter", "path": "owner" },
    ] };
    let mut indexes = Vec::new();
    if has_text {
        vectors.insert("approximate", world.chance(50));
        indexes.push((
            TEXT_INDEX.to_owned(),
            SearchIndexKind::Text,
            doc! { "mappings": { "dynamic": true } },
        ));
    }
    indexes.push((VECTOR_INDEX.to_owned(), SearchIndexKind::Vector, vectors));
    SearchIndexChange::Create(indexes)
}

async fn change_indexes(client: &mut Client, change: SearchIndexChange) {
    client
        .until_done("changes search indexes", move |router| {
            let change = change.clone();
            Box::pin(async move {
                match router
                    .change_search_indexes(&OperationContext::default(), &namespace(THINGS), change)
                    .await
                {
                    // An earlier attempt has succeeded.
                    Err(error)
                        if matches!(error.code, Code::INDEX_ALREADY_EXISTS | Code::INDEX_NOT_FOUND) =>
                    {
                        Ok(())
                    }
                    other => other.map(drop),
                }
            })
        })
        .await;
}

async fn drop_indexes(client: &mut Client) {
    for name in [TEXT_INDEX, VECTOR_INDEX] {
        change_indexes(client, SearchIndexChange::Drop(SearchIndexSelector::Name(name.to_owned()))).await;
    }
    let world = &client.world;
    let file_of =
        |node| Some(format!("{node} keeps {}", world.node(node).segment_folder().names().ok()?.pop()?));
    let remaining = || {
        // An abandoned cursor keeps its columns until it expires, which a server checks in the background.
        let routers = world.processes().into_iter().filter_map(|(_, process)| process.router());
        routers.for_each(|router| router.expire_cursors());
        world.members().into_iter().find_map(file_of)
    };
    if let Err(what) =
        check::await_none(base::limits::CURSOR_IDLE_MS_MAX / 1_000 + check::RECOVERY_SECONDS_MAX, remaining)
            .await
    {
        world.violation(format!("the search indexes are dropped and the columns unused, but {what}"));
    }
}

/// Damages and removes files of segments until the faults are over.
async fn harm_files(world: &World) {
    let pause_ms = world.pick(&[200, 3_000]);
    while world.is_faulting.load(Ordering::SeqCst) {
        world.pause(pause_ms).await;
        let node = world.pick(&world.members());
        let folder = world.node(node).segment_folder();
        let names = folder.names().expect("no call fails");
        if !names.is_empty() {
            let name = world.pick(&Vec::from_iter(&names));
            world.trace(&format!("{name} of {node} is damaged or lost"));
            harm(world, &folder, name).expect("the file exists");
        }
    }
}

fn harm(world: &World, folder: &DerivedFolder, name: &str) -> std::io::Result<()> {
    let path = folder.path.join(name);
    let file = folder.system.open_writable(&path)?;
    match world.chance(70) {
        true => file.write_at(b"damage", world.choose(file.bytes()?.max(1))),
        false => folder.system.remove(&path),
    }
}
