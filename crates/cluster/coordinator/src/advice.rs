//! A summary of a read's plan, and the index that would help it: for `explain`, slow queries and running operations.
//!
//! Hashes spread the documents evenly, so one shard stands for the collection, however many it has. Always holds: advice
//! executes no query and contains no values of a filter, and an index that exists is never suggested.

use std::sync::Arc;

use base::Namespace;
use bson::{Bson, Document, doc};
use catalog::CollectionRecord;
use cluster::command::{ExplainCommand, ReadSpec, Verbosity};
use cluster::peer::{Operation, OperationReply};
use cluster::resolve::{ShardRef, live_indexes};
use cluster::{Cluster, OperationContext};
use document::{DocBuf, DocRef};
use futures::FutureExt;
use query::plan::IndexableFields;

use crate::dispatch::Dispatcher;

/// The assumed size of an index entry without its fields, and of each field, in bytes.
const ENTRY_BYTES: f64 = 20.0;
const FIELD_BYTES: f64 = 12.0;

/// What the advice needs to know of a plan.
#[derive(Default)]
struct PlanOutline {
    /// The stage that finds the documents.
    scan: String,
    /// The key of its index. Empty if it has none.
    key: Document,
    sorts_in_memory: bool,
}

impl PlanOutline {
    /// The winning plan of the first shard in an explanation.
    fn of(explanation: &Document) -> PlanOutline {
        let mut outline = PlanOutline::default();
        let mut next = Some(explanation);
        while let Some(part) = next {
            outline.scan = part.get_str("stage").unwrap_or_default().to_owned();
            outline.key = part.get_document("keyPattern").cloned().unwrap_or_default();
            outline.sorts_in_memory |= outline.scan == "SORT";
            let inner = ["stages", "$cursor", "queryPlanner", "winningPlan", "shards", "inputStage"];
            next = inner.into_iter().find_map(|name| match part.get(name)? {
                Bson::Array(parts) => parts.first()?.as_document(),
                other => other.as_document(),
            });
        }
        outline
    }

    /// As MongoDB's `planSummary`.
    fn summary(&self) -> String {
        match self.key.is_empty() {
            true => self.scan.clone(),
            false => format!("{} {}", self.scan, document::display::show_document(DocRef::Tree(&self.key))),
        }
    }

    /// The work that an index on these fields would save, as a sentence.
    fn waste(&self, fields: &IndexableFields) -> Option<&'static str> {
        let sorts = self.sorts_in_memory && !fields.sort.is_empty();
        let is_special = self.key.values().any(|kind| kind.as_str().is_some());
        match self.scan.as_str() {
            "COLLSCAN" if sorts => Some("The query scans the collection and sorts the result in memory."),
            "COLLSCAN" => Some("The query scans the collection."),
            "IXSCAN" if is_special => None,
            "IXSCAN" if sorts => Some("The query sorts its result in memory."),
            "IXSCAN" if !fields.are_in(&self.key) => {
                Some("The query's index has only some of the filter's fields.")
            }
            _ => None,
        }
    }
}

/// The read at the beginning of a pipeline: a `$match`, a `$sort`, or both in this order.
pub fn leading_read(pipeline: &[Bson]) -> ReadSpec {
    let argument = |position: usize, stage: &str| {
        DocBuf::encode(pipeline.get(position)?.as_document()?.get_document(stage).ok()?).ok()
    };
    let filter = argument(0, "$match");
    ReadSpec { sort: argument(usize::from(filter.is_some()), "$sort"), filter, ..ReadSpec::default() }
}

/// Summarises plans and suggests indexes.
pub struct Advisor {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) dispatcher: Arc<Dispatcher>,
}

