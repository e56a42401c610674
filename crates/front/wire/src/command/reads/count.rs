//! `count`: counts the matching documents.

use access::action;
use base::{Error, Result};
use document::Value;
use document::number::Number;
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;
use router::command::{CountCommand, ReadSpec};

use crate::call::{Audit, Call, Needs, Spec};
use crate::command::audited;
use crate::request::fields::{Accepts, COLLATION, ENCRYPTION, Field, MIRRORED, SAMPLE_ID, field, ignored};

const FIELDS: &[Field] = &[
    COLLATION,
    ENCRYPTION,
    ignored("fields", Accepts::Any, "a count returns no fields"),
    field("hint", Accepts::Any),
    field("limit", Accepts::Any),
    MIRRORED,
    field("query", Accepts::Object),
    SAMPLE_ID,
    field("skip", Accepts::Integer),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    api_v1: true,
    latency: LatencyKind::Read,
    needs: Needs::Collection(action("find")),
    audit: Audit::Data(audited::read),
    ..Spec::asynchronous("count", "Counts the matching documents.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let matches = call.state.backend.count(&call.context, parse(call)?).await?;
    let mut reply = Reply::new();
    reply.count("n", matches);
    Ok(reply.ok())
}

/// Converts the call to the router's command. A negative limit has the same effect as a positive one.
pub(crate) fn parse(call: &Call<'_>) -> Result<CountCommand> {
    let read = ReadSpec {
        filter: call.document("query"),
        skip: call.fields.non_negative("skip")?.unwrap_or(0),
        limit: call
            .fields
            .value("limit")
            .map(|limit| limit_of(&limit))
            .transpose()?
            .filter(|limit| *limit > 0),
        hint: call.hint()?,
        variables: call.system_variables()?,
        collation: call.collation()?,
        ..ReadSpec::default()
    };
    Ok(CountCommand { namespace: call.namespace()?, read })
}

/// The number of documents after which a count ends. Unlike other numbers, it must be an integer. A negative one counts like a
/// positive one.
fn limit_of(value: &Value<'_>) -> Result<u64> {
    let number = Number::of(value).ok_or_else(|| Error::bad_value("limit value is not a valid number"))?;
    match number.integer() {
        Some(i64::MIN) => Err(Error::bad_value("limit value for count cannot be min long")),
        Some(limit) => Ok(limit.unsigned_abs()),
        None => Err(Error::failed_to_parse("limit value for count is not an integer")),
    }
}
