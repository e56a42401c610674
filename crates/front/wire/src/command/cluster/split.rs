//! `split`: splits a shard in two halves. It is selected by its bounds or by a document that it owns.

use access::action;
use base::Result;
use protocol::reply::Reply;

use super::full_namespace::{full_namespace, selector};
use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, field};

/// The number of new shards.
const PARTS: u32 = 2;

const FIELDS: &[Field] =
    &[field("bounds", Accepts::Array), field("find", Accepts::Object), field("middle", Accepts::Object)];

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    fields: FIELDS,
    admin_only: true,
    writes: true,
    needs: Needs::FullNamespace(action("splitChunk")),
    audit: Audit::Always,
    ..Spec::asynchronous("split", "Splits a shard in two halves.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let (namespace, shard) = (full_namespace(call)?, selector(call, &["find", "middle"])?);
    call.state.backend.split_shard(&call.context, &namespace, &shard, PARTS).await?;
    Ok(Reply::new().ok())
}
