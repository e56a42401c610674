//! `psdbScrub`: all nodes check their files and compare their replicas now. For `psdb scrub`.

use access::action;
use base::Result;
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    admin_only: true,
    latency: LatencyKind::None,
    // Like `fsync`, it makes the disks of whole nodes work, and reveals no documents.
    needs: Needs::Cluster(action("fsync")),
    audit: Audit::Always,
    ..Spec::asynchronous(
        "psdbScrub",
        "Checks the files of all nodes, compares their replicas, and waits for the result. Specific to PSDB.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    Ok(Reply::from_document(&call.state.backend.scrub(&call.context).await?).ok())
}
