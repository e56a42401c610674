//! Starts the process of a node, with what it runs in this kind of run: its first replicas, or a router.
//!
//! Invariant: a node of a whole cluster starts with the same steps as the server.

pub(crate) mod peers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::versions::{LAST_RELEASE, SUPPORTED, Versions};
use base::{MemoryBudget, NodeId};
use catalog::locality::ZONE_LABEL;
use catalog::{Command, NodeFacts};
use replica::spawn::Spawner;
use router::{FIRST_NODE, Host, Router, RouterOptions, found_cluster};

use self::peers::PeerConnections;
use crate::groups;
use crate::options::Kind;
use crate::world::World;
use crate::world::cpu::SimulatedCpu;
use crate::world::process::Process;

/// Interval for checking whether the new node has its replica of the catalog.
const CATALOG_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// What the newer program supports. It does the same as the older one, and only says something else.
pub(crate) const NEWER: Versions = Versions { min: SUPPORTED.min, max: SUPPORTED.max.next() };
/// What the last release supports.
const OLDER: Versions = Versions::up_to(LAST_RELEASE);
/// How long a node waits before it tells the cluster again what is new about it.
const INTRODUCE_AGAIN_DELAY: Duration = Duration::from_millis(200);

/// The machine whose node is only a witness.
pub(crate) const WITNESS_MACHINE: u32 = 99;

/// Starts a process on the disk of a node. Fails with the error that the process would report.
pub(crate) async fn start(world: &Arc<World>, node: NodeId) -> Result<Arc<Process>, String> {
    let process = world.node(node).start_host(world).await?;
    match world.options.kind() {
        // The caller has already created its catalog.
        Kind::Large(_) | Kind::Calls(_) => {}
        Kind::Cluster | Kind::Keys | Kind::Search | Kind::Scenario | Kind::Month => {
            process.watch_peers();
            begin(world, &process, node);
        }
        Kind::Groups => {
            process.watch_peers();
            if world.founders.contains(&node) && !world.node(node).is_founded.load(Ordering::SeqCst) {
                found(world, &process, node);
            }
        }
    }
    Ok(process)
}

/// Creates the missing first replicas of a founding node, in the background.
fn found(world: &Arc<World>, process: &Process, node: NodeId) {
    let (host, world) = (process.host.clone(), world.clone());
    process.spawn(Box::pin(async move {
        // A storage fault ends the process and is reported there.
        if groups::found(&host, &world, node).await.is_ok() {
            world.node(node).is_founded.store(true, Ordering::SeqCst);
        }
    }));
}

/// Lets a process serve clients as soon as it has a copy of the catalog.
fn begin(world: &Arc<World>, process: &Arc<Process>, node: NodeId) {
    let (world, own) = (world.clone(), Arc::downgrade(process));
    let (host, segments, spawner) = (process.host.clone(), process.segments.clone(), process.spawner());
    // In a month, an upgrade is a step of the operator.
    let is_newer =
        world.node(node).is_upgraded.swap(true, Ordering::SeqCst) && world.options.kind() != Kind::Month;
    process.spawn(Box::pin(async move {
        // If the process ends before the cluster is created, the node's next process continues.
        if node == FIRST_NODE && found_cluster(&host, || founding(&world)).await.is_err() {
            return;
        }
        while host.catalog().is_none() {
            tokio::time::sleep(CATALOG_CHECK_INTERVAL).await;
        }
        let router = router(&world, node, host.clone(), segments, spawner);
        world.trace(&format!("{node} serves"));
        if let Some(process) = own.upgrade() {
            process.serve(router.clone());
        }
        let introduced = async {
            if is_newer {
                introduce(&router, &host, node).await;
            }
        };
        futures::join!(
            introduced,
            router.clone().keep_reconciled(),
            router.clone().keep_balanced(),
            router.clone().keep_expired(),
            router.keep_indexed(),
        );
    }));
}

