//! `revokeRolesFromUser`: takes roles from a user. The user's connections lose the rights immediately.

use access::{Authority, roles};
use base::Result;
use protocol::reply::Reply;

use super::{ROLES, change, change_user_roles, may_revoke, named, roles_detail, some_roles};
use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    fields: ROLES,
    writes: true,
    needs: Needs::Rule(needs),
    audit: Audit::Always,
    ..Spec::asynchronous("revokeRolesFromUser", "Takes roles from a user.", |call| Box::pin(run(call)))
};

fn needs(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    Ok(may_revoke(authority, &some_roles(call)?))
}

async fn run(call: &Call<'_>) -> Result<Reply> {
    let (name, revoked) = (named(call)?, some_roles(call)?);
    change(call, roles_detail("user", &name, &revoked), &|access| {
        roles::check_exist(access, &revoked)?;
        change_user_roles(access, &name, |roles| roles.retain(|role| !revoked.contains(role)))
    })
    .await?;
    Ok(Reply::new().ok())
}
