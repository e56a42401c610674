//! `explain`: each shard explains its part, and the router adds which shards it asked and what that cost.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Code, Result};
use bson::{Bson, Document, doc};
use catalog::view::is_a_view;
use catalog::{CollectionRecord, ResolvedView};
use cluster::OperationContext;
use cluster::command::{AggregateCommand, CountCommand, ExplainCommand, Verbosity};
use cluster::peer::{Operation, OperationReply};
use cluster::resolve::sole_shard;
use document::Collation;
use document::pipeline::{Pipeline, RouterStage, Stage};
use futures::future::BoxFuture;
use query::explain::{pipeline_stages, stages_in_read};
use query::tree::LogicalPlan;
use shard::client::unexpected;

use super::Reads;
use super::explain_search::Searches;
use super::explain_stages::{Execution, number};
use super::late_page;
use super::merge::on_fields;
use super::relation::{Relation, resolve_view, rest_of, stages_of};
use crate::dispatch::{Located, Reply, Routed};
use crate::route::placement_key::{hashes_of, home_of};
use crate::route::writes::{Destination, destination};
use crate::route::{Guarantee, Kind, Request};

/// A read of a view is explained as the aggregation that it stands for.
pub(super) fn explain<'a>(
    reads: &'a Arc<Reads>,
    cx: &'a OperationContext,
    command: ExplainCommand,
    verbosity: Verbosity,
) -> BoxFuture<'a, Result<Document>> {
    Box::pin(async move {
        let (mut command, mut searches, mut execution) = (command, Searches::default(), None);
        if let ExplainCommand::Aggregate(aggregate) = &mut command {
            let without_shards = explain_without_shards(reads, cx, aggregate).await?;
            searches = Searches::of(reads, cx, aggregate).await?;
            if verbosity > Verbosity::QueryPlanner {
                execution = execute(reads, cx, aggregate, without_shards.is_none()).await?;
            }
            if let Some(mut explanation) = without_shards {
                if let Some(execution) = execution {
                    execution.add_to(&mut explanation, 0);
                }
                return Ok(searches.added_to(explanation));
            }
            aggregate.read.explained = execution.as_ref().and_then(Execution::rows_taken);
        }

        let operation = Operation::Explain(command.clone(), verbosity);
        let attempt = |record| explain_on_shards(reads, cx, record, operation.clone());
        let explained = match reads.dispatcher.on_collection(cx, command.namespace(), attempt).await? {
            Some(explanation) => Ok(explanation),
            None => reads.dispatcher.without_collection(cx, command.namespace(), operation.clone()).await,
        };
        match explained {
            Ok(OperationReply::Document(mut explanation)) => {
                if let Some(index) = reads.advisor.suggest_index(cx, &command, &explanation).await {
                    explanation.insert("suggestedIndex", index);
                }
                if let (Some(execution), ExplainCommand::Aggregate(aggregate)) = (execution, &command) {
                    execution.add_to(&mut explanation, stages_in_read(&aggregate.pipeline));
                }
                Ok(searches.added_to(explanation))
            }
            Ok(other) => Err(unexpected(&other)),
            Err(error) if error.code == Code::COMMAND_NOT_SUPPORTED_ON_VIEW => {
                explain(reads, cx, ExplainCommand::Aggregate(without_view(reads, cx, command)?), verbosity)
                    .await
            }
            Err(error) => Err(error),
        }
    })
}

/// Executes a pipeline for the figures of its stages. `None` if the shards' explanation will have all of them, for a view, which is
/// explained again without it, and if the shards divide the pipeline themselves.
async fn execute(
    reads: &Arc<Reads>,
    cx: &OperationContext,
    command: &AggregateCommand,
    asks_shards: bool,
) -> Result<Option<Execution>> {
    let relation = Relation::named(&reads.cluster, cx, &command.namespace).await?;
    let is_needless =
        stages_in_read(&command.pipeline) == command.pipeline.len() || matches!(relation, Relation::View);
    if asks_shards && is_needless {
        return Ok(None);
    }
    Execution::run(reads, cx, command, relation).await.map(Some)
}

