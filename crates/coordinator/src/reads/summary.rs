//! The operators of `count` and `distinct`. Each returns at most one row, with its result in [`FIELD`].

use std::sync::Arc;

use base::{Namespace, Result};
use bson::{Bson, Document};
use catalog::CollectionRecord;
use cluster::OperationContext;
use cluster::command::{CountCommand, DistinctCommand, JointOutcome, JointWork, ReadSource, ReadSpec};
use cluster::peer::{Operation, OperationReply};
use cluster::resolve::{ShardRef, mapped_shards, shards_of_read};
use cluster::retry::is_stale;
use document::batch::Batch;
use document::path::Path;
use document::pipeline::Stage;
use document::pipeline::operator::{Apply, Flow, Input, NextBatch, Operator, Tree};
use futures::FutureExt;
use futures::future::BoxFuture;
use query::execute::Distinct;
use query::tree::Summary;
use shard::client::{ShardClient, unexpected};

use super::context::{RouterContext, only_row};
use crate::route::{Scatter, route};
use crate::{locate, together};

/// The field with the number of rows, or with the array of their values.
pub(super) const FIELD: &str = "n";

fn result(value: Bson) -> (Batch, Flow) {
    only_row(Document::from_iter([(FIELD.to_owned(), value)]))
}

/// The summary of rows that have reached the router.
pub(super) fn of_rows(input: Tree<RouterContext>, summary: Summary) -> Result<Tree<RouterContext>> {
    Ok(match summary {
        Summary::Count => Apply::tree(input, &[Stage::Count(FIELD.to_owned())]),
        Summary::Distinct(key) => {
            Box::new(DistinctValues { input: Input::new(input), path: Path::parse_bounded(&key)? })
        }
    })
}

struct DistinctValues {
    input: Input<RouterContext>,
    path: Path,
}

impl Operator<RouterContext> for DistinctValues {
    fn next<'a>(&'a mut self, cx: &'a mut RouterContext, _: usize) -> NextBatch<'a, RouterContext> {
        Box::pin(async move {
            let mut distinct = Distinct::new(self.path.clone());
            while !self.input.is_done() {
                let rows = cx.pull(&mut self.input, Batch::ROWS_MAX).await?.into_rows();
                rows.iter().try_for_each(|row| distinct.add(row.as_doc(), &cx.eval))?;
            }
            Ok(result(Bson::Array(distinct.into_values())))
        })
    }

    fn suspend(&mut self) {
        self.input.suspend();
    }
}

/// An exchange in which each shard returns its own summary. It has no position, so it starts again if a shard is lost.
pub(super) struct ShardSummary {
    namespace: Namespace,
    operation: Operation,
}

impl ShardSummary {
    pub(super) fn tree(
        record: &CollectionRecord,
        namespace: Namespace,
        mut read: ReadSpec,
        summary: Summary,
    ) -> Tree<RouterContext> {
        // A view without a collation does not inherit that of its collection.
        if !record.collation().is_simple() {
            read.collation.get_or_insert_default();
        }
        let operation = match summary {
            Summary::Count => Operation::Count(CountCommand { namespace: namespace.clone(), read }),
            Summary::Distinct(key) => {
                Operation::Distinct(DistinctCommand { namespace: namespace.clone(), key, read })
            }
        };
        Box::new(ShardSummary { namespace, operation })
    }
}

impl Operator<RouterContext> for ShardSummary {
    fn next<'a>(&'a mut self, cx: &'a mut RouterContext, _: usize) -> NextBatch<'a, RouterContext> {
        Box::pin(async move {
            let client = &cx.reads.client;
            match route(client, &cx.operation, &self.namespace, self.operation.clone(), &Summaries { client })
                .await?
            {
                OperationReply::Count(count) => {
                    Ok(result(Bson::Int64(i64::try_from(count).unwrap_or(i64::MAX))))
                }
                OperationReply::Values(values) => Ok(result(Bson::Array(values))),
                other => Err(unexpected(&other)),
            }
        })
    }

    fn suspend(&mut self) {}
}

/// Combines the summaries of several shards.
struct Summaries<'c> {
    client: &'c ShardClient,
}

impl Scatter for Summaries<'_> {
    fn scatter<'a>(
        &'a self,
        cx: &'a OperationContext,
        record: &'a Arc<CollectionRecord>,
        operation: Operation,
    ) -> BoxFuture<'a, Result<OperationReply>> {
        match operation {
            Operation::Count(command) => self.count(cx, record, command).boxed(),
            Operation::Distinct(command) => self.distinct(cx, record, command).boxed(),
            other => unreachable!("{other:?} has no summary"),
        }
    }
}

