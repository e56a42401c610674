//! `planCacheClear`, and the commands about index filters: `planCacheSetFilter`, `planCacheListFilters` and
//! `planCacheClearFilters`.
//!
//! Every query is planned again, so there is no plan cache to clear. An index filter restricts the reads of one shape to some
//! indexes (`query::plan`). In contrast to MongoDB, filters are an option of the collection, and survive restarts.

use access::action;
use base::{Code, Error, Result};
use bson::{Bson, Document, doc};
use catalog::CollectionOptions;
use document::{Collation, DocBuf, DocRef, Value};
use protocol::reply::Reply;
use query::plan::{filters, shape_of};
use query::shape::Shape;

use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, field};

/// The largest size of all index filters of a collection, in bytes.
const FILTERS_BYTES_MAX: usize = 64 * 1024;

/// The parts of a shape. Their types are checked with the errors of these commands.
const SHAPE: &[Field] = &[
    field("collation", Accepts::Any),
    field("projection", Accepts::Any),
    field("query", Accepts::Any),
    field("sort", Accepts::Any),
];

const SET_FIELDS: &[Field] = &[
    field("collation", Accepts::Any),
    field("indexes", Accepts::Any),
    field("projection", Accepts::Any),
    field("query", Accepts::Any),
    field("sort", Accepts::Any),
];

pub(crate) const CLEAR: Spec = Spec {
    fields: SHAPE,
    any_fields: true,
    needs: Needs::Collection(action("planCacheWrite")),
    audit: Audit::Always,
    ..Spec::asynchronous("planCacheClear", "Does nothing: there is no plan cache.", |call| {
        Box::pin(clear(call))
    })
};

pub(crate) const SET_FILTER: Spec = Spec {
    fields: SET_FIELDS,
    any_fields: true,
    needs: Needs::Collection(action("planCacheIndexFilter")),
    audit: Audit::Always,
    ..Spec::asynchronous("planCacheSetFilter", "Restricts reads of one shape to some indexes.", |call| {
        Box::pin(set_filter(call))
    })
};

pub(crate) const CLEAR_FILTERS: Spec = Spec {
    fields: SHAPE,
    any_fields: true,
    needs: Needs::Collection(action("planCacheIndexFilter")),
    audit: Audit::Always,
    ..Spec::asynchronous("planCacheClearFilters", "Removes index filters of a collection.", |call| {
        Box::pin(clear_filters(call))
    })
};

pub(crate) const LIST_FILTERS: Spec = Spec {
    any_fields: true,
    needs: Needs::Collection(action("planCacheIndexFilter")),
    audit: Audit::Never,
    ..Spec::asynchronous("planCacheListFilters", "Lists the index filters of a collection.", |call| {
        Box::pin(list_filters(call))
    })
};

async fn clear(call: &Call<'_>) -> Result<Reply> {
    if existing(call).await?.is_some() {
        // Only validated.
        given_shape(call)?.map(|given| shape_of(DocRef::Tree(&given), Collation::simple())).transpose()?;
    }
    Ok(Reply::new().ok())
}

async fn set_filter(call: &Call<'_>) -> Result<Reply> {
    if existing(call).await?.is_none() {
        return Err(Error::bad_value("no such collection"));
    }
    if call.fields.element("query").is_none() {
        return Err(Error::bad_value("required field query missing"));
    }
    let mut filter = given_shape(call)?.unwrap_or_default();
    filter.insert("indexes", indexes(call)?);
    change(call, &|stored, default| {
        let shape = shape_of(DocRef::Tree(&filter), default)?;
        stored.retain(|other| !has_shape(other, &shape, default));
        stored.push(filter.clone());
        Ok(())
    })
    .await
}

async fn clear_filters(call: &Call<'_>) -> Result<Reply> {
    if existing(call).await?.is_none() {
        return Ok(Reply::new().ok());
    }
    let given = given_shape(call)?;
    change(call, &|stored, default| {
        let Some(given) = &given else {
            stored.clear();
            return Ok(());
        };
        let shape = shape_of(DocRef::Tree(given), default)?;
        stored.retain(|other| !has_shape(other, &shape, default));
        Ok(())
    })
    .await
}

async fn list_filters(call: &Call<'_>) -> Result<Reply> {
    let options = existing(call).await?.unwrap_or_default();
    let stored = options.index_filters.as_ref().map(filters).unwrap_or_default();
    let mut reply = Reply::new();
    reply.values("filters", &stored.into_iter().map(Bson::Document).collect::<Vec<_>>());
    Ok(reply.ok())
}

