//! `updateUser`: changes the password, the roles or the other properties of a user.

use access::{ActionSet, Authority, Securable, actions, roles};
use base::{Code, Error, Result};
use catalog::{AccessChange, UserRecord};
use protocol::reply::Reply;

use super::arguments::UserArguments;
use super::password::{given_credentials, given_mechanisms, restricted_to};
use super::{change, given_roles, may_grant, may_restrict, may_revoke_all, name_detail, named};
use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, field};

const FIELDS: &[Field] = &[
    field("authenticationRestrictions", Accepts::Array),
    field("customData", Accepts::Object),
    field("digestPassword", Accepts::BoolOrNumber),
    field("mechanisms", Accepts::Array),
    field("pwd", Accepts::String),
    field("roles", Accepts::Array),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    writes: true,
    needs: Needs::Rule(needs),
    audit: Audit::Always,
    ..Spec::asynchronous("updateUser", "Changes a user.", |call| Box::pin(run(call)))
};

const CHANGE_PASSWORD: ActionSet = actions("changePassword");
const CHANGE_OWN_PASSWORD: ActionSet = actions("changeOwnPassword");
const CHANGE_DATA: ActionSet = actions("changeCustomData");
const CHANGE_OWN_DATA: ActionSet = actions("changeOwnCustomData");

fn needs(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    let is_self = authority.is_user(&named(call)?);
    let has = |name| call.fields.element(name).is_some();
    let may = |any, own| {
        let database = Securable::Database(call.database);
        authority.allows(database, any) || (is_self && authority.allows(database, own))
    };
    let roles = given_roles(call)?;
    let may_replace_roles = |roles: &Vec<_>| may_revoke_all(authority) && may_grant(authority, roles);
    Ok((!(has("pwd") || has("mechanisms")) || may(CHANGE_PASSWORD, CHANGE_OWN_PASSWORD))
        && (!has("customData") || may(CHANGE_DATA, CHANGE_OWN_DATA))
        && roles.as_ref().is_none_or(may_replace_roles)
        && may_restrict(call, authority))
}

async fn run(call: &Call<'_>) -> Result<Reply> {
    let name = named(call)?;
    let changed = ["authenticationRestrictions", "customData", "mechanisms", "pwd", "roles"];
    if !changed.iter().any(|name| call.fields.element(name).is_some()) {
        return Err(Error::bad_value("Must specify at least one field to update in updateUser"));
    }
    let credentials = given_credentials(call, &name).await?;
    let (mechanisms, arguments) = (given_mechanisms(call)?, UserArguments::read(call)?);
    change(call, name_detail("user", &name), &|access| {
        let found = access.users.get(&name);
        let found =
            found.ok_or_else(|| Error::new(Code::USER_NOT_FOUND, format!("User {name} not found")))?;
        roles::check_exist(access, arguments.roles.as_deref().unwrap_or_default())?;
        let mut user = UserRecord::clone(found);
        match (&credentials, &mechanisms) {
            (Some(credentials), _) => user.credentials = credentials.clone(),
            (None, Some(mechanisms)) => {
                user.credentials = restricted_to(&user.credentials, mechanisms)?;
            }
            (None, None) => {}
        }
        arguments.apply(&mut user);
        Ok(AccessChange { users: vec![user], ..AccessChange::default() })
    })
    .await?;
    Ok(Reply::new().ok())
}
