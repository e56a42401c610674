//! `rolesInfo`: describes roles.

use std::sync::Arc;

use access::{ActionSet, Authority, Securable, actions, builtin_roles, is_builtin, roles};
use base::{Code, Error, Result};
use bson::{Bson, Document, doc};
use catalog::access::{Privilege, restriction_documents, role_documents};
use catalog::{Access, AccessName, RoleRecord};
use document::Value;
use protocol::reply::Reply;
use protocol::value::is_truthy;

use super::users_info::inherited_restrictions;
use super::{role_name, sorted};
use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, field};

const FIELDS: &[Field] = &[
    field("showAuthenticationRestrictions", Accepts::BoolOrNumber),
    field("showBuiltinRoles", Accepts::BoolOrNumber),
    field("showPrivileges", Accepts::Any),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    needs: Needs::Rule(needs),
    audit: Audit::Never,
    ..Spec::asynchronous("rolesInfo", "Describes roles.", |call| Box::pin(run(call)))
};

/// The roles that the command names, or `None` for all of its database.
fn asked(call: &Call<'_>) -> Result<Option<Vec<AccessName>>> {
    let name = |role: &Value<'_>| role_name(role, Some(call.database));
    match call.target.decode() {
        Some(Value::Int32(1) | Value::Int64(1)) => Ok(None),
        Some(Value::Double(1.0)) => Ok(None),
        Some(Value::Array(roles)) => roles.iter().map(|role| name(&role)).collect::<Result<_>>().map(Some),
        other => name(&other.unwrap_or(Value::Null)).map(|role| Some(vec![role])),
    }
}

const VIEW: ActionSet = actions("viewRole");

/// Users can always look at their own roles.
fn needs(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    let may_view = |database| authority.allows(Securable::Database(database), VIEW);
    Ok(match asked(call)? {
        None => may_view(call.database),
        Some(names) => names.iter().all(|name| authority.roles.contains(name) || may_view(&name.database)),
    })
}

/// What the reply shows of the privileges.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shown {
    Nothing,
    Privileges,
    /// What a user with all of these roles would have.
    UserFragment,
}

impl Shown {
    fn read(call: &Call<'_>) -> Result<Shown> {
        match call.fields.value("showPrivileges") {
            Some(Value::String("asUserFragment")) => Ok(Shown::UserFragment),
            None => Ok(Shown::Nothing),
            Some(flag @ (Value::Boolean(_) | Value::Null)) => {
                Ok(if is_truthy(&flag) { Shown::Privileges } else { Shown::Nothing })
            }
            Some(flag) if flag.is_number() => {
                Ok(if is_truthy(&flag) { Shown::Privileges } else { Shown::Nothing })
            }
            Some(_) => Err(Error::bad_value(
                "Failed to parse 'showPrivileges'. 'showPrivileges' should either be a boolean or the string \
                 'asUserFragment'",
            )),
        }
    }
}

async fn run(call: &Call<'_>) -> Result<Reply> {
    let (asked, shown) = (asked(call)?, Shown::read(call)?);
    let access = call.state.backend.current_access().await?;
    let mut reply = Reply::new();
    if shown == Shown::UserFragment {
        let Some(names) = asked else {
            let message = "Cannot get user fragment for all roles in a database";
            return Err(Error::new(Code::ILLEGAL_OPERATION, message));
        };
        reply.value("userFragment", &Bson::Document(user_fragment(&access, &names)));
        return Ok(reply.ok());
    }
    let exists = |name: &AccessName| is_builtin(name) || access.roles.contains_key(name);
    let names = match asked {
        Some(names) => names.into_iter().filter(exists).collect(),
        None => names_in(call, &access),
    };
    let restrictions = call.fields.bool("showAuthenticationRestrictions") == Some(true);
    let describe = |name| Bson::Document(describe(&access, name, shown, restrictions));
    reply.values("roles", &names.iter().map(describe).collect::<Vec<_>>());
    Ok(reply.ok())
}

/// The roles of the command's database.
fn names_in(call: &Call<'_>, access: &Access) -> Vec<AccessName> {
    let with_builtin = call.fields.bool("showBuiltinRoles") == Some(true);
    let builtin = if with_builtin { builtin_roles(call.database) } else { Vec::new() };
    let defined = access.roles.values().filter(|role| role.name.database == call.database);
    let defined = sorted(defined.map(Arc::clone), |role: &RoleRecord| &role.name);
    builtin.into_iter().chain(defined.into_iter().map(|role| role.name.clone())).collect()
}

fn describe(access: &Access, name: &AccessName, shown: Shown, restrictions: bool) -> Document {
    let defined = access.roles.get(name);
    let (mut described, inherits) = match defined {
        Some(role) => (role.to_document(), role.roles.as_slice()),
        None => (doc! { "role": &name.name, "db": &name.database, "roles": [] }, &[][..]),
    };
    described.remove("privileges");
    described.remove("authenticationRestrictions");
    let inherited = roles::with_inherited(access, inherits);
    described.insert("inheritedRoles", role_documents(&inherited));
    described.insert("isBuiltin", defined.is_none());
    let mut all = inherited;
    all.insert(name.clone());
    if shown == Shown::Privileges {
        described.insert("privileges", privilege_documents(access, [name]));
        described.insert("inheritedPrivileges", privilege_documents(access, &all));
    }
    if restrictions {
        let own = defined.map(|role| restriction_documents(&role.restrictions)).unwrap_or_default();
        described.insert("authenticationRestrictions", own);
        described.insert("inheritedAuthenticationRestrictions", inherited_restrictions(access, &all));
    }
    described
}

fn user_fragment(access: &Access, names: &[AccessName]) -> Document {
    let inherited = roles::with_inherited(access, names);
    doc! {
        "roles": role_documents(names),
        "inheritedRoles": role_documents(&inherited),
        "inheritedPrivileges": privilege_documents(access, &inherited),
    }
}

/// What these roles allow by themselves.
fn privilege_documents<'r>(
    access: &Access,
    roles: impl IntoIterator<Item = &'r AccessName>,
) -> Vec<Document> {
    roles::privileges(access, roles).list().iter().map(Privilege::to_document).collect()
}
