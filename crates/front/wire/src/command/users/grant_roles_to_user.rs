//! `grantRolesToUser`: gives roles to a user.

use access::{Authority, roles};
use base::Result;
use protocol::reply::Reply;

use super::{ROLES, change, change_user_roles, may_grant, named, roles_detail, some_roles};
use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    fields: ROLES,
    writes: true,
    needs: Needs::Rule(needs),
    audit: Audit::Always,
    ..Spec::asynchronous("grantRolesToUser", "Gives roles to a user.", |call| Box::pin(run(call)))
};

fn needs(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    Ok(may_grant(authority, &some_roles(call)?))
}

async fn run(call: &Call<'_>) -> Result<Reply> {
    let (name, granted) = (named(call)?, some_roles(call)?);
    change(call, roles_detail("user", &name, &granted), &|access| {
        roles::check_exist(access, &granted)?;
        change_user_roles(access, &name, |roles| {
            roles.retain(|role| !granted.contains(role));
            roles.extend(granted.iter().cloned());
        })
    })
    .await?;
    Ok(Reply::new().ok())
}
