//! `dropUser`: removes a user. The user's connections lose all rights immediately.

use access::action;
use base::{Code, Error, Result};
use catalog::AccessChange;
use protocol::reply::Reply;

use super::{change, name_detail, named};
use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    writes: true,
    needs: Needs::Database(action("dropUser")),
    audit: Audit::Always,
    ..Spec::asynchronous("dropUser", "Removes a user.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let name = named(call)?;
    change(call, name_detail("user", &name), &|access| {
        if !access.users.contains_key(&name) {
            return Err(Error::new(Code::USER_NOT_FOUND, format!("User '{name}' not found")));
        }
        Ok(AccessChange { removed_users: vec![name.clone()], ..AccessChange::default() })
    })
    .await?;
    Ok(Reply::new().ok())
}
