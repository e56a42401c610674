//! Authorization: whether the users of a connection may run a command.
//!
//! Each command declares in its `Spec` what it [`Needs`]. `dispatch` checks it before the command runs, against the
//! [`Authority`] of the connection: the privileges of all roles of its users. Nothing is checked unless the server is
//! told that clients must sign in ([`crate::Settings::authorization`]).
//!
//! Always holds: a command without a declaration is refused to everyone, and a refusal shows no values of documents.

mod action;
mod authority;
mod builtin;
pub(crate) mod pipeline;
mod privileges;
pub(crate) mod roles;
mod rules;

use std::fmt::Write;
use std::sync::Arc;

use base::{Code, Error, Result};
use bson::doc;
use document::Value;

pub(crate) use self::action::{Action, ActionSet, action, actions};
pub(crate) use self::authority::{Authority, AuthorityCache, user_digest};
pub(crate) use self::builtin::{is_builtin, names as builtin_roles};
pub(crate) use self::privileges::{Privileges, Target};
pub(crate) use self::rules::*;
use crate::call::Call;
use crate::command::Spec;
use crate::state::{Client, WireState};

/// What a command needs to be allowed.
#[derive(Clone, Copy)]
pub(crate) enum Needs {
    /// Not declared: the command is refused to everyone. A test fails if the table has such a command.
    Undeclared,
    /// Nothing. Clients run it before they sign in.
    Nothing,
    /// Only that a user is signed in.
    SignIn,
    /// An action on the cluster.
    Cluster(Action),
    /// An action on the command's database.
    Database(Action),
    /// An action on the collection that the first field names.
    Collection(Action),
    /// An action on the collection whose full name is in the first field.
    FullNamespace(Action),
    /// What this function decides by the arguments. It fails like the command if they are not valid.
    Rule(fn(&Call<'_>, &Authority) -> Result<bool>),
}

/// The authority with which a client runs a command, or `None` if nothing is checked. Fails with `Unauthorized` (13)
/// if the client has to sign in first.
pub(crate) fn admit(state: &WireState, client: &Client, spec: &Spec) -> Result<Option<Arc<Authority>>> {
    if !state.settings.authorization {
        return Ok(None);
    }
    let authority = client.authority.current(state, client);
    if authority.is_known() || matches!(spec.needs, Needs::Nothing) {
        return Ok(Some(authority));
    }
    Err(Error::new(Code::UNAUTHORIZED, format!("Command {} requires authentication", spec.name)))
}

/// The authority of a client, whether or not it is checked.
pub(crate) fn authority(state: &WireState, client: &Client) -> Arc<Authority> {
    client.authority.current(state, client)
}

/// Fails with `Unauthorized` (13) if the client's users may not run a command.
pub(crate) fn check(call: &Call<'_>) -> Result<()> {
    let Some(authority) = &call.authority else { return Ok(()) };
    if is_allowed(call, authority)? {
        return Ok(());
    }
    let detail = doc! { "command": call.spec.name, "db": call.database, "args": shape(call) };
    crate::audit::record(call.state, call.client, "authCheck", detail);
    let message = format!("not authorized on {} to execute command {}", call.database, shape(call));
    Err(Error::new(Code::UNAUTHORIZED, message))
}

fn is_allowed(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    let allows = |target, action| Ok(authority.allows(target, ActionSet::of(action)));
    match call.spec.needs {
        Needs::Undeclared => Ok(false),
        Needs::Nothing | Needs::SignIn => Ok(true),
        Needs::Cluster(action) => allows(Target::Cluster, action),
        Needs::Database(action) => allows(Target::Database(call.database), action),
        Needs::Collection(action) => allows(call_target(call), action),
        Needs::FullNamespace(action) => {
            let name = call.target.decode().and_then(|name| name.as_str());
            let target = match name.and_then(|name| name.split_once('.')) {
                Some((database, collection)) => Target::Collection(database, collection),
                None => Target::Cluster,
            };
            allows(target, action)
        }
        Needs::Rule(rule) => rule(call, authority),
    }
}

/// The collection that the first field of a command names. A command that names none will fail, or is about the whole
/// database.
pub(crate) fn call_target<'c>(call: &Call<'c>) -> Target<'c> {
    match call.target.decode() {
        Some(Value::String(collection)) => Target::Collection(call.database, collection),
        _ => Target::Database(call.database),
    }
}

/// A command without the values of its fields, which may be secrets: `{ find: "orders", filter: "###" }`.
fn shape(call: &Call<'_>) -> String {
    let mut text = String::from("{ ");
    for (position, (name, value)) in call.body().iter().enumerate() {
        let separator = if position == 0 { "" } else { ", " };
        let shown = match value {
            Value::String(text) if position == 0 || name == "$db" => format!("{text:?}"),
            value if position == 0 && value.is_number() => value.to_bson().to_string(),
            _ => "\"###\"".to_owned(),
        };
        write!(text, "{separator}{name}: {shown}").expect("writing to a string does not fail");
    }
    text.push_str(" }");
    text
}

#[cfg(test)]
mod tests;
