//! The argument `privileges`: what a role allows.

use access::{Action, Authority, Privileges, Securable};
use base::{Code, Error, Result};
use catalog::AccessName;
use catalog::access::{Privilege, Resource};
use document::{DocRef, Value};
use protocol::value::is_truthy;

use super::GRANT;
use crate::call::Call;
use crate::request::fields::{Accepts, Field, required};

/// The argument of the commands that grant or revoke privileges.
pub(super) const PRIVILEGES: &[Field] = &[required("privileges", Accepts::Array)];

/// The argument `privileges`, merged by resource.
pub(super) fn given_privileges(call: &Call<'_>) -> Result<Option<Privileges>> {
    let Some(given) = call.fields.value("privileges").and_then(|given| given.as_array()) else {
        return Ok(None);
    };
    let mut privileges = Privileges::default();
    for value in given.iter() {
        let Value::Document(document) = value else {
            return Err(Error::type_mismatch("privileges must be an array of documents"));
        };
        let (resource, actions) = read(document)?;
        privileges.add(&resource, actions.into_iter().collect());
    }
    Ok(Some(privileges))
}

/// The argument `privileges` of a command that does nothing without one.
pub(super) fn some_privileges(call: &Call<'_>) -> Result<Vec<Privilege>> {
    let privileges = given_privileges(call)?.map(|given| given.list()).filter(|given| !given.is_empty());
    privileges.ok_or_else(|| {
        Error::bad_value(format!("{} command requires a non-empty \"privileges\" array", call.spec.name))
    })
}

fn read(privilege: DocRef<'_>) -> Result<(Resource, Vec<Action>)> {
    let actions = privilege.get("actions").and_then(|actions| actions.as_array());
    let actions = actions.filter(|actions| !actions.is_empty());
    let actions = actions.ok_or_else(|| Error::failed_to_parse("missing actions field"))?;
    let resource = privilege.get("resource").and_then(|resource| resource.as_document());
    let resource = resource.ok_or_else(|| Error::failed_to_parse("missing resource field"))?;
    let action = |value: Value<'_>| {
        let name = value.as_str().unwrap_or_default();
        Action::parse(name).ok_or_else(|| Error::bad_value(format!("Unrecognized action: {name}")))
    };
    Ok((read_resource(resource)?, actions.iter().map(action).collect::<Result<_>>()?))
}

fn read_resource(resource: DocRef<'_>) -> Result<Resource> {
    let text = |name| resource.get(name).and_then(|value| value.as_str());
    let flag = |name| resource.get(name).map(|value| is_truthy(&value));
    if resource.get("system_buckets").is_some() {
        let message =
            "a privilege on system_buckets is not supported: a time series has no collection of buckets";
        return Err(Error::new(Code::NOT_IMPLEMENTED, message));
    }
    match (text("db"), text("collection"), flag("cluster"), flag("anyResource")) {
        (Some(database), Some(collection), None, None) => {
            Ok(Resource::Collection { database: database.to_owned(), collection: collection.to_owned() })
        }
        (None, None, Some(true), None) => Ok(Resource::Cluster),
        (None, None, None, Some(true)) => Ok(Resource::Any),
        (Some(_), None, ..) | (None, Some(_), ..) => Err(Error::failed_to_parse(
            "resource must set both db and collection or neither, but not exactly one.",
        )),
        (None, None, Some(false), _) => Err(Error::failed_to_parse("cluster must be true when specified")),
        (None, None, _, Some(false)) => {
            Err(Error::failed_to_parse("anyResource must be true when specified"))
        }
        _ => Err(Error::failed_to_parse(
            "resource must have exactly db and collection set, or have only cluster set  or have only anyResource set",
        )),
    }
}

/// Whether a user may grant these privileges: on a database or one of its collections if the user may grant roles of
/// this database, and on everything else if the user may grant those of `admin`.
pub(super) fn may_grant_privileges(authority: &Authority, privileges: &[Privilege]) -> bool {
    privileges
        .iter()
        .all(|privilege| authority.allows(Securable::Database(affected(&privilege.resource)), GRANT))
}

/// The database whose administrators decide about a resource.
fn affected(resource: &Resource) -> &str {
    match resource {
        Resource::Collection { database, .. } if !database.is_empty() => database,
        Resource::Collection { .. } | Resource::Cluster | Resource::Any => "admin",
    }
}

/// Fails with `InvalidRoleModification` (49) if a role of another database than `admin` would have privileges outside of
/// its own.
pub(super) fn check_within(name: &AccessName, privileges: &[Privilege]) -> Result<()> {
    let is_own = |resource: &Resource| match resource {
        Resource::Collection { database, .. } => *database == name.database,
        Resource::Cluster | Resource::Any => false,
    };
    if name.database == "admin" || privileges.iter().all(|privilege| is_own(&privilege.resource)) {
        return Ok(());
    }
    let message = format!(
        "Roles on the '{}' database cannot be granted privileges that target other databases or the cluster",
        name.database
    );
    Err(Error::new(Code::INVALID_ROLE_MODIFICATION, message))
}