/// Checks what only the router can check. Returns the explanation of a pipeline that reads no documents, and `None` for
/// all others.
async fn explain_without_shards(
    reads: &Reads,
    cx: &OperationContext,
    command: &AggregateCommand,
) -> Result<Option<Document>> {
    let variables = reads.cluster.contexts.for_parse(cx, command.read.parse_variables());
    let stages = Pipeline::parse(&command.pipeline, &variables)?.stages;
    if let Some(Stage::Router(RouterStage::Merge(merge))) = stages.last() {
        let into = merge.into.namespace(&command.namespace.database)?;
        let collation = match &command.read.collation {
            Some(collation) => collation.clone(),
            None => reads
                .cluster
                .names
                .collection(&command.namespace)
                .await?
                .map_or_else(Collation::default, |record| record.collation().clone()),
        };
        on_fields(reads, &into, merge, &collation).await?;
    }
    let creates_rows = matches!(
        stages.first(),
        Some(Stage::Router(RouterStage::Source(_) | RouterStage::Fusion(_)) | Stage::VectorSearch(_))
    );
    Ok(creates_rows.then(|| doc! { "explainVersion": "1", "stages": command.pipeline.clone() }))
}

fn without_view(reads: &Reads, cx: &OperationContext, command: ExplainCommand) -> Result<AggregateCommand> {
    let mut command = match command {
        ExplainCommand::Aggregate(command) => command,
        ExplainCommand::Write { namespace, .. } => return Err(is_a_view(&namespace)),
        ExplainCommand::Count(CountCommand { namespace, read })
        | ExplainCommand::Read { namespace, read } => {
            let pipeline = stages_of(&read);
            AggregateCommand { namespace, pipeline, read: rest_of(read), batch_size: None }
        }
    };
    Relation::View.fill_in_collation(&reads.cluster, cx, &command.namespace, &mut command.read)?;
    if let Some(ResolvedView { collection, pipeline }) = resolve_view(&reads.cluster, cx, &command.namespace)?
    {
        command.namespace = collection;
        command.pipeline.splice(0..0, pipeline);
        let mut variables = command.read.parse_variables();
        variables.define_system(&reads.cluster.contexts.for_eval(cx, variables.clone()), cx.role_names());
        command.read.variables = variables.encode()?;
    }
    Ok(command)
}

/// The request of a command that is explained.
fn request_of(record: &Arc<CollectionRecord>, command: &ExplainCommand) -> Result<Request> {
    let kind = match command {
        ExplainCommand::Aggregate(AggregateCommand { pipeline, read, .. }) => {
            let variables = read.parse_variables();
            let plan = LogicalPlan::new(
                Some(Box::new(read.clone())),
                pipeline,
                Pipeline::parse(pipeline, &variables)?,
                None,
            );
            let exchange = plan.optimized(&variables)?.exchange.expect("the plan has a read");
            return Request::of_read(Kind::Aggregate, record, &exchange.read, exchange.filter.as_deref());
        }
        ExplainCommand::Read { .. } => Kind::Find,
        ExplainCommand::Count(_) => Kind::Summary,
        ExplainCommand::Write { statement, .. } if statement.is_multi() => Kind::WriteMany,
        ExplainCommand::Write { .. } => Kind::Probe,
    };
    command
        .read()
        .map_or_else(|| Ok(Request::of_all(kind, record)), |read| Request::of_read(kind, record, read, None))
}

