//! The options of text and geospatial indexes.
//!
//! A text index has one field for the terms of all its texts, whose paths are in the options. Always holds: only indexes
//! with such a field have these options.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Code, Error, Result};
use catalog::{KeyKind, PlaneSquare};
use document::number::Number;
use document::text::{ALL_FIELDS, Language, StopList, TextFields};
use document::{Value, geo};

use super::index_spec::cannot;
use crate::fields::Fields;

/// The second field of a text index in MongoDB's definitions: the scores of the terms.
const SCORE_PATH: &str = "_ftsx";
/// A key pattern with several `2d` fields.
const SEVERAL_PLANES: Code = Code(16_800);
/// A key pattern with another field before the `2d` field.
const PLANE_NOT_FIRST: Code = Code(16_801);
/// The first weight that is too large.
const WEIGHT_END: u32 = 100_000;
/// The number of versions of text and `2dsphere` indexes. All are built as the last one.
const VERSIONS: i64 = 3;

type Pattern = Vec<(String, KeyKind)>;

/// Replaces the text fields of a key pattern by one field for the terms. Returns the paths of the text fields.
///
/// Fails with `CannotCreateIndex` (67) if there are other fields between them, or fields of other special kinds.
pub(super) fn join_text_fields(pattern: &mut Pattern) -> Result<Vec<String>> {
    let is_plugin = |kind: &KeyKind| *kind == KeyKind::Hashed || kind.is_special();
    let mut plugins = pattern.iter().map(|(_, kind)| *kind).filter(is_plugin);
    let first = plugins.next();
    if plugins.any(|kind| Some(kind) != first) {
        return Err(cannot("Can't use more than one index plugin for a single index."));
    }
    check_plane(pattern)?;
    let Some(start) = pattern.iter().position(|(_, kind)| *kind == KeyKind::Text) else {
        return Ok(Vec::new());
    };
    let count = pattern.iter().skip(start).take_while(|(_, kind)| *kind == KeyKind::Text).count();
    let terms = (KeyKind::TEXT_PATH.to_owned(), KeyKind::Text);
    let paths: Vec<String> = pattern.splice(start..start + count, [terms]).map(|(path, _)| path).collect();
    if pattern.iter().filter(|(_, kind)| *kind == KeyKind::Text).count() > 1 {
        return Err(cannot("'text' fields in index must all be adjacent"));
    }
    let is_definition = paths == [KeyKind::TEXT_PATH];
    if is_definition && pattern.get(start + 1).is_some_and(|(path, _)| path == SCORE_PATH) {
        pattern.remove(start + 1);
    }
    Ok(paths)
}

fn check_plane(pattern: &Pattern) -> Result<()> {
    let planes = pattern.iter().filter(|(_, kind)| *kind == KeyKind::Plane).count();
    if planes > 1 {
        return Err(Error::new(SEVERAL_PLANES, "can't have 2 geo fields"));
    }
    if planes == 1 && pattern.first().is_none_or(|(_, kind)| *kind != KeyKind::Plane) {
        return Err(Error::new(PLANE_NOT_FIRST, "2d has to be first in index"));
    }
    Ok(())
}

/// The texts of a text index: those in the key and those with a weight. `None` if it is no text index.
///
/// Fails with `CannotCreateIndex` (67) for invalid weights or languages, and with `TypeMismatch` (14).
pub(super) fn text_fields(paths: &[String], fields: &Fields<'_>) -> Result<Option<Arc<TextFields>>> {
    check_version(fields, "textIndexVersion")?;
    let given = weights(fields)?;
    if paths.is_empty() {
        return match given {
            Some(_) => Err(cannot("the field 'weights' can only be specified with text indexes")),
            None => Ok(None),
        };
    }
    let in_key = paths.iter().filter(|path| *path != KeyKind::TEXT_PATH);
    let mut weights: BTreeMap<String, u32> = in_key.map(|path| (path.clone(), 1)).collect();
    weights.extend(given.unwrap_or_default());
    if weights.is_empty() {
        return Err(cannot("a text index needs at least one field with text, in its key or in 'weights'"));
    }
    for path in weights.keys() {
        let is_valid = |part: &str| !part.is_empty() && !part.starts_with('$');
        if path != ALL_FIELDS && !path.split('.').all(is_valid) {
            return Err(cannot(format!("'{path}' is no field that a text index can have")));
        }
    }
    let language = fields.str("default_language").unwrap_or("english");
    let default_language = Language::find(language).ok_or_else(|| {
        cannot(format!("default_language is not valid: the language '{language}' is not supported"))
    })?;
    let language_override = fields.str("language_override").unwrap_or("language");
    if language_override.is_empty() || language_override.starts_with('$') {
        return Err(cannot("language_override is not valid: it must be the name of a field"));
    }
    Ok(Some(Arc::new(TextFields {
        weights,
        default_language,
        language_override: language_override.to_owned(),
        stop_list: StopList::default(),
    })))
}

