//! Reads of views: each is an aggregation of the collection under the view, which begins with the stages of the view.
//! The buckets of a time series are read in the same way.

use std::sync::Arc;

use base::{Namespace, Result};
use bson::{Bson, Document, doc};
use catalog::ResolvedView;
use catalog::view::is_a_view;
use document::path::Path;
use futures::future::BoxFuture;
use query::execute::Distinct;

use super::open::{PipelineInput, PipelineScope};
use crate::OperationContext;
use crate::command::buckets::series_of;
use crate::command::{
    AggregateCommand, CountCommand, CursorReply, DistinctCommand, ExplainCommand, FindCommand, ReadSpec,
    Verbosity, buckets,
};
use crate::coordinator::reads::Reads;

impl Reads {
    /// The collection under a view. `None` if there is no view with this name. Fails with `ViewDepthLimitExceeded` (165).
    ///
    /// The caller has made sure that this node's copy of the catalog is current.
    pub(super) fn resolve_view(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
    ) -> Result<Option<ResolvedView>> {
        let catalog = self.cluster.catalog_for(cx);
        match series_of(namespace) {
            Some(series) => buckets::view(&catalog, series).map(Some),
            None => catalog.resolve_view(namespace),
        }
    }

    /// `find` on a view.
    pub(crate) async fn find_in_view(
        &self,
        cx: &OperationContext,
        command: FindCommand,
    ) -> Result<CursorReply> {
        let single_batch = command.single_batch;
        let aggregate = AggregateCommand {
            namespace: command.namespace,
            pipeline: stages_of(&command.read),
            read: rest_of(*command.read),
            batch_size: command.batch_size,
        };
        let mut reply = self.aggregate(cx, aggregate).await?;
        if single_batch && let Some(cursor) = reply.cursor.take() {
            self.cursors.registry().kill(cursor);
        }
        Ok(reply)
    }

    /// `count` on a view.
    pub(crate) async fn count_in_view(
        &self,
        cx: &OperationContext,
        mut command: CountCommand,
    ) -> Result<u64> {
        const COUNT: &str = "n";
        self.use_collation_of_view(cx, &command.namespace, &mut command.read)?;
        let mut stages = stages_of(&command.read);
        if let Some(series) = series_of(&command.namespace).filter(|_| stages.is_empty()) {
            // Each measurement is one bucket, which need not be built to be counted.
            command.namespace = buckets::view(&self.cluster.catalog_for(cx), series)?.collection;
        }
        stages.push(doc! { "$count": COUNT }.into());
        let mut count = 0;
        let keep = |document: Document| {
            count = match document.get(COUNT) {
                Some(Bson::Int32(count)) => u64::try_from(*count).unwrap_or(0),
                Some(Bson::Int64(count)) => u64::try_from(*count).unwrap_or(0),
                _ => 0,
            };
            Ok(())
        };
        self.read_view(cx, command.namespace, command.read, stages, keep).await?;
        Ok(count)
    }

    /// `distinct` on a view.
    pub(crate) async fn distinct_in_view(
        &self,
        cx: &OperationContext,
        mut command: DistinctCommand,
    ) -> Result<Vec<Bson>> {
        self.use_collation_of_view(cx, &command.namespace, &mut command.read)?;
        let mut distinct = Distinct::new(Path::parse_bounded(&command.key)?);
        let context = self.cluster.eval_context(cx, command.read.parse_variables());
        let memory = self.cluster.memory.reservation();
        let stages = stages_of(&command.read);
        let keep = |document: Document| {
            distinct.add(document::DocRef::Tree(&document), &context)?;
            memory.set(distinct.memory_bytes())
        };
        self.read_view(cx, command.namespace, command.read, stages, keep).await?;
        Ok(distinct.into_values())
    }

    /// `explain` of a read of a view: that of the aggregation which it stands for.
    pub(crate) fn explain_view<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: ExplainCommand,
        verbosity: Verbosity,
    ) -> BoxFuture<'a, Result<Document>> {
        Box::pin(async move {
            self.explain(cx, ExplainCommand::Aggregate(self.without_view(cx, command)?), verbosity).await
        })
    }

    fn without_view(&self, cx: &OperationContext, command: ExplainCommand) -> Result<AggregateCommand> {
        let mut command = match command {
            ExplainCommand::Aggregate(command) => command,
            ExplainCommand::Write { namespace, .. } => return Err(is_a_view(&namespace)),
            ExplainCommand::Count(CountCommand { namespace, read })
            | ExplainCommand::Read { namespace, read } => {
                let pipeline = stages_of(&read);
                AggregateCommand { namespace, pipeline, read: rest_of(read), batch_size: None }
            }
        };
        self.use_collation_of_view(cx, &command.namespace, &mut command.read)?;
        if let Some(ResolvedView { collection, pipeline }) = self.resolve_view(cx, &command.namespace)? {
            command.namespace = collection;
            command.pipeline.splice(0..0, pipeline);
            let mut variables = command.read.parse_variables();
            variables.define_system(&self.cluster.eval_context(cx, variables.clone()), cx.role_names());
            command.read.variables = variables.encode()?;
        }
        Ok(command)
    }

    async fn read_view(
        &self,
        cx: &OperationContext,
        namespace: Namespace,
        read: ReadSpec,
        pipeline: Vec<Bson>,
        mut keep: impl FnMut(Document) -> Result<()> + Send,
    ) -> Result<()> {
        self.cluster.offload(cx).await;
        let command =
            AggregateCommand { namespace, pipeline: Vec::new(), read: rest_of(read), batch_size: None };
        let context = self.cluster.eval_context(cx, command.read.parse_variables());
        let scope = Arc::new(PipelineScope::of_command(&command, self.cluster.version()));
        let input = PipelineInput::of_command(&command);
        let rows = self.open(cx, &context, &scope, input, pipeline).await?;
        self.pull_all(cx, &context, rows, |row| keep(row.into_tree())).await
    }
}

/// The stages that do what a read does.
fn stages_of(read: &ReadSpec) -> Vec<Bson> {
    let mut stages = Vec::new();
    let mut add = |name: &str, argument: Bson| stages.push(Bson::Document(doc! { name: argument }));
    let whole =
        |document: &document::DocBuf| Some(document.to_document()).filter(|document| !document.is_empty());
    if let Some(filter) = read.filter.as_ref().and_then(whole) {
        add("$match", filter.into());
    }
    // The natural order is that of the collection, for which the read gets a hint.
    let sort = read.sort.as_ref().and_then(whole).filter(|sort| !sort.contains_key("$natural"));
    if let Some(sort) = sort {
        add("$sort", sort.into());
    }
    if read.skip > 0 {
        add("$skip", Bson::Int64(i64::try_from(read.skip).unwrap_or(i64::MAX)));
    }
    if let Some(limit) = read.limit {
        add("$limit", Bson::Int64(i64::try_from(limit).unwrap_or(i64::MAX)));
    }
    if let Some(projection) = read.projection.as_ref().and_then(whole) {
        add("$project", projection.into());
    }
    stages
}

/// The options of a read that are not in its stages.
fn rest_of(mut read: ReadSpec) -> ReadSpec {
    if let Ok((_, hint)) = read.parse_order() {
        read.hint = hint;
    }
    ReadSpec { filter: None, sort: None, projection: None, skip: 0, limit: None, ..read }
}
