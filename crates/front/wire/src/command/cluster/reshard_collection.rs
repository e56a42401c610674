//! `reshardCollection`: changes the shard key or the number of shards of a sharded collection.

use access::action;
use base::Result;
use protocol::reply::Reply;

use super::shard_collection;
use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{
    Accepts, COLLECTION_UUID, Field, SHARD_KEY_COLLATION, Unless, field, ignored, refused, required,
};

const BY_HASH: &str = "documents are distributed evenly by the hash of their shard key";

const FIELDS: &[Field] = &[
    refused("_presetReshardedChunks", Accepts::Array, Unless::Null, BY_HASH),
    SHARD_KEY_COLLATION,
    COLLECTION_UUID,
    ignored("forceRedistribution", Accepts::BoolOrNumber, "the balancer always distributes shards evenly"),
    required("key", Accepts::Object),
    field("numInitialChunks", Accepts::Integer),
    ignored("numSamplesPerChunk", Accepts::Integer, "shards are ranges of hashes, which require no sampling"),
    ignored(
        "reshardingUUID",
        Accepts::Any,
        "a second reshard of the same collection is refused while one is running",
    ),
    refused("shardDistribution", Accepts::Array, Unless::Empty, BY_HASH),
    refused("unique", Accepts::BoolOrNumber, Unless::False, "create a unique index on the fields of the key"),
    field("uniqueIds", Accepts::BoolOrNumber),
    refused("zones", Accepts::Array, Unless::Empty, "ranges of keys have no zones; see psdb placement"),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    writes: true,
    needs: Needs::FullNamespace(action("reshardCollection")),
    audit: Audit::Always,
    ..Spec::asynchronous(
        "reshardCollection",
        "Changes the shard key or the number of shards of a collection.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let request = shard_collection::parse(call)?;
    call.state.backend.reshard_collection(&call.context, request).await?;
    Ok(Reply::new().ok())
}
