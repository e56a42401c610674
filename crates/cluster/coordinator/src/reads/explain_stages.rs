//! `explain` of a pipeline with statistics: the rows and the time of each stage (decision 101).
//!
//! The router executes the pipeline with its usual plan, and observes its own steps. The shards observe theirs when they explain
//! their part. Their rows are added up, and the time for which the router has waited is divided among their steps.
//!
//! Always holds: an explained pipeline writes nothing. A stage has the figures of the point in the plan at which it and all stages
//! before it have run, so times never descend, and the last stage has the rows of the result.

use std::sync::Arc;
use std::time::Duration;

use base::Result;
use bson::{Bson, Document, doc};
use cluster::OperationContext;
use cluster::command::{AggregateCommand, ReadSpec};
use cluster::context::step_statistics::StepRecorder;

use super::Reads;
use super::context::Rows;
use super::open::Query;
use super::relation::Relation;
use super::trace::Trace;

/// A pipeline that was executed for its statistics.
pub(super) struct Execution {
    /// `executionStats` of the whole pipeline.
    totals: Document,
    /// `None` if it has failed.
    trace: Option<Arc<Trace>>,
    /// The time before the first batch was asked for. A search finds its first hits in it.
    opening: Duration,
}

/// The rows of a step, and the time of the pipeline up to it.
#[derive(Clone, Copy)]
struct Figures {
    rows: u64,
    time: Duration,
}

impl Execution {
    /// Runs a pipeline up to the stage that writes. Fails if it cannot begin. An error in a row is a part of the statistics.
    pub(super) async fn run(
        reads: &Arc<Reads>,
        cx: &OperationContext,
        command: &AggregateCommand,
        relation: Relation,
    ) -> Result<Execution> {
        let mut pipeline = command.pipeline.clone();
        pipeline.pop_if(|last| last.as_document().is_some_and(writes));
        // An execution refuses the options that are only for `explain`.
        let first = pipeline.first_mut().and_then(Bson::as_document_mut);
        if let Some(search) = first.and_then(|first| first.get_document_mut("$vectorSearch").ok()) {
            search.remove("explainOptions");
        }
        let clock = &reads.cluster.clock;
        let (before, started) = (cx.offload.plan_counts(), clock.monotonic());
        let trace = Trace::new(StepRecorder::new(clock));
        let read = Box::new(ReadSpec { explained: Some(u64::MAX), ..command.read.clone() });
        let query = Query {
            pipeline: Some(pipeline),
            trace: Some(Arc::clone(&trace)),
            ..Query::of_read(command.namespace.clone(), read)
        };
        let (mut running, tree) = reads.start(cx, relation, query).await?;
        let (opening, mut returned) = (clock.monotonic().since(started), 0_i64);
        let mut count = |_| {
            returned += 1;
            Ok(())
        };
        let outcome = Rows::new(tree).for_each(&mut running, &mut count).await;
        let (after, elapsed) = (cx.offload.plan_counts(), clock.monotonic().since(started));
        let mut totals = doc! {
            "executionSuccess": outcome.is_ok(),
            "nReturned": returned,
            "executionTimeMillis": milliseconds(elapsed),
            "totalKeysExamined": (after.keys_examined - before.keys_examined).cast_signed(),
            "totalDocsExamined": (after.docs_examined - before.docs_examined).cast_signed(),
        };
        if let Err(error) = &outcome {
            reads.cluster.threads.yield_and_check_deadline(cx).await?;
            totals.extend(doc! { "errorCode": error.code.0, "errorMessage": &error.message });
        }
        Ok(Execution { totals, trace: outcome.is_ok().then_some(trace), opening })
    }

    /// How many rows the router has taken from the shards, if it has not needed all.
    pub(super) fn rows_taken(&self) -> Option<u64> {
        let Some(trace) = &self.trace else { return Some(0) };
        let leaf = trace.recorder.read().first().copied()?;
        (!leaf.is_done && !trace.has_partial_results()).then_some(leaf.rows)
    }

