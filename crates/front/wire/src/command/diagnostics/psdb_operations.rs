//! `psdbOperations`: the operations of all nodes that have run longest, with their plans.
//!
//! Unlike that of `currentOp`, its reply is bounded and names the nodes that have not answered.

use access::action;
use base::Result;
use bson::doc;
use futures::FutureExt;
use futures::future::BoxFuture;
use protocol::reply::Reply;
use router::{ClientOperations, ClientRequest};

use crate::call::{Audit, Call, Needs, Spec};
use crate::metrics::LatencyKind;
use crate::monitor::{self, LONGEST_MAX, advice};
use crate::summary::keep_largest;

pub(crate) const SPEC: Spec = Spec {
    admin_only: true,
    latency: LatencyKind::None,
    needs: Needs::Cluster(action("inprog")),
    audit: Audit::Never,
    ..Spec::asynchronous(
        "psdbOperations",
        "The longest running operations, with their plans. Specific to PSDB.",
        run,
    )
};

fn run<'c>(call: &'c Call<'_>) -> BoxFuture<'c, Result<Reply>> {
    async move {
        let mut survey = call.state.backend.survey(None, ClientRequest::ListLongest).await?;
        let mut operations = monitor::with_nodes(&mut survey);
        keep_largest(&mut operations, "microsecs_running", LONGEST_MAX);
        call.state.reveal_values(&call.context, &mut operations);
        let advised = advice::add(call.state, &mut operations).await;
        Ok(monitor::reply(doc! { "operations": operations }, survey, advised))
    }
    .boxed()
}
