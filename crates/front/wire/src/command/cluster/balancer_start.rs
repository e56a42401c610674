//! `balancerStart`: enables the balancer.

use base::Result;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::command::rules;

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    admin_only: true,
    needs: Needs::Rule(rules::change_balancer),
    audit: Audit::Always,
    ..Spec::asynchronous("balancerStart", "Enables the balancer.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    call.state.backend.set_balancer(true).await?;
    Ok(Reply::new().ok())
}
