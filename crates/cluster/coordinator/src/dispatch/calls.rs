//! Single attempts at calls whose shards are already chosen. They take no detour, and the caller decides about another attempt.
//!
//! A method that only passes a call on returns the client's own future. An `async fn` around it would copy the operation once more.

use base::{NodeId, Result, ShardId};
use cluster::OperationContext;
use cluster::command::{CursorId, WriteReply};
use cluster::peer::{Operation, OperationReply};
use cluster::resolve::ShardRef;
use cluster::retry::graver_for_write;
use shard::ShardService;
use shard::client::settle::CommitClient;
use shard::client::{ShardCall, unexpected};

use super::Dispatcher;

/// A reply, and the node that has sent it.
type Answer = Result<(NodeId, OperationReply)>;

impl Dispatcher {
    /// This node's own replicas, for the short paths that need no route and no message.
    pub(crate) fn local(&self) -> &ShardService {
        self.client.service()
    }

    /// The way to the shards for the steps of commits.
    pub(crate) fn commits(&self) -> CommitClient {
        CommitClient::new(&self.client)
    }

    /// Executes an operation on a shard's primary, or on a replica that the read preference allows.
    pub fn call_shard(
        &self,
        cx: &OperationContext,
        shard: &ShardRef,
        operation: Operation,
    ) -> impl Future<Output = Result<OperationReply>> {
        self.client.attempt(cx, shard, operation)
    }

    /// Makes one call, which can name a node or carry the result of a search.
    pub(crate) fn call(&self, cx: &OperationContext, call: ShardCall) -> impl Future<Output = Answer> {
        self.client.attempt_one(cx, call)
    }

    /// Makes calls concurrently, with one message for each node. Each call has its own answer, in the same order.
    pub(crate) fn call_each(
        &self,
        cx: &OperationContext,
        calls: Vec<ShardCall>,
    ) -> impl Future<Output = Vec<Answer>> {
        self.client.attempt_all(cx, calls)
    }

    /// Makes calls that must all succeed. If several fail, returns the gravest error.
    pub fn call_all(
        &self,
        cx: &OperationContext,
        calls: Vec<ShardCall>,
    ) -> impl Future<Output = Result<Vec<OperationReply>>> {
        self.client.ask_each(cx, calls)
    }

    /// Sends the parts of a write. `take` gets each reply with the position of its call, even if other calls have failed.
    pub(crate) async fn write_all(
        &self,
        cx: &OperationContext,
        calls: Vec<ShardCall>,
        take: &mut (dyn FnMut(usize, WriteReply) + Send),
    ) -> Result<()> {
        let (answers, mut failed) = (self.call_each(cx, calls).await, None);
        for (at, answer) in answers.into_iter().enumerate() {
            match answer {
                Ok((_, OperationReply::Write(reply))) => take(at, reply),
                Ok((_, other)) => return Err(unexpected(&other)),
                Err(error) => failed = Some(graver_for_write(failed, error)),
            }
        }
        failed.map_or(Ok(()), Err)
    }

    /// Lets `node`, which leads this shard, coordinate an attempt at a write (`writes::queued`).
    pub(crate) fn delegate(
        &self,
        cx: &OperationContext,
        node: NodeId,
        shard: &ShardRef,
        write: Operation,
    ) -> impl Future<Output = Result<OperationReply>> {
        self.client.ask_queued(cx, node, shard, write)
    }

    /// Closes a cursor that a shard holds for this node. Does not wait.
    pub(crate) fn close_cursor(&self, node: NodeId, shard: ShardId, namespace: String, cursor: CursorId) {
        self.client.close_cursor(node, shard, namespace, cursor);
    }
}
