//! `psdbOperations`: the operations of all nodes that have run longest, with their plans.
//!
//! Unlike that of `currentOp`, its reply is bounded and names the nodes that have not answered.

use access::action;
use base::Result;
use bson::doc;
use monitoring::summary::keep_largest;
use monitoring::survey::{self, LONGEST_MAX};
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;
use router::{ClientOperations, ClientRequest};

use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    admin_only: true,
    latency: LatencyKind::None,
    needs: Needs::Cluster(action("inprog")),
    audit: Audit::Never,
    ..Spec::asynchronous(
        "psdbOperations",
        "The longest running operations, with their plans. Specific to PSDB.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let mut survey = call.state.backend.survey(None, ClientRequest::ListLongest).await?;
    let mut operations = survey::with_nodes(&mut survey);
    keep_largest(&mut operations, "microsecs_running", LONGEST_MAX);
    call.state.reveal_values(&call.context, &mut operations);
    let advised = call.state.monitor.add_plans(&mut operations).await;
    Ok(survey::reply(doc! { "operations": operations }, survey, advised))
}
