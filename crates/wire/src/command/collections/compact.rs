//! `compact`: has nothing to free, because the store compacts its files by itself.

use access::action;
use base::{Error, Result};
use futures::FutureExt;
use futures::future::BoxFuture;
use protocol::reply::Reply;

use super::collection_options::saturating;
use crate::call::{Call, Needs, Spec};
use crate::fields::{Accepts, Field, field, ignored};

const BY_ITSELF: &str = "the store compacts its files by itself";

const FIELDS: &[Field] = &[
    field("dryRun", Accepts::Bool),
    ignored("force", Accepts::Bool, BY_ITSELF),
    ignored("freeSpaceTargetMB", Accepts::Integer, BY_ITSELF),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    needs: Needs::Collection(action("compact")),
    ..Spec::asynchronous("compact", "Frees nothing: the store compacts its files by itself.", run)
};

fn run<'c>(call: &'c Call<'_>) -> BoxFuture<'c, Result<Reply>> {
    async move {
        if let Some(target) = call.fields.value("freeSpaceTargetMB").map(|target| saturating(&target))
            && target < 1
        {
            let message =
                format!("BSON field 'freeSpaceTargetMB' value must be >= 1, actual value '{target}'");
            return Err(Error::bad_value(message));
        }
        // Fails if the collection does not exist.
        call.state.backend.list_indexes(&call.context, call.namespace()?).await?;
        let is_estimate = call.fields.bool("dryRun") == Some(true);
        let mut reply = Reply::new();
        reply.count(if is_estimate { "estimatedBytesFreed" } else { "bytesFreed" }, 0);
        Ok(reply.ok())
    }
    .boxed()
}