impl Summaries<'_> {
    async fn count(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        command: CountCommand,
    ) -> Result<OperationReply> {
        let (skip, limit) = (command.read.skip, command.read.limit);
        let read = ReadSpec { skip: 0, limit: limit.map(|limit| limit.saturating_add(skip)), ..command.read };
        let part = CountCommand { read, ..command };
        let mut total = 0_u64;
        for reply in self.ask_holders(cx, record, Operation::Count(part)).await? {
            match reply {
                OperationReply::Count(count) => total += count,
                other => return Err(unexpected(&other)),
            }
        }
        let rest = total.saturating_sub(skip);
        Ok(OperationReply::Count(limit.map_or(rest, |limit| rest.min(limit))))
    }

    async fn distinct(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        command: DistinctCommand,
    ) -> Result<OperationReply> {
        let mut distinct = Distinct::new(Path::parse_bounded(&command.key)?);
        let context = self.client.cluster().eval_context(cx, command.read.parse_variables());
        for reply in self.ask_holders(cx, record, Operation::Distinct(command)).await? {
            let OperationReply::Values(found) = reply else { return Err(unexpected(&reply)) };
            found.iter().try_for_each(|value| distinct.add_value(value, &context))?;
        }
        Ok(OperationReply::Values(distinct.into_values()))
    }

    /// Executes a `count` or `distinct` in the shards that may have its documents.
    async fn ask_holders(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        operation: Operation,
    ) -> Result<Vec<OperationReply>> {
        let (Operation::Count(CountCommand { read, .. }) | Operation::Distinct(DistinctCommand { read, .. })) =
            &operation
        else {
            unreachable!("{operation:?} has no summary")
        };
        let mut shard_refs = shards_of_read(record, read)?;
        if let Some(located) = locate::narrow(self.client, cx, &mut shard_refs, read, None).await {
            let replies = self.ask_readers(cx, shard_refs, operation.clone()).boxed().await?;
            let found = replies
                .iter()
                .map(|reply| match reply {
                    OperationReply::Count(count) => usize::try_from(*count).unwrap_or(0),
                    _ => 0,
                })
                .fold(0, usize::saturating_add);
            if located.confirm(self.client, cx, found).await {
                return Ok(replies);
            }
            shard_refs = mapped_shards(record);
        }
        self.ask_readers(cx, shard_refs, operation).await
    }

    /// Executes the parts of a `count` or `distinct`, on this node's replicas if it has their leases.
    async fn ask_readers(
        &self,
        cx: &OperationContext,
        mut shard_refs: Vec<ShardRef>,
        operation: Operation,
    ) -> Result<Vec<OperationReply>> {
        let (wants_leases, mut replies) = (shard_refs.len() > 1, Vec::new());
        for (shard_ref, others) in together::take_leased(self.client, cx, &mut shard_refs, wants_leases) {
            let here = OperationContext { source: ReadSource::Leased, ..cx.clone() };
            let asked = together::asked(&shard_ref, &others, joint_work(operation.clone()));
            match self.client.service().execute(&here, Some(&shard_ref), asked.operation).await {
                Err(error) if is_stale(&error) => shard_refs.extend(std::iter::once(shard_ref).chain(others)),
                reply => replies.push(summary_in(together::outcome(reply?)?)?),
            }
        }
        if !shard_refs.is_empty() {
            shard_refs.sort_by_key(|shard_ref| shard_ref.placement().hashes.first);
            replies.extend(self.ask_primaries(cx, shard_refs, operation).await?);
        }
        Ok(replies)
    }

    /// The shards that a node leads reply as one, if they can.
    async fn ask_primaries(
        &self,
        cx: &OperationContext,
        shard_refs: Vec<ShardRef>,
        operation: Operation,
    ) -> Result<Vec<OperationReply>> {
        if !(together::has_joint_commands(self.client) && together::is_possible(self.client, cx, &shard_refs))
        {
            return self.client.ask_all(cx, shard_refs, &operation).await;
        }
        let outcomes = together::ask_groups(self.client, cx, &shard_refs, &joint_work(operation)).await?;
        outcomes.into_iter().map(|(_, outcome)| summary_in(outcome)).collect()
    }
}

fn joint_work(operation: Operation) -> JointWork {
    match operation {
        Operation::Count(command) => JointWork::Count(command),
        Operation::Distinct(command) => JointWork::Distinct(command),
        other => unreachable!("{other:?} has no summary"),
    }
}

fn summary_in(outcome: JointOutcome) -> Result<OperationReply> {
    match outcome {
        JointOutcome::Count(count) => Ok(OperationReply::Count(count)),
        JointOutcome::Values(values) => Ok(OperationReply::Values(values)),
        other => Err(unexpected(&other)),
    }
}
