//! `flushRouterConfig`: does nothing, because a router refreshes its copy of the catalog whenever a shard rejects a
//! stale epoch.

use access::action;
use base::Result;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    aliases: &["flushrouterconfig"],
    admin_only: true,
    needs: Needs::Cluster(action("flushRouterConfig")),
    audit: Audit::Always,
    ..Spec::sync(
        "flushRouterConfig",
        "Does nothing: routers refresh their copy of the catalog automatically.",
        run,
    )
};

fn run(_: &Call<'_>) -> Result<Reply> {
    let mut reply = Reply::new();
    reply.bool("flushed", true);
    Ok(reply.ok())
}
