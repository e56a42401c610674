//! Tells `server` whether a new cluster is still unused, and lets it refuse the first use (`cluster::first_use`).

use base::Result;
use catalog::settings::HISTORY_ENABLED;
use catalog::{BalancerSettings, Catalog};
use futures::future::BoxFuture;

use super::Router;

impl Router {
    /// Whether the cluster has never had a collection, a view, a user, a role or a second node, and has only its first settings.
    pub fn is_unused(&self) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async {
            // A copy that shows no use may be outdated. A cluster of one node can always be asked.
            Ok(is_unused(&self.cluster.catalog.copy()) && is_unused(&*self.cluster.catalog.now().await?))
        })
    }

    /// Runs `check` before each change that would end [`Router::is_unused`]. The change fails with its error.
    pub fn set_use_check(&self, check: impl Fn() -> BoxFuture<'static, Result<()>> + Send + Sync + 'static) {
        assert!(self.cluster.catalog.use_check.set(Box::new(check)).is_ok(), "a node has one check");
    }
}

fn is_unused(catalog: &Catalog) -> bool {
    catalog.nodes().count() == 1
        && catalog.node(crate::FIRST_NODE).is_some()
        && catalog.collections().next().is_none()
        && catalog.views().next().is_none()
        && catalog.drops() == 0
        && catalog.access().version == 0
        && catalog
            .settings()
            .with_prefix("")
            .all(|(name, value)| name == HISTORY_ENABLED.name && value.as_bool() == Some(true))
        && [BalancerSettings::default(), BalancerSettings::first()].contains(&catalog.cluster().balancer)
}
