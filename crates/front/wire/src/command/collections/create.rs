//! `create`: creates a collection or a view.

use base::{Code, Error, Result};
use catalog::{CollectionOptions, IndexSpec, Validation};
use document::Collation;
use protocol::reply::Reply;
use router::command::CreateCommand;

use super::collection_options::change_log::LogFields;
use super::collection_options::{
    ValidationFields, capped, check_storage_engine, clustered_index, compressor, expiry, time_series,
};
use super::view;
use crate::call::{Audit, Call, Needs, Spec};
use crate::checks::encrypted_fields;
use crate::command::indexes::create_indexes;
use crate::command::rules;
use crate::request::fields::{Accepts, COLLATION, Field, Unless, field, ignored, refused};

const CLUSTERED_VIEW: Code = Code(6_026_500);

const FIELDS: &[Field] = &[
    refused("autoIndexId", Accepts::BoolOrNumber, Unless::True, "every collection has an index on _id"),
    field("capped", Accepts::BoolOrNumber),
    field("changeStreamPreAndPostImages", Accepts::Object),
    field("clusteredIndex", Accepts::Any),
    COLLATION,
    refused(
        "encryptedFields",
        Accepts::Object,
        Unless::Null,
        "Queryable Encryption is not supported; use client-side field level encryption",
    ),
    field("expireAfterSeconds", Accepts::Integer),
    ignored("flags", Accepts::Any, "deprecated, and ignored by MongoDB too"),
    field("idIndex", Accepts::Object),
    ignored("indexOptionDefaults", Accepts::Object, "there is one storage engine"),
    field("max", Accepts::Integer),
    field("pipeline", Accepts::Array),
    field("psdbChangeLog", Accepts::Bool),
    field("psdbSortedSources", Accepts::Bool),
    field("size", Accepts::Integer),
    field("storageEngine", Accepts::Object),
    refused("temp", Accepts::BoolOrNumber, Unless::False, "there are no temporary collections"),
    field("timeseries", Accepts::Object),
    field("validationAction", Accepts::String),
    field("validationLevel", Accepts::String),
    field("validator", Accepts::Object),
    field("viewOn", Accepts::String),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    writes: true,
    api_v1: true,
    needs: Needs::Rule(rules::create),
    transactional: true,
    audit: Audit::Always,
    ..Spec::asynchronous("create", "Creates a collection or a view.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    if let Some(view_on) = call.fields.str("viewOn") {
        if call.is_in_transaction() {
            let message = "Cannot create a view in a multi-document transaction.";
            return Err(Error::new(Code::OPERATION_NOT_SUPPORTED_IN_TRANSACTION, message));
        }
        check_options_of_view(call)?;
        view::create(call, view_on).await?;
        return Ok(Reply::new().ok());
    }
    if call.fields.element("pipeline").is_some() {
        return Err(Error::new(Code::INVALID_OPTIONS, "'pipeline' requires 'viewOn' to also be specified"));
    }
    let options = options(call)?;
    check_id_index(call, &options.collation)?;
    let command = CreateCommand { namespace: call.namespace()?, options };
    check_encrypted_fields(call, &command).await?;
    call.state.backend.create(&call.context, command).await?;
    Ok(Reply::new().ok())
}

/// A restore, and a repetition for a collection that exists, bring no new schema.
async fn check_encrypted_fields(call: &Call<'_>, command: &CreateCommand) -> Result<()> {
    let is_restore = command.namespace.collection.starts_with(base::namespace::RESTORE_PREFIX)
        && call.authority.as_ref().is_none_or(|authority| authority.may_restore());
    if is_restore || !encrypted_fields::admits_clear_text(&command.options.validation) {
        return Ok(());
    }
    let stored = call.state.backend.collection_options(&command.namespace).await?;
    encrypted_fields::check(&command.options.validation, stored.as_ref().map(|stored| &stored.validation))
}

/// Checks options that views do not have. Like MongoDB, accepts some of them if they are valid.
fn check_options_of_view(call: &Call<'_>) -> Result<()> {
    if clustered_index(call)?.is_some() {
        let message = "The 'clusteredIndex' option is not supported with views";
        return Err(Error::new(CLUSTERED_VIEW, message));
    }
    if LogFields::read(call)?.apply(CollectionOptions::default())?.concern_change_log() {
        return Err(Error::new(Code::INVALID_OPTIONS, "a view has no change log, and no options for one"));
    }
    expiry(call, false)?;
    capped(call)?;
    check_storage_engine(call)?;
    ValidationFields::read(call).map(drop)
}

/// The options of the new collection.
fn options(call: &Call<'_>) -> Result<CollectionOptions> {
    check_storage_engine(call)?;
    let time_series = time_series(call)?;
    let clustered_index = clustered_index(call)?;
    let capped = capped(call)?;
    let validation = ValidationFields::read(call)?.apply(&Validation::default());
    let expire_after_s = expiry(call, time_series.is_some() || clustered_index.is_some())?;
    LogFields::read(call)?.apply(CollectionOptions {
        capped,
        validation,
        clustered_index,
        expire_after_s,
        time_series,
        sorts_sources: call.fields.bool("psdbSortedSources"),
        collation: collation(call)?,
        compressor: compressor(call),
        ..CollectionOptions::default()
    })
}

/// The default collation of the new collection or view. In contrast to other commands, an empty one is an error.
pub(super) fn collation(call: &Call<'_>) -> Result<Collation> {
    let collation = call.document("collation").map(|collation| Collation::parse(collation.as_doc()));
    Ok(collation.transpose()?.unwrap_or_default())
}

/// Restore tools send the specification of the index on `_id`, which follows from the collation of the collection.
fn check_id_index(call: &Call<'_>, collation: &Collation) -> Result<()> {
    let Some(given) = call.document("idIndex") else { return Ok(()) };
    let index = create_indexes::read(&given, false)?;
    if index.key != IndexSpec::id_index().key {
        let key = index.key_document();
        let message = format!("The field 'key' for an _id index must be {{_id: 1}}, but got {key}");
        return Err(Error::bad_value(message));
    }
    if index.options.collation.is_some_and(|own| own != *collation) {
        return Err(Error::bad_value("'idIndex' must have the same collation as the collection."));
    }
    Ok(())
}
