//! `storageEngine` of `create` and `collMod`, and `indexOptionDefaults`. They are validated as MongoDB does. Only `block_compressor` in
//! the `configString` of `storageEngine` has an effect.

use base::{Error, Result};
use catalog::CompressorName;
use document::{DocRef, Value};

use super::invalid;
use crate::call::Call;
use crate::request::fields::unknown_field;

/// The only engine whose options are accepted.
const ENGINE: &str = "wiredTiger";
const COMPRESSOR: &str = "block_compressor";

/// The compressor that `collMod` gives a collection. `None` stands for that of the cluster.
pub(crate) struct CompressorField(pub(crate) Option<CompressorName>);

impl CompressorField {
    /// Fails for every setting that would have no effect.
    pub(crate) fn read(call: &Call<'_>) -> Result<Option<CompressorField>> {
        check_storage_engine(call)?;
        let Some(Value::Document(engines)) = call.fields.value("storageEngine") else { return Ok(None) };
        let mut chosen = None;
        for (key, value) in settings(engines) {
            if key != COMPRESSOR {
                return invalid(format!(
                    "collMod can change only '{COMPRESSOR}' of the storage engine, not '{key}'"
                ));
            }
            chosen = Some(named(value)?);
        }
        Ok(Some(CompressorField(chosen)))
    }
}

/// The compressor that `create` chooses. Dumps of MongoDB have many other settings, so what PSDB does not know is no error here.
pub(crate) fn compressor(call: &Call<'_>) -> Option<CompressorName> {
    let engines = call.fields.value("storageEngine")?.as_document()?;
    named(settings(engines).filter(|(key, _)| *key == COMPRESSOR).last()?.1).ok()
}

fn named(name: &str) -> Result<CompressorName> {
    if name.is_empty() { Ok(CompressorName::None) } else { CompressorName::parse(name) }
}

/// The keys and values at the top level of the `configString`, such as `a=1,b=(c=2,d=3),e="f"`.
fn settings(engines: DocRef<'_>) -> impl Iterator<Item = (&str, &str)> {
    let text = match engines.get(ENGINE).and_then(|engine| engine.as_document()?.get("configString")) {
        Some(Value::String(text)) => text,
        _ => "",
    };
    let (mut depth, mut is_quoted) = (0_i32, false);
    let items = text.split(move |character| {
        match character {
            '"' => is_quoted = !is_quoted,
            '(' | '[' | '{' if !is_quoted => depth += 1,
            ')' | ']' | '}' if !is_quoted => depth -= 1,
            _ => {}
        }
        character == ',' && depth == 0 && !is_quoted
    });
    items.filter(|item| !item.trim().is_empty()).map(|item| {
        let (key, value) = item.split_once(['=', ':']).unwrap_or((item, "true"));
        (key.trim().trim_matches('"'), value.trim().trim_matches('"'))
    })
}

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
