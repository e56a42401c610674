//! `lockInfo`: the locks that operations hold. There are none: reads use snapshots, and each shard orders its writes.

use access::action;
use base::Result;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    admin_only: true,
    needs: Needs::Cluster(action("serverStatus")),
    audit: Audit::Never,
    ..Spec::sync("lockInfo", "The locks that operations hold, which are always none.", run)
};

fn run(_call: &Call<'_>) -> Result<Reply> {
    let mut reply = Reply::new();
    reply.values("lockInfo", &[]);
    Ok(reply.ok())
}
