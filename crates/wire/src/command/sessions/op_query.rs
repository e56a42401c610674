//! The commands that may arrive as an OP_QUERY. Clients begin that way before they know the server's version, and older drivers go on
//! until they have signed in.
//!
//! Always holds: such a command becomes an ordinary request, so `dispatch` checks, throttles and audits it like an OP_MSG.

use base::{Code, Error, Result};
use document::{DocBuf, DocRef, Value};
use protocol::message::{LegacyQuery, Request};

use super::hello;
use crate::call::share;
use crate::command::find;

/// Those of MongoDB 8.0, without `_isSelf`, which only its servers send.
const COMMANDS: [&str; 5] = ["authenticate", "buildInfo", "hello", "saslContinue", "saslStart"];

/// Converts a legacy query to a database and a request. Fails with `UnsupportedOpQueryCommand` (352) unless it is one of [`COMMANDS`].
pub(crate) fn request_of_query(query: &LegacyQuery) -> Result<(String, Request)> {
    let unsupported = |what: &str| {
        let message = format!("Unsupported OP_QUERY {what}. The client driver may require an upgrade.");
        Error::new(Code::UNSUPPORTED_OP_QUERY_COMMAND, message)
    };
    let database = query.command_database().ok_or_else(|| unsupported("request"))?;
    let body = unwrap_query(&query.query);
    let name = first_name(&body);
    let spec = find(name).filter(|spec| COMMANDS.contains(&spec.name));
    let spec = spec.ok_or_else(|| unsupported(&format!("command: {name}")))?;
    // The database decides who signs in, so a request must not name two.
    if spec.name != hello::SPEC.name && body.as_raw().get("$db").is_some() {
        return Err(Error::new(Code(40_621), "$db is not allowed in OP_QUERY requests"));
    }
    let request = Request { body, sequences: Vec::new(), more_to_come: false, exhaust_allowed: false };
    Ok((database.to_owned(), request))
}

fn first_name(command: &DocBuf) -> &str {
    command.as_raw().iter().next().map_or("", |(name, _)| name)
}

/// Returns the command inside `{$query: command, ...}`, or the query itself.
fn unwrap_query(query: &DocBuf) -> DocBuf {
    match ["$query", "query"].into_iter().find_map(|name| query.as_raw().get(name)) {
        Some(Value::Document(DocRef::Raw(inner))) if find(first_name(query)).is_none() => {
            share(query.bytes(), inner.bytes())
        }
        _ => query.clone(),
    }
}
