//! `psdbStatus`: the nodes and shards of the cluster. For `psdb status`.

use access::action;
use base::Result;
use futures::FutureExt;
use futures::future::BoxFuture;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    admin_only: true,
    needs: Needs::Cluster(action("listShards")),
    audit: Audit::Never,
    ..Spec::asynchronous(
        "psdbStatus",
        "The nodes, shards and replicas of the cluster. Specific to PSDB.",
        run,
    )
};

fn run<'c>(call: &'c Call<'_>) -> BoxFuture<'c, Result<Reply>> {
    async move { Ok(Reply::from_document(&call.state.backend.cluster_status().await).ok()) }.boxed()
}
