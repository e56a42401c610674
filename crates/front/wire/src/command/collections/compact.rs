//! `compact`: frees the space of a collection's deleted and replaced data on all nodes.

use access::action;
use base::{Error, Result};
use protocol::reply::Reply;
use router::peer::CompactCommand;

use super::collection_options::saturating;
use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, field, ignored};

const FIELDS: &[Field] = &[
    field("dryRun", Accepts::Bool),
    ignored("force", Accepts::Bool, "reads and writes go on during a compaction"),
    field("freeSpaceTargetMB", Accepts::Integer),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    needs: Needs::Collection(action("compact")),
    audit: Audit::Always,
    ..Spec::asynchronous(
        "compact",
        "Frees the space of deleted and replaced data at once, on all nodes.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let target = call.fields.value("freeSpaceTargetMB").map(|target| saturating(&target));
    if let Some(target) = target.filter(|target| *target < 1) {
        let message = format!("BSON field 'freeSpaceTargetMB' value must be >= 1, actual value '{target}'");
        return Err(Error::bad_value(message));
    }
    let command = CompactCommand {
        is_dry_run: call.fields.bool("dryRun") == Some(true),
        unused_bytes_min: target.map_or(0, |target| target.unsigned_abs().saturating_mul(1 << 20)),
    };
    let compacted = call.state.backend.compact(&call.context, call.namespace()?, command).await?;
    let mut reply = Reply::new();
    reply.count(if command.is_dry_run { "estimatedBytesFreed" } else { "bytesFreed" }, compacted.bytes);
    if !compacted.skipped.is_empty() {
        reply.strings("skipped", compacted.skipped.iter().map(String::as_str));
    }
    Ok(reply.ok())
}
