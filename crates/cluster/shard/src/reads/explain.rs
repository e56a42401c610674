//! `explain`: the plan of a command, and on request its cost. Changes nothing.

use base::{Namespace, Result};
use bson::{Bson, Document, doc};
use cluster::OperationContext;
use cluster::command::{AggregateCommand, ExplainCommand, ReadSpec, Verbosity};
use cluster::context::step_statistics::{StepRecorder, StepStatistics};
use cluster::resolve::{ShardRef, sole_shard};
use document::DocBuf;
use document::pipeline::Pipeline;
use query::demand::Demand;
use query::execute::{Counters, Found, Output, ShardRead, Slice};
use query::explain::{
    EXPLANATION_BYTES_MAX, execution_stats, pipeline_stages, query_planner, shorten, show_columns,
    stages_in_read, unusable_indexes,
};
use query::plan::{Access, Plan, has_index_filter, plan};
use query::read::ReadRequest;
use query::tree::{LogicalPlan, ShardStages};

use super::Reader;
use super::scan::choose_key;
use crate::views::members::Members;
use crate::views::undecided::Footprint;

/// The size that the explanation of a shard may have, however many shards there are.
const SHARD_BYTES_MIN: usize = 16 * 1024;

/// Is called for each document that an explained read finds.
pub(crate) type Observe<'o> = &'o mut (dyn FnMut(&DocBuf) -> Result<()> + Send);

impl Reader {
    /// `explain` on this node's replica.
    pub(crate) async fn explain_here(
        &self,
        cx: &OperationContext,
        shard_ref: Option<&ShardRef>,
        command: &ExplainCommand,
        verbosity: Verbosity,
    ) -> Result<Document> {
        if let Some((shard_ref, read)) =
            shard_ref.zip(command.options()).filter(|(_, read)| read.placed.is_some())
        {
            self.views
                .view_for(cx, &mut Members::new(shard_ref, None), (read, Footprint::Everything))
                .await?;
        }
        let mut explanation = match command {
            ExplainCommand::Aggregate(command) => {
                self.explain_aggregate(cx, shard_ref, command, verbosity).await
            }
            ExplainCommand::Read { namespace, read } => {
                let read = &mut read.clone();
                shard_ref.inspect(|shard_ref| read.order_ties(&shard_ref.record));
                let mut request = self.cluster.contexts.parse_read(cx, shard_ref, read)?;
                let projection = read.parse_projection(&request.context.variables).ok().flatten();
                let distinct =
                    request.demand.path().map(|path| path.split('.').take(1).map(str::to_owned).collect());
                request.need_only(projection.as_ref().filter(|_| !read.return_key), distinct);
                self.explain_read(
                    cx,
                    (shard_ref, namespace),
                    (read, request, ShardStages::default()),
                    verbosity,
                    &mut |_| Ok(()),
                )
                .await
            }
            ExplainCommand::Count(command) => self.explain_count(cx, shard_ref, command, verbosity).await,
            ExplainCommand::Write { namespace, statement } => {
                self.explain_write(cx, (shard_ref, namespace), statement, verbosity).await
            }
        }?;
        // The explanations of all shards share a message.
        let shards = shard_ref.map_or(1, |shard_ref| shard_ref.record.shard_map.shards.len());
        shorten(&mut explanation, (EXPLANATION_BYTES_MAX / shards).max(SHARD_BYTES_MIN));
        Ok(explanation)
    }

