//! `explain`: the plan of a command, and on request its cost. Changes nothing.

use base::{Namespace, Result};
use bson::{Bson, Document, doc};
use document::DocBuf;
use document::filter::Node;
use document::pipeline::{Pipeline, Stage};
use query::execute::{Counters, FindExecutor, Progress, Slice};
use query::explain::{execution_stats, query_planner, unusable_indexes};
use query::plan::{Access, Plan, has_index_filter};
use query::read::ReadRequest;

use super::ShardService;
use crate::OperationContext;
use crate::cluster::resolve::Place;
use crate::command::{AggregateCommand, ExplainCommand, ReadSpec, Verbosity};
use crate::shard_service::divide::divide_on_shard;

/// Is called for each document that an explained read finds.
pub(super) type Observe<'o> = &'o mut (dyn FnMut(&DocBuf) -> Result<()> + Send);

impl ShardService {
    /// `explain` on this node's replica.
    pub(crate) async fn explain_here(
        &self,
        cx: &OperationContext,
        place: Option<&Place>,
        command: &ExplainCommand,
        verbosity: Verbosity,
    ) -> Result<Document> {
        match command {
            ExplainCommand::Aggregate(command) => self.explain_aggregate(cx, place, command, verbosity).await,
            ExplainCommand::Read { namespace, read } => {
                let request = self.cluster.parse_read(cx, place, read)?;
                self.explain_read(cx, (place, namespace), (read, request), verbosity, &mut |_| Ok(())).await
            }
            ExplainCommand::Count(command) => self.explain_count(cx, place, command, verbosity).await,
            ExplainCommand::Write { namespace, statement } => {
                self.explain_write(cx, (place, namespace), statement, verbosity).await
            }
        }
    }

    async fn explain_aggregate(
        &self,
        cx: &OperationContext,
        place: Option<&Place>,
        command: &AggregateCommand,
        verbosity: Verbosity,
    ) -> Result<Document> {
        let mut request = self.cluster.parse_read(cx, place, &command.read)?;
        let pipeline = Pipeline::parse(&command.pipeline, &request.context.variables)?;
        let divided = divide_on_shard(pipeline, place)?;
        let taken = match divided.shard.first() {
            // Its filter and its order are not stages of their own.
            Some(Stage::GeoNear(_)) => 0,
            _ => {
                usize::from(!matches!(divided.filter.root(), Node::True))
                    + usize::from(divided.sort.is_some())
            }
        };
        (request.filter, request.sort, request.limit) = (divided.filter, divided.sort, divided.limit);
        // The shard takes at most a leading $match and $sort from the pipeline. The plan shows their arguments.
        let read = ReadSpec {
            filter: stage_argument(&command.pipeline, "$match")?,
            sort: command.pipeline.get(..taken).map_or(Ok(None), |taken| stage_argument(taken, "$sort"))?,
            limit: request.limit,
            collation: command.read.collation.clone(),
            ..ReadSpec::default()
        };
        let target = (place, &command.namespace);
        let read = self.explain_read(cx, target, (&read, request), verbosity, &mut |_| Ok(())).await?;
        let later: Vec<Bson> = command.pipeline.iter().skip(taken).cloned().collect();
        if later.is_empty() {
            return Ok(read);
        }
        let mut all = vec![Bson::Document(doc! { "$cursor": read })];
        all.extend(later);
        Ok(doc! { "explainVersion": "1", "stages": all })
    }

    /// The plan of a read. If it is executed, calls `observe` for each document.
    pub(super) async fn explain_read(
        &self,
        cx: &OperationContext,
        (place, namespace): (Option<&Place>, &Namespace),
        (read, request): (&ReadSpec, Box<ReadRequest>),
        verbosity: Verbosity,
        observe: Observe<'_>,
    ) -> Result<Document> {
        self.cluster.offload(cx).await;
        let shard = match place {
            Some(place) => self.view(cx, place).await?.map(|(view, state)| (place.shard, view, state)),
            None => None,
        };
        let is_filtered = shard.as_ref().is_some_and(|(_, _, state)| has_index_filter(state, &request));
        let (executor, unusable) = match shard {
            Some((shard, view, state)) => {
                let executor = self.executor(shard, view, &state, request.clone())?;
                let unusable = unusable_indexes(&state, &request, executor.plan());
                (Some((shard, executor)), unusable)
            }
            None => (None, Vec::new()),
        };
        let hashes = hashes(&request, &unusable);
        let explanation = |plan: &Plan| {
            let mut planner = query_planner(plan, namespace, read);
            planner.insert("indexFilterSet", is_filtered);
            planner.extend(hashes.clone());
            if !unusable.is_empty() {
                planner.insert("unusableIndexes", unusable.clone());
            }
            doc! { "explainVersion": "1", "queryPlanner": planner }
        };
        let execution = |plan: &Plan, counters: &Counters, elapsed_ms| {
            let mut stats = execution_stats(plan, read, counters, elapsed_ms);
            if verbosity == Verbosity::AllPlansExecution {
                // Only the plan that wins is ever executed.
                stats.insert("allPlansExecution", Bson::Array(Vec::new()));
            }
            stats
        };
        let Some((shard, mut executor)) = executor else {
            let plan = Plan { access: Access::Nothing, sort_needed: false, rejected: Vec::new() };
            let mut reply = explanation(&plan);
            if verbosity > Verbosity::QueryPlanner {
                reply.insert("executionStats", execution(&plan, &Counters::default(), 0));
            }
            return Ok(reply);
        };
        let started = self.cluster.clock.monotonic();
        let mut reply = explanation(executor.plan());
        if verbosity > Verbosity::QueryPlanner {
            let bytes = self.run_to_end(cx, shard, &mut executor, observe).await?;
            let elapsed = self.cluster.clock.monotonic().since(started);
            let elapsed_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
            let counters = executor.counters();
            reply.insert("executionStats", execution(executor.plan(), &counters, elapsed_ms));
            let rows = i64::try_from(counters.returned).unwrap_or(i64::MAX);
            reply.insert("psdb", doc! { "rows": rows, "bytes": bytes });
        }
        Ok(reply)
    }

    /// Executes a read to its end. Returns the bytes of the documents that it found.
    async fn run_to_end(
        &self,
        cx: &OperationContext,
        shard: base::ShardId,
        executor: &mut FindExecutor,
        observe: Observe<'_>,
    ) -> Result<i64> {
        let mut documents = Vec::new();
        let mut bytes = 0;
        loop {
            let progress = self.cluster.step(
                shard,
                executor.next_batch(&Slice::examining(Slice::EXAMINED_DEFAULT), &mut documents),
            )?;
            for document in documents.drain(..) {
                observe(&document)?;
                bytes += document.bytes().len() as i64;
            }
            if progress == Progress::Done {
                return Ok(bytes);
            }
            self.cluster.yield_and_check_deadline(cx).await?;
        }
    }
}

/// The argument of the first stage called `name`, if it is one of the first two stages.
fn stage_argument(pipeline: &[Bson], name: &str) -> Result<Option<DocBuf>> {
    let argument = |stage: &Bson| stage.as_document()?.get_document(name).ok().cloned();
    pipeline.iter().take(2).find_map(argument).map(|document| DocBuf::encode(&document)).transpose()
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
