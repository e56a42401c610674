//! `dataSize`: the number and the size of a collection's documents, or of those in a range of keys.

use access::action;
use base::{Code, Error, Namespace, Result};
use bson::{Bson, doc};
use document::DocBuf;
use monitoring::summary::long;
use protocol::reply::Reply;
use router::command::{AggregateCommand, ReadSpec};

use crate::call::{Audit, Call, Needs, Spec};
use crate::command::audited;
use crate::command::cluster::full_namespace::full_namespace;
use crate::request::fields::{Accepts, Field, field, ignored};

const FIELDS: &[Field] = &[
    ignored("estimate", Accepts::BoolOrNumber, "the exact size is known"),
    field("keyPattern", Accepts::Object),
    field("max", Accepts::Object),
    field("min", Accepts::Object),
];

pub(crate) const SPEC: Spec = Spec {
    aliases: &["datasize"],
    fields: FIELDS,
    needs: Needs::FullNamespace(action("find")),
    audit: Audit::Data(audited::read_by_full_name),
    ..Spec::asynchronous("dataSize", "The number and the size of documents.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let started = call.state.clock.monotonic();
    let namespace = full_namespace(call)?;
    let (documents, bytes) = match (call.document("min"), call.document("max")) {
        (None, None) => {
            let stats = call.state.backend.collection_stats(&call.context, namespace).await?;
            (stats.documents, stats.data_bytes)
        }
        (Some(min), Some(max)) => in_range(call, namespace, &min, &max).await?,
        _ => return Err(Error::bad_value("dataSize needs either both 'min' and 'max' or none of them")),
    };
    let mut reply = Reply::new();
    reply.bool("estimate", false);
    reply.i64("size", long(bytes));
    reply.i64("numObjects", long(documents));
    let elapsed = call.state.clock.monotonic().since(started);
    reply.i64("millis", i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX));
    Ok(reply.ok())
}

/// The number and the size of the documents whose keys are at least `min` and less than `max`.
async fn in_range(call: &Call<'_>, namespace: Namespace, min: &DocBuf, max: &DocBuf) -> Result<(u64, u64)> {
    let Some(pattern) = call.document("keyPattern") else {
        return Err(Error::new(Code::OPERATION_FAILED, "'min' and 'max' need a 'keyPattern'"));
    };
    // Arrays are compared element by element, and so are keys of several fields.
    let keys: Vec<Bson> = pattern.as_doc().iter().map(|(path, _)| Bson::String(format!("${path}"))).collect();
    let bound = |bound: &DocBuf| -> Vec<Bson> {
        let values = bound.to_document().into_iter();
        values.map(|(_, value)| Bson::Document(doc! { "$literal": value })).collect()
    };
    let within = doc! { "$and": [{ "$gte": [&keys, bound(min)] }, { "$lt": [&keys, bound(max)] }] };
    let total =
        doc! { "_id": null, "documents": { "$sum": 1 }, "bytes": { "$sum": { "$bsonSize": "$$ROOT" } } };
    let pipeline = vec![
        Bson::Document(doc! { "$match": { "$expr": within } }),
        Bson::Document(doc! { "$group": total }),
    ];
    let command = AggregateCommand { namespace, pipeline, read: ReadSpec::default(), batch_size: None };
    let reply = call.state.backend.aggregate(&call.context, command).await?;
    let count = |name: &str| {
        let total = reply.batch.first().and_then(|total| total.as_doc().get(name));
        total
            .and_then(|total| {
                u64::try_from(crate::command::collections::collection_options::saturating(&total)).ok()
            })
            .unwrap_or(0)
    };
    Ok((count("documents"), count("bytes")))
}
