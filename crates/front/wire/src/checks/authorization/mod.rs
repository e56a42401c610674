//! Authorization: whether the users of a connection may run a command.
//!
//! Each command declares in its `Spec` what it [`Needs`] (see also `command::rules`). `dispatch` checks it before the command runs, against the
//! [`Authority`] of the connection: the privileges of all roles of its users. Nothing is checked unless the server is
//! told that clients must sign in ([`crate::Settings::authorization`]).
//!
//! Always holds: a command without a declaration is refused to everyone, and a refusal shows no values of documents.

pub(crate) mod pipeline;

use std::fmt::Write;

use access::{ActionSet, Authority, Securable};
use base::{Code, Error, Result};
use bson::doc;
use document::{DocRef, Value};

use crate::call::{Call, Needs, Spec};
use crate::node::clients::Client;
use crate::node::state::WireState;

/// Most fields in the shape of a refused command, which a stranger may have sent.
const SHAPE_FIELDS_MAX: usize = 64;

/// Fails with `Unauthorized` (13) if the client's users may not run a command.
pub(crate) fn check(call: &Call<'_>) -> Result<()> {
    let Some(authority) = &call.authority else { return Ok(()) };
    if is_allowed(call, authority)? {
        return Ok(());
    }
    let message = format!("not authorized on {} to execute command {}", call.database, shape(call.body()));
    Err(Error::new(Code::UNAUTHORIZED, message + &missing(call.spec.needs).unwrap_or_default()))
}

/// The end of a refusal, if one action would have allowed the command.
fn missing(needs: Needs) -> Option<String> {
    let (action, resource) = match needs {
        Needs::Cluster(action) => (action, "cluster"),
        Needs::Database(action) => (action, "database"),
        Needs::Collection(action) | Needs::FullNamespace(action) => (action, "collection"),
        Needs::Undeclared | Needs::Nothing | Needs::SignIn | Needs::Rule(_) => return None,
    };
    Some(format!(": it needs the action {} on the {resource}", ActionSet::of(action).names().join(", ")))
}

/// Records in the audit log that a command has failed with `Unauthorized` (13).
#[cold]
pub(crate) fn record_refusal(
    state: &WireState,
    client: &Client,
    spec: &Spec,
    database: &str,
    body: DocRef<'_>,
) {
    if state.audit_log().is_some() {
        let detail = doc! { "command": spec.name, "db": database, "args": shape(body) };
        crate::checks::audit::record(state, client, "authCheck", detail);
    }
}

/// Whether `authority` has what the command needs.
pub(crate) fn is_allowed(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    let allows = |target, action| Ok(authority.allows(target, ActionSet::of(action)));
    match call.spec.needs {
        Needs::Undeclared => Ok(false),
        Needs::Nothing | Needs::SignIn => Ok(true),
        Needs::Cluster(action) => allows(Securable::Cluster, action),
        Needs::Database(action) => allows(Securable::Database(call.database), action),
        Needs::Collection(action) => allows(call_target(call), action),
        Needs::FullNamespace(action) => {
            let name = call.target.decode().and_then(|name| name.as_str());
            let target = match name.and_then(|name| name.split_once('.')) {
                Some((database, collection)) => Securable::Collection(database, collection),
                None => Securable::Cluster,
            };
            allows(target, action)
        }
        Needs::Rule(rule) => rule(call, authority),
    }
}

/// The collection that the first field of a command names. A command that names none will fail, or is about the whole
/// database.
pub(crate) fn call_target<'c>(call: &Call<'c>) -> Securable<'c> {
    match call.target.decode() {
        Some(Value::String(collection)) => Securable::Collection(call.database, collection),
        _ => Securable::Database(call.database),
    }
}

/// A command without the values of its fields, which may be secrets: `{ find: "orders", filter: "###" }`.
fn shape(body: DocRef<'_>) -> String {
    let mut text = String::from("{ ");
    for (position, (name, value)) in body.iter().take(SHAPE_FIELDS_MAX).enumerate() {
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
