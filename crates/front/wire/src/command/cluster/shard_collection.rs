//! `shardCollection`: shards a collection by the hash of a shard key. Creates the collection if it does not exist.

use access::action;
use base::{Code, Error, Namespace, Result};
use bson::{Bson, Document};
use catalog::IndexSpec;
use document::DocRef;
use protocol::reply::Reply;
use router::ShardRequest;
use router::command::CreateIndexesCommand;

use super::full_namespace::full_namespace;
use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{
    Accepts, COLLECTION_UUID, Field, SHARD_KEY_COLLATION, Unless, field, ignored, refused, required,
};

const FIELDS: &[Field] = &[
    SHARD_KEY_COLLATION,
    COLLECTION_UUID,
    ignored("enforceUniquenessCheck", Accepts::BoolOrNumber, "uniqueness is always checked"),
    ignored(
        "implicitlyCreateIndex",
        Accepts::BoolOrNumber,
        "a shard key always has an index, which may be an implicit one",
    ),
    required("key", Accepts::Object),
    field("numInitialChunks", Accepts::Integer),
    refused(
        "presplitHashedZones",
        Accepts::BoolOrNumber,
        Unless::False,
        "ranges of keys have no zones; see psdb placement",
    ),
    refused("timeseries", Accepts::Object, Unless::Null, "create the time series first, and then shard it"),
    field("unique", Accepts::BoolOrNumber),
    field("uniqueIds", Accepts::BoolOrNumber),
];

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    aliases: &["shardcollection"],
    fields: FIELDS,
    admin_only: true,
    writes: true,
    needs: Needs::FullNamespace(action("enableSharding")),
    audit: Audit::Always,
    ..Spec::asynchronous("shardCollection", "Shards a collection by the hash of a shard key.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let request = parse(call)?;
    let namespace = request.namespace.clone();
    if call.fields.bool("unique") == Some(true) {
        make_unique(call, &namespace, &request.key).await?;
    }
    call.state.backend.shard_collection(&call.context, request).await?;
    let mut reply = Reply::new();
    reply.str("collectionsharded", &namespace.to_string());
    Ok(reply.ok())
}

/// Reads the fields that this command shares with `reshardCollection`. Fails with `InvalidOptions` (72) if the number
/// of shards is out of range.
pub(crate) fn parse(call: &Call<'_>) -> Result<ShardRequest> {
    let shards = call.fields.integer("numInitialChunks")?.map(|count| {
        u32::try_from(count).map_err(|_| {
            let message = format!("numInitialChunks is out of range: {count}");
            Error::new(Code::INVALID_OPTIONS, message)
        })
    });
    Ok(ShardRequest {
        namespace: full_namespace(call)?,
        key: call.document("key").map(|key| key.to_document()).unwrap_or_default(),
        shards: shards.transpose()?,
        unique_ids: call.fields.bool("uniqueIds"),
    })
}

/// Creates the index that enforces a unique shard key. For `_id`, it always exists.
async fn make_unique(call: &Call<'_>, namespace: &Namespace, key: &Document) -> Result<()> {
    if key.values().any(|order| matches!(order, Bson::String(_))) {
        let message = "a hashed shard key cannot be unique: use 1 instead of \"hashed\" in the key";
        return Err(Error::new(Code::INVALID_OPTIONS, message));
    }
    if key.keys().eq(["_id"]) {
        return Ok(());
    }
    let index = IndexSpec::new(indexing::key_pattern(DocRef::Tree(key))?, true);
    let command = CreateIndexesCommand { namespace: namespace.clone(), indexes: vec![index] };
    call.state.backend.create_indexes(&call.context, command).await.map(drop)
}
