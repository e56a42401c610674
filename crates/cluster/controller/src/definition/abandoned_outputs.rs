//! The temporary collections of `$out`, and what remains of them after a crash.
//!
//! The name of such a collection has the node and the boot that write it. Always holds: it is dropped once nobody writes it
//! any more: by the same node after a restart, or by the catalog's leader if the node has left the cluster.

use base::namespace::OUTPUT_PREFIX;
use base::{Namespace, NodeId};
use catalog::Catalog;
use cluster::OperationContext;

use super::Definitions;

impl Definitions {
    /// The name of a new temporary collection.
    pub fn new_output(&self, database: &str) -> Namespace {
        let (node, boot) = (self.cluster.node.get(), self.cluster.ids.boot.0);
        let collection = format!("{OUTPUT_PREFIX}{node}.{boot:x}.{:x}", self.cluster.entropy.next_u64());
        Namespace { database: database.to_owned(), collection }
    }

    /// Drops temporary collections that nobody writes any more.
    pub(crate) async fn drop_abandoned_outputs(&self, catalog: &Catalog) {
        let abandoned =
            catalog.active().filter(|record| self.is_abandoned(catalog, &record.namespace.collection));
        for record in abandoned {
            let namespace = record.namespace.clone();
            tracing::info!(%namespace, "dropping what an interrupted $out has left");
            if let Err(error) = self.drop_collection(&OperationContext::default(), namespace).await {
                tracing::debug!(%error, "a temporary collection could not be dropped");
            }
        }
    }

    fn is_abandoned(&self, catalog: &Catalog, collection: &str) -> bool {
        let Some((node, boot)) = writer_of(collection) else { return false };
        if node == self.cluster.node {
            return boot != self.cluster.ids.boot.0;
        }
        let is_gone = catalog.node(node).is_none_or(|node| !node.is_member());
        is_gone && self.cluster.replicas.is_leader(&self.cluster.catalog.replica())
    }
}

/// The node and the boot that write a temporary collection. `None` for other names.
fn writer_of(collection: &str) -> Option<(NodeId, u64)> {
    let mut parts = collection.strip_prefix(OUTPUT_PREFIX)?.split('.');
    let node = NodeId(parts.next()?.parse().ok()?);
    Some((node, u64::from_str_radix(parts.next()?, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_temporary_collections_have_a_writer() {
        assert_eq!(writer_of("tmp.agg_out.3.ff.7a"), Some((NodeId(3), 255)));
        for other in ["orders", "tmp.agg_out.", "tmp.agg_out.x.1.1", "tmp.agg_out.3"] {
            assert_eq!(writer_of(other), None, "{other}");
        }
    }
}