    async fn explain_aggregate(
        &self,
        cx: &OperationContext,
        shard_ref: Option<&ShardRef>,
        command: &AggregateCommand,
        verbosity: Verbosity,
    ) -> Result<Document> {
        let variables = self.cluster.contexts.for_read(cx, shard_ref, &command.read).variables;
        let pipeline = Pipeline::parse(&command.pipeline, &variables)?;
        let tree = LogicalPlan::new(Some(Box::new(command.read.clone())), &command.pipeline, pipeline, None)
            .optimized(&variables)?;
        let exchange = tree.exchange.as_ref().expect("the plan has a read");
        let mut read = exchange.read.clone();
        shard_ref.inspect(|shard_ref| read.order_ties(&shard_ref.record));
        if shard_ref.is_some_and(|shard_ref| sole_shard(&shard_ref.record).is_none()) {
            // The documents to skip may be in any shard.
            read.explained = read.explained.map(|rows| rows.saturating_add(read.skip));
            (read.skip, read.limit) = (0, read.limit.map(|limit| limit.saturating_add(read.skip)));
        }
        let mut request = self.cluster.contexts.parse_read(cx, shard_ref, &read)?;
        let mut part = ShardStages::parse(&exchange.stages, &variables)?;
        choose_key(&mut part.stages, shard_ref)?;
        part.direct(&mut request);
        let target = (shard_ref, &command.namespace);
        let mut explained =
            self.explain_read(cx, target, (&read, request, part), verbosity, &mut |_| Ok(())).await?;
        if let Ok(planner) = explained.get_document_mut("queryPlanner") {
            planner.insert("psdbPlan", tree.describe());
        }
        Ok(match &command.pipeline[stages_in_read(&command.pipeline)..] {
            [] => explained,
            later => doc! { "explainVersion": "1", "stages": pipeline_stages(explained, later) },
        })
    }

    /// The plan of a read, whose stages choose its columns. If it is executed, so are they, and `observe` gets each row.
    pub(crate) async fn explain_read(
        &self,
        cx: &OperationContext,
        (shard_ref, namespace): (Option<&ShardRef>, &Namespace),
        (read, request, part): (&ReadSpec, Box<ReadRequest>, ShardStages),
        verbosity: Verbosity,
        observe: Observe<'_>,
    ) -> Result<Document> {
        self.cluster.threads.offload(cx).await;
        let shard = match shard_ref {
            Some(shard_ref) => self
                .views
                .view(cx, shard_ref, Footprint::Read(&request))
                .await?
                .map(|(view, state)| (Members::new(shard_ref, None), view, state)),
            None => None,
        };
        let is_filtered = shard.as_ref().is_some_and(|(_, _, state)| has_index_filter(state, &request));
        let (mut columns, mut shortcut, mut summarizes_buckets) = (None, None::<&str>, false);
        let recorder = (!part.stages.is_empty()).then(|| StepRecorder::new(&self.cluster.clock));
        let (running, unusable) = match shard {
            Some((members, view, state)) => {
                let plan = self.views.step_of(&members, plan(&state, &view, &request))?;
                let unusable = unusable_indexes(&state, &request, &plan);
                let is_counted = request.demand == Demand::Number;
                let observer = recorder.clone().map(|recorder| recorder as _);
                let mut output = Output { is_counted, part, observer, ..Output::default() };
                let whole = (&plan, &*request, &output);
                columns = self.executor.explained_columns(&members, &(view.clone(), state), whole)?;
                output.columns.clone_from(&columns);
                shortcut = output.series_shortcut(&plan, &request);
                summarizes_buckets = plan.series.is_some() && output.part.is_blocking() && !is_counted;
                (Some((members, ShardRead::new(plan, request.clone(), output, view))), unusable)
            }
            None => (None, Vec::new()),
        };
        let hashes = hashes(&request, &unusable);
        let explanation = |plan: &Plan| {
            let mut planner = query_planner(plan, namespace, read, &request);
            if let Some(columns) = &columns {
                show_columns(&mut planner, columns, None);
            }
            if let Some(shortcut) = shortcut {
                planner.insert("psdbShortcut", shortcut);
            }
            planner.insert("indexFilterSet", is_filtered);
            planner.extend(hashes.clone());
            if !unusable.is_empty() {
                planner.insert("unusableIndexes", unusable.clone());
            }
            doc! { "explainVersion": "1", "queryPlanner": planner }
        };
        let execution = |plan: &Plan, counters: &Counters, elapsed_ms| {
            let mut stats = execution_stats(plan, read, &request, counters, elapsed_ms);
            if let Some(columns) = &columns {
                show_columns(&mut stats, columns, Some(&counters.columns));
            }
            if verbosity == Verbosity::AllPlansExecution {
                // Only the plan that wins is ever executed.
                stats.insert("allPlansExecution", Bson::Array(Vec::new()));
            }
            stats
        };
        let Some((members, mut running)) = running else {
            let plan = Plan::of(Access::Nothing, false);
            let mut reply = explanation(&plan);
            if verbosity > Verbosity::QueryPlanner {
                reply.insert("executionStats", execution(&plan, &Counters::default(), 0));
            }
            return Ok(reply);
        };
        let started = self.cluster.clock.monotonic();
        let mut reply = explanation(running.plan());
        if verbosity > Verbosity::QueryPlanner {
            let rows_max = read.explained.unwrap_or(u64::MAX);
            let bytes =
                self.run_to_end(cx, &members, &mut running, (rows_max, recorder.is_some()), observe).await?;
            let elapsed = self.cluster.clock.monotonic().since(started);
            let elapsed_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
            let mut counters = running.counters();
            let mut sent =
                doc! { "rows": i64::try_from(counters.returned).unwrap_or(i64::MAX), "bytes": bytes };
            let mut steps = recorder.map(|recorder| recorder.read()).unwrap_or_default();
            if let Some(leaf) = steps.first_mut() {
                // One row may stand for all measurements of a bucket.
                leaf.rows = if summarizes_buckets { counters.matched } else { leaf.rows };
                counters.returned = leaf.rows;
                sent.insert("steps", Vec::from_iter(steps.iter().map(describe_step)));
            }
            reply.insert("executionStats", execution(running.plan(), &counters, elapsed_ms));
            reply.insert("psdb", sent);
        }
        Ok(reply)
    }

