//! `balancerStatus`: whether the balancer is enabled.

use base::Result;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::command::rules;

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    admin_only: true,
    needs: Needs::Rule(rules::read_balancer),
    audit: Audit::Never,
    ..Spec::asynchronous("balancerStatus", "Whether the balancer is enabled.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let settings = call.state.backend.balancer_settings().await?;
    let mut reply = Reply::new();
    reply.str("mode", if settings.enabled { "full" } else { "off" });
    // The balancer does not work in rounds.
    reply.bool("inBalancerRound", false);
    reply.i64("numBalancerRounds", 0);
    Ok(reply.ok())
}
