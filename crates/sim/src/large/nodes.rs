//! The nodes of a large cluster: how they start with their copy of the catalog, and how they detect a lost node.
//!
//! Invariants: a node serves with the same steps as the server. It detects a silent node after the same time as a
//! server that sends pings.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::NodeId;
use router::Host;
use tokio::time::Instant;

use super::layout::Layout;
use crate::boot::{self, router};
use crate::world::World;
use crate::world::process::Process;

/// Longest interval between two pings to a node, in milliseconds.
const PING_MS: u64 = 200;
/// Time without an answer after which a node counts as lost.
const DEAD_AFTER: Duration = Duration::from_secs(1);
/// Interval for checking which nodes are lost.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Starts all nodes, each with a replica of the initial catalog.
pub(super) async fn start_all(world: &Arc<World>, layout: &Layout) {
    let (membership, first) = (layout.membership(), layout.first_state());
    for node in world.members() {
        let process = match boot::start(world, node).await {
            Ok(process) => process,
            Err(what) => return world.violation(what),
        };
        let created = process.host.create_catalog(layout.catalog_replica(node), &membership, first.clone());
        if let Err(error) = created.await {
            return world.violation(format!("{node} has no catalog: {error}"));
        }
        serve(world, &process, node);
    }
}

fn serve(world: &Arc<World>, process: &Arc<Process>, node: NodeId) {
    let router = router(world, node, process.host.clone(), process.segments.clone(), process.spawner());
    process.serve(router.clone());
    process.spawn(Box::pin(router.clone().keep_reconciled()));
    process.spawn(Box::pin(router.clone().keep_balanced()));
    process.spawn(Box::pin(router.keep_expired()));
    process.spawn(Box::pin(watch_peers(world.clone(), process.host.clone(), node)));
}

/// Tells the replicas of a node when another node is lost.
async fn watch_peers(world: Arc<World>, host: Host, node: NodeId) {
    let others: Vec<NodeId> = world.nodes.keys().copied().filter(|other| *other != node).collect();
    let mut heard: BTreeMap<NodeId, Instant> = BTreeMap::new();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let now = Instant::now();
        for other in &others {
            if world.node(*other).process().is_some() {
                heard.insert(*other, now);
            } else if let Some(last) = heard.get(other) {
                // The last ping may have been answered up to one interval before the node was lost.
                let ping = Duration::from_millis(world.choose(PING_MS));
                if now.duration_since(*last) + ping >= DEAD_AFTER {
                    heard.remove(other);
                    host.peer_lost(*other);
                }
            }
        }
    }
}
