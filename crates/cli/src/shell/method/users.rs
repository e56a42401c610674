//! What the methods of a database for users and roles have in common. Most are called like their command.

use bson::{Bson, Document, doc};

use super::{Arguments, Built, converted, first, run};
use crate::request::{Answer, Request};

/// Runs a command, with the write concern that is the last argument of these methods.
pub(super) fn write(call: &mut Arguments, command: Document) -> Built {
    let concern = call.optional_document("write concern")?;
    run(
        command,
        if concern.is_empty() {
            concern
        } else {
            doc! { "writeConcern": concern }
        },
    )
}

/// `createUser({user: NAME, ..})` and `createRole({role: NAME, ..})`.
pub(super) fn create(call: &mut Arguments, name_field: &str) -> Built {
    let mut fields = call.document(name_field)?;
    let name =
        fields.remove(name_field).ok_or_else(|| call.error(&format!("needs the field {name_field}")))?;
    with_fields(call, name, fields)
}

/// `updateUser(NAME, {..})` and `updateRole(NAME, {..})`.
pub(super) fn update(call: &mut Arguments) -> Built {
    let (name, fields) = (call.string("name")?, call.document("changes")?);
    with_fields(call, name.into(), fields)
}

fn with_fields(call: &mut Arguments, name: Bson, mut fields: Document) -> Built {
    if fields.remove("passwordDigestor").is_some_and(|digestor| digestor.as_str() != Some("server")) {
        return Err(call.error("lets the server digest passwords; leave out passwordDigestor"));
    }
    let mut command = doc! { &call.method: name };
    command.extend(fields);
    write(call, command)
}

pub(super) fn drop(call: &mut Arguments) -> Built {
    let command = doc! { call.method.clone(): call.string("name")? };
    write(call, command)
}

/// Grants or revokes roles or privileges.
pub(super) fn change(call: &mut Arguments) -> Built {
    let field = if call.method.contains("Privileges") { "privileges" } else { "roles" };
    let command = doc! { call.method.clone(): call.string("name")?, field: call.array(field)? };
    write(call, command)
}

/// One user or role, or null.
pub(super) fn get(call: &mut Arguments, command: &str, field: &'static str) -> Built {
    let mut command = doc! { command: call.string("name")? };
    command.extend(call.any_options()?);
    converted(Request::new(command, Answer::Field(field)), first)
}