impl Advisor {
    /// `planSummary` and `suggestedIndex` of a read as it would run now. `None` if the shard does not tell.
    pub async fn advise(
        &self,
        cx: &OperationContext,
        namespace: Namespace,
        mut read: ReadSpec,
    ) -> Option<Document> {
        let shard_ref = self.first_shard(&namespace)?;
        read.collation = Some(shard_ref.record.collation().clone());
        let command = ExplainCommand::Read { namespace, read };
        let explain = Operation::Explain(command.clone(), Verbosity::QueryPlanner);
        let OperationReply::Document(explanation) = self.ask_primary(cx, &shard_ref, explain).await? else {
            return None;
        };
        let mut advice = doc! { "planSummary": PlanOutline::of(&explanation).summary() };
        if let Some(index) = self.suggest_index(cx, &command, &explanation).await {
            advice.insert("suggestedIndex", index);
        }
        Some(advice)
    }

    /// The index that would improve an explained plan, with its estimated cost.
    pub(crate) async fn suggest_index(
        &self,
        cx: &OperationContext,
        command: &ExplainCommand,
        explanation: &Document,
    ) -> Option<Document> {
        let shard_ref = self.first_shard(command.namespace())?;
        let (key, reason) = missing_index(&shard_ref.record, command, &PlanOutline::of(explanation))?;
        let statistics = Operation::CollectionStats(command.namespace().clone());
        let OperationReply::CollectionStats(shard) = self.ask_primary(cx, &shard_ref, statistics).await?
        else {
            return None;
        };
        let hashes = shard_ref.placement().hashes;
        let share = (hashes.last.abs_diff(hashes.first) as f64 + 1.0) / u64::MAX as f64;
        let documents = (shard.documents as f64 / share).round();
        let bytes = documents * (ENTRY_BYTES + FIELD_BYTES * key.len() as f64);
        let cost = format!(
            "Roughly {} for each copy of the data, and one more index entry to write with each document.",
            size(bytes)
        );
        Some(
            doc! { "key": key, "reason": reason, "documents": documents as i64, "estimatedBytes": bytes as i64, "cost": cost },
        )
    }

    fn first_shard(&self, namespace: &Namespace) -> Option<ShardRef> {
        let catalog = self.cluster.catalog.copy();
        let record = catalog.find(namespace)?;
        Some(ShardRef::of_placement(record, record.shard_map.shards.first()?))
    }

    /// Tries twice: the first attempt may only learn where the primary is.
    async fn ask_primary(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        operation: Operation,
    ) -> Option<OperationReply> {
        for _ in 0..2 {
            if let Ok(reply) = self.dispatcher.call_shard(cx, shard_ref, operation.clone()).boxed().await {
                return Some(reply);
            }
        }
        None
    }
}

/// The key of an index that would help a command, and why.
fn missing_index(
    record: &CollectionRecord,
    command: &ExplainCommand,
    plan: &PlanOutline,
) -> Option<(Document, &'static str)> {
    let read = match command {
        ExplainCommand::Aggregate(aggregate) => {
            let ReadSpec { filter, sort, .. } = leading_read(&aggregate.pipeline);
            &ReadSpec { filter, sort, ..ReadSpec::clone(&aggregate.read) }
        }
        other => other.read()?,
    };
    // The read would not use a new index with the default options.
    if read.hint.is_some() || read.collation.as_ref().is_some_and(|collation| collation != record.collation())
    {
        return None;
    }
    let sort = read.sort.as_ref().map(DocBuf::to_document).unwrap_or_default();
    let fields = IndexableFields::of(&read.parse_filter(&read.parse_variables()).ok()?, &sort);
    let key = fields.key();
    let is_needless = live_indexes(record).any(|index| {
        let finds_one = (index.options.unique || index.id == base::IndexId(0))
            && index.key.iter().all(|(path, _)| fields.equal.contains(path));
        finds_one || index.key_document().iter().take(key.len()).eq(&key)
    });
    if is_needless || key.keys().all(|path| path == "_id") { None } else { Some((key, plan.waste(&fields)?)) }
}

fn size(bytes: f64) -> String {
    const KIB: f64 = 1024.0;
    let (unit, scale) = [("GiB", KIB * KIB * KIB), ("MiB", KIB * KIB)]
        .into_iter()
        .find(|(_, scale)| bytes >= *scale)
        .unwrap_or(("KiB", KIB));
    format!("{:.0} {unit}", (bytes / scale).max(1.0))
}
