//! Changes users, roles and the certificates that nodes trust. They are part of the catalog.

use base::Result;
use catalog::{Access, AccessChange, Catalog, Command, TrustChange};
use cluster::catalog::CatalogClient;

/// Changes users and roles. See `router::AccessBackend::change_access`.
pub async fn change_access(
    catalog: &CatalogClient,
    change: &(dyn for<'a> Fn(&'a Access) -> Result<AccessChange> + Send + Sync),
) -> Result<()> {
    let command = |catalog: &Catalog| {
        let access = catalog.access();
        let change = Box::new(change(access)?);
        Ok(Command::ChangeAccess { seen: access.version, change })
    };
    catalog.change_seen(&command).await?;
    catalog.now().await.map(drop)
}

/// Changes whom the nodes trust.
pub async fn change_trust(catalog: &CatalogClient, change: TrustChange) -> Result<()> {
    catalog.change(Command::ChangeTrust(Box::new(change))).await.map(drop)
}
