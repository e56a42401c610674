//! How collections are divided into shards, and where these are.

use base::{Namespace, Result};
use cluster::command::OperationContext;
use futures::future::BoxFuture;

use crate::{KeyCandidates, KeyRequest, Router, ShardCount, ShardRequest, ShardSelector};

backend_part!(
    /// The part of [`Backend`](super::Backend) for sharding.
    #[expect(missing_docs, reason = "each method is the command of its name")]
    pub trait ShardingBackend {
        fn shard_collection<'a>(
            &'a self,
            cx: &'a OperationContext,
            request: ShardRequest,
        ) -> BoxFuture<'a, Result<()>> {
            Box::pin(self.controller.resharding.shard_collection(cx, request))
        }

        fn reshard_collection<'a>(
            &'a self,
            cx: &'a OperationContext,
            request: ShardRequest,
        ) -> BoxFuture<'a, Result<()>> {
            Box::pin(self.controller.resharding.reshard_collection(cx, request))
        }

        fn abort_reshard<'a>(
            &'a self,
            cx: &'a OperationContext,
            namespace: &'a Namespace,
        ) -> BoxFuture<'a, Result<()>> {
            Box::pin(self.controller.resharding.abort_reshard(cx, namespace))
        }

        fn pause_reshard<'a>(
            &'a self,
            cx: &'a OperationContext,
            namespace: &'a Namespace,
            paused: bool,
        ) -> BoxFuture<'a, Result<()>> {
            Box::pin(self.controller.resharding.pause_reshard(cx, namespace, paused))
        }

        fn split_shard<'a>(
            &'a self,
            cx: &'a OperationContext,
            namespace: &'a Namespace,
            shard: &'a ShardSelector,
            into: u32,
        ) -> BoxFuture<'a, Result<()>> {
            Box::pin(self.controller.resharding.split_shard(cx, namespace, shard, into))
        }

        fn merge_shards<'a>(
            &'a self,
            cx: &'a OperationContext,
            namespace: &'a Namespace,
            first: &'a ShardSelector,
            last: &'a ShardSelector,
        ) -> BoxFuture<'a, Result<()>> {
            Box::pin(self.controller.resharding.merge_shards(cx, namespace, first, last))
        }

        /// Sets no shard key.
        fn set_shard_count<'a>(
            &'a self,
            cx: &'a OperationContext,
            namespace: &'a Namespace,
            count: ShardCount,
        ) -> BoxFuture<'a, Result<()>> {
            Box::pin(self.controller.resharding.set_shard_count(cx, namespace, count))
        }

        /// Chooses a placement key.
        fn choose_key<'a>(
            &'a self,
            cx: &'a OperationContext,
            request: KeyRequest,
        ) -> BoxFuture<'a, Result<()>> {
            Box::pin(self.controller.resharding.choose_key(cx, request))
        }

        /// The collections for which this node may choose one by itself.
        fn key_candidates(&self) -> KeyCandidates {
            self.controller.resharding.key_candidates()
        }

        /// The last choice for each collection, as a sentence.
        fn explain_keys(&self) -> Vec<String> {
            self.cluster.catalog.copy().active().filter_map(|record| record.explain_key()).collect()
        }

        /// `to` is the name of a node.
        fn move_shard<'a>(
            &'a self,
            cx: &'a OperationContext,
            namespace: &'a Namespace,
            shard: &'a ShardSelector,
            to: &'a str,
        ) -> BoxFuture<'a, Result<()>> {
            Box::pin(self.controller.moves.move_shard(cx, namespace, shard, to))
        }

        /// Returns the name of the node that keeps its replica.
        fn cancel_move<'a>(
            &'a self,
            namespace: &'a Namespace,
            shard: &'a ShardSelector,
        ) -> BoxFuture<'a, Result<String>> {
            Box::pin(self.controller.moves.cancel_move(namespace, shard))
        }
    }
);
