//! `psdbStatus`: the nodes and shards of the cluster. For `psdb status`.

use access::action;
use base::Result;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    admin_only: true,
    needs: Needs::Cluster(action("listShards")),
    audit: Audit::Never,
    ..Spec::asynchronous(
        "psdbStatus",
        "The nodes, shards and replicas of the cluster. Specific to PSDB.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    Ok(Reply::from_document(&call.state.backend.cluster_status().await).ok())
}
