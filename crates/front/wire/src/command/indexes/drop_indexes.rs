//! `dropIndexes`: drops indexes.

use access::action;
use base::{Error, Result};
use document::Value;
use protocol::reply::Reply;
use router::command::IndexSelector;

use super::selector::selector_of_key;
use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{
    Accepts, COLLECTION_UUID, Field, TIME_SERIES, field, missing_field, wrong_type,
};

/// Unlike in other fields, null is an error in `index`.
const FIELDS: &[Field] = &[COLLECTION_UUID, field("index", Accepts::Any), TIME_SERIES];

pub(crate) const SPEC: Spec = Spec {
    aliases: &["deleteIndexes"],
    fields: FIELDS,
    writes: true,
    api_v1: true,
    needs: Needs::Collection(action("dropIndex")),
    audit: Audit::Always,
    ..Spec::asynchronous("dropIndexes", "Drops indexes.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let selector = selector(call)?;
    let all = selector == IndexSelector::All;
    let namespace = call.namespace()?;
    let dropped = match &selector {
        IndexSelector::All => format!("all indexes of {namespace}"),
        IndexSelector::Names(names) => format!("index {} of {namespace}", names.join(", ")),
        IndexSelector::Key(key) => {
            let fields: Vec<&str> = key.iter().map(|(field, _)| field.as_str()).collect();
            format!("the index on {} of {namespace}", fields.join(", "))
        }
    };
    let before = call.state.backend.drop_indexes(&call.context, namespace, selector).await?;
    crate::checks::audit::log_drop(call.client, &dropped);
    let mut reply = Reply::new();
    reply.count("nIndexesWas", before as u64);
    if all {
        reply.str("msg", "non-_id indexes dropped for collection");
    }
    Ok(reply.ok())
}

fn selector(call: &Call<'_>) -> Result<IndexSelector> {
    match call.fields.value("index") {
        Some(Value::String("*")) => Ok(IndexSelector::All),
        Some(Value::String(name)) => Ok(IndexSelector::Names(vec![name.to_owned()])),
        Some(Value::Document(key)) => selector_of_key(key),
        Some(Value::Array(names)) if names.iter().map(|name| name.as_str()).eq([Some("*")]) => {
            Ok(IndexSelector::All)
        }
        Some(Value::Array(names)) => {
            let names: Option<Vec<String>> =
                names.iter().map(|name| name.as_str().map(str::to_owned)).collect();
            let names = names.ok_or_else(|| {
                Error::type_mismatch("BSON field 'dropIndexes.index' must be an array of strings")
            })?;
            Ok(IndexSelector::Names(names))
        }
        Some(other) => Err(wrong_type(call.spec.name, "index", other.kind(), Accepts::StringObjectOrArray)),
        None => Err(missing_field(call.spec.name, "index")),
    }
}
