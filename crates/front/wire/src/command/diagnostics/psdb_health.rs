//! `psdbHealth`: whether the data is safe, in words. For the console and for `psdb status`.

use access::action;
use base::Result;
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, field};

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
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let with_shards = call.fields.bool("shards").unwrap_or(false);
    Ok(Reply::from_document(&call.state.backend.health(&call.context, with_shards).await?).ok())
}
