//! How collections are divided into shards, and where these are.

use async_trait::async_trait;
use base::{Namespace, Result};

use crate::command::OperationContext;
use crate::{Router, ShardRequest, ShardSelector};

/// The part of [`Backend`](super::Backend) for sharding.
#[async_trait]
#[expect(missing_docs, reason = "each method is the command of its name")]
pub trait ShardingBackend: Send + Sync + 'static {
    async fn shard_collection(&self, cx: &OperationContext, request: ShardRequest) -> Result<()>;
    async fn reshard_collection(&self, cx: &OperationContext, request: ShardRequest) -> Result<()>;
    async fn abort_reshard(&self, cx: &OperationContext, namespace: &Namespace) -> Result<()>;
    async fn pause_reshard(&self, cx: &OperationContext, namespace: &Namespace, paused: bool) -> Result<()>;
    async fn split_shard(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        shard: &ShardSelector,
        into: u32,
    ) -> Result<()>;
    async fn merge_shards(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        first: &ShardSelector,
        last: &ShardSelector,
    ) -> Result<()>;
    /// `to` is the name of a node.
    async fn move_shard(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        shard: &ShardSelector,
        to: &str,
    ) -> Result<()>;
    /// Returns the name of the node that keeps its replica.
    async fn cancel_move(&self, namespace: &Namespace, shard: &ShardSelector) -> Result<String>;
}

#[async_trait]
impl ShardingBackend for Router {
    async fn shard_collection(&self, cx: &OperationContext, request: ShardRequest) -> Result<()> {
        self.controller.shard_collection(cx, request).await
    }

    async fn reshard_collection(&self, cx: &OperationContext, request: ShardRequest) -> Result<()> {
        self.controller.reshard_collection(cx, request).await
    }

    async fn abort_reshard(&self, cx: &OperationContext, namespace: &Namespace) -> Result<()> {
        self.controller.abort_reshard(cx, namespace).await
    }

    async fn pause_reshard(&self, cx: &OperationContext, namespace: &Namespace, paused: bool) -> Result<()> {
        self.controller.pause_reshard(cx, namespace, paused).await
    }

    async fn split_shard(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        shard: &ShardSelector,
        into: u32,
    ) -> Result<()> {
        self.controller.split_shard(cx, namespace, shard, into).await
    }

    async fn merge_shards(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        first: &ShardSelector,
        last: &ShardSelector,
    ) -> Result<()> {
        self.controller.merge_shards(cx, namespace, first, last).await
    }

    async fn move_shard(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        shard: &ShardSelector,
        to: &str,
    ) -> Result<()> {
        self.controller.move_shard(cx, namespace, shard, to).await
    }

    async fn cancel_move(&self, namespace: &Namespace, shard: &ShardSelector) -> Result<String> {
        self.controller.cancel_move(namespace, shard).await
    }
}
