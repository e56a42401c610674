//! `cloneCollectionAsCapped`: copies a collection into a new capped one.

use base::{Code, Error, Namespace, Result};
use catalog::CollectionOptions;
use document::Value;
use protocol::reply::Reply;
use router::command::{
    CollectionInfo, CreateCommand, FindCommand, GetMoreCommand, OperationContext, ReadSpec, WriteCommand,
    WriteStatement,
};

use super::convert_to_capped::limits;
use crate::call::{Audit, Call, Needs, Spec};
use crate::command::rules;
use crate::request::fields::{Accepts, Field, field, wrong_type};

const FIELDS: &[Field] = &[field("size", Accepts::Any), field("toCollection", Accepts::Any)];

const NAME: &str = "cloneCollectionAsCapped";

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    fields: FIELDS,
    writes: true,
    needs: Needs::Rule(rules::clone_collection),
    audit: Audit::Always,
    ..Spec::asynchronous(NAME, "Copies a collection into a new capped one.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let from = name(call, NAME, call.target.decode())?;
    let to = name(call, "toCollection", call.fields.value("toCollection"))?;
    let options = CollectionOptions { capped: Some(limits(call)?), ..CollectionOptions::default() };
    let backend = &call.state.backend;
    // Fails if the collection does not exist.
    backend.list_indexes(&call.context, from.clone()).await?;
    let collections = backend.list_collections(&call.context, call.database).await?;
    let is_source = |collection: &&CollectionInfo| collection.name == from.collection;
    if collections.iter().find(is_source).is_some_and(|source| source.options.time_series.is_some()) {
        let message = format!("{from} is a time series collection, which cannot be cloned as a capped one");
        return Err(Error::new(Code::COMMAND_NOT_SUPPORTED_ON_VIEW, message));
    }
    if collections.iter().any(|collection| collection.name == to.collection) {
        return Err(Error::new(Code::NAMESPACE_EXISTS, format!("Collection {to} already exists.")));
    }
    backend.create(&call.context, CreateCommand { namespace: to.clone(), options }).await?;
    if let Err(error) = copy(call, from, &to).await {
        // The operation may have been cancelled, which must not keep it from cleaning up.
        backend.drop_collection(&OperationContext::default(), to).await?;
        return Err(error);
    }
    Ok(Reply::new().ok())
}

fn name(call: &Call<'_>, field: &str, value: Option<Value<'_>>) -> Result<Namespace> {
    match value {
        Some(Value::String(name)) => Namespace::new(call.database, name),
        other => {
            let kind = other.unwrap_or(Value::Null).kind();
            Err(wrong_type(NAME, field, kind, Accepts::String))
        }
    }
}

/// Copies the documents in natural order.
async fn copy(call: &Call<'_>, from: Namespace, to: &Namespace) -> Result<()> {
    let backend = &call.state.backend;
    let cx = OperationContext { bypasses_validator: true, ..call.context.clone() };
    let mut reply = backend.find(&cx, FindCommand::new(from, ReadSpec::default())).await?;
    loop {
        let statements: Vec<WriteStatement> = reply.batch.drain(..).map(WriteStatement::Insert).collect();
        if !statements.is_empty() {
            let written = backend.write(&cx, WriteCommand::new(to.clone(), statements)).await?;
            if let Some((_, error)) = written.write_errors.into_iter().next() {
                return Err(error);
            }
        }
        let Some(cursor) = reply.cursor else { return Ok(()) };
        let more = GetMoreCommand { cursor, namespace: reply.namespace, batch_size: None };
        reply = backend.get_more(&cx, more).await?;
    }
}
