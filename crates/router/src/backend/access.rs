//! Users and roles, and whom the nodes trust.

use std::sync::Arc;

use async_trait::async_trait;
use base::Result;
use catalog::{Access, AccessChange, Trust, TrustChange};

use crate::Router;

/// The part of [`Backend`](super::Backend) for access control.
#[async_trait]
#[expect(missing_docs, reason = "each method is the command of its name")]
pub trait AccessBackend: Send + Sync + 'static {
    /// The users and roles as this node's copy of the catalog has them. It may be a moment behind.
    fn access(&self) -> Arc<Access>;
    /// The current users and roles.
    async fn current_access(&self) -> Result<Arc<Access>>;
    /// Changes users and roles. `change` gets the current ones, and is called again when another client has changed
    /// them meanwhile. On return, this node uses the new ones.
    async fn change_access(
        &self,
        change: &(dyn for<'a> Fn(&'a Access) -> Result<AccessChange> + Send + Sync),
    ) -> Result<()>;
    /// Whom the nodes of the cluster trust.
    async fn current_trust(&self) -> Result<Trust>;
    async fn change_trust(&self, change: TrustChange) -> Result<()>;
}

#[async_trait]
impl AccessBackend for Router {
    fn access(&self) -> Arc<Access> {
        self.cluster.catalog_copy().access().clone()
    }

    async fn current_access(&self) -> Result<Arc<Access>> {
        Ok(self.cluster.catalog_now().await?.access().clone())
    }

    async fn change_access(
        &self,
        change: &(dyn for<'a> Fn(&'a Access) -> Result<AccessChange> + Send + Sync),
    ) -> Result<()> {
        self.controller.change_access(change).await
    }

    async fn current_trust(&self) -> Result<Trust> {
        Ok(self.cluster.catalog_now().await?.trust().clone())
    }

    async fn change_trust(&self, change: TrustChange) -> Result<()> {
        self.controller.change_trust(change).await
    }
}
