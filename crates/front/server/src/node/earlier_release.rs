//! Keeps a node from converting its data directory while other nodes of its cluster run an earlier release.
//!
//! They could not work together, and the node could not return to its release afterwards. A node that does not answer is no obstacle:
//! if it starts later, the others refuse it (`rpc::Fence`).
//!
//! Invariant: it changes nothing.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use rpc::Security;
use storage::{DataDirectory, Identity};

use crate::{Failure, address_book};

const GREETING_TIMEOUT: Duration = Duration::from_secs(3);

/// Fails if the directory needs a conversion, and a member answers with an earlier release.
pub(crate) async fn check_none_runs(
    directory: &DataDirectory,
    own: &Identity,
    security: &Arc<Security>,
) -> Result<(), Failure> {
    if !conversion::is_needed(directory.path())? {
        return Ok(());
    }
    let mut members = address_book::load(directory).unwrap_or_default();
    members.remove(&own.node_id);
    let earlier = |address: String| async move {
        let greeting = rpc::greet(&address, security, GREETING_TIMEOUT).await.ok()?;
        (greeting.cluster_id.as_ref() == Some(&own.cluster_id) && greeting.versions.is_none())
            .then_some(address)
    };
    let running = Vec::from_iter(join_all(members.into_values().map(earlier)).await.into_iter().flatten());
    if running.is_empty() {
        return Ok(());
    }
    Err(Failure::Start(format!(
        "This cluster is too old for an upgrade node by node, and an earlier release still runs at {}. Nothing was changed. Stop all \
         nodes, and then start all with this program. Or start this node with its former program again",
        running.join(" and ")
    )))
}
