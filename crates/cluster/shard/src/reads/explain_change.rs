//! `explain` of `count`, `update`, `delete` and `findAndModify`: their stage around the read that finds the documents.
//!
//! Always holds: an explained write evaluates its changes, and writes nothing.

use std::sync::Arc;

use base::{Code, Error, Namespace, Result};
use bson::{Bson, Document, doc};
use cluster::OperationContext;
use cluster::command::{CountCommand, ReadSpec, Verbosity, WriteStatement};
use cluster::resolve::ShardRef;
use document::DocBuf;
use document::filter::Node;
use query::read::ReadRequest;

use super::Reader;

impl Reader {
    /// `explain` of a `count` on this node's replica.
    pub(crate) async fn explain_count(
        &self,
        cx: &OperationContext,
        shard_ref: Option<&ShardRef>,
        command: &CountCommand,
        verbosity: Verbosity,
    ) -> Result<Document> {
        let CountCommand { namespace, read } = command;
        let request = self.cluster.contexts.parse_read(cx, shard_ref, read)?;
        // Without a filter, a count reads the number of documents and scans nothing.
        let scans = !matches!(request.filter.root(), Node::True) || request.hint.is_some();
        let limit = request.limit.map(|limit| limit.saturating_add(request.skip));
        let request =
            Box::new(ReadRequest { skip: 0, limit, demand: query::demand::Demand::Number, ..*request });
        let shown = ReadSpec { skip: 0, limit: None, projection: None, ..read.clone() };
        let target = (shard_ref.filter(|_| scans), namespace);
        let mut explained = self
            .explain_read(cx, target, (&shown, request, Default::default()), verbosity, &mut |_| Ok(()))
            .await?;
        let counted = match (scans, verbosity) {
            (_, Verbosity::QueryPlanner) => 0,
            (false, _) => self.count_here(cx, shard_ref, command).await?,
            (true, _) => returned(&explained).saturating_sub(read.skip),
        };
        let counts = doc! { "nCounted": number(counted), "nSkipped": number(read.skip) };
        match scans {
            true => put_around(&mut explained, "COUNT", &counts, true),
            false => put_around(&mut explained, "RECORD_STORE_FAST_COUNT", &counts, false),
        }
        Ok(explained)
    }

    /// `explain` of a statement that updates or deletes documents, on this node's replica.
    pub(crate) async fn explain_write(
        &self,
        cx: &OperationContext,
        target: (Option<&ShardRef>, &Namespace),
        statement: &WriteStatement,
        verbosity: Verbosity,
    ) -> Result<Document> {
        let Some(read) = statement.target() else {
            return Err(Error::new(Code::ILLEGAL_OPERATION, "an insert cannot be explained"));
        };
        let request = self.cluster.contexts.parse_read(cx, target.0, read)?;
        let (filter, context) = (Arc::clone(&request.filter).for_recheck(), request.context.clone());
        let (update, upsert) = match statement {
            WriteStatement::Update(update) => (Some(update.parse_update(&context.variables)?), update.upsert),
            _ => (None, false),
        };
        let (mut matched, mut modified) = (0, 0);
        let mut evaluate = |document: &DocBuf| -> Result<()> {
            matched += 1;
            if let Some(update) = &update {
                let old = document.as_doc();
                let details = filter.matches_positional(old, &context)?;
                modified += u64::from(update.apply(old, details.as_ref(), &context)?.is_some());
            }
            Ok(())
        };
        let shown = ReadSpec { limit: None, projection: None, ..read.clone() };
        let mut explained = self
            .explain_read(cx, target, (&shown, request, Default::default()), verbosity, &mut evaluate)
            .await?;
        let (stage, counts) = match update {
            Some(_) => {
                let upserted = u64::from(upsert && matched == 0);
                let counts = doc! {
                    "nMatched": number(matched),
                    "nWouldModify": number(modified),
                    "nWouldUpsert": number(upserted),
                };
                ("UPDATE", counts)
            }
            None => ("DELETE", doc! { "nWouldDelete": number(matched) }),
        };
        put_around(&mut explained, stage, &counts, true);
        Ok(explained)
    }
}

/// The number of documents that the explained read has returned.
fn returned(explained: &Document) -> u64 {
    let stats = explained.get_document("executionStats").ok();
    match stats.and_then(|stats| stats.get("nReturned")) {
        Some(Bson::Int32(number)) => u64::try_from(*number).unwrap_or(0),
        Some(Bson::Int64(number)) => u64::try_from(*number).unwrap_or(0),
        _ => 0,
    }
}

/// Adds an outermost stage that returns no documents, in the plan and in the statistics. The previous one becomes its
/// input, or is replaced.
fn put_around(explained: &mut Document, stage: &str, counts: &Document, keeps_input: bool) {
    let outer = |input: &mut Bson, counts: Document| {
        let mut outer = doc! { "stage": stage };
        outer.extend(counts);
        if keeps_input {
            outer.insert("inputStage", input.clone());
        }
        *input = outer.into();
    };
    if let Ok(planner) = explained.get_document_mut("queryPlanner")
        && let Some(plan) = planner.get_mut("winningPlan")
    {
        outer(plan, Document::new());
    }
    if let Ok(stats) = explained.get_document_mut("executionStats") {
        stats.insert("nReturned", 0);
        if let Some(stages) = stats.get_mut("executionStages") {
            let mut all = doc! { "nReturned": 0 };
            all.extend(counts.clone());
            outer(stages, all);
        }
    }
}

/// A count as MongoDB encodes it: in 32 bits if it fits.
fn number(count: u64) -> Bson {
    i32::try_from(count).map_or_else(|_| Bson::Int64(i64::try_from(count).unwrap_or(i64::MAX)), Bson::Int32)
}
