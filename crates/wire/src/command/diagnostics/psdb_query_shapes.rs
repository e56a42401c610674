//! `psdbQueryShapes`: the reads and writes of all nodes by shape, slow or not.

use access::action;
use base::{Namespace, Result};
use bson::doc;
use futures::FutureExt;
use futures::future::BoxFuture;
use protocol::reply::Reply;

use crate::call::{Call, Needs, Spec};
use crate::fields::{Accepts, Field, field};
use crate::metrics::LatencyKind;
use crate::monitor::{self, workload};
use crate::profiler::shape_statistics::Workload;

const FIELDS: &[Field] = &[field("ns", Accepts::String), workload::SECONDS];

/// Further shapes count among the others.
const LISTED_MAX: usize = 500;

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    latency: LatencyKind::None,
    needs: Needs::Cluster(action("inprog")),
    ..Spec::asynchronous(
        "psdbQueryShapes",
        "All reads and writes by shape, with their time. Specific to PSDB.",
        run,
    )
};

fn run<'c>(call: &'c Call<'_>) -> BoxFuture<'c, Result<Reply>> {
    async move {
        let namespace = call.fields.str("ns").map(Namespace::parse).transpose()?;
        let period_s = workload::period_s(call)?;
        let (Workload { shapes, mut others }, survey) = workload::collect(call, namespace.as_ref(), period_s).await?;
        shapes.iter().skip(LISTED_MAX).for_each(|(_, totals)| others.add(*totals));
        let listed = shapes.iter().take(LISTED_MAX).map(|(shape, totals)| {
            let mut listed = doc! { "ns": &shape.namespace, "shape": shape.text(), "command": shape.command.to_document() };
            listed.extend(totals.to_document());
            listed
        });
        let fields = doc! { "seconds": period_s, "shapes": Vec::from_iter(listed), "others": others.to_document() };
        Ok(monitor::reply(fields, survey, 0))
    }
    .boxed()
}