/// The options of the collection. `None` if it does not exist. Fails with `CommandNotSupportedOnView` (166) for a view and for a
/// time series.
async fn existing(call: &Call<'_>) -> Result<Option<CollectionOptions>> {
    let namespace = call.namespace()?;
    let Some(options) = call.state.backend.collection_options(&namespace).await? else { return Ok(None) };
    if options.time_series.is_some() {
        let message = format!("Namespace {namespace} is a time series collection, not a collection");
        return Err(Error::new(Code::COMMAND_NOT_SUPPORTED_ON_VIEW, message));
    }
    Ok(Some(options))
}

/// `query`, `sort`, `projection` and `collation`, as filters are listed. `None` without a query.
fn given_shape(call: &Call<'_>) -> Result<Option<Document>> {
    let document = |name: &str, kind: &str| match call.fields.value(name) {
        None => Ok(Document::new()),
        Some(Value::Document(document)) => Ok(document.to_document()),
        Some(Value::Array(array)) => Ok(document_of(array.iter())),
        Some(_) => Err(Error::bad_value(format!("{kind} field {name} must be an object"))),
    };
    if call.fields.element("query").is_none() {
        let others = ["sort", "projection", "collation"];
        return match others.into_iter().any(|name| call.fields.element(name).is_some()) {
            true => Err(Error::bad_value("sort, projection, or collation provided without query")),
            false => Ok(None),
        };
    }
    let mut shape = doc! {
        "query": document("query", "required")?,
        "sort": document("sort", "optional")?,
        "projection": document("projection", "optional")?,
    };
    match call.fields.value("collation") {
        None => {}
        Some(Value::Document(collation)) if collation.is_empty() => {
            return Err(Error::bad_value("optional field collation cannot be an empty object"));
        }
        Some(Value::Document(collation)) => {
            shape.insert("collation", Collation::parse(collation)?.to_document());
        }
        Some(_) => return Err(Error::bad_value("optional field collation must be an object")),
    }
    Ok(Some(shape))
}

/// MongoDB reads an array as a document with the positions as names.
fn document_of<'v>(array: impl Iterator<Item = Value<'v>>) -> Document {
    array.enumerate().map(|(position, value)| (position.to_string(), value.to_bson())).collect()
}

fn indexes(call: &Call<'_>) -> Result<Vec<Bson>> {
    let indexes = match call.fields.value("indexes") {
        None => return Err(Error::bad_value("required field indexes missing")),
        Some(Value::Array(indexes)) => indexes,
        Some(_) => return Err(Error::bad_value("required field indexes must be an array")),
    };
    if indexes.is_empty() {
        return Err(Error::bad_value("required field indexes must contain at least one index"));
    }
    let checked = |index: Value<'_>| match index {
        Value::String(_) => Ok(index.to_bson()),
        Value::Document(key) if key.is_empty() => {
            Err(Error::bad_value("index specification cannot be empty"))
        }
        Value::Document(_) => Ok(index.to_bson()),
        _ => Err(Error::bad_value("each item in indexes must be an object or string")),
    };
    indexes.iter().map(checked).collect()
}

fn has_shape(filter: &Document, shape: &Shape, default: &Collation) -> bool {
    shape_of(DocRef::Tree(filter), default).is_ok_and(|other| other == *shape)
}

/// Changes the list of filters. `change` gets the default collation of the collection, too.
async fn change(
    call: &Call<'_>,
    change: &(dyn Fn(&mut Vec<Document>, &Collation) -> Result<()> + Send + Sync),
) -> Result<Reply> {
    let options = |current: &CollectionOptions| {
        let mut stored = current.index_filters.as_ref().map(filters).unwrap_or_default();
        change(&mut stored, &current.collation)?;
        let index_filters = match stored.is_empty() {
            true => None,
            false => Some(DocBuf::encode(&doc! { "filters": stored })?),
        };
        if index_filters.as_ref().is_some_and(|filters| filters.bytes().len() > FILTERS_BYTES_MAX) {
            let message = format!(
                "the index filters of a collection can have {FILTERS_BYTES_MAX} bytes: remove some with planCacheClearFilters"
            );
            return Err(Error::bad_value(message));
        }
        Ok(CollectionOptions { index_filters, ..current.clone() })
    };
    call.state.backend.change_options(&call.context, &call.namespace()?, &options).await?;
    Ok(Reply::new().ok())
}
