//! `invalidateUserCache`: waits until this node knows the current users and roles. Nothing else is cached.

use access::action;
use base::Result;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    needs: Needs::Cluster(action("invalidateUserCache")),
    audit: Audit::Always,
    ..Spec::asynchronous(
        "invalidateUserCache",
        "Waits until the node knows the current users and roles.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    call.state.backend.current_access().await?;
    Ok(Reply::new().ok())
}
