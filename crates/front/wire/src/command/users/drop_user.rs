//! `dropUser`: removes a user. The user's connections lose all rights immediately.

use access::action;
use base::{Code, Error, Result};
use catalog::AccessChange;
use futures::FutureExt;
use futures::future::BoxFuture;
use protocol::reply::Reply;

use super::{change, name_detail, named};
use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    writes: true,
    needs: Needs::Database(action("dropUser")),
    audit: Audit::Always,
    ..Spec::asynchronous("dropUser", "Removes a user.", run)
};

fn run<'c>(call: &'c Call<'_>) -> BoxFuture<'c, Result<Reply>> {
    async move {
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
    .boxed()
}
