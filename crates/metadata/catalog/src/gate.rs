//! Refuses commands that a node of an older release would ignore or misread, and programs that cannot take part in the cluster.
//!
//! Proposers ask as well as the evaluation, because the catalog's leader may be such a node.

use base::versions::{ClusterVersion, Feature, Versions};
use base::{Code, Error, Result};

use crate::{Catalog, SettingChange, migration};

/// Refuses what the version of the cluster does not allow.
#[derive(Clone, Copy)]
pub struct VersionGate {
    version: ClusterVersion,
}

impl Catalog {
    /// Refuses what the version of the cluster does not allow.
    pub fn gate(&self) -> VersionGate {
        VersionGate { version: self.cluster.version }
    }
}

impl VersionGate {
    /// Fails with `InvalidOptions` (72) when a program cannot take part in the cluster at its version.
    pub fn check_supports(self, supported: Versions) -> Result<()> {
        let version = self.version;
        if supported.contain(version.required()) {
            return Ok(());
        }
        let advice = match supported.end_before(version.required()) {
            true => "install a newer release on this node",
            false => "first upgrade all nodes to a release in between",
        };
        let message =
            format!("the cluster is at version {version}, and this node supports {supported}: {advice}");
        Err(Error::new(Code::INVALID_OPTIONS, message))
    }

    /// Fails if a node would ignore one of the changes. The proposer checks this, because the leader may be that node.
    pub fn check_settings(self, changes: &[SettingChange]) -> Result<()> {
        if changes.iter().any(|change| change.name.starts_with(migration::SETTING) && change.value.is_some())
        {
            self.require(Feature::MigrationTargets, "migrations")?;
        }
        Ok(())
    }

    /// Fails with `IllegalOperation` (20) without the feature. `things` is a plural.
    pub(crate) fn require(self, feature: Feature, things: &str) -> Result<()> {
        if self.version.has(feature) {
            return Ok(());
        }
        let message = format!(
            "{things} need a newer cluster version: upgrade all nodes, and let none hold the version"
        );
        Err(Error::new(Code::ILLEGAL_OPERATION, message))
    }
}
