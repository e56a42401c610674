//! `revokeRolesFromRole`: lets a role no longer inherit others.

use access::Authority;
use base::Result;
use protocol::reply::Reply;

use super::{ROLES, change, change_role, may_revoke, named, roles_detail, some_roles};
use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    fields: ROLES,
    writes: true,
    needs: Needs::Rule(needs),
    audit: Audit::Always,
    ..Spec::asynchronous("revokeRolesFromRole", "Lets a role no longer inherit others.", |call| {
        Box::pin(run(call))
    })
};

fn needs(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    Ok(may_revoke(authority, &some_roles(call)?))
}

async fn run(call: &Call<'_>) -> Result<Reply> {
    let (name, revoked) = (named(call)?, some_roles(call)?);
    change(call, roles_detail("role", &name, &revoked), &|access| {
        change_role(access, &name, |role| {
            role.roles.retain(|role| !revoked.contains(role));
            Ok(())
        })
    })
    .await?;
    Ok(Reply::new().ok())
}