    /// Executes a read to its end, or until it has returned `rows_max` rows. Returns their bytes.
    async fn run_to_end(
        &self,
        cx: &OperationContext,
        members: &Members,
        read: &mut ShardRead,
        (rows_max, has_stages): (u64, bool),
        observe: Observe<'_>,
    ) -> Result<i64> {
        let mut bytes = 0;
        let mut take = |found: Found<'_>| {
            bytes += found.document.bytes().len() as i64;
            observe(&found.document)
        };
        let mut run_slice = |read: &mut ShardRead| {
            let left =
                usize::try_from(rows_max.saturating_sub(read.counters().returned)).unwrap_or(usize::MAX);
            let progress = match read.request().demand {
                Demand::Number if !has_stages => read.count(&Slice::DEFAULT),
                _ => read.pull(&Slice { documents_max: left, ..Slice::DEFAULT }, &mut take),
            };
            // This read counts neither in the node's metrics nor in the totals of its operation.
            read.take_examined();
            progress
        };
        self.executor.drive(cx, members, read, &mut run_slice).await?;
        Ok(bytes)
    }
}

fn describe_step(step: &StepStatistics) -> Document {
    doc! { "rows": step.rows.cast_signed(), "micros": i64::try_from(step.time.as_micros()).unwrap_or(i64::MAX) }
}

/// The hashes by which clients recognise reads of the same shape. The key also depends on the indexes that the shape cannot use.
fn hashes(request: &ReadRequest, unusable: &[Bson]) -> Document {
    let shape = request.shape().hash();
    let key = unusable.iter().fold(shape, |hash, index| {
        index.to_string().bytes().fold(hash, |hash, byte| hash.rotate_left(5) ^ u32::from(byte))
    });
    let shape = format!("{shape:08X}");
    doc! { "queryHash": &shape, "planCacheShapeHash": &shape, "planCacheKey": format!("{key:08X}") }
}
