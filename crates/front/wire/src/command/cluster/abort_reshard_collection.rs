//! `abortReshardCollection`: aborts a running reshard. The old shards stay in use.

use access::action;
use base::Result;
use futures::FutureExt;
use futures::future::BoxFuture;
use protocol::reply::Reply;

use super::full_namespace::full_namespace;
use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    admin_only: true,
    writes: true,
    needs: Needs::FullNamespace(action("reshardCollection")),
    audit: Audit::Always,
    ..Spec::asynchronous("abortReshardCollection", "Aborts a running `reshardCollection`.", run)
};

fn run<'c>(call: &'c Call<'_>) -> BoxFuture<'c, Result<Reply>> {
    async move {
        call.state.backend.abort_reshard(&call.context, &full_namespace(call)?).await?;
        Ok(Reply::new().ok())
    }
    .boxed()
}