    /// Adds the figures to an explanation, whose `stages` end with those of the pipeline from position `first` on.
    pub(super) fn add_to(mut self, explanation: &mut Document, first: usize) {
        if let Ok(stages) = explanation.get_array_mut("stages") {
            let mut stages = stages.iter_mut().filter_map(Bson::as_document_mut).peekable();
            let cursor = stages.next_if(|stage| stage.contains_key("$cursor"));
            let steps = self.steps(cursor.as_ref().and_then(|cursor| cursor.get_document("$cursor").ok()));
            if let Some((cursor, (_, Some(read)))) = cursor.zip(steps.first()) {
                read.add_to(cursor);
            }
            for (position, stage) in (first..).zip(stages) {
                if let Some((_, Some(figures))) = steps.iter().rfind(|(origin, _)| *origin <= position) {
                    Figures { rows: if writes(stage) { 0 } else { figures.rows }, ..*figures }.add_to(stage);
                }
            }
        }
        if let Ok(of_shards) = explanation.get_document_mut("executionStats")
            && let Some(stages) = of_shards.remove("executionStages")
        {
            self.totals.insert("executionStages", stages);
        }
        explanation.insert("executionStats", self.totals);
    }

    /// The origin and the figures of each step in the order of the plan. `read` is the shards' explanation, if there is one.
    fn steps(&self, read: Option<&Document>) -> Vec<(usize, Option<Figures>)> {
        let Some(trace) = &self.trace else { return Vec::new() };
        let recorded = trace.recorder.read();
        let of_router = |step: usize| {
            recorded.get(step).map(|step| Figures { rows: step.rows, time: self.opening + step.time })
        };
        let mut steps = Vec::new();
        if let Some((read, leaf)) = read.zip(of_router(0)) {
            let reported = shard_steps(read).unwrap_or_default();
            let whole = reported.last().map_or(0.0, |last| last.time.as_secs_f64());
            let of_shards = |step: usize| {
                let Figures { rows, time } = reported.get(step)?;
                let share = if whole > 0.0 { (time.as_secs_f64() / whole).min(1.0) } else { 1.0 };
                Some(Figures { rows: *rows, time: leaf.time.mul_f64(share) })
            };
            let found = number(read.get_document("executionStats").ok().and_then(|all| all.get("nReturned")));
            // Each shard finds as many documents as a limit could need. The leaf has those that were passed on.
            let is_leaf = !trace.has_partial_results() && trace.shard_origins().iter().all(Option::is_none);
            let of_read = Figures { rows: found.unsigned_abs(), ..of_shards(0).unwrap_or(leaf) };
            steps.push((Some(0), Some(if is_leaf { leaf } else { of_read })));
            steps.extend(trace.shard_origins().iter().copied().zip((1..).map(of_shards)));
        }
        steps.extend(trace.router_origins().zip((0..).map(of_router)));
        steps.into_iter().filter_map(|(origin, figures)| Some((origin?, figures))).collect()
    }
}

impl Figures {
    fn add_to(self, stage: &mut Document) {
        stage.insert("nReturned", i64::try_from(self.rows).unwrap_or(i64::MAX));
        stage.insert("executionTimeMillisEstimate", milliseconds(self.time));
    }
}

/// The sums of the steps that the shards report. `None` unless all do.
fn shard_steps(read: &Document) -> Option<Vec<Figures>> {
    let own = read.get_document("psdb").ok()?;
    let shards = match own.get_array("shardsAsked") {
        Ok(asked) => asked.iter().filter_map(Bson::as_document).collect(),
        Err(_) => vec![own],
    };
    let mut sums = Vec::new();
    for shard in shards {
        let steps = shard.get_array("steps").ok()?;
        sums.resize(sums.len().max(steps.len()), Figures { rows: 0, time: Duration::ZERO });
        for (sum, step) in sums.iter_mut().zip(steps.iter().filter_map(Bson::as_document)) {
            sum.rows = sum.rows.saturating_add(number(step.get("rows")).unsigned_abs());
            sum.time =
                sum.time.saturating_add(Duration::from_micros(number(step.get("micros")).unsigned_abs()));
        }
    }
    Some(sums)
}

fn writes(stage: &Document) -> bool {
    stage.contains_key("$out") || stage.contains_key("$merge")
}

fn milliseconds(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// A count in an explanation. Zero if it is missing.
pub(super) fn number(value: Option<&Bson>) -> i64 {
    match value {
        Some(Bson::Int32(number)) => i64::from(*number),
        Some(Bson::Int64(number)) => *number,
        _ => 0,
    }
}
