//! The steps of a start that only the node which creates a cluster needs.
//!
//! Invariant: they never wait for a majority of a larger cluster. After a crash, the store may be older than the Raft
//! log, so the first copy of the catalog may show a cluster of one node, or none.

use std::sync::Arc;

use router::{FIRST_NODE, Host, Router};

use super::foundation::Foundation;
use super::parts::CATALOG_CHECK_INTERVAL;
use crate::certificates::Certificates;
use crate::founding::Founding;
use crate::place::Enrolment;
use crate::{Failure, address_book};

impl Foundation {
    /// Like [`Foundation::await_catalog`], but a first node that has known other members never creates the cluster again.
    pub(super) async fn await_cluster(&self, host: &Host, place: &Enrolment) -> Result<(), Failure> {
        let had_others = || address_book::load(&self.directory).is_ok_and(|members| members.len() > 1);
        if place.identity.node_id == FIRST_NODE && had_others() {
            await_nodes(host, 1).await;
        }
        self.await_catalog(host, place).await
    }

    /// Gives a cluster of one node its authority, and begins to listen for members of other clusters.
    pub(super) async fn complete_founding(
        &self,
        router: &Router,
        host: &Host,
        certificates: &Certificates,
        place: &Enrolment,
    ) -> Result<Arc<Founding>, Failure> {
        if host.catalog_state().is_some_and(|catalog| catalog.nodes().count() == 1) {
            tokio::select! {
                founded = certificates.found(router, host) => founded?,
                () = await_nodes(host, 2) => {}
            }
        }
        let cluster = &place.identity.cluster_id;
        Ok(Founding::guard(router, &self.settings, &self.security, cluster, self.opened).await)
    }
}

/// Waits until this node's copy of the catalog has at least this many nodes.
async fn await_nodes(host: &Host, count: usize) {
    while host.catalog_state().is_none_or(|catalog| catalog.nodes().count() < count) {
        tokio::time::sleep(CATALOG_CHECK_INTERVAL).await;
    }
}
