//! Keeps a node from converting its data directory while other nodes of its cluster run an earlier release, or if its operator expects
//! a way back.
//!
//! The releases could not work together, and the node could not return to its release afterwards. A node that does not answer is no
//! obstacle: if it starts later, the others refuse it (`rpc::Fence`).
//!
//! Invariant: it changes nothing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::versions::{ClusterVersion, LAST_RELEASE};
use futures::future::join_all;
use rpc::Security;
use storage::DataDirectory;

use crate::options::Settings;
use crate::{Failure, address_book, stopped};

const GREETING_TIMEOUT: Duration = Duration::from_secs(3);

/// Fails if the directory needs a conversion that must not begin.
pub(super) async fn check_conversion(
    directory: &DataDirectory,
    settings: &Settings,
    security: &Arc<Security>,
) -> Result<(), Failure> {
    let Some(own) = directory.identity() else { return Ok(()) };
    // Once the format is raised, there is no way back to preserve.
    if !DataDirectory::has_earlier_format(directory.path())? {
        return Ok(());
    }

    if let Some(held) = settings.held_version() {
        return Err(no_way_back(held));
    }
    // The releases of format 1 have no address book.
    let catalog = storage::blocking(|| stopped::first_format_catalog(directory));
    let members =
        catalog.iter().flat_map(|catalog| catalog.nodes()).map(|node| (node.id, node.facts.peer.clone()));
    let known = address_book::load(directory).unwrap_or_default().into_iter().chain(members);
    let addresses =
        BTreeSet::from_iter(known.filter(|(node, _)| *node != own.node_id).map(|(_, address)| address));
    let earlier = |address: String| async move {
        rpc::runs_earlier_release(&address, &own.cluster_id, security, GREETING_TIMEOUT)
            .await
            .then_some(address)
    };
    let running = Vec::from_iter(join_all(addresses.into_iter().map(earlier)).await.into_iter().flatten());
    if running.is_empty() {
        return Ok(());
    }
    Err(Failure::Start(format!(
        "This data directory is too old for an upgrade node by node, and an earlier release still runs at {}. Nothing was converted. Stop all \
             nodes, and then start all with this program. Or start this node with its former program again. If the cluster is at version \
         {LAST_RELEASE}, that program must first convert this node, which has missed the end of the last upgrade",
        running.join(" and ")
    )))
}

/// Refuses a hold that could not keep what it promises.
pub(super) fn no_way_back(held: ClusterVersion) -> Failure {
    Failure::Options(format!(
        "--hold-cluster-version {held} cannot keep a way back, because the cluster is already beyond that version, or is older than the last \
         release. Start the node without the option"
    ))
}
