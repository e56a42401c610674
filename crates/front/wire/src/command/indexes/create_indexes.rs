//! `createIndexes`: builds indexes without blocking writes.

use access::action;
use base::limits::INDEX_SPEC_BYTES_MAX;
use base::{Code, Error, Result};
use bytes::Bytes;
use catalog::{IndexOptions, IndexSpec, PartialFilter};
use document::number::Number;
use document::{Collation, DocBuf, DocRef, RawDoc, Value};
use indexing::{ListedOptions, key_pattern};
use protocol::reply::Reply;
use router::command::CreateIndexesCommand;

use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{
    Accepts, COLLATION, COLLECTION_UUID, Field, Fields, TIME_SERIES, Unless, collation_of, field, ignored,
    refused, required, wrong_type,
};

const FIELDS: &[Field] = &[
    COLLECTION_UUID,
    ignored("commitQuorum", Accepts::Any, "every replica maintains an index before it is used"),
    field("ignoreUnknownIndexOptions", Accepts::BoolOrNumber),
    required("indexes", Accepts::Array),
    TIME_SERIES,
    refused(
        "returnOnStart",
        Accepts::BoolOrNumber,
        Unless::False,
        "the reply is sent when the indexes are built; writes are not blocked",
    ),
    ignored("v", Accepts::Integer, "there is only one index version"),
];

const ONE_VERSION: &str = "all indexes are built as version 3";
const PRECISION: &str = "the precision of locations in an index does not affect results";

/// The specifications, for error messages.
const OWNER: &str = "createIndexes.indexes";