/// Tells the cluster that this node runs the newer program.
async fn introduce(router: &Router, host: &Host, node: NodeId) {
    loop {
        let known = host.catalog_state().and_then(|catalog| Some(catalog.node(node)?.facts.clone()));
        if let Some(facts) = known
            && router.renew_node(NodeFacts { versions: NEWER, ..facts }).await.is_ok()
        {
            return;
        }
        tokio::time::sleep(INTRODUCE_AGAIN_DELAY).await;
    }
}

/// Creates the router of a process.
pub(crate) fn router(
    world: &Arc<World>,
    node: NodeId,
    host: Host,
    segments: Arc<segments::Segments>,
    spawner: Arc<dyn Spawner>,
) -> Arc<Router> {
    if world.options.seed % 7 == 1 {
        host.scheduler().measure_with(Arc::new(SimulatedCpu::default()));
    }
    let router = Router::new(RouterOptions {
        node,
        cluster_id: "simulated".to_owned(),
        host: Arc::new(host),
        peers: Arc::new(PeerConnections { world: world.clone(), from: node }),
        describe: Arc::new(bson::Document::new),
        entropy: world.clone(),
        spawner,
        memory: MemoryBudget::default(),
        spill: None,
        segments,
    });
    if let Some(bytes) = world.options.staging_threshold() {
        router.set_staging_threshold(bytes);
    }
    // Calls are counted with the settings of a server.
    if !world.options.seed.is_multiple_of(3) && !matches!(world.options.kind(), Kind::Calls(_)) {
        router.use_directory_eagerly();
        if world.options.seed % 11 == 3 {
            router.limit_directory(2_000);
        }
        router.build_in_tiny_runs();
    }
    if world.options.seed % 7 < 2 {
        router.copy_in_tiny_pieces();
    }
    if (1..4).contains(&(world.options.seed % 7))
        && world.options.bug.0.is_none()
        && !matches!(world.options.kind(), Kind::Calls(_))
    {
        router.build_small_targets();
    }
    router
}

/// What the first node supports until it is upgraded, in the clusters that begin with an older version.
pub(crate) fn older_versions(world: &World) -> Option<Versions> {
    let seed = world.options.seed;
    let is_older = match world.options.kind() {
        Kind::Month => seed % 5 == 4,
        // These scenarios check protections that the last release lacks.
        Kind::Scenario if world.options.has_witnesses() => false,
        Kind::Keys | Kind::Search => seed % 7 == 6,
        _ => (seed / 20).is_multiple_of(4),
    };
    is_older.then_some(OLDER)
}

fn founding(world: &World) -> Command {
    let versions = older_versions(world).unwrap_or(SUPPORTED);
    let node = NodeFacts { versions, ..facts_in(world, FIRST_NODE.get()) };
    Command::Found { name: "sim".to_owned(), replication_factor: 3, node }
}

/// The facts of a machine with its role. Half of the random clusters with witnesses have their data in two zones.
pub(crate) fn facts_in(world: &World, machine: u32) -> NodeFacts {
    let (options, witness) = (world.options, machine == WITNESS_MACHINE);
    let is_random = matches!(options.kind(), Kind::Cluster | Kind::Keys | Kind::Search);
    let has_zones = is_random && options.has_witnesses() && options.seed % 13 < 6;
    let zone =
        has_zones.then(|| (ZONE_LABEL.to_owned(), format!("z{}", if witness { 2 } else { machine % 2 })));
    NodeFacts { storage: !witness, witness, labels: zone.into_iter().collect(), ..facts(machine) }
}

pub(crate) fn facts(machine: u32) -> NodeFacts {
    NodeFacts {
        name: format!("n{machine}"),
        listen: format!("n{machine}:27017"),
        peer: format!("n{machine}:27117"),
        storage: true,
        witness: false,
        protections: Default::default(),
        labels: BTreeMap::new(),
        versions: SUPPORTED,
    }
}
