//! `createRole`: defines a role.

use access::{ActionSet, Authority, Securable, actions, is_builtin};
use base::{Code, Error, Result};
use catalog::access::EXTERNAL_DATABASE;
use catalog::{AccessChange, AccessName, RoleRecord};
use protocol::reply::Reply;

use super::arguments::RoleArguments;
use super::{change, check_inherits, named, roles_detail};
use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, field, required};

const FIELDS: &[Field] = &[
    field("authenticationRestrictions", Accepts::Array),
    required("privileges", Accepts::Array),
    required("roles", Accepts::Array),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    writes: true,
    needs: Needs::Rule(needs),
    audit: Audit::Always,
    ..Spec::asynchronous("createRole", "Defines a role.", |call| Box::pin(run(call)))
};

const CREATE: ActionSet = actions("createRole");

fn needs(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    let may_create = authority.allows(Securable::Database(call.database), CREATE);
    Ok(RoleArguments::may_assign(call, authority)? && may_create)
}

async fn run(call: &Call<'_>) -> Result<Reply> {
    let name = named(call)?;
    check_name(&name)?;
    let arguments = RoleArguments::read(call, &name)?;
    let mut role = RoleRecord { privileges: Vec::new(), roles: Vec::new(), restrictions: Vec::new(), name };
    arguments.apply(&mut role);
    change(call, roles_detail("role", &role.name, &role.roles), &|access| {
        if access.roles.contains_key(&role.name) {
            let message = format!("Role \"{}\" already exists", role.name);
            return Err(Error::new(Code::ROLE_EXISTS, message));
        }
        check_inherits(access, &role.name, &role.roles)?;
        Ok(AccessChange { roles: vec![role.clone()], ..AccessChange::default() })
    })
    .await?;
    Ok(Reply::new().ok())
}

fn check_name(name: &AccessName) -> Result<()> {
    let refused = |message: &str| Err(Error::bad_value(message));
    match name.database.as_str() {
        _ if name.name.is_empty() => refused("Role name must be non-empty"),
        _ if name.name.contains('\0') => refused("the name of a role cannot contain null characters"),
        "local" => refused("Cannot create roles in the local database"),
        EXTERNAL_DATABASE => refused("Cannot create roles in the $external database"),
        _ if is_builtin(name) => refused("Cannot create roles with the same name as a built-in role"),
        _ => Ok(()),
    }
}
