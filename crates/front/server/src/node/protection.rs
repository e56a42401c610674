//! Keeps a node from serving clients without a protection that its cluster requires. The catalog has the rules, and checks each join.
//!
//! A node's copy of the catalog may be old, so only the catalog's leader can decide. A start must not need a majority, though. So the
//! node saves its protections, and asks the leader only if it has lost one since its last start.
//!
//! Invariant: the catalog never has a protection of this node that the saved file lacks.

use std::sync::Arc;
use std::time::Duration;

use base::Code;
use base::versions::Feature;
use catalog::{NodeFacts, Protection, Protections};
use router::{Host, Router};
use storage::Fault;
use tracing::info;

use super::foundation::Foundation;
use crate::Failure;

/// The name of the saved file.
const FILE: &str = "protections";
const RETRY_DELAY: Duration = Duration::from_millis(100);

impl Foundation {
    /// Fails if the node has lost a protection that the cluster requires. Waits for a majority only if it has lost one.
    pub(super) async fn confirm_protections(&self, router: &Router) -> Result<(), Failure> {
        let now = self.settings.protections();
        // `None` if the file is damaged.
        let before: Option<Protections> = self.directory.load(FILE).ok().and_then(|saved| match saved {
            Some(saved) => serde_json::from_slice(&saved).ok(),
            None => Some(Protections::default()),
        });
        if before == Some(now) {
            return Ok(());
        }
        let is_lost = |protection: &Protection| {
            now.lacks(*protection) && before.is_none_or(|before| !before.lacks(*protection))
        };
        if let Some(lost) = Protection::ALL.into_iter().find(is_lost) {
            info!("this node now lacks {}, and waits until the cluster agrees to that", lost.option());
            renew(router, &self.facts()).await.map_err(Failure::Options)?;
        }
        Ok(self.directory.save(FILE, &serde_json::to_vec(&now).expect("JSON has all its types"))?)
    }
}

/// Reports the node's protections once the cluster's version has them. Stops the node if the cluster refuses them, which happens
/// only with a directory that is older than the node's last start.
pub(super) async fn report(router: Arc<Router>, host: Host, facts: NodeFacts) {
    while host.catalog_state().is_none_or(|catalog| !catalog.has(Feature::ClusterProtection)) {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    if let Err(refusal) = renew(&router, &facts).await {
        host.fault_latch().set(Fault::directory(refusal));
    }
}

/// Tries until the catalog has accepted or refused the facts.
async fn renew(router: &Router, facts: &NodeFacts) -> Result<(), String> {
    loop {
        match router.renew_node(facts.clone()).await {
            Ok(()) => return Ok(()),
            Err(error) if error.code == Code::INVALID_OPTIONS => return Err(error.message),
            Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}
