//! `balancerStart`: enables the balancer.

use base::Result;
use futures::FutureExt;
use futures::future::BoxFuture;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::command::rules;

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    admin_only: true,
    needs: Needs::Rule(rules::change_balancer),
    audit: Audit::Always,
    ..Spec::asynchronous("balancerStart", "Enables the balancer.", run)
};

fn run<'c>(call: &'c Call<'_>) -> BoxFuture<'c, Result<Reply>> {
    async move {
        call.state.backend.set_balancer(true).await?;
        Ok(Reply::new().ok())
    }
    .boxed()
}
