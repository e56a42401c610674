//! `createUser`: creates a user.

use access::{ActionSet, Authority, Securable, actions, roles};
use base::{Code, Error, Result};
use bson::spec::BinarySubtype;
use catalog::access::{Credentials, EXTERNAL_DATABASE};
use catalog::{AccessChange, AccessName, UserRecord};
use protocol::reply::Reply;

use super::arguments::{UserArguments, binary};
use super::password::{given_credentials, imported_credentials};
use super::{change, given_roles, may_grant, may_restrict, named, roles_detail};
use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, field, required};

const FIELDS: &[Field] = &[
    field("authenticationRestrictions", Accepts::Array),
    field("customData", Accepts::Object),
    field("digestPassword", Accepts::BoolOrNumber),
    field("mechanisms", Accepts::Array),
    field("psdbCredentials", Accepts::Object),
    field("pwd", Accepts::String),
    required("roles", Accepts::Array),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    writes: true,
    needs: Needs::Rule(needs),
    audit: Audit::Always,
    ..Spec::asynchronous("createUser", "Creates a user.", |call| Box::pin(run(call)))
};

const CREATE: ActionSet = actions("createUser");

fn needs(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    Ok(authority.allows(Securable::Database(call.database), CREATE)
        && may_grant(authority, &given_roles(call)?.unwrap_or_default())
        && may_restrict(call, authority))
}

async fn run(call: &Call<'_>) -> Result<Reply> {
    let name = named(call)?;
    check_name(&name)?;
    let mut user = UserRecord {
        id: binary(BinarySubtype::Uuid, &call.state.new_session_id().0),
        credentials: credentials(call, &name).await?,
        roles: Vec::new(),
        custom_data: None,
        restrictions: Vec::new(),
        name,
    };
    UserArguments::read(call)?.apply(&mut user);
    let detail = roles_detail("user", &user.name, &user.roles);
    change(call, detail, &|access| {
        if access.users.get(&user.name).is_some_and(|known| known.id != user.id) {
            let message = format!("User \"{}\" already exists", user.name);
            return Err(Error::new(Code::USER_EXISTS, message));
        }
        roles::check_exist(access, &user.roles)?;
        Ok(AccessChange { users: vec![user.clone()], ..AccessChange::default() })
    })
    .await?;
    Ok(Reply::new().ok())
}

fn check_name(name: &AccessName) -> Result<()> {
    if name.name.is_empty() {
        return Err(Error::bad_value("User document needs 'user' field to be non-empty"));
    }
    if name.name.contains('\0') {
        return Err(Error::bad_value("the name of a user cannot contain null characters"));
    }
    if name.database == "local" {
        return Err(Error::bad_value("Cannot create users in the local database"));
    }
    Ok(())
}

async fn credentials(call: &Call<'_>, name: &AccessName) -> Result<Credentials> {
    match imported_credentials(call, name)?.or(given_credentials(call, name).await?) {
        Some(credentials) => Ok(credentials),
        None if name.database == EXTERNAL_DATABASE => Ok(Credentials::default()),
        None => Err(Error::bad_value(
            "Must provide a 'pwd' field for all user documents, except those with '$external' as the user's source db",
        )),
    }
}
