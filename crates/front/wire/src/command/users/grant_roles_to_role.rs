//! `grantRolesToRole`: lets a role inherit others.

use access::Authority;
use base::Result;
use protocol::reply::Reply;

use super::{ROLES, change, change_role, check_inherits, may_grant, named, roles_detail, some_roles};
use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    fields: ROLES,
    writes: true,
    needs: Needs::Rule(needs),
    audit: Audit::Always,
    ..Spec::asynchronous("grantRolesToRole", "Lets a role inherit others.", |call| Box::pin(run(call)))
};

fn needs(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    Ok(may_grant(authority, &some_roles(call)?))
}

async fn run(call: &Call<'_>) -> Result<Reply> {
    let (name, granted) = (named(call)?, some_roles(call)?);
    change(call, roles_detail("role", &name, &granted), &|access| {
        change_role(access, &name, |role| {
            check_inherits(access, &name, &granted)?;
            role.roles.retain(|role| !granted.contains(role));
            role.roles.extend(granted.iter().cloned());
            Ok(())
        })
    })
    .await?;
    Ok(Reply::new().ok())
}
