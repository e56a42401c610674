//! The nodes of a cluster: how a process starts to serve, how the first node creates the cluster, and how others join
//! it.
//!
//! Invariant: a node starts with the same steps as the server.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::versions::{SUPPORTED, Versions};
use base::{MemoryBudget, NodeId};
use catalog::{Command, NodeFacts};
use futures::future::BoxFuture;
use replica::spawn::Spawner;
use router::Host;
use router::{FIRST_NODE, Router, RouterOptions, found_cluster};

use super::peers::PeerConnections;
use crate::faults;
use crate::process::Process;
use crate::rpc::call_router;
use crate::world::World;

/// Timeout of a request to join, in milliseconds.
const JOIN_TIMEOUT_MS: u64 = 10_000;
/// Interval for checking whether the new node has its replica of the catalog.
const CATALOG_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// What the newer program supports. It does the same as the older one, and only says something else.
pub(super) const NEWER: Versions = Versions { min: SUPPORTED.min, max: SUPPORTED.max + 1 };
/// What the program of the previous release supports.
const OLDER: Versions = Versions { min: SUPPORTED.min, max: SUPPORTED.max - 1 };
/// How long a node waits before it tells the cluster again what is new about it.
const INTRODUCE_AGAIN_DELAY: Duration = Duration::from_millis(200);

/// Lets a process serve clients as soon as it has a copy of the catalog.
pub(crate) fn begin(world: &Arc<World>, process: &Arc<Process>, node: NodeId) {
    let (world, own) = (world.clone(), Arc::downgrade(process));
    let (host, spawner) = (process.host.clone(), process.spawner());
    let is_newer = world.node(node).is_upgraded.swap(true, Ordering::SeqCst);
    process.spawn(Box::pin(async move {
        // If the process ends before the cluster is created, the node's next process continues.
        if node == FIRST_NODE && found_cluster(&host, || founding(&world)).await.is_err() {
            return;
        }
        while host.catalog().is_none() {
            tokio::time::sleep(CATALOG_CHECK_INTERVAL).await;
        }
        let router = router(&world, node, host.clone(), spawner);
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
pub(crate) fn router(world: &Arc<World>, node: NodeId, host: Host, spawner: Arc<dyn Spawner>) -> Arc<Router> {
    Router::new(RouterOptions {
        node,
        host: Arc::new(host),
        peers: Arc::new(PeerConnections { world: world.clone(), from: node }),
        describe: Arc::new(bson::Document::new),
        entropy: world.clone(),
        spawner,
        memory: MemoryBudget::default(),
        spill: None,
    })
}

/// Creates the cluster and adds the first nodes: usually as many as each shard has replicas.
pub(super) async fn form(world: &Arc<World>) {
    world.add_member(FIRST_NODE, FIRST_NODE.get());
    faults::start(world, FIRST_NODE).await;
    let others = world.pick(&[1, 2, 2, 2, 2, 2, 3]);
    for machine in 2..2 + others {
        join_with(world, machine, facts(machine)).await;
    }
}

/// Adds a node on a machine, possibly in place of a lost one. Returns its id.
pub(super) async fn join(world: &Arc<World>, machine: u32) -> NodeId {
    join_with(world, machine, NodeFacts { versions: NEWER, ..facts(machine) }).await
}

pub(super) async fn join_with(world: &Arc<World>, machine: u32, facts: NodeFacts) -> NodeId {
    let token = format!("token {}", world.choose(u64::MAX));
    let node = loop {
        let asked = world.pick(&world.members());
        let (token, facts) = (token.clone(), facts.clone());
        let join = |router: Arc<Router>| -> BoxFuture<'static, _> {
            Box::pin(async move { router.join_node(token, facts).await })
        };
        match call_router(world, asked, JOIN_TIMEOUT_MS, join).await {
            Ok((node, _)) => break node,
            Err(failure) => world.trace(&format!("a node cannot join through {asked}: {failure:?}")),
        }
        world.pause(200).await;
    };
    world.schedule(&format!("{node} joins as n{machine}"));
    world.add_member(node, machine);
    world.node(node).is_upgraded.store(facts.versions == NEWER, Ordering::SeqCst);
    faults::start(world, node).await;
    node
}

/// A quarter of the clusters of each kind have the previous version, until their first node is upgraded.
fn founding(world: &World) -> Command {
    let versions = if (world.options.seed / 20).is_multiple_of(4) { OLDER } else { SUPPORTED };
    let node = NodeFacts { versions, ..facts(FIRST_NODE.get()) };
    Command::Found { name: "sim".to_owned(), replication_factor: 3, node }
}

pub(crate) fn facts(machine: u32) -> NodeFacts {
    NodeFacts {
        name: format!("n{machine}"),
        listen: format!("n{machine}:27017"),
        peer: format!("n{machine}:27117"),
        storage: true,
        labels: BTreeMap::new(),
        versions: SUPPORTED,
    }
}
