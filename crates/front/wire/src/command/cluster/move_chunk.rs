//! `moveChunk`: moves the primary of a shard to the node `to`.

use access::action;
use base::Result;
use protocol::reply::Reply;

use super::full_namespace::{full_namespace, selector};
use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, field, ignored, required};

const ALWAYS: &str = "a move always ends with the removal of the old replica";

const FIELDS: &[Field] = &[
    ignored("_secondaryThrottle", Accepts::Any, ALWAYS),
    ignored("_waitForDelete", Accepts::BoolOrNumber, ALWAYS),
    field("bounds", Accepts::Array),
    field("find", Accepts::Object),
    ignored("forceJumbo", Accepts::BoolOrNumber, "shards of any size can be moved"),
    ignored("maxChunkSizeBytes", Accepts::Integer, "shards of any size can be moved"),
    ignored("secondaryThrottle", Accepts::Any, ALWAYS),
    required("to", Accepts::String),
    ignored("waitForDelete", Accepts::BoolOrNumber, ALWAYS),
];

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    aliases: &["movechunk"],
    fields: FIELDS,
    admin_only: true,
    writes: true,
    needs: Needs::FullNamespace(action("moveChunk")),
    audit: Audit::Always,
    ..Spec::asynchronous("moveChunk", "Moves the primary of a shard to another node.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let started = call.state.clock.monotonic();
    let (namespace, shard) = (full_namespace(call)?, selector(call, &["find"])?);
    let to = call.fields.str("to").unwrap_or_default();
    call.state.backend.move_shard(&call.context, &namespace, &shard, to).await?;
    let mut reply = Reply::new();
    let took = call.state.clock.monotonic().since(started);
    reply.count("millis", u64::try_from(took.as_millis()).unwrap_or(u64::MAX));
    Ok(reply.ok())
}