/// Asks every shard of the command's route for its plan, and combines the plans.
async fn explain_on_shards(
    reads: &Reads,
    cx: &OperationContext,
    record: Arc<CollectionRecord>,
    mut operation: Operation,
) -> Result<OperationReply> {
    let dispatcher = &reads.dispatcher;
    operation.use_default_collation(&record);
    if let Some(shard) = sole_shard(&record) {
        return dispatcher.call_shard(cx, &shard, operation).await;
    }
    let Operation::Explain(command, verbosity) = operation else {
        unreachable!("{operation:?} explains nothing")
    };
    let mut request = Request { takes_any: false, ..request_of(&record, &command)? };
    if let ExplainCommand::Write { statement, .. } = &command
        && let Destination::Several(write) = destination(&record, statement)?
        && let Some((shard, hash)) = home_of(&write, &dispatcher.topology(cx))
    {
        request = Request { placed: Some(vec![hash]), ..Request::of_shards(write.kind, vec![shard]) };
    }
    let Routed { route, located, .. } = dispatcher.route(cx, request).await;
    let is_write = matches!(&command, ExplainCommand::Write { .. });
    let is_sorted = command.read().is_some_and(|read| read.sort.is_some());
    let mut part = command.clone();
    let mut is_late = false;
    if let ExplainCommand::Read { read, .. } = &mut part
        && route.shards().len() > 1
        && let Some(of_ids) = late_page::read_of_ids(dispatcher, &record, read)
    {
        (*read, is_late) = (of_ids, true);
    }
    let operation = Operation::Explain(part_of(part), verbosity);
    let request = Request { placed: hashes_of(&route), ..Request::of_shards(Kind::Each, route.shards()) };
    let replies = dispatcher.scatter(cx, request, &|_| operation.clone()).await?;
    let (catalog, mut shards) = (reads.cluster.catalog.copy(), Vec::new());
    // Requests to the primaries of one node share a call.
    let calls = match route.guarantee {
        Guarantee::ReadPreference => replies.len(),
        _ => BTreeSet::from_iter(replies.iter().map(|reply| reply.node)).len(),
    };
    for Reply { target, node, reply } in replies {
        let OperationReply::Document(document) = reply else { return Err(unexpected(&reply)) };
        shards.push((target.first.shard.to_string(), catalog.name_of(node), document));
    }
    let stage = match (shards.len(), is_sorted) {
        _ if is_write => "SHARD_WRITE",
        (1, _) => "SINGLE_SHARD",
        (_, true) => "SHARD_MERGE_SORT",
        (_, false) => "SHARD_MERGE",
    };
    let mut explanation = combine(stage, &shards, calls);
    let own = explanation.get_document_mut("psdb").expect("it was just added");
    own.insert(
        "route",
        route.describe(located.as_deref().map(Located::listed), &|node| catalog.name_of(node)),
    );
    if let Some(located) = located
        && let Some((spec, _)) = record.indexes.iter().find(|(spec, _)| spec.id == located.index)
    {
        let named = Vec::from_iter(located.shards.iter().map(|shard| shard.shard.to_string()));
        own.extend(
            doc! { "roundTrips": 2, "keyDirectory": { "keyPattern": spec.key_document(), "shards": named } },
        );
    }
    if is_late && route.targets.len() > 1 {
        own.insert("roundTrips", 2);
    }
    add_router_part(&mut explanation, &command);
    // The shards have explained how they find the `_id`s of the page. Each of its documents is then fetched once.
    if is_late && let Ok(stats) = explanation.get_document_mut("executionStats") {
        stats.insert(
            "totalDocsExamined",
            number(stats.get("totalDocsExamined")) + number(stats.get("nReturned")),
        );
    }
    Ok(OperationReply::Document(explanation))
}

/// Adds what the router does with the rows of several shards: the skip and the limit of a find, or the stages of a pipeline.
fn add_router_part(explanation: &mut Document, command: &ExplainCommand) {
    match command {
        ExplainCommand::Read { read, .. } => {
            if let Ok(stats) = explanation.get_document_mut("executionStats") {
                let rows = number(stats.get("nReturned")).unsigned_abs().saturating_sub(read.skip);
                stats.insert("nReturned", rows.min(read.limit.unwrap_or(u64::MAX)).cast_signed());
            }
        }
        ExplainCommand::Aggregate(AggregateCommand { pipeline, .. }) => {
            let later = &pipeline[stages_in_read(pipeline)..];
            if !later.is_empty() {
                // Programs look for the read in the first stage if there are stages, or at the top level if there are shards.
                explanation.insert("stages", pipeline_stages(explanation.clone(), later));
            }
        }
        ExplainCommand::Count(_) | ExplainCommand::Write { .. } => {}
    }
}