fn weights(fields: &Fields<'_>) -> Result<Option<BTreeMap<String, u32>>> {
    let document = match fields.value("weights") {
        None => return Ok(None),
        // MongoDB's short form for the weight 1 has no effect if the field is in the key.
        Some(Value::String(_) | Value::Array(_)) => return Err(cannot("'weights' must be an object")),
        Some(Value::Document(document)) => document,
        Some(other) => {
            let found = other.kind().name();
            return Err(Error::type_mismatch(format!(
                "The field 'weights' must be an object, but got {found}"
            )));
        }
    };
    let weight = |(path, value): (&str, Value<'_>)| {
        let number =
            Number::of(&value).and_then(Number::truncated).and_then(|weight| u32::try_from(weight).ok());
        let weight = number.filter(|weight| (1..WEIGHT_END).contains(weight)).ok_or_else(|| {
            cannot(format!(
                "text index weight must be in the exclusive interval (0,{WEIGHT_END}): the weight of '{path}'"
            ))
        })?;
        Ok((path.to_owned(), weight))
    };
    document.iter().map(weight).collect::<Result<_>>().map(Some)
}

/// `bits` of a `2d` index. Fails with `InvalidOptions` (72) unless it is a number from 1 to 32.
pub(super) fn bits(pattern: &Pattern, fields: &Fields<'_>) -> Result<Option<i32>> {
    let Some(bits) = fields.value("bits").filter(|_| is_on_plane(pattern)) else { return Ok(None) };
    let number = Number::of(&bits).filter(|_| is_plain(&bits)).and_then(Number::truncated);
    let number =
        number.filter(|number| (1..=32).contains(number)).and_then(|number| i32::try_from(number).ok());
    let invalid = || Error::new(Code::INVALID_OPTIONS, "bits in geo index must be between 1 and 32");
    number.ok_or_else(invalid).map(Some)
}

fn is_on_plane(pattern: &Pattern) -> bool {
    pattern.iter().any(|(_, kind)| *kind == KeyKind::Plane)
}

/// The square of a `2d` index, if the client has set its sides. Also checks the version of geospatial indexes.
///
/// Fails with `InvalidOptions` (72) if the least coordinate is not below the greatest one.
pub(super) fn plane(pattern: &Pattern, fields: &Fields<'_>) -> Result<Option<PlaneSquare>> {
    check_version(fields, "2dsphereIndexVersion")?;
    if !is_on_plane(pattern) {
        return Ok(None);
    }
    let invalid = |message: &str| Error::new(Code::INVALID_OPTIONS, message);
    let side = |name: &str| fields.value(name).and_then(|value| geo::coordinate(&value));
    let (min, max) = (side("min"), side("max"));
    if min.is_none() && max.is_none() {
        return Ok(None);
    }
    let default = PlaneSquare::default();
    let square = PlaneSquare { min: min.unwrap_or(default.min), max: max.unwrap_or(default.max) };
    let is_valid = square.min < square.max && square.min.is_finite() && square.max.is_finite();
    if is_valid {
        Ok(Some(square))
    } else {
        Err(invalid("region for hash must be valid and have positive area"))
    }
}

/// Fails with `CannotCreateIndex` (67) if there is no such version of an index.
fn check_version(fields: &Fields<'_>, name: &str) -> Result<()> {
    let Some(value) = fields.value(name) else { return Ok(()) };
    let version = Number::of(&value).filter(|_| is_plain(&value)).and_then(Number::truncated);
    match version {
        Some(1..=VERSIONS) => Ok(()),
        _ => Err(cannot(format!("{name} must be a number from 1 to {VERSIONS}"))),
    }
}

fn is_plain(number: &Value<'_>) -> bool {
    !matches!(number, Value::Decimal128(_))
}
