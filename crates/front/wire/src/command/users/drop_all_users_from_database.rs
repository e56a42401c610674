//! `dropAllUsersFromDatabase`: removes all users of a database.

use std::sync::atomic::{AtomicU64, Ordering};

use access::action;
use base::Result;
use bson::doc;
use catalog::{AccessChange, AccessName};
use protocol::reply::Reply;

use super::change;
use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    writes: true,
    needs: Needs::Database(action("dropUser")),
    audit: Audit::Always,
    ..Spec::asynchronous("dropAllUsersFromDatabase", "Removes all users of a database.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let removed = AtomicU64::new(0);
    change(call, doc! { "db": call.database }, &|access| {
        let users = access.users.keys().filter(|name| name.database == call.database);
        let removed_users: Vec<AccessName> = users.cloned().collect();
        removed.store(removed_users.len() as u64, Ordering::Relaxed);
        Ok(AccessChange { removed_users, ..AccessChange::default() })
    })
    .await?;
    let mut reply = Reply::new();
    reply.count("n", removed.into_inner());
    Ok(reply.ok())
}
