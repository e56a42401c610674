//! The cluster as a whole: its balancer, its nodes and its settings.

use std::sync::Arc;

use async_trait::async_trait;
use base::Result;
use catalog::{BalancerSettings, SettingChange, Settings};

use crate::command::OperationContext;
use crate::{NodeProgress, Router};

/// The part of [`Backend`](super::Backend) for the cluster.
#[async_trait]
#[expect(missing_docs, reason = "each method is the command of its name")]
pub trait ClusterBackend: Send + Sync + 'static {
    async fn balancer_settings(&self) -> Result<BalancerSettings>;
    async fn change_balancer_settings(&self, settings: BalancerSettings) -> Result<()>;
    async fn set_balancer(&self, enabled: bool) -> Result<()>;
    /// Returns a sentence for each change that the balancer would make.
    async fn explain_balancer(&self) -> Result<Vec<String>>;
    /// `node` is the name of a node, as in the following methods.
    async fn drain_node(&self, node: &str) -> Result<()>;
    async fn cancel_drain(&self, node: &str) -> Result<()>;
    async fn remove_node(&self, cx: &OperationContext, node: &str) -> Result<()>;
    async fn node_progress(&self, node: &str) -> Result<NodeProgress>;
    /// The settings as this node's copy of the catalog has them. It may be a moment behind.
    fn settings(&self) -> Arc<Settings>;
    /// Changes settings. On return, this node uses the new ones.
    async fn change_settings(&self, changes: Vec<SettingChange>) -> Result<()>;
}

#[async_trait]
impl ClusterBackend for Router {
    async fn balancer_settings(&self) -> Result<BalancerSettings> {
        self.controller.balancer_settings().await
    }

    async fn change_balancer_settings(&self, settings: BalancerSettings) -> Result<()> {
        self.controller.change_balancer_settings(settings).await
    }

    async fn set_balancer(&self, enabled: bool) -> Result<()> {
        self.controller.set_balancer(enabled).await
    }

    async fn explain_balancer(&self) -> Result<Vec<String>> {
        self.controller.explain_balancer().await
    }

    async fn drain_node(&self, node: &str) -> Result<()> {
        self.controller.drain_node(self.controller.node_named(node).await?).await
    }

    async fn cancel_drain(&self, node: &str) -> Result<()> {
        self.controller.cancel_drain(self.controller.node_named(node).await?).await
    }

    async fn remove_node(&self, cx: &OperationContext, node: &str) -> Result<()> {
        self.controller.remove_node(cx, self.controller.node_named(node).await?).await
    }

    async fn node_progress(&self, node: &str) -> Result<NodeProgress> {
        self.controller.node_progress(self.controller.node_named(node).await?).await
    }

    fn settings(&self) -> Arc<Settings> {
        self.cluster.catalog_copy().settings().clone()
    }

    async fn change_settings(&self, changes: Vec<SettingChange>) -> Result<()> {
        self.controller.change_settings(changes).await
    }
}
