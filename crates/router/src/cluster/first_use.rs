//! The first use of a new cluster: the first thing that it would be wrong to forget.
//!
//! `server` abandons a cluster that it has created by mistake, as long as that is unused. Always holds: every use
//! begins with a change of the catalog, because even the first document needs a collection.

use base::Result;
use catalog::{BalancerSettings, Catalog, Command};
use futures::future::BoxFuture;

use super::Cluster;
use crate::Router;

/// Decides whether the cluster may be used.
pub(crate) type UseCheck = Box<dyn Fn() -> BoxFuture<'static, Result<()>> + Send + Sync>;

impl Cluster {
    /// Fails if the command would put the cluster to use, and the check refuses that.
    pub(super) async fn check_use(&self, command: &Command) -> Result<()> {
        let is_use = matches!(
            command,
            Command::CreateCollection { .. }
                | Command::PutView { .. }
                | Command::ChangeAccess { .. }
                | Command::ChangeSettings { .. }
                | Command::SetBalancer { .. }
                | Command::ChangeBalancerSettings { .. }
                | Command::JoinNode { .. }
                | Command::JoinInvited { .. }
        );
        match self.use_check.get().filter(|_| is_use) {
            Some(check) => check().await,
            None => Ok(()),
        }
    }
}

impl Router {
    /// Whether the cluster has never had a collection, a view, a user, a role or a second node, and has no settings.
    pub fn is_unused(&self) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async {
            // A copy that shows no use may be outdated. A cluster of one node can always be asked.
            Ok(is_unused(&self.cluster.catalog_copy()) && is_unused(&*self.cluster.catalog_now().await?))
        })
    }

    /// Runs `check` before each change that would end [`Router::is_unused`]. The change fails with its error.
    pub fn set_use_check(&self, check: impl Fn() -> BoxFuture<'static, Result<()>> + Send + Sync + 'static) {
        assert!(self.cluster.use_check.set(Box::new(check)).is_ok(), "a node has one check");
    }
}

fn is_unused(catalog: &Catalog) -> bool {
    catalog.nodes().count() == 1
        && catalog.node(crate::FIRST_NODE).is_some()
        && catalog.collections().next().is_none()
        && catalog.views().next().is_none()
        && catalog.drops() == 0
        && catalog.access().version == 0
        && catalog.settings().with_prefix("").next().is_none()
        && catalog.cluster().balancer == BalancerSettings::default()
}
