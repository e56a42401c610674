//! `drop`: drops a collection with its documents and indexes. Succeeds if the collection does not exist.

use access::action;
use base::{Code, Result};
use bson::doc;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::checks::audit;
use crate::request::fields::{COLLECTION_UUID, Field};

const FIELDS: &[Field] = &[COLLECTION_UUID];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    writes: true,
    api_v1: true,
    needs: Needs::Collection(action("dropCollection")),
    audit: Audit::Always,
    ..Spec::asynchronous("drop", "Drops a collection.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let namespace = call.namespace()?;
    let name = namespace.to_string();
    let mut reply = Reply::new();
    match call.state.backend.drop_collection(&call.context, namespace).await {
        Ok(indexes) => {
            audit::describe(call, "dropCollection", doc! { "ns": &name });
            audit::log_drop(call.client, &format!("collection {name}"));
            // Every collection has an index, and a view has none.
            if indexes > 0 {
                reply.count("nIndexesWas", indexes as u64);
            }
            reply.str("ns", &name);
        }
        Err(error) if error.code == Code::NAMESPACE_NOT_FOUND => {}
        Err(error) => return Err(error),
    }
    Ok(reply.ok())
}
