//! `getMore`: the next batch of a cursor.

use base::{Error, Result};
use document::{Kind, Value};
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;
use router::command::{CursorId, GetMoreCommand};

use crate::call::{Audit, Call, Needs, OpCounter, Spec};
use crate::command::{audited, rules};
use crate::request::fields::{
    Accepts, Field, QUERY_STATISTICS, Unless, field, ignored, missing_field, refused, required,
};

const FIELDS: &[Field] = &[
    field("batchSize", Accepts::Integer),
    required("collection", Accepts::String),
    QUERY_STATISTICS,
    refused("lastKnownCommittedOpTime", Accepts::Any, Unless::Null, "there is no oplog"),
    ignored("term", Accepts::Long, "only for communication between MongoDB servers"),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    api_v1: true,
    op_counter: OpCounter::GetMore,
    latency: LatencyKind::Read,
    needs: Needs::Rule(rules::get_more),
    transactional: true,
    audit: Audit::Data(audited::get_more),
    ..Spec::asynchronous("getMore", "The next batch of a cursor.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let outcome = call.state.backend.get_more(&call.context, parse(call)?).await?;
    let mut reply = Reply::new();
    let id = outcome.cursor.map_or(0, |cursor| cursor.0);
    reply.cursor(
        id,
        &outcome.namespace,
        "nextBatch",
        &outcome.batch,
        outcome.read_time,
        outcome.resume_token.as_ref(),
    );
    reply.streams = outcome.cursor.is_some();
    reply.memory = outcome.memory;
    Ok(reply.ok())
}

fn parse(call: &Call<'_>) -> Result<GetMoreCommand> {
    let cursor = match call.target.decode() {
        Some(Value::Int64(id)) => CursorId(id),
        Some(Value::Null | Value::Undefined) => return Err(missing_field("getMore", "getMore")),
        other => {
            let kind = other.map_or(Kind(0), |value| value.kind()).name();
            return Err(Error::type_mismatch(format!(
                "BSON field 'getMore.getMore' is the wrong type '{kind}', expected type 'long'"
            )));
        }
    };
    let collection = call.fields.str("collection").unwrap_or_default();
    if collection.is_empty() {
        let message = format!("Invalid namespace specified '{}.'", call.database);
        return Err(Error::new(base::Code::INVALID_NAMESPACE, message));
    }
    Ok(GetMoreCommand {
        cursor,
        // Not a `Namespace`: cursors of commands on a database belong to a pseudo-collection such as `$cmd.aggregate`.
        namespace: format!("{}.{collection}", call.database),
        // Zero means the default size.
        batch_size: call.fields.non_negative("batchSize")?.filter(|size| *size > 0),
    })
}
