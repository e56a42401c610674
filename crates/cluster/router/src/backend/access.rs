//! Users and roles, and whom the nodes trust.

use std::sync::Arc;

use base::Result;
use catalog::{Access, AccessChange, Trust, TrustChange};
use controller::access;
use futures::future::BoxFuture;

use crate::Router;

backend_part!(
    /// The part of [`Backend`](super::Backend) for access control.
    #[expect(missing_docs, reason = "each method is the command of its name")]
    pub trait AccessBackend {
        /// The users and roles as this node's copy of the catalog has them. It may be a moment behind.
        fn access(&self) -> Arc<Access> {
            self.cluster.catalog.copy().access().clone()
        }

        /// The current users and roles.
        fn current_access(&self) -> BoxFuture<'_, Result<Arc<Access>>> {
            Box::pin(async move { Ok(self.cluster.catalog.now().await?.access().clone()) })
        }

        /// Changes users and roles. `change` gets the current ones, and is called again when another client has changed
        /// them meanwhile. On return, this node uses the new ones.
        fn change_access<'a>(
            &'a self,
            change: &'a (dyn Fn(&Access) -> Result<AccessChange> + Send + Sync),
        ) -> BoxFuture<'a, Result<()>> {
            Box::pin(access::change_access(&self.cluster.catalog, change))
        }

        /// Whom the nodes of the cluster trust.
        fn current_trust(&self) -> BoxFuture<'_, Result<Trust>> {
            Box::pin(async move { Ok(self.cluster.catalog.now().await?.trust().clone()) })
        }

        fn change_trust(&self, change: TrustChange) -> BoxFuture<'_, Result<()>> {
            Box::pin(access::change_trust(&self.cluster.catalog, change))
        }
    }
);
