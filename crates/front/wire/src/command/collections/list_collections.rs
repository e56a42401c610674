//! `listCollections`: lists the collections of a database. Returns a cursor.

use access::Securable;
use base::{Code, Error, Namespace, Result};
use bson::{Document, doc};
use document::filter::Filter;
use document::{DocRef, Variables};
use protocol::reply::Reply;
use router::command::CollectionInfo;

use crate::call::{Audit, Call, Needs, Spec};
use crate::command::indexes::list_indexes::listed_rows;
use crate::command::rules;
use crate::request::fields::{Accepts, Field, field, ignored};

const FIELDS: &[Field] = &[
    field("authorizedCollections", Accepts::Bool),
    field("cursor", Accepts::Object),
    field("filter", Accepts::Object),
    ignored("includePendingDrops", Accepts::BoolOrNumber, "deprecated, and ignored by MongoDB too"),
    field("nameOnly", Accepts::Bool),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    api_v1: true,
    needs: Needs::Rule(rules::list_collections),
    audit: Audit::Never,
    ..Spec::asynchronous("listCollections", "Lists the collections of a database.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let batch_size = call.cursor_batch_size()?;
    let filter = parse_filter(call)?;
    let name_only = call.fields.bool("nameOnly").unwrap_or(false);
    let mut collections = call.state.backend.list_collections(&call.context, call.database).await?;
    if let Some(authority) = &call.authority
        && call.fields.bool("authorizedCollections") == Some(true)
    {
        let may_see = |name: &str| {
            let target = Securable::Collection(call.database, name);
            authority.privileges.allow_any(target)
        };
        collections.retain(|collection| may_see(&collection.name));
    }
    let mut rows = Vec::with_capacity(collections.len());
    for collection in &collections {
        // The filter sees only the fields that the reply has.
        let described = if name_only { names(collection) } else { collection.to_document() };
        if matches(call, &filter, &described)? {
            rows.push(described);
        }
    }
    let namespace =
        Namespace { database: call.database.to_owned(), collection: "$cmd.listCollections".to_owned() };
    listed_rows(call, namespace, rows, batch_size).await
}

/// Parses the command's `filter`.
pub(crate) fn parse_filter(call: &Call<'_>) -> Result<Option<Filter>> {
    let Some(filter) = call.document("filter") else { return Ok(None) };
    let filter = Filter::parse(filter.as_doc(), &call.for_parse(Variables::default()))?;
    if filter.near().is_some() {
        let message = "$near and $nearSphere are not allowed in this context: use $geoWithin";
        return Err(Error::new(Code::NEAR_NOT_ALLOWED, message));
    }
    if filter.text().is_some() {
        return Err(Error::bad_value("$text is not allowed in this context"));
    }
    Ok(Some(filter))
}

/// Whether a listed item matches the filter.
pub(crate) fn matches(call: &Call<'_>, filter: &Option<Filter>, item: &Document) -> Result<bool> {
    let Some(filter) = filter else { return Ok(true) };
    filter.matches(DocRef::Tree(item), &call.eval_context())
}

/// Whether a listed collection was dropped before a question about it. A view may have its name by then.
pub(crate) fn is_gone(error: &Error) -> bool {
    matches!(error.code, Code::NAMESPACE_NOT_FOUND | Code::COMMAND_NOT_SUPPORTED_ON_VIEW)
}

fn names(collection: &CollectionInfo) -> Document {
    doc! { "name": &collection.name, "type": collection.kind() }
}
