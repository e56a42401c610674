//! `dbHash`: a hash of the documents of each collection of a database, to compare databases.
//!
//! It reads all documents in the order of `_id`, with a cursor as a client would. So it depends neither on the shards nor on
//! the node.

use access::action;
use base::{Namespace, Result};
use bson::{Binary, Bson, Document, spec::BinarySubtype};
use document::DocBuf;
use md5::{Digest, Md5};
use protocol::reply::Reply;
use router::command::{CollectionInfo, FindCommand, GetMoreCommand, ReadSpec};

use crate::call::{Audit, Call, Needs, Spec};
use crate::command::audited;
use crate::request::fields::{Accepts, Field, field};

const FIELDS: &[Field] = &[field("collections", Accepts::Any)];

pub(crate) const SPEC: Spec = Spec {
    aliases: &["dbhash"],
    fields: FIELDS,
    any_fields: true,
    needs: Needs::Database(action("dbHash")),
    audit: Audit::Data(audited::read),
    ..Spec::asynchronous("dbHash", "A hash of the documents of each collection.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let started = call.state.clock.monotonic();
    let wanted = call.values("collections");
    let mut collections = call.state.backend.list_collections(&call.context, call.database).await?;
    // A view has no documents of its own.
    collections.retain(|info| info.view.is_none());
    collections.retain(|info| wanted.is_empty() || wanted.contains(&Bson::String(info.name.clone())));
    collections.sort_by(|a, b| a.name.cmp(&b.name));
    let (mut hashes, mut uuids, mut all) = (Document::new(), Document::new(), Md5::new());
    for CollectionInfo { name, uuid, .. } in collections {
        let hash = hash_of(call, Namespace::new(call.database, &name)?).await?;
        all.update(&hash);
        let uuid = Binary { subtype: BinarySubtype::Uuid, bytes: uuid.to_vec() };
        hashes.insert(name.clone(), hash);
        uuids.insert(name, uuid);
    }
    let mut reply = Reply::new();
    reply.str("host", &call.state.facts.host_name());
    reply.value("collections", &Bson::Document(hashes));
    reply.values("capped", &[]);
    reply.value("uuids", &Bson::Document(uuids));
    reply.str("md5", &hex::encode(all.finalize()));
    let elapsed = call.state.clock.monotonic().since(started);
    reply.i32("timeMillis", i32::try_from(elapsed.as_millis()).unwrap_or(i32::MAX));
    Ok(reply.ok())
}

/// The hash of the documents of a collection.
async fn hash_of(call: &Call<'_>, namespace: Namespace) -> Result<String> {
    let backend = &call.state.backend;
    let sort = DocBuf::encode(&bson::doc! { "_id": 1 })?;
    let read = ReadSpec { sort: Some(sort), ..ReadSpec::default() };
    let mut hash = Md5::new();
    let mut reply = backend.find(&call.context, FindCommand::new(namespace, read)).await?;
    loop {
        reply.batch.iter().for_each(|document| hash.update(document.bytes()));
        let Some(cursor) = reply.cursor else { return Ok(hex::encode(hash.finalize())) };
        let command = GetMoreCommand { cursor, namespace: reply.namespace, batch_size: None };
        reply = backend.get_more(&call.context, command).await?;
    }
}
