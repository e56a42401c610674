//! The rows of `$queryStats`: the query shapes of all nodes, with the fields of MongoDB 8.0 as far as PSDB measures them.

use base::Result;
use base64::Engine;
use bson::{DateTime, Decimal128, Document, doc};
use ring::digest::{SHA256, digest};
use router::OperationContext;

use crate::monitor::Monitor;
use crate::profiler::shape::QueryShape;
use crate::profiler::shape_statistics::ShapeReport;
use crate::profiler::shape_totals::Measure;
use crate::summary::long;
use crate::survey::before;
use crate::workload;

/// The shapes that took the most time. Those of one node always fit.
const ROWS_MAX: usize = 2_048;

impl Monitor {
    /// Fails with `BadValue` (2) for a period that nodes do not keep.
    pub async fn query_statistics(
        &self,
        cx: &OperationContext,
        seconds: Option<i64>,
    ) -> Result<Vec<Document>> {
        let period_s =
            workload::checked_period_s("psdbSeconds", seconds.map(|seconds| seconds.max(0).cast_unsigned()))?;
        let (mut workload, survey) = self.workload(cx, None, period_s).await?;
        workload.shapes.truncate(ROWS_MAX);
        let now_ms = self.clock.wall_ms();
        let (plans, _) = self.plans(&workload.shapes).await;
        let row = |(report, mut own): (&ShapeReport, Document)| {
            let QueryShape { namespace, command } = &report.shape;
            let hash = digest(&SHA256, &[&command.bytes()[..], namespace.as_bytes()].concat());
            own.insert("collectionScans", long(report.totals.scans));
            own.insert("silent", Vec::from_iter(survey.silent.iter().flat_map(|node| node.get_str("node"))));
            doc! {
                "key": { "queryShape": query_shape(&report.shape) },
                "keyHash": base64::prelude::BASE64_STANDARD.encode(hash),
                "metrics": metrics(report, now_ms),
                "asOf": DateTime::from_millis(now_ms),
                "psdb": own,
            }
        };
        Ok(workload.shapes.iter().zip(plans).map(row).collect())
    }
}

fn query_shape(shape: &QueryShape) -> Document {
    let (database, collection) = shape.namespace.split_once('.').unwrap_or_default();
    let command = shape.command.as_raw().iter().next().map_or("", |(name, _)| name);
    let mut described = doc! { "cmdNs": { "db": database, "coll": collection }, "command": command };
    described.extend(
        shape
            .statement()
            .into_iter()
            .filter(|(name, _)| ![command, "cmdNs", "command"].contains(&name.as_str())),
    );
    described
}

fn metrics(report: &ShapeReport, now_ms: i64) -> Document {
    let totals = &report.totals;
    doc! {
        "lastExecutionMicros": report.last_micros,
        "execCount": long(totals.count),
        "totalExecMicros": measure(totals.micros),
        "firstResponseExecMicros": measure(totals.first_micros),
        "docsReturned": measure(totals.documents),
        "keysExamined": measure(totals.keys_examined),
        "docsExamined": measure(totals.docs_examined),
        "hasSortStage": { "true": long(totals.sorts), "false": long(totals.count.saturating_sub(totals.sorts)) },
        "firstSeenTimestamp": before(now_ms, report.first_age_ms),
        "latestSeenTimestamp": before(now_ms, report.last_age_ms),
    }
}

fn measure(measure: Measure) -> Document {
    doc! {
        "sum": long(measure.sum),
        "max": long(measure.max()),
        "min": long(measure.min()),
        "sumOfSquares": measure.squares.to_string().parse::<Decimal128>().ok(),
    }
}
