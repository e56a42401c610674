//! `psdbRestoreAccess`: adds users and roles as `psdbDefinitions` has given them to a backup, with their credentials.
//!
//! Whoever may restore can make any user, so the roles of a record need not exist yet.

use access::is_builtin;
use base::{Error, Result};
use bson::{Bson, doc};
use catalog::{AccessChange, AccessName, RoleRecord, UserRecord};
use parking_lot::Mutex;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::checks::audit;
use crate::request::fields::{Accepts, Field, field};

const FIELDS: &[Field] =
    &[field("replace", Accepts::Bool), field("roles", Accepts::Array), field("users", Accepts::Array)];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    writes: true,
    needs: Needs::Rule(|_, authority| Ok(authority.may_restore())),
    audit: Audit::Always,
    ..Spec::asynchronous(
        "psdbRestoreAccess",
        "Adds the users and roles of a backup. Specific to PSDB.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let users: Vec<UserRecord> = records(call, "users", document::record::from_slice)?;
    let roles: Vec<RoleRecord> = records(call, "roles", document::record::from_slice)?;
    let names = || users.iter().map(|user| &user.name).chain(roles.iter().map(|role| &role.name));
    names().try_for_each(check_name)?;
    if let Some(role) = roles.iter().find(|role| is_builtin(&role.name)) {
        return Err(Error::bad_value(format!("{} is a built-in role and cannot be modified", role.name)));
    }
    let (replaces, kept) = (call.fields.bool("replace") == Some(true), Mutex::new(Vec::new()));
    let change = |access: &catalog::Access| {
        let mut kept = kept.lock();
        kept.clear();
        let mut is_taken = |name: &AccessName, differs: bool| {
            kept.extend((differs && !replaces).then(|| Bson::String(name.to_string())));
            !differs || replaces
        };
        let (mut users, mut roles) = (users.clone(), roles.clone());
        users.retain(|user| {
            is_taken(&user.name, access.users.get(&user.name).is_some_and(|known| **known != *user))
        });
        roles.retain(|role| {
            is_taken(&role.name, access.roles.get(&role.name).is_some_and(|known| **known != *role))
        });
        Ok(AccessChange { users, roles, ..AccessChange::default() })
    };
    call.state.backend.change_access(&change).await?;
    let detail = doc! { "names": Vec::from_iter(names().map(ToString::to_string)), "replace": replaces };
    audit::describe(call, SPEC.name, detail);
    let mut reply = Reply::new();
    reply.values("kept", &kept.into_inner());
    Ok(reply.ok())
}

fn records<T>(call: &Call<'_>, name: &str, decode: fn(&[u8]) -> Result<T, String>) -> Result<Vec<T>> {
    let record = |value: &Bson| match value {
        Bson::Binary(record) => {
            document::validate::validate(&record.bytes).ok().and_then(|()| decode(&record.bytes).ok())
        }
        _ => None,
    };
    let records: Option<Vec<T>> = call.values(name).iter().map(record).collect();
    records.ok_or_else(|| Error::bad_value(format!("'{name}' must have records of psdbDefinitions")))
}

fn check_name(name: &AccessName) -> Result<()> {
    let is_valid = [&name.database, &name.name].iter().all(|part| !part.is_empty() && !part.contains('\0'));
    is_valid.then_some(()).ok_or_else(|| Error::bad_value("a user or a role has no valid name"))
}
