//! `psdbQueryShapes`: the reads and writes of all nodes by shape, slow or not, with the indexes that would help.

use access::action;
use base::{Namespace, Result};
use bson::{Document, doc};
use monitoring::profiler::shape_statistics::{ShapeReport, Workload};
use monitoring::survey::{self};
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, field};
use crate::request::period;

const FIELDS: &[Field] = &[field("ns", Accepts::String), period::SECONDS];

/// Further shapes count among the others.
const LISTED_MAX: usize = 500;

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    latency: LatencyKind::None,
    needs: Needs::Cluster(action("inprog")),
    audit: Audit::Never,
    ..Spec::asynchronous(
        "psdbQueryShapes",
        "All reads and writes by shape, with their time. Specific to PSDB.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let namespace = call.fields.str("ns").map(Namespace::parse).transpose()?;
    let period_s = period::seconds(&call.fields)?;
    let (Workload { shapes, mut others }, survey) =
        call.state.monitor.workload(&call.context, namespace.as_ref(), period_s).await?;
    let (shapes, rest) = shapes.split_at(shapes.len().min(LISTED_MAX));
    rest.iter().for_each(|report| others += report.totals);
    let now_ms = call.state.clock.wall_ms();
    let (plans, advised) = call.state.monitor.plans(shapes).await;
    let listed =
        Vec::from_iter(shapes.iter().zip(plans).map(|(report, plan)| describe(report, plan, now_ms)));
    let fields = doc! { "seconds": period_s, "shapes": listed, "others": others.to_document() };
    Ok(survey::reply(fields, survey, advised))
}

fn describe(report: &ShapeReport, plan: Document, now_ms: i64) -> Document {
    let shape = &report.shape;
    let mut listed =
        doc! { "ns": &shape.namespace, "shape": shape.text(), "command": shape.command.to_document() };
    listed.extend(report.totals.to_document());
    listed.insert("lastSeen", survey::before(now_ms, report.last_age_ms));
    listed.extend(plan);
    listed
}
