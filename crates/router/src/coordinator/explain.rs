//! `explain` for several shards: each shard explains its part, and the router adds which shards it asked and what
//! that cost.

use std::sync::Arc;

use base::Result;
use bson::{Bson, Document, doc};
use catalog::CollectionRecord;
use document::pipeline::Pipeline;
use query::tree::PlanTree;

use super::reads::Reads;
use crate::OperationContext;
use crate::cluster::resolve::{Place, places_of, places_of_read};
use crate::command::{CountCommand, ExplainCommand, Verbosity};
use crate::peer::{Operation, OperationReply};
use crate::shard_client::{Asked, unexpected};

impl Reads {
    /// Asks every affected shard for its plan, and combines the plans.
    pub(crate) async fn spread_explain(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        command: ExplainCommand,
        verbosity: Verbosity,
    ) -> Result<OperationReply> {
        let places = match (&command, command.read()) {
            (ExplainCommand::Aggregate(command), _) => {
                let (given, variables) = (&command.pipeline, command.read.parse_variables());
                let pipeline = Pipeline::parse_in_order(given, &variables)?;
                places_of(record, &PlanTree::new(given, pipeline, command.read.clone(), &variables)?.filter)
            }
            (_, Some(read)) => places_of_read(record, read)?,
            (_, None) => Vec::new(),
        };
        let is_write = matches!(&command, ExplainCommand::Write { .. });
        let is_sorted = command.read().is_some_and(|read| read.sort.is_some());
        let operation = Operation::Explain(part_of(command), verbosity);
        let ask = |place: &Place| Asked { place: place.clone(), node: None, operation: operation.clone() };
        let mut calls = 0;
        let answers = self.client.attempt_all(cx, places.iter().map(ask).collect(), &mut calls).await;
        let mut shards = Vec::new();
        for (place, answer) in places.iter().zip(answers) {
            match answer? {
                (node, OperationReply::Document(document)) => {
                    let node = self.cluster.node_name(node).unwrap_or_else(|| node.to_string());
                    shards.push((place.shard.to_string(), node, document));
                }
                (_, other) => return Err(unexpected(&other)),
            }
        }
        let stage = match (shards.len(), is_sorted) {
            _ if is_write => "SHARD_WRITE",
            (1, _) => "SINGLE_SHARD",
            (_, true) => "SHARD_MERGE_SORT",
            (_, false) => "SHARD_MERGE",
        };
        Ok(OperationReply::Document(combine(stage, &shards, calls)))
    }
}

/// Combines the explanations of the shards. Each has the name of its shard and node.
fn combine(stage: &str, shards: &[(String, String, Document)], calls: u64) -> Document {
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

fn number(value: Option<&Bson>) -> i64 {
    match value {
        Some(Bson::Int32(number)) => i64::from(*number),
        Some(Bson::Int64(number)) => *number,
        _ => 0,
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
