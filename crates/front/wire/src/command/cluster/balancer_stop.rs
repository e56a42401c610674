//! `balancerStop`: disables the balancer. Lost replicas are still rebuilt, and nodes are still drained.

use base::Result;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::command::rules;

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    admin_only: true,
    needs: Needs::Rule(rules::change_balancer),
    audit: Audit::Always,
    ..Spec::asynchronous("balancerStop", "Disables the balancer.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    call.state.backend.set_balancer(false).await?;
    Ok(Reply::new().ok())
}
