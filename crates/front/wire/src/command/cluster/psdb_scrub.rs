//! `psdbScrub`: all nodes check their files and compare their replicas now. For `psdb scrub`.

use access::action;
use base::Result;
use futures::FutureExt;
use futures::future::BoxFuture;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::metrics::LatencyKind;

pub(crate) const SPEC: Spec = Spec {
    admin_only: true,
    latency: LatencyKind::None,
    // Like `fsync`, it makes the disks of whole nodes work, and reveals no documents.
    needs: Needs::Cluster(action("fsync")),
    audit: Audit::Always,
    ..Spec::asynchronous(
        "psdbScrub",
        "Checks the files of all nodes, compares their replicas, and waits for the result. Specific to PSDB.",
        run,
    )
};

fn run<'c>(call: &'c Call<'_>) -> BoxFuture<'c, Result<Reply>> {
    async move { Ok(Reply::from_document(&call.state.backend.scrub(&call.context).await?).ok()) }.boxed()
}
