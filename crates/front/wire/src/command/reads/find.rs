//! `find`: finds documents by a filter and returns a cursor.

use access::action;
use base::{Error, Result};
use document::Value;
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;
use router::command::{CursorReply, FindCommand, IndexRange, ReadSpec, Tailable};

use crate::call::{Audit, Call, Needs, OpCounter, Spec};
use crate::checks::query_settings::{allowed_indexes, check_allowed};
use crate::command::audited;
use crate::request::fields::{
    Accepts, COLLATION, COLLECTION_UUID, ENCRYPTION, Field, MIRRORED, QUERY_SETTINGS, QUERY_STATISTICS,
    REQUEST_RESUME_TOKEN, RESUME_AFTER, RUNTIME_CONSTANTS, SAMPLE_ID, START_AT, Unless, field, ignored,
    refused,
};

const FIELDS: &[Field] = &[
    REQUEST_RESUME_TOKEN,
    RESUME_AFTER,
    START_AT,
    field("allowDiskUse", Accepts::BoolOrNumber),
    ignored("allowPartialResults", Accepts::BoolOrNumber, "an unreachable shard is an error"),
    ignored(
        "allowSpeculativeMajorityRead",
        Accepts::BoolOrNumber,
        "all reads return majority-committed data",
    ),
    field("awaitData", Accepts::BoolOrNumber),
    field("batchSize", Accepts::Integer),
    COLLATION,
    COLLECTION_UUID,
    ENCRYPTION,
    field("filter", Accepts::Object),
    field("hint", Accepts::Any),
    QUERY_STATISTICS,
    field("let", Accepts::Object),
    field("limit", Accepts::Integer),
    field("max", Accepts::Object),
    field("min", Accepts::Object),
    MIRRORED,
    field("noCursorTimeout", Accepts::BoolOrNumber),
    ignored("oplogReplay", Accepts::BoolOrNumber, "deprecated, and ignored by MongoDB too"),
    field("projection", Accepts::Object),
    QUERY_SETTINGS,
    ignored("readOnce", Accepts::BoolOrNumber, "a hint for MongoDB's storage engine"),
    field("returnKey", Accepts::BoolOrNumber),
    RUNTIME_CONSTANTS,
    SAMPLE_ID,
    field("showRecordId", Accepts::BoolOrNumber),
    field("singleBatch", Accepts::BoolOrNumber),
    field("skip", Accepts::Integer),
    field("sort", Accepts::Object),
    field("tailable", Accepts::BoolOrNumber),
    refused("term", Accepts::Any, Unless::Null, "there is no oplog"),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    api_v1: true,
    op_counter: OpCounter::Query,
    reads_snapshots: true,
    latency: LatencyKind::Read,
    needs: Needs::Collection(action("find")),
    transactional: true,
    audit: Audit::Data(audited::read),
    ..Spec::asynchronous("find", "Finds documents by a filter.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    check_allowed(call)?;
    let (state, command) = (call.state, parse(call)?);
    if !call.fields.value("noCursorTimeout").is_some_and(|keeps| protocol::value::is_truthy(&keeps)) {
        return Ok(first_batch(state.backend.find(&call.context, command).await?));
    }
    if let Some(session) = call.context.session {
        state.cursor_sessions.add(session, state.clock.monotonic())?;
    }
    let context = Box::new(router::OperationContext { keeps_cursor: true, ..call.context.clone() });
    Ok(first_batch(state.backend.find(&context, command).await?))
}

/// The fields that may be null. MongoDB refuses null for the others, in contrast to other commands.
const NULLABLE: [&str; 5] = ["batchSize", "let", "limit", "skip", "term"];

/// Converts the call to the router's command.
pub(crate) fn parse(call: &Call<'_>) -> Result<FindCommand> {
    match call.fields.first_null(&NULLABLE) {
        None => {}
        Some("hint") => return Err(Error::failed_to_parse("Hint must be a string or an object")),
        Some(name) => return Err(Error::type_mismatch(format!("BSON field 'find.{name}' cannot be null"))),
    }
    let bound = |name: &str| call.document(name).filter(|bound| !bound.as_doc().is_empty());
    let tailable = tailable(call)?;
    let namespace = call.namespace()?;
    let allowed_indexes = allowed_indexes(call, &namespace)?;
    Ok(FindCommand {
        namespace,
        read: Box::new(ReadSpec {
            demand: None,
            placed: None,
            explained: None,
            ties: None,
            filter: call.document("filter"),
            sort: call.document("sort"),
            projection: call.document("projection"),
            skip: call.fields.non_negative("skip")?.unwrap_or(0),
            limit: call.fields.non_negative("limit")?.filter(|limit| *limit > 0),
            hint: call.hint()?,
            variables: call.variables()?,
            collation: call.collation()?,
            index_range: IndexRange { min: bound("min"), max: bound("max") },
            return_key: call.fields.bool("returnKey").unwrap_or(false),
            show_record_id: call.fields.bool("showRecordId").unwrap_or(false),
            memory_only: call.is_memory_only(),
            allowed_indexes,
        }),
        batch_size: call.fields.non_negative("batchSize")?,
        single_batch: call.fields.bool("singleBatch").unwrap_or(false),
        tailable,
    })
}

/// `tailable` and `awaitData`. Fails with `BadValue` (2) for options that a tailable cursor cannot have.
fn tailable(call: &Call<'_>) -> Result<Option<Tailable>> {
    let flag = |name| call.fields.bool(name).unwrap_or(false);
    if !flag("tailable") {
        return match flag("awaitData") {
            true => Err(Error::failed_to_parse("Cannot set 'awaitData' without also setting 'tailable'")),
            false => Ok(None),
        };
    }
    if flag("singleBatch") {
        return Err(Error::bad_value("cannot use tailable option with the 'singleBatch' option"));
    }
    if let Some(sort) = call.document("sort").filter(|sort| !sort.as_doc().is_empty()) {
        let is_natural = matches!(
            sort.as_doc().get("$natural"),
            Some(Value::Int32(1) | Value::Int64(1) | Value::Double(1.0))
        );
        if !is_natural || sort.as_doc().iter().count() > 1 {
            let message = "cannot use tailable option with a sort other than {$natural: 1}";
            return Err(Error::bad_value(message));
        }
    }
    Ok(Some(Tailable { waits: flag("awaitData") }))
}

/// The reply with the first batch of a cursor.
pub(crate) fn first_batch(outcome: CursorReply) -> Reply {
    let mut reply = Reply::new();
    reply.cursor(
        outcome.cursor.map_or(0, |cursor| cursor.0),
        &outcome.namespace,
        "firstBatch",
        &outcome.batch,
        outcome.read_time,
        outcome.resume_token.as_ref(),
    );
    reply.memory = outcome.memory;
    reply.ok()
}
