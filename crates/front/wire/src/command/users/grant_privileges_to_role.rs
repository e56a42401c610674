//! `grantPrivilegesToRole`: adds privileges to a role.

use access::{Authority, Privileges};
use base::Result;
use protocol::reply::Reply;

use super::privileges::{PRIVILEGES, check_within, may_grant_privileges, some_privileges};
use super::{change, change_role, name_detail, named};
use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    fields: PRIVILEGES,
    writes: true,
    needs: Needs::Rule(needs),
    audit: Audit::Always,
    ..Spec::asynchronous("grantPrivilegesToRole", "Adds privileges to a role.", |call| Box::pin(run(call)))
};

fn needs(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    Ok(may_grant_privileges(authority, &some_privileges(call)?))
}

async fn run(call: &Call<'_>) -> Result<Reply> {
    let (name, granted) = (named(call)?, some_privileges(call)?);
    check_within(&name, &granted)?;
    change(call, name_detail("role", &name), &|access| {
        change_role(access, &name, |role| {
            let mut privileges = Privileges::default();
            role.privileges.iter().chain(&granted).for_each(|privilege| privileges.add_stored(privilege));
            role.privileges = privileges.list();
            Ok(())
        })
    })
    .await?;
    Ok(Reply::new().ok())
}
