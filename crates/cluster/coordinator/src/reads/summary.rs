//! The operators of `count` and `distinct`. Each returns at most one row, with its result in [`FIELD`].

use std::sync::Arc;

use base::{Namespace, Result};
use bson::{Bson, Document};
use catalog::CollectionRecord;
use cluster::collation::use_default;
use cluster::command::{CountCommand, DistinctCommand, ReadSpec};
use cluster::peer::{Operation, OperationReply};
use document::batch::Batch;
use document::path::Path;
use document::pipeline::Stage;
use document::pipeline::operator::{Apply, Flow, Input, NextBatch, Operator, Tree};
use query::execute::Distinct;
use query::tree::Summary;
use shard::client::unexpected;

use super::context::{RouterContext, only_row};
use crate::dispatch::Reply;
use crate::route::{Kind, Request};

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
    read: ReadSpec,
    summary: Summary,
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
        Box::new(ShardSummary { namespace, read, summary })
    }

    /// The operation for each shard. None of them skips documents, because those may be in any shard.
    fn operation(&self, mut read: ReadSpec) -> Operation {
        let namespace = self.namespace.clone();
        match &self.summary {
            Summary::Count => {
                (read.skip, read.limit) = (0, read.limit.map(|limit| limit.saturating_add(read.skip)));
                Operation::Count(CountCommand { namespace, read })
            }
            Summary::Distinct(key) => {
                Operation::Distinct(DistinctCommand { namespace, key: key.clone(), read })
            }
        }
    }

    async fn replies(
        &self,
        RouterContext { reads, operation: cx, .. }: &RouterContext,
    ) -> Result<Vec<OperationReply>> {
        let dispatcher = &reads.dispatcher;
        let attempt = |record: Arc<CollectionRecord>| async move {
            let mut read = self.read.clone();
            use_default(&mut read, &record);
            let request = Request::of_read(Kind::Summary, &record, &read, None)?;
            dispatcher.scatter_whole(cx, request, &|_| self.operation(read.clone())).await
        };
        Ok(match dispatcher.on_collection(cx, &self.namespace, attempt).await? {
            Some(replies) => replies.into_iter().map(|Reply { reply, .. }| reply).collect(),
            None => vec![
                dispatcher.without_collection(cx, &self.namespace, self.operation(self.read.clone())).await?,
            ],
        })
    }

    fn merge(&self, cx: &RouterContext, mut replies: Vec<OperationReply>) -> Result<Bson> {
        let Summary::Distinct(key) = &self.summary else {
            let count = |reply: &OperationReply| {
                if let OperationReply::Count(count) = reply { Ok(*count) } else { Err(unexpected(reply)) }
            };
            let rest = replies.iter().map(count).sum::<Result<u64>>()?.saturating_sub(self.read.skip);
            return Ok(Bson::Int64(
                i64::try_from(rest.min(self.read.limit.unwrap_or(u64::MAX))).unwrap_or(i64::MAX),
            ));
        };
        if let [OperationReply::Values(values)] = &mut replies[..] {
            return Ok(Bson::Array(std::mem::take(values)));
        }
        let mut distinct = Distinct::new(Path::parse_bounded(key)?);
        let context = cx.reads.cluster.contexts.for_eval(&cx.operation, self.read.parse_variables());
        for reply in replies {
            let OperationReply::Values(found) = reply else { return Err(unexpected(&reply)) };
            found.iter().try_for_each(|value| distinct.add_value(value, &context))?;
        }
        Ok(Bson::Array(distinct.into_values()))
    }
}

impl Operator<RouterContext> for ShardSummary {
    fn next<'a>(&'a mut self, cx: &'a mut RouterContext, _: usize) -> NextBatch<'a, RouterContext> {
        Box::pin(async move {
            let replies = self.replies(cx).await?;
            self.merge(cx, replies).map(result)
        })
    }

    fn suspend(&mut self) {}
}
