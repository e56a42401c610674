//! `killCursors`: closes cursors.

use std::collections::BTreeSet;

use base::{Code, Error, Result};
use bson::Bson;
use document::{Kind, Value};
use protocol::reply::Reply;
use router::command::CursorId;

use crate::call::{Audit, Call, Needs, Spec};
use crate::command::rules::may_kill_any_cursor;
use crate::request::fields::{Accepts, Field, required};

const FIELDS: &[Field] = &[required("cursors", Accepts::Array)];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    api_v1: true,
    needs: Needs::SignIn,
    transactional: true,
    audit: Audit::Never,
    ..Spec::asynchronous("killCursors", "Closes cursors.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    // Only validated: the ids of cursors are unique.
    match call.target.decode() {
        Some(Value::String("")) => {
            let message = format!("Invalid namespace specified: {}", call.database);
            return Err(Error::new(Code::INVALID_NAMESPACE, message));
        }
        Some(Value::String(_)) => {}
        other => {
            let kind = other.map_or(Kind(0), |value| value.kind()).name();
            return Err(Error::type_mismatch(format!("collection name has invalid type {kind}")));
        }
    }
    let mut missing = cursors(call)?;
    let may_close =
        |name: &str| call.authority.as_ref().is_none_or(|authority| may_kill_any_cursor(authority, name));
    let killed = call.state.backend.kill_cursors(&call.context, &missing, &may_close).await?;
    // A cursor that is listed twice is not found the second time.
    let mut found: BTreeSet<i64> = killed.iter().map(|cursor| cursor.0).collect();
    missing.retain(|asked| !found.remove(&asked.0));
    let list =
        |cursors: &[CursorId]| -> Vec<Bson> { cursors.iter().map(|cursor| Bson::Int64(cursor.0)).collect() };
    let mut reply = Reply::new();
    reply.values("cursorsKilled", &list(&killed));
    reply.values("cursorsNotFound", &list(&missing));
    reply.values("cursorsAlive", &[]);
    reply.values("cursorsUnknown", &[]);
    Ok(reply.ok())
}

/// The cursors to close. Like MongoDB, ignores nulls.
fn cursors(call: &Call<'_>) -> Result<Vec<CursorId>> {
    let read = |(position, id): (usize, &Bson)| match id {
        Bson::Int64(id) => Some(Ok(CursorId(*id))),
        Bson::Null | Bson::Undefined => None,
        other => {
            let kind = Value::from(other).kind().name();
            Some(Err(Error::type_mismatch(format!(
                "BSON field 'killCursors.cursors.{position}' is the wrong type '{kind}', expected type 'long'"
            ))))
        }
    };
    call.values("cursors").iter().enumerate().filter_map(read).collect()
}
