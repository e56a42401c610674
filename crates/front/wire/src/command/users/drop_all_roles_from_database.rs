//! `dropAllRolesFromDatabase`: removes all roles that were defined in a database.

use std::sync::atomic::{AtomicU64, Ordering};

use access::{action, is_builtin};
use base::Result;
use bson::doc;
use protocol::reply::Reply;

use super::{change, remove_roles};
use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    writes: true,
    needs: Needs::Database(action("dropRole")),
    audit: Audit::Always,
    ..Spec::asynchronous(
        "dropAllRolesFromDatabase",
        "Removes all roles that were defined in a database.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let removed = AtomicU64::new(0);
    change(call, doc! { "db": call.database }, &|access| {
        let change = remove_roles(access, |role| role.database == call.database && !is_builtin(role));
        removed.store(change.removed_roles.len() as u64, Ordering::Relaxed);
        Ok(change)
    })
    .await?;
    let mut reply = Reply::new();
    reply.count("n", removed.into_inner());
    Ok(reply.ok())
}
