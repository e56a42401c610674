//! Changes users, roles and the certificates that nodes trust. They are part of the catalog.

use base::Result;
use catalog::{Access, AccessChange, Catalog, Command, TrustChange};
use cluster::Cluster;

/// Changes users and roles. See `router::AccessBackend::change_access`.
pub async fn change_access(
    cluster: &Cluster,
    change: &(dyn for<'a> Fn(&'a Access) -> Result<AccessChange> + Send + Sync),
) -> Result<()> {
    let command = |catalog: &Catalog| {
        let access = catalog.access();
        let change = Box::new(change(access)?);
        Ok(Command::ChangeAccess { seen: access.version, change })
    };
    cluster.change_seen_catalog(&command).await?;
    cluster.catalog_now().await.map(drop)
}

/// Changes whom the nodes trust.
pub async fn change_trust(cluster: &Cluster, change: TrustChange) -> Result<()> {
    cluster.change_catalog(Command::ChangeTrust(Box::new(change))).await.map(drop)
}
