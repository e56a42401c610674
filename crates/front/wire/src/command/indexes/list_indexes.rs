//! `listIndexes`: lists the indexes of a collection. Returns a cursor.

use access::action;
use base::{Code, Error, Namespace, Result};
use bson::{Document, doc};
use catalog::IndexSpec;
use document::DocBuf;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::command::reads::find::first_batch;
use crate::request::fields::{Accepts, Field, TIME_SERIES, field};

const FIELDS: &[Field] = &[
    field("cursor", Accepts::Object),
    // Index builds have no UUID.
    field("includeBuildUUIDs", Accepts::BoolOrNumber),
    field("includeIndexBuildInfo", Accepts::BoolOrNumber),
    TIME_SERIES,
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    api_v1: true,
    needs: Needs::Collection(action("listIndexes")),
    audit: Audit::Never,
    ..Spec::asynchronous("listIndexes", "Lists the indexes of a collection.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let in_spec = call.fields.bool("includeIndexBuildInfo").unwrap_or(false);
    if in_spec && call.fields.bool("includeBuildUUIDs") == Some(true) {
        let message = "'includeIndexBuildInfo' cannot be combined with 'includeBuildUUIDs'";
        return Err(Error::new(Code::INVALID_OPTIONS, message));
    }
    let batch_size = call.cursor_batch_size()?;
    let namespace = call.namespace()?;
    let indexes = call.state.backend.list_indexes(&call.context, namespace.clone()).await?;
    let rows: Vec<Document> = indexes.iter().map(|index| described(index, in_spec)).collect();
    listed_rows(call, namespace, rows, batch_size).await
}

/// The reply with the rows of a list. Opens a cursor if they do not fit into the first batch.
pub(crate) async fn listed_rows(
    call: &Call<'_>,
    namespace: Namespace,
    rows: Vec<Document>,
    batch_size: Option<u64>,
) -> Result<Reply> {
    if batch_size.is_some_and(|size| size < rows.len() as u64) {
        let backend = &call.state.backend;
        return Ok(first_batch(backend.cursor_over(&call.context, namespace, rows, batch_size).await?));
    }
    let batch: Vec<DocBuf> = rows.iter().map(DocBuf::encode).collect::<Result<_>>()?;
    let mut reply = Reply::new();
    reply.cursor(0, &namespace.to_string(), "firstBatch", &batch, None, None);
    Ok(reply.ok())
}

fn described(index: &IndexSpec, in_spec: bool) -> Document {
    let definition = index.definition();
    if in_spec {
        doc! { "spec": definition }
    } else {
        definition
    }
}
