//! The commands that sign in and those for users and roles, with one file for each, and the arguments that they share.
//!
//! Each reads its arguments, and passes a function to the router that computes the change from the current users and
//! roles. So concurrent commands never undo each other's changes.

mod arguments;
pub(super) mod authenticate;
pub(super) mod connection_status;
pub(super) mod create_role;
pub(super) mod create_user;
pub(super) mod drop_all_roles_from_database;
pub(super) mod drop_all_users_from_database;
pub(super) mod drop_role;
pub(super) mod drop_user;
pub(super) mod grant_privileges_to_role;
pub(super) mod grant_roles_to_role;
pub(super) mod grant_roles_to_user;
pub(super) mod invalidate_user_cache;
pub(super) mod logout;
mod password;
mod privileges;
mod restrictions;
pub(super) mod revoke_privileges_from_role;
pub(super) mod revoke_roles_from_role;
pub(super) mod revoke_roles_from_user;
pub(super) mod roles_info;
pub(super) mod sasl_continue;
pub(super) mod sasl_start;
pub(super) mod update_role;
pub(super) mod update_user;
pub(super) mod users_info;

use std::collections::BTreeSet;
use std::sync::Arc;

use access::{ActionSet, Authority, Securable, actions, is_builtin, roles};
use base::{Code, Error, Result};
use bson::Document;
use catalog::access::role_documents;
use catalog::{Access, AccessChange, AccessName, RoleRecord, UserRecord};
use document::{Kind, Value};

use crate::call::Call;
use crate::checks::audit;
use crate::request::fields::{Accepts, Field, required, wrong_type};

/// The argument of the commands that grant or revoke roles.
const ROLES: &[Field] = &[required("roles", Accepts::Array)];

/// Computes the change of a command from the current users and roles.
type Change<'c> = &'c (dyn for<'a> Fn(&'a Access) -> Result<AccessChange> + Send + Sync);

/// Changes users or roles. `detail` is for the audit log.
async fn change(call: &Call<'_>, detail: Document, change: Change<'_>) -> Result<()> {
    audit::describe(call, call.spec.name, detail);
    call.state.backend.change_access(change).await
}

/// The user or role of the command's database that its first field names.
fn named(call: &Call<'_>) -> Result<AccessName> {
    match call.target.decode() {
        Some(Value::String(name)) => Ok(AccessName::new(call.database, name)),
        other => {
            let kind = other.map_or(Kind(0), |value| value.kind());
            Err(wrong_type(call.spec.name, call.spec.name, kind, Accepts::String))
        }
    }
}

/// A user: `{user, db}`, or a name in `database`.
fn user_name(value: &Value<'_>, database: Option<&str>) -> Result<AccessName> {
    access_name(value, database, "UserName", "user")
}

/// A role: `{role, db}`, or a name in `database`.
fn role_name(value: &Value<'_>, database: Option<&str>) -> Result<AccessName> {
    access_name(value, database, "RoleName", "role")
}

fn access_name(value: &Value<'_>, database: Option<&str>, kind: &str, field: &str) -> Result<AccessName> {
    match (value, database) {
        (Value::String(name), Some(database)) => Ok(AccessName::new(database, *name)),
        (Value::Document(given), _) => {
            let text = |field: &str| {
                let value = given.get(field).and_then(|value| value.as_str());
                value.ok_or_else(|| Error::bad_value(format!("{kind} must contain a field named: {field}")))
            };
            Ok(AccessName::new(text("db")?, text(field)?))
        }
        _ => Err(Error::bad_value(format!("{kind} must be either a string or an object"))),
    }
}

/// The argument `roles`, without repetitions.
fn given_roles(call: &Call<'_>) -> Result<Option<Vec<AccessName>>> {
    let Some(given) = call.fields.value("roles").and_then(|roles| roles.as_array()) else { return Ok(None) };
    let mut roles: Vec<AccessName> = Vec::with_capacity(given.len());
    let mut seen = BTreeSet::new();
    for value in given.iter() {
        if !matches!(value, Value::String(_) | Value::Document(_)) {
            return Err(Error::bad_value("Role name must be either a document or string"));
        }
        let role = role_name(&value, Some(call.database))?;
        if seen.insert(role.clone()) {
            roles.push(role);
        }
    }
    Ok(Some(roles))
}

/// The argument `roles` of a command that does nothing without a role.
fn some_roles(call: &Call<'_>) -> Result<Vec<AccessName>> {
    let roles = given_roles(call)?.filter(|roles| !roles.is_empty());
    roles.ok_or_else(|| {
        Error::bad_value(format!("{} command requires a non-empty \"roles\" array", call.spec.name))
    })
}

/// A detail of the audit log: who got or lost which roles.
fn roles_detail(kind: &str, name: &AccessName, roles: &[AccessName]) -> Document {
    let mut detail = name_detail(kind, name);
    detail.insert("roles", role_documents(roles));
    detail
}

/// A detail of the audit log: the user or role that was changed.
fn name_detail(kind: &str, name: &AccessName) -> Document {
    Document::from_iter([
        (kind.to_owned(), name.name.as_str().into()),
        ("db".to_owned(), name.database.as_str().into()),
    ])
}

