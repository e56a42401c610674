//! The cluster as a whole: its balancer, its nodes and its settings.

use std::sync::Arc;

use base::{Namespace, Result};
use bson::Document;
use catalog::balance::{KeyAdvice, KeyQuestion, Outlook};
use catalog::{BalancerSettings, CollectionRecord, CollectionState, SettingChange, Settings, ViewRecord};
use cluster::command::OperationContext;
use controller::policies::{self, PlacementRequest};
use controller::replication;
use futures::future::BoxFuture;

use crate::{Members, NodeProgress, ReplicationProgress, Router, Shrink};

backend_part!(
    /// The part of [`Backend`](super::Backend) for the cluster.
    #[expect(missing_docs, reason = "each method is the command of its name")]
    pub trait ClusterBackend {
        fn balancer_settings(&self) -> BoxFuture<'_, Result<BalancerSettings>> {
            Box::pin(self.controller.balancer.settings())
        }

        fn change_balancer_settings(&self, settings: BalancerSettings) -> BoxFuture<'_, Result<()>> {
            Box::pin(self.controller.balancer.change_settings(settings))
        }

        fn set_balancer(&self, enabled: bool) -> BoxFuture<'_, Result<()>> {
            Box::pin(self.controller.balancer.set_enabled(enabled))
        }

        /// Returns a sentence for each change that the balancer would make.
        fn explain_balancer(&self) -> BoxFuture<'_, Result<Vec<String>>> {
            Box::pin(self.controller.balancer.explain())
        }

        /// `None` if the catalog's leader does not answer.
        fn balancer_outlook(&self) -> BoxFuture<'_, Option<Outlook>> {
            Box::pin(self.controller.balancer.outlook())
        }

        /// What the balancer on this node wants to know before it splits these collections.
        fn key_questions(&self) -> Vec<(Arc<CollectionRecord>, KeyQuestion)> {
            self.controller.balancer.key_questions()
        }

        fn answer_key_question(&self, question: KeyQuestion, advice: Option<KeyAdvice>) {
            self.controller.balancer.answer_key_question(question, advice);
        }

        /// Nodes are given by their names, as in the following methods.
        fn drain_nodes<'a>(&'a self, nodes: &'a [String]) -> BoxFuture<'a, Result<()>> {
            Box::pin(async move { self.controller.nodes.drain_nodes(self.nodes_named(nodes).await?).await })
        }

        fn cancel_drain<'a>(&'a self, node: &'a str) -> BoxFuture<'a, Result<()>> {
            Box::pin(async move {
                self.controller.nodes.cancel_drain(self.cluster.roster.node_named(node).await?).await
            })
        }

        fn remove_node<'a>(
            &'a self,
            cx: &'a OperationContext,
            node: &'a str,
            keeps_quorums: bool,
        ) -> BoxFuture<'a, Result<()>> {
            Box::pin(async move {
                self.controller
                    .nodes
                    .remove_node(cx, self.cluster.roster.node_named(node).await?, keeps_quorums)
                    .await
            })
        }

        /// A clause for each quorum that a change would lower, and for whatever else it would destroy. Changes nothing.
        fn preview_shrink(&self, change: Shrink<String>) -> BoxFuture<'_, Result<Vec<String>>> {
            Box::pin(async move {
                let change = match change {
                    Shrink::Drain(names) => Shrink::Drain(self.nodes_named(&names).await?),
                    Shrink::Remove(names) => Shrink::Remove(self.nodes_named(&names).await?),
                    Shrink::Factor(factor) => Shrink::Factor(factor),
                };
                self.controller.nodes.preview(change).await
            })
        }

        fn node_progress<'a>(&'a self, node: &'a str) -> BoxFuture<'a, Result<NodeProgress>> {
            Box::pin(async move {
                self.controller.nodes.node_progress(self.cluster.roster.node_named(node).await?).await
            })
        }

        /// Returns before replicas were added or removed.
        fn set_replication_factor(&self, factor: u32) -> BoxFuture<'_, Result<()>> {
            Box::pin(replication::set_replication_factor(&self.cluster, factor))
        }

        fn replication_progress(&self) -> BoxFuture<'_, Result<ReplicationProgress>> {
            Box::pin(replication::replication_progress(&self.cluster))
        }

        /// Returns before replicas have moved.
        fn placement(&self, request: PlacementRequest) -> BoxFuture<'_, Result<Document>> {
            Box::pin(policies::placement(&self.cluster, &self.controller.balancer, request))
        }

        /// The nodes and the catalog's leader, as this node knows them.
        fn members(&self) -> Members {
            self.cluster.roster.members()
        }

        /// Whether this node knows that it was removed from the cluster.
        fn is_removed(&self) -> bool {
            self.controller.monitor.is_removed(&self.cluster.catalog.copy())
        }

        /// Waits until they may differ from `known`.
        fn members_changed<'a>(&'a self, known: &'a Members) -> BoxFuture<'a, ()> {
            Box::pin(self.cluster.roster.members_changed(known))
        }

        /// The settings as this node's copy of the catalog has them. It may be a moment behind.
        fn settings(&self) -> Arc<Settings> {
            self.cluster.catalog.copy().settings().clone()
        }

        /// The settings with every change that was acknowledged before, or those of that copy if the catalog's leader does not answer soon.
        fn current_settings(&self) -> BoxFuture<'_, Arc<Settings>> {
            let catalog = &self.cluster.catalog;
            Box::pin(async move {
                catalog.if_reachable().await.unwrap_or_else(|| catalog.copy()).settings().clone()
            })
        }

        /// Whether that copy says that a migration is filling a collection, or lacks the collection.
        fn may_be_migrated(&self, database: &str, collection: &str) -> bool {
            let catalog = self.cluster.catalog.copy();
            !catalog.has_collection(database, collection)
                || catalog.settings().migrated().has(database, collection)
        }

        /// The collections in that copy.
        fn known_collections(&self) -> Vec<Arc<CollectionRecord>> {
            let catalog = self.cluster.catalog.copy();
            catalog.collections().filter(|record| record.state == CollectionState::Active).cloned().collect()
        }

        /// A view in that copy.
        fn known_view(&self, name: &Namespace) -> Option<Arc<ViewRecord>> {
            self.cluster.catalog.copy().view(name).cloned()
        }

        /// Changes settings. On return, this node uses the new ones.
        fn change_settings(&self, changes: Vec<SettingChange>) -> BoxFuture<'_, Result<()>> {
            Box::pin(self.cluster.catalog.change_settings(changes))
        }
    }
);

impl Router {
    async fn nodes_named(&self, names: &[String]) -> Result<Vec<base::NodeId>> {
        let mut nodes = Vec::new();
        for name in std::collections::BTreeSet::from_iter(names) {
            nodes.push(self.cluster.roster.node_named(name).await?);
        }
        Ok(nodes)
    }
}
