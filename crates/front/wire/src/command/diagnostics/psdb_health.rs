//! `psdbHealth`: whether the data is safe, in words. For the console and for `psdb status`.

use access::action;
use base::Result;
use futures::FutureExt;
use futures::future::BoxFuture;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::fields::{Accepts, Field, field};
use crate::metrics::LatencyKind;

const FIELDS: &[Field] = &[field("shards", Accepts::Bool)];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    latency: LatencyKind::None,
    needs: Needs::Cluster(action("listShards")),
    audit: Audit::Never,
    ..Spec::asynchronous(
        "psdbHealth",
        "The health of the cluster, and what is being moved. Specific to PSDB.",
        run,
    )
};

fn run<'c>(call: &'c Call<'_>) -> BoxFuture<'c, Result<Reply>> {
    async move {
        let with_shards = call.fields.bool("shards").unwrap_or(false);
        Ok(Reply::from_document(&call.state.backend.health(&call.context, with_shards).await?).ok())
    }
    .boxed()
}
