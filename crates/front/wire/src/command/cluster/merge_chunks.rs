//! `mergeChunks`: merges adjacent shards.

use access::action;
use base::Result;
use protocol::reply::Reply;
use router::ShardSelector;

use super::full_namespace::{bounds, full_namespace};
use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, required};

const FIELDS: &[Field] = &[required("bounds", Accepts::Array)];

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    fields: FIELDS,
    admin_only: true,
    writes: true,
    needs: Needs::FullNamespace(action("splitChunk")),
    audit: Audit::Always,
    ..Spec::asynchronous("mergeChunks", "Merges adjacent shards.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let namespace = full_namespace(call)?;
    let (first, last) = bounds(call)?;
    let (first, last) = (ShardSelector::Begin(first), ShardSelector::End(last));
    call.state.backend.merge_shards(&call.context, &namespace, &first, &last).await?;
    Ok(Reply::new().ok())
}