pub(crate) const INDEX: &[Field] = &[
    ignored("2dsphereIndexVersion", Accepts::Integer, ONE_VERSION),
    ignored("background", Accepts::BoolOrNumber, "an index build never blocks writes"),
    ignored("bits", Accepts::Integer, PRECISION),
    refused("clustered", Accepts::Any, Unless::Null, "every collection is clustered by _id"),
    ignored("coarsestIndexedLevel", Accepts::Integer, PRECISION),
    COLLATION,
    field("default_language", Accepts::String),
    ignored("dropDups", Accepts::Any, "deprecated, and ignored by MongoDB too"),
    field("expireAfterSeconds", Accepts::Any),
    ignored("finestIndexedLevel", Accepts::Integer, PRECISION),
    field("hidden", Accepts::Bool),
    field("key", Accepts::Object),
    field("language_override", Accepts::String),
    field("max", Accepts::Integer),
    field("min", Accepts::Integer),
    field("name", Accepts::String),
    ignored("ns", Accepts::String, "deprecated, and ignored by MongoDB too"),
    refused("originalSpec", Accepts::Object, Unless::Null, "only for communication between MongoDB servers"),
    field("partialFilterExpression", Accepts::Object),
    field("prepareUnique", Accepts::BoolOrNumber),
    field("sparse", Accepts::BoolOrNumber),
    ignored("storageEngine", Accepts::Object, "there is one storage engine"),
    ignored("textIndexVersion", Accepts::Integer, ONE_VERSION),
    field("unique", Accepts::BoolOrNumber),
    field("v", Accepts::Integer),
    field("weights", Accepts::Any),
    field("wildcardProjection", Accepts::Object),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    writes: true,
    api_v1: true,
    needs: Needs::Collection(action("createIndex")),
    transactional: true,
    audit: Audit::Always,
    ..Spec::asynchronous("createIndexes", "Builds indexes.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let documents = call.documents("indexes")?;
    if documents.is_empty() {
        return Err(Error::bad_value("Must specify at least one index to create"));
    }
    let ignore_unknown = call.fields.bool("ignoreUnknownIndexOptions").unwrap_or(false);
    let indexes =
        documents.iter().map(|document| read(document, ignore_unknown)).collect::<Result<Vec<_>>>()?;
    let command = CreateIndexesCommand { namespace: call.namespace()?, indexes };
    let outcome = call.state.backend.create_indexes(&call.context, command).await?;
    let mut reply = Reply::new();
    reply.count("numIndexesBefore", outcome.num_indexes_before as u64);
    reply.count("numIndexesAfter", outcome.num_indexes_after as u64);
    if outcome.num_indexes_before == outcome.num_indexes_after {
        reply.str("note", "all indexes already exist");
    } else {
        reply.bool("createdCollectionAutomatically", outcome.created_collection);
    }
    Ok(reply.ok())
}

/// Reads an index specification. With `ignore_unknown`, options that MongoDB does not know either are ignored.
pub(crate) fn read(document: &DocBuf, ignore_unknown: bool) -> Result<IndexSpec<()>> {
    let unknown = |name: &str| match ignore_unknown {
        true => Ok(()),
        false => Err(unknown_option(document, name)),
    };
    check_nulls(document.as_doc())?;
    let fields = Fields::read_with(OWNER, INDEX, document.as_raw(), unknown)?;
    let missing = |name: &str| {
        Error::failed_to_parse(format!("The '{name}' field is a required property of an index specification"))
    };
    let key = fields.element("key").ok_or_else(|| missing("key"))?;
    let name = fields.str("name").ok_or_else(|| missing("name"))?;
    if name.is_empty() || name == "*" {
        return Err(Error::new(Code::CANNOT_CREATE_INDEX, format!("The index name '{name}' is not valid")));
    }
    let key = key_pattern(DocRef::Raw(RawDoc::new(key.value)))?;
    if document.bytes().len() > INDEX_SPEC_BYTES_MAX {
        return Err(cannot(format!("An index specification may have at most {INDEX_SPEC_BYTES_MAX} bytes.")));
    }
    let mut index = IndexSpec::parse(name, &key, document.as_doc())?;
    index.options = with_common_options(index.options, &fields)?;
    check_version(fields.value("v"))?;
    index.check(document.as_doc())?;
    index.options.listed = ListedOptions::of(&index, document.as_doc())?;
    Ok(index)
}

/// Adds the options that every kind of index has.
fn with_common_options(options: IndexOptions, fields: &Fields<'_>) -> Result<IndexOptions> {
    let flag = |name: &str| fields.bool(name).unwrap_or(false);
    // The specification is kept longer than the message that it is a part of.
    let document = |name: &str| {
        let element = fields.element(name)?;
        Some(DocBuf::from_validated(Bytes::copy_from_slice(element.value)))
    };
    Ok(IndexOptions {
        unique: flag("unique"),
        sparse: flag("sparse"),
        partial_filter: document("partialFilterExpression").map(PartialFilter::new).transpose()?,
        expire_after_s: fields
            .value("expireAfterSeconds")
            .map(|value| expire_after_seconds(&value))
            .transpose()?,
        hidden: flag("hidden"),
        prepare_unique: flag("prepareUnique"),
        collation: collation(fields)?,
        ..options
    })
}

/// The collation of an index. `None` for that of the collection.
fn collation(fields: &Fields<'_>) -> Result<Option<Collation>> {
    match fields.value("collation") {
        Some(Value::Document(document)) if document.is_empty() => {
            Err(Error::bad_value("The field 'collation' cannot be an empty object."))
        }
        _ => collation_of(fields),
    }
}

/// Unlike the fields of commands, options of an index may not be null.
fn check_nulls(document: DocRef<'_>) -> Result<()> {
    let nulls = document.iter().filter(|(_, value)| matches!(value, Value::Null | Value::Undefined));
    for (name, value) in nulls {
        let declared = INDEX.iter().find(|field| field.name == name && field.accepts != Accepts::Any);
        if let Some(field) = declared {
            return Err(wrong_type(OWNER, field.name, value.kind(), field.accepts));
        }
    }
    Ok(())
}

fn check_version(version: Option<Value<'_>>) -> Result<()> {
    let whole = |version| match Number::of(&version).and_then(Number::integer) {
        Some(version) => Ok(version),
        None => Err(Error::bad_value("Index version must be representable as a 32-bit integer")),
    };
    match version.map(whole).transpose()? {
        None | Some(1 | 2) => Ok(()),
        Some(other) => {
            Err(cannot(format!("Invalid index specification: cannot create an index with version v={other}")))
        }
    }
}

/// `expireAfterSeconds` of `createIndexes`: a number of seconds from 0 to 2147483647. Fractions are truncated.
fn expire_after_seconds(value: &Value<'_>) -> Result<i32> {
    let number = Number::of(value).ok_or_else(|| {
        let kind = value.kind().name();
        cannot(format!(
            "TTL index 'expireAfterSeconds' option must be numeric, but received a type of '{kind}'"
        ))
    })?;
    number.truncated().and_then(|seconds| i32::try_from(seconds).ok()).filter(|seconds| *seconds >= 0).ok_or_else(|| {
        let shown = document::display::show_value(value);
        cannot(format!("TTL index 'expireAfterSeconds' option must be within an acceptable range, from 0 to {}. Found: {shown}", i32::MAX))
    })
}

fn cannot(message: String) -> Error {
    Error::new(Code::CANNOT_CREATE_INDEX, message)
}

/// MongoDB's error for an unknown option of an index, which differs from that for an unknown field of a command.
fn unknown_option(document: &DocBuf, name: &str) -> Error {
    let message = format!(
        "The field '{name}' is not valid for an index specification. Specification: {}",
        document.to_document()
    );
    Error::new(Code::INVALID_INDEX_SPECIFICATION_OPTION, message)
}