/// Combines the explanations of the shards. Each has the name of its shard and node.
fn combine(stage: &str, shards: &[(String, String, Document)], calls: usize) -> Document {
    let plans: Vec<Bson> = shards
        .iter()
        .map(|(shard, node, document)| {
            let mut plan = doc! { "shardName": shard, "node": node };
            plan.extend(read_of(document).get_document("queryPlanner").cloned().unwrap_or_default());
            plan.into()
        })
        .collect();
    let mut reply = doc! {
        "explainVersion": "1",
        "queryPlanner": { "mongosPlannerVersion": 1, "winningPlan": { "stage": stage, "shards": plans } },
    };
    let stats: Vec<(&str, &Document)> = shards
        .iter()
        .filter_map(|(shard, _, document)| {
            Some((shard.as_str(), read_of(document).get_document("executionStats").ok()?))
        })
        .collect();
    if !stats.is_empty() {
        reply.insert("executionStats", executed(stage, &stats));
    }
    let (mut asked, mut rows, mut bytes) = (Vec::new(), 0, 0);
    for (shard, node, document) in shards {
        let sent = read_of(document).get_document("psdb").cloned().unwrap_or_default();
        rows += sent.get_i64("rows").unwrap_or_default();
        bytes += sent.get_i64("bytes").unwrap_or_default();
        let mut one = doc! { "shard": shard, "node": node };
        one.extend(sent);
        asked.push(Bson::from(one));
    }
    let calls = i64::try_from(calls).unwrap_or(i64::MAX);
    reply.insert(
        "psdb",
        doc! { "shardsAsked": asked, "roundTrips": 1, "calls": calls, "rows": rows, "bytes": bytes },
    );
    if let Some(warning) = shards.iter().find_map(|(_, _, document)| document.get("warning")) {
        reply.insert("warning", warning);
    }
    reply
}

/// The explanation of the read. In an aggregation, it is part of the first stage.
fn read_of(document: &Document) -> &Document {
    let stages = document.get_array("stages").ok();
    let cursor = stages.and_then(|stages| stages.first()?.as_document()?.get_document("$cursor").ok());
    cursor.unwrap_or(document)
}

fn executed(stage: &str, stats: &[(&str, &Document)]) -> Document {
    let sum = |field: &str| -> i64 { stats.iter().map(|(_, stats)| number(stats.get(field))).sum() };
    let slowest = stats.iter().map(|(_, stats)| number(stats.get("executionTimeMillis"))).max();
    let each: Vec<Bson> = stats
        .iter()
        .map(|(shard, stats)| {
            let mut one = doc! { "shardName": *shard };
            one.extend((*stats).clone());
            one.into()
        })
        .collect();
    doc! {
        "executionSuccess": true,
        "nReturned": sum("nReturned"),
        "executionTimeMillis": slowest.unwrap_or_default(),
        "totalKeysExamined": sum("totalKeysExamined"),
        "totalDocsExamined": sum("totalDocsExamined"),
        "executionStages": { "stage": stage, "shards": each },
    }
}

/// The command for one of several shards. No shard skips documents, because those to skip may be in any shard.
fn part_of(mut command: ExplainCommand) -> ExplainCommand {
    if let ExplainCommand::Read { read, .. } | ExplainCommand::Count(CountCommand { read, .. }) = &mut command
    {
        read.limit = read.limit.map(|limit| limit.saturating_add(read.skip));
        read.skip = 0;
    }
    command
}
