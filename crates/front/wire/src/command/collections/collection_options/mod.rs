//! The options of a collection, as `create` and `collMod` have them.
//!
//! Both commands declare the fields, and the functions here read them. Always holds: what they return was checked, so that shards
//! can apply it to every document.

pub(super) mod change_log;
mod clustered_index;
mod expiry;
mod storage_engine;
mod time_series;

use base::{Code, Error, Result};
use catalog::{CappedLimits, Validation, ValidationAction, ValidationLevel};
use document::validator::Validator;
use document::{DocBuf, Value, Variables};

pub(crate) use self::clustered_index::{CLUSTERED_INDEX, clustered_index};
pub(crate) use self::expiry::{ExpiryField, expiry};
pub(crate) use self::storage_engine::{CompressorField, check_storage_engine, compressor};
pub(crate) use self::time_series::{SPACING, SpacingFields, TIME_SERIES, time_series};
use crate::call::Call;
pub(crate) use crate::request::fields::saturating;

/// Maximum size of a capped collection in bytes.
const CAPPED_BYTES_MAX: i64 = 1 << 50;
/// Maximum number of documents in a capped collection. It stands for no limit, too.
const CAPPED_DOCUMENTS_MAX: i64 = i32::MAX as i64;
/// A parsed validator may take one in so many parts of the memory for requests, and always [`VALIDATOR_BYTES`]. Each replica keeps
/// one, which no budget counts.
const VALIDATOR_PARTS: usize = 16;
const VALIDATOR_BYTES: usize = 8 << 20;
/// Databases whose collections cannot have a validator.
const WITHOUT_VALIDATORS: [&str; 3] = ["admin", "config", "local"];

/// `InvalidOptions` (72).
fn invalid<T>(message: impl Into<String>) -> Result<T> {
    Err(Error::new(Code::INVALID_OPTIONS, message))
}

/// `capped`, `size` and `max` of `create`.
pub(super) fn capped(call: &Call<'_>) -> Result<Option<CappedLimits>> {
    let (size, max) = (call.fields.value("size"), call.fields.value("max"));
    if call.fields.bool("capped") != Some(true) {
        return match size.or(max) {
            Some(_) => invalid(
                "the 'capped' field needs to be true when either the 'size' or 'max' fields are present",
            ),
            None => Ok(None),
        };
    }
    let Some(size) = size else { return invalid("the 'size' field is required when 'capped' is true") };
    let documents_max = max.map(|max| documents_max(&max)).transpose()?;
    Ok(Some(CappedLimits { size_bytes: size_bytes("size", &size)?, documents_max }))
}

/// The size of a capped collection. Fails with `BadValue` (2) if it is out of range.
pub(super) fn size_bytes(name: &str, value: &Value<'_>) -> Result<u64> {
    let size = saturating(value);
    let bound = match size {
        ..1 => "must be >= 1",
        1..=CAPPED_BYTES_MAX => return Ok(size.unsigned_abs()),
        _ => "must be <= 1125899906842624",
    };
    Err(Error::bad_value(format!("BSON field '{name}' value {bound}, actual value '{size}'")))
}

/// The maximum number of documents of a capped collection. Fails with `BadValue` (2) if it is too large.
pub(super) fn documents_max(value: &Value<'_>) -> Result<u64> {
    match saturating(value) {
        ..1 => Ok(CAPPED_DOCUMENTS_MAX.unsigned_abs()),
        max @ 1..=CAPPED_DOCUMENTS_MAX => Ok(max.unsigned_abs()),
        _ => Err(Error::bad_value("max in a capped collection has to be < 2^31 or not set")),
    }
}

/// `validator`, `validationLevel` and `validationAction`: those that the command has. The others are unset.
#[derive(Clone, Debug)]
pub(super) struct ValidationFields {
    /// An empty document removes the validator.
    validator: Option<DocBuf>,
    level: Option<ValidationLevel>,
    action: Option<ValidationAction>,
}

impl ValidationFields {
    /// Fails with MongoDB's errors for filters if the validator is not valid.
    pub(crate) fn read(call: &Call<'_>) -> Result<ValidationFields> {
        let name = call.spec.name;
        let level = call.fields.str("validationLevel");
        let action = call.fields.str("validationAction");
        let fields = ValidationFields {
            validator: call.document("validator"),
            level: level
                .map(|level| named(name, "validationLevel", &ValidationLevel::NAMES, level))
                .transpose()?,
            action: action
                .map(|action| named(name, "validationAction", &ValidationAction::NAMES, action))
                .transpose()?,
        };
        if let Some(validator) = fields.validator.as_ref().filter(|validator| !validator.as_doc().is_empty())
        {
            let collection = call.target.decode();
            let of_system =
                collection.and_then(|name| name.as_str()).is_some_and(|name| name.starts_with("system."));
            if of_system || WITHOUT_VALIDATORS.contains(&call.database) {
                return invalid(
                    "collections of the system, and those of admin, config and local, cannot have a validator",
                );
            }
            let variables = call.for_parse(Variables::default());
            Validator::parse(validator.clone(), &variables)?;
            let budget = call.state.settings.memory.bytes_max().unwrap_or(usize::MAX);
            let bytes_max = VALIDATOR_BYTES.max(budget / VALIDATOR_PARTS);
            if variables.memory.used() > bytes_max {
                return invalid(format!(
                    "the validator is too large: it may take {} MiB once it is parsed, unless --request-memory is raised",
                    bytes_max >> 20
                ));
            }
        }
        Ok(fields)
    }

    /// Whether the command has none of the fields.
    pub(super) fn is_empty(&self) -> bool {
        matches!(self, ValidationFields { validator: None, level: None, action: None })
    }

    /// The validation after the command.
    pub(super) fn apply(&self, current: &Validation) -> Validation {
        let validator = match &self.validator {
            Some(validator) => Some(validator.clone()).filter(|validator| !validator.as_doc().is_empty()),
            None => current.validator.clone(),
        };
        Validation { validator, level: self.level.or(current.level), action: self.action.or(current.action) }
    }
}

/// The value with this name. Fails with `BadValue` (2) if there is none.
fn named<T: Copy>(owner: &str, field: &str, names: &[(&'static str, T)], name: &str) -> Result<T> {
    let found = names.iter().find(|(known, _)| *known == name);
    found.map(|(_, value)| *value).ok_or_else(|| {
        let message = format!("Enumeration value '{name}' for field '{owner}.{field}' is not a valid value.");
        Error::bad_value(message)
    })
}
