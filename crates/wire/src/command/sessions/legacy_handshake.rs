//! `hello` as an OP_QUERY, with which clients begin before they know the server's version.

use base::{Code, Error, Result};
use document::{DocBuf, Value};
use protocol::message::{LegacyQuery, Request};

use super::hello;
use crate::call::share;
use crate::command::find;

/// Converts a legacy query to the database and the request of a handshake, the only command that clients may send that
/// way. Fails with `UnsupportedOpQueryCommand` (352) for anything else.
pub(crate) fn legacy_handshake(query: LegacyQuery) -> Result<(String, Request)> {
    let Some(database) = query.namespace.strip_suffix(".$cmd") else {
        let message = "Unsupported OP_QUERY request. The client driver may require an upgrade.";
        return Err(Error::new(Code::UNSUPPORTED_OP_QUERY_COMMAND, message));
    };
    let body = unwrap_query(&query.query);
    let first = body.as_raw().iter().next().map(|(name, _)| name.to_owned()).unwrap_or_default();
    if find(&first).is_none_or(|spec| spec.name != hello::SPEC.name) {
        let message =
            format!("Unsupported OP_QUERY command: {first}. The client driver may require an upgrade.");
        return Err(Error::new(Code::UNSUPPORTED_OP_QUERY_COMMAND, message));
    }
    let request = Request { body, sequences: Vec::new(), more_to_come: false, exhaust_allowed: false };
    Ok((database.to_owned(), request))
}

/// Returns the command inside `{$query: command, ...}`, or the query itself.
fn unwrap_query(query: &DocBuf) -> DocBuf {
    for name in ["$query", "query"] {
        if let Some(Value::Document(document::DocRef::Raw(inner))) = query.as_raw().get(name) {
            return share(query.bytes(), inner.bytes());
        }
    }
    query.clone()
}
