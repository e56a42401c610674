//! `getShardVersion`: the version of a collection's shard map.

use access::action;
use base::Result;
use bson::Bson;
use protocol::reply::Reply;

use super::balancer_collection_status::sharded;
use super::full_namespace::full_namespace;
use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, ignored};

const FIELDS: &[Field] = &[ignored("fullMetadata", Accepts::BoolOrNumber, "config.chunks shows the shards")];

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    fields: FIELDS,
    admin_only: true,
    needs: Needs::FullNamespace(action("getShardVersion")),
    audit: Audit::Never,
    ..Spec::asynchronous("getShardVersion", "The version of a collection's shard map.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let collection = sharded(call, &full_namespace(call)?).await?;
    let mut reply = Reply::new();
    reply.value("version", collection.get("timestamp").unwrap_or(&Bson::Null));
    Ok(reply.ok())
}
