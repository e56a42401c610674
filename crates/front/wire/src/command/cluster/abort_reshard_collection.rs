//! `abortReshardCollection`: aborts a running reshard. The old shards stay in use.

use access::action;
use base::Result;
use protocol::reply::Reply;

use super::full_namespace::full_namespace;
use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    admin_only: true,
    writes: true,
    needs: Needs::FullNamespace(action("reshardCollection")),
    audit: Audit::Always,
    ..Spec::asynchronous("abortReshardCollection", "Aborts a running `reshardCollection`.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    call.state.backend.abort_reshard(&call.context, &full_namespace(call)?).await?;
    Ok(Reply::new().ok())
}
