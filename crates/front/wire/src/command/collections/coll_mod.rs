//! `collMod`: changes the options of a collection.
//!
//! Each part of the command has a function of its own, which returns nothing if the command does not have the part.

use base::{Code, Error, Result};
use catalog::{CappedLimits, CollectionOptions, TimeSeries};
use document::RawDoc;
use protocol::reply::Reply;

use super::collection_options::change_log::LogFields;
use super::collection_options::{
    CompressorField, ExpiryField, SpacingFields, ValidationFields, documents_max, size_bytes,
};
use super::{coll_mod_index, view};
use crate::call::{Audit, Call, Needs, Spec};
use crate::checks::encrypted_fields;
use crate::command::rules;
use crate::request::fields::{Accepts, Field, TIME_SERIES, field};

const FIELDS: &[Field] = &[
    field("cappedMax", Accepts::Integer),
    field("cappedSize", Accepts::Integer),
    field("changeStreamPreAndPostImages", Accepts::Object),
    field("dryRun", Accepts::BoolOrNumber),
    field("expireAfterSeconds", Accepts::Any),
    field("index", Accepts::Object),
    TIME_SERIES,
    field("pipeline", Accepts::Array),
    field("psdbChangeLog", Accepts::Bool),
    field("storageEngine", Accepts::Object),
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
    needs: Needs::Rule(rules::change_view),
    audit: Audit::Always,
    ..Spec::asynchronous(
        "collMod",
        "Changes a view, or the options of a collection or of an index.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let of_view = ["pipeline", "viewOn"].into_iter().find(|name| call.fields.element(name).is_some());
    if let Some(name) = of_view {
        return change_view(call, name).await;
    }
    let mut reply = Reply::new();
    let index = coll_mod_index::parse(call)?;
    let change = OptionsChange::read(call)?;
    if let Some(command) = index {
        let changed = coll_mod_index::run(call, command, &mut reply).await;
        if matches!(&changed, Err(error) if error.code == Code::COMMAND_NOT_SUPPORTED_ON_VIEW) {
            check_options_of_view(call)?;
        }
        changed?;
        if change.is_empty() {
            return Ok(reply.ok());
        }
    }
    let change = |options: &CollectionOptions| change.apply(options);
    match call.state.backend.change_options(&call.context, &call.namespace()?, &change).await {
        Err(error) if error.code == Code::COMMAND_NOT_SUPPORTED_ON_VIEW => {
            check_options_of_view(call)?;
            Ok(reply.ok())
        }
        changed => changed.map(|()| reply.ok()),
    }
}

/// Changes a view. `name` is one of its options that the command has.
async fn change_view(call: &Call<'_>, name: &str) -> Result<Reply> {
    check_options_of_view(call)?;
    match view::change(call).await {
        Err(error) if error.code == Code::NAMESPACE_NOT_FOUND => {
            match call.state.backend.collection_options(&call.namespace()?).await? {
                Some(_) => {
                    let message = format!("option only supported on a view: {name}");
                    Err(Error::new(Code::INVALID_OPTIONS, message))
                }
                None => Err(error),
            }
        }
        changed => changed.map(|()| Reply::new().ok()),
    }
}

/// Fails with `InvalidOptions` (72) if the command has an option that views do not have.
fn check_options_of_view(call: &Call<'_>) -> Result<()> {
    let is_of_collection = |field: &&Field| !matches!(field.name, "dryRun" | "pipeline" | "viewOn");
    let mut options = FIELDS.iter().filter(is_of_collection);
    match options.find(|field| call.fields.element(field.name).is_some()) {
        Some(field) => {
            let message = format!("option not supported on a view: {}", field.name);
            Err(Error::new(Code::INVALID_OPTIONS, message))
        }
        None => Ok(()),
    }
}

/// The options that the command changes.
struct OptionsChange {
    capped_size_bytes: Option<u64>,
    capped_documents_max: Option<u64>,
    validation: ValidationFields,
    spacing: Option<SpacingFields>,
    expiry: Option<ExpiryField>,
    log: LogFields,
    compressor: Option<CompressorField>,
}

impl OptionsChange {
    fn read(call: &Call<'_>) -> Result<OptionsChange> {
        let size = call.fields.value("cappedSize");
        let max = call.fields.value("cappedMax");
        let series = call.fields.element("timeseries");
        Ok(OptionsChange {
            capped_size_bytes: size.map(|size| size_bytes("cappedSize", &size)).transpose()?,
            capped_documents_max: max.map(|max| documents_max(&max)).transpose()?,
            validation: ValidationFields::read(call)?,
            spacing: series.map(|series| SpacingFields::read(RawDoc::new(series.value))).transpose()?,
            expiry: ExpiryField::read(call)?,
            log: LogFields::read(call)?,
            compressor: CompressorField::read(call)?,
        })
    }

    /// Whether the command changes only an index.
    fn is_empty(&self) -> bool {
        self.capped_size_bytes.is_none()
            && self.capped_documents_max.is_none()
            && self.validation.is_empty()
            && self.spacing.is_none()
            && self.expiry.is_none()
            && self.log.is_empty()
            && self.compressor.is_none()
    }

    /// The options after the command. Fails with `InvalidOptions` (72) if the collection cannot have one of them.
    fn apply(&self, current: &CollectionOptions) -> Result<CollectionOptions> {
        let refuse = |message: &str| Err(Error::new(Code::INVALID_OPTIONS, message));
        let mut options = self.log.apply(current.clone())?;
        options.compressor = self.compressor.as_ref().map_or(current.compressor, |field| field.0);
        match (&mut options.time_series, &self.spacing) {
            (Some(TimeSeries { spacing, .. }), Some(fields)) => *spacing = fields.change(*spacing)?,
            (None, Some(_)) => return refuse("'timeseries' is only allowed for a time series collection"),
            _ => {}
        }
        if let Some(expiry) = &self.expiry {
            if current.time_series.is_none() && current.clustered_index.is_none() {
                return refuse(
                    "'expireAfterSeconds' option is only supported on collections clustered by _id",
                );
            }
            options.expire_after_s = expiry.value()?;
        }
        if current.time_series.is_some() {
            // MongoDB ignores the limits of capped collections here.
            return match self.validation.is_empty() {
                true => Ok(options),
                false => refuse("a time series collection cannot have a validator"),
            };
        }
        if self.capped_size_bytes.is_some() || self.capped_documents_max.is_some() {
            let Some(CappedLimits { size_bytes, documents_max }) = &mut options.capped else {
                return refuse("'cappedSize' and 'cappedMax' are only allowed for a capped collection");
            };
            *size_bytes = self.capped_size_bytes.unwrap_or(*size_bytes);
            *documents_max = self.capped_documents_max.or(*documents_max);
        }
        options.validation = self.validation.apply(&current.validation);
        encrypted_fields::check(&options.validation, Some(&current.validation))?;
        Ok(options)
    }
}
