//! `invalidateUserCache`: waits until this node knows the current users and roles. Nothing else is cached.

use access::action;
use base::Result;
use futures::FutureExt;
use futures::future::BoxFuture;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    needs: Needs::Cluster(action("invalidateUserCache")),
    audit: Audit::Always,
    ..Spec::asynchronous(
        "invalidateUserCache",
        "Waits until the node knows the current users and roles.",
        run,
    )
};

fn run<'c>(call: &'c Call<'_>) -> BoxFuture<'c, Result<Reply>> {
    async move {
        call.state.backend.current_access().await?;
        Ok(Reply::new().ok())
    }
    .boxed()
}
