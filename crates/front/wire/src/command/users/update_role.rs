//! `updateRole`: replaces the privileges, the inherited roles or the restrictions of a role.

use access::{Authority, roles};
use base::{Error, Result};
use protocol::reply::Reply;

use super::arguments::RoleArguments;
use super::{change, change_role, check_inherits, may_revoke_all, name_detail, named};
use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, field};

const FIELDS: &[Field] = &[
    field("authenticationRestrictions", Accepts::Array),
    field("privileges", Accepts::Array),
    field("roles", Accepts::Array),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    writes: true,
    needs: Needs::Rule(needs),
    audit: Audit::Always,
    ..Spec::asynchronous("updateRole", "Changes a role.", |call| Box::pin(run(call)))
};

fn needs(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    Ok(RoleArguments::may_assign(call, authority)? && may_revoke_all(authority))
}

async fn run(call: &Call<'_>) -> Result<Reply> {
    let name = named(call)?;
    if FIELDS.iter().all(|field| call.fields.element(field.name).is_none()) {
        return Err(Error::bad_value("Must specify at least one field to update in updateRole"));
    }
    let arguments = RoleArguments::read(call, &name)?;
    change(call, name_detail("role", &name), &|access| {
        roles::check_exist(access, std::slice::from_ref(&name))?;
        check_inherits(access, &name, arguments.inherited())?;
        change_role(access, &name, |role| {
            arguments.apply(role);
            Ok(())
        })
    })
    .await?;
    Ok(Reply::new().ok())
}
