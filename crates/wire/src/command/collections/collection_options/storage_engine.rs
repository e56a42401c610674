//! `storageEngine` and `indexOptionDefaults` of `create`: validated as MongoDB does, and without effect.

use base::{Error, Result};
use document::{DocRef, Value};

use super::invalid;
use crate::call::Call;
use crate::fields::unknown_field;

/// The only engine whose options are accepted.
const ENGINE: &str = "wiredTiger";

/// Fails if one of the fields has options of another engine, or none that MongoDB has.
pub(crate) fn check_storage_engine(call: &Call<'_>) -> Result<()> {
    let document = |name: &str| call.fields.value(name).and_then(|value| value.as_document());
    document("storageEngine").map_or(Ok(()), check)?;
    for (name, value) in document("indexOptionDefaults").iter().flat_map(|defaults| defaults.iter()) {
        match (name, value) {
            ("storageEngine", Value::Document(engines)) => check(engines)?,
            ("storageEngine", Value::Null | Value::Undefined) => {}
            ("storageEngine", _) => {
                let message = "BSON field 'create.indexOptionDefaults.storageEngine' must be an object";
                return Err(Error::type_mismatch(message));
            }
            _ => return Err(unknown_field("create.indexOptionDefaults", name)),
        }
    }
    Ok(())
}

fn check(engines: DocRef<'_>) -> Result<()> {
    for (name, options) in engines.iter() {
        let Value::Document(options) = options else {
            return Err(Error::bad_value(format!("'storageEngine.{name}' has to be an embedded document.")));
        };
        if name != ENGINE {
            return invalid(format!("{name} is not a registered storage engine for this server"));
        }
        for (name, value) in options.iter() {
            match (name, value) {
                ("configString", Value::String(_)) => {}
                ("configString", _) => return Err(Error::type_mismatch("'configString' must be a string.")),
                _ => return invalid(format!("'{name}' is not a supported option.")),
            }
        }
    }
    Ok(())
}
