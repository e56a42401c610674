//! `distinct`: the distinct values of a field.

use access::action;
use base::{Code, Error, Result};
use document::expression::parse_field_path;
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;
use router::command::{DistinctCommand, ReadSpec};

use crate::call::{Audit, Call, Needs, Spec};
use crate::checks::query_settings::{allowed_indexes, check_allowed};
use crate::command::audited;
use crate::request::fields::{
    Accepts, COLLATION, Field, MIRRORED, QUERY_SETTINGS, SAMPLE_ID, field, required,
};

const DISTINCT_KEY_HAS_NUL: Code = Code(31_032);

const FIELDS: &[Field] = &[
    COLLATION,
    field("hint", Accepts::Any),
    required("key", Accepts::String),
    MIRRORED,
    field("query", Accepts::Object),
    QUERY_SETTINGS,
    SAMPLE_ID,
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    reads_snapshots: true,
    latency: LatencyKind::Read,
    needs: Needs::Collection(action("find")),
    transactional: true,
    audit: Audit::Data(audited::read),
    ..Spec::asynchronous("distinct", "The distinct values of a field.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    check_allowed(call)?;
    let outcome = call.state.backend.distinct(&call.context, parse(call)?).await?;
    let mut reply = Reply::new();
    reply.values("values", &outcome.values);
    if let Some(time) = outcome.read_time {
        reply.timestamp("atClusterTime", time);
    }
    Ok(reply.ok())
}

/// Converts the call to the router's command.
pub(crate) fn parse(call: &Call<'_>) -> Result<DistinctCommand> {
    let key = call.fields.str("key").unwrap_or_default();
    if key.contains('\0') {
        return Err(Error::new(DISTINCT_KEY_HAS_NUL, "Key field cannot contain an embedded null byte"));
    }
    parse_field_path(key)?;
    let namespace = call.namespace()?;
    let read = ReadSpec {
        filter: call.document("query"),
        hint: call.hint()?,
        variables: call.system_variables()?,
        collation: call.collation()?,
        allowed_indexes: allowed_indexes(call, &namespace)?,
        ..ReadSpec::default()
    };
    Ok(DistinctCommand { namespace, key: key.to_owned(), read })
}