const GRANT: ActionSet = actions("grantRole");
const REVOKE: ActionSet = actions("revokeRole");
const RESTRICT: ActionSet = actions("setAuthenticationRestriction");

fn may_grant(authority: &Authority, roles: &[AccessName]) -> bool {
    roles.iter().all(|role| authority.allows(Securable::Database(&role.database), GRANT))
}

fn may_revoke(authority: &Authority, roles: &[AccessName]) -> bool {
    roles.iter().all(|role| authority.allows(Securable::Database(&role.database), REVOKE))
}

/// Whether the roles or privileges that a user or role has may be replaced, whatever they are.
fn may_revoke_all(authority: &Authority) -> bool {
    authority.allows(Securable::Database(""), REVOKE)
}

/// Whether the command may change `authenticationRestrictions`, if it does.
fn may_restrict(call: &Call<'_>, authority: &Authority) -> bool {
    call.fields.element("authenticationRestrictions").is_none()
        || authority.allows(Securable::Database(call.database), RESTRICT)
}

/// Changes the roles of a user. Fails with `UserNotFound` (11).
fn change_user_roles(
    access: &Access,
    name: &AccessName,
    change: impl FnOnce(&mut Vec<AccessName>),
) -> Result<AccessChange> {
    let user = access.users.get(name).ok_or_else(|| {
        let message = format!("Could not find user \"{}\" for db \"{}\"", name.name, name.database);
        Error::new(Code::USER_NOT_FOUND, message)
    })?;
    let mut user = UserRecord::clone(user);
    change(&mut user.roles);
    Ok(AccessChange { users: vec![user], ..AccessChange::default() })
}

/// Changes a role that a user has defined. Fails with `RoleNotFound` (31), and with `BadValue` (2) for a built-in role.
fn change_role(
    access: &Access,
    name: &AccessName,
    change: impl FnOnce(&mut RoleRecord) -> Result<()>,
) -> Result<AccessChange> {
    check_not_builtin(name)?;
    let role = access.roles.get(name);
    let role = role.ok_or_else(|| Error::new(Code::ROLE_NOT_FOUND, format!("Role {name} not found")))?;
    let mut role = RoleRecord::clone(role);
    change(&mut role)?;
    Ok(AccessChange { roles: vec![role], ..AccessChange::default() })
}

fn check_not_builtin(name: &AccessName) -> Result<()> {
    match is_builtin(name) {
        true => Err(Error::bad_value(format!("{name} is a built-in role and cannot be modified"))),
        false => Ok(()),
    }
}

/// Fails unless a role can inherit others: with `RoleNotFound` (31) if one does not exist, and with
/// `InvalidRoleModification` (49) if it would inherit itself or a role of another database. Only roles of `admin` can
/// have those.
fn check_inherits(access: &Access, name: &AccessName, inherited: &[AccessName]) -> Result<()> {
    let invalid = |message: String| Err(Error::new(Code::INVALID_ROLE_MODIFICATION, message));
    if inherited.contains(name) {
        return invalid(format!("Cannot grant role {name} to itself."));
    }
    if name.database != "admin" && inherited.iter().any(|other| other.database != name.database) {
        let database = &name.database;
        return invalid(format!(
            "Roles on the '{database}' database cannot be granted roles from other databases"
        ));
    }
    roles::check_exist(access, inherited)
        .map_err(|error| error.context(format!("Cannot grant roles to '{name}'")))?;
    if roles::with_inherited(access, inherited).contains(name) {
        return invalid(format!("Granting roles to {name} would introduce a cycle in the role graph"));
    }
    Ok(())
}

/// Removes the roles that `is_removed` selects, also from all users and roles that have them.
fn remove_roles(access: &Access, is_removed: impl Fn(&AccessName) -> bool) -> AccessChange {
    let keeps_all = |roles: &[AccessName]| !roles.iter().any(&is_removed);
    let users = access.users.values().filter(|user| !keeps_all(&user.roles)).map(|user| {
        let mut user = UserRecord::clone(user);
        user.roles.retain(|role| !is_removed(role));
        user
    });
    let others = access.roles.values().filter(|role| !is_removed(&role.name) && !keeps_all(&role.roles));
    let others = others.map(|role| {
        let mut role = RoleRecord::clone(role);
        role.roles.retain(|role| !is_removed(role));
        role
    });
    AccessChange {
        users: users.collect(),
        removed_users: Vec::new(),
        roles: others.collect(),
        removed_roles: access.roles.keys().filter(|name| is_removed(name)).cloned().collect(),
    }
}

/// The records of users or roles, in the order in which MongoDB lists them: by name, and then by database.
fn sorted<T>(records: impl Iterator<Item = Arc<T>>, name: impl Fn(&T) -> &AccessName) -> Vec<Arc<T>> {
    let mut records: Vec<Arc<T>> = records.collect();
    records.sort_by(|a, b| {
        let (a, b) = (name(a), name(b));
        (&a.name, &a.database).cmp(&(&b.name, &b.database))
    });
    records
}
