//! The rules for index specifications: which keys and options exist, and which of them can be combined.
//!
//! `createIndexes` reads specifications, and other commands only key patterns. Always holds: errors have MongoDB's codes,
//! and every combination that is accepted works.

use base::limits::INDEX_FIELDS_MAX;
use base::{Code, Error, Result};
use catalog::{IndexOptions, IndexSpec, KeyKind, WildcardScope};
use document::display::show_document;
use document::number::Number;
use document::{DocRef, Value};
use router::command::IndexSelector;

use super::index_special::join_text_fields;

/// A key pattern with too many fields.
const TOO_MANY_FIELDS: Code = Code(13_103);
/// A hashed index that is unique.
const HASHED_UNIQUE: Code = Code(16_764);
/// A key pattern with several hashed fields.
const SEVERAL_HASHED: Code = Code(31_303);
/// A key pattern with several wildcards.
const SEVERAL_WILDCARDS: Code = Code(7_246_201);
/// `"wildcard"` as the kind of a field without `$**`.
const WILDCARD_AS_KIND: Code = Code(7_246_202);
/// A field beside a wildcard that the `wildcardProjection` does not exclude.
const NOT_EXCLUDED: Code = Code(7_246_209);

/// The error for an index that cannot exist: `CannotCreateIndex` (67).
pub(crate) fn cannot(message: impl Into<String>) -> Error {
    Error::new(Code::CANNOT_CREATE_INDEX, message)
}

/// Reads a key pattern.
pub(crate) fn key_pattern(key: DocRef<'_>) -> Result<Vec<(String, KeyKind)>> {
    let mut pattern: Vec<(String, KeyKind)> = Vec::new();
    for (path, order) in key.iter() {
        check_path(path)?;
        if pattern.iter().any(|(earlier, _)| earlier == path) {
            let message = format!("The field '{path}' appears more than once in the index key pattern");
            return Err(cannot(message));
        }
        pattern.push((path.to_owned(), kind(path, &order)?));
        if pattern.len() > INDEX_FIELDS_MAX {
            let message = format!("An index key pattern may have at most {INDEX_FIELDS_MAX} fields");
            return Err(Error::new(TOO_MANY_FIELDS, message));
        }
    }
    if pattern.is_empty() {
        return Err(cannot("Index keys cannot be an empty object."));
    }
    let count = |is_meant: fn(KeyKind) -> bool| pattern.iter().filter(|(_, kind)| is_meant(*kind)).count();
    if count(|kind| kind == KeyKind::Hashed) > 1 {
        let message = "A maximum of one index field is allowed to be hashed";
        return Err(Error::new(SEVERAL_HASHED, message));
    }
    if count(KeyKind::is_wildcard) > 1 {
        return Err(Error::new(SEVERAL_WILDCARDS, "At most one wildcard is allowed in a compound index"));
    }
    Ok(pattern)
}

/// Selects the index with a key pattern. Fails with `IndexNotFound` (27) if no index can have it.
pub(crate) fn selector_of_key(key: DocRef<'_>) -> Result<IndexSelector> {
    let pattern = key_pattern(key).and_then(|mut pattern| {
        // A text index has a key that differs from the one it was created with.
        let paths = join_text_fields(&mut pattern)?;
        if paths.is_empty() || paths == [KeyKind::TEXT_PATH] {
            Ok(pattern)
        } else {
            Err(cannot("no definition"))
        }
    });
    pattern.map(IndexSelector::Key).map_err(|_| {
        let message = format!("can't find index with key: {}", show_document(key));
        Error::new(Code::INDEX_NOT_FOUND, message)
    })
}

fn check_path(path: &str) -> Result<()> {
    if path.is_empty() || path.split('.').any(str::is_empty) {
        return Err(cannot("Index keys cannot contain an empty field."));
    }
    let before_wildcard = path.strip_suffix("$**").map(|before| before.strip_suffix('.').unwrap_or(before));
    // The fields of a DBRef start with '$', too.
    let is_of_reference = |part: &str| matches!(part, "$ref" | "$id" | "$db");
    let mut parts = before_wildcard.unwrap_or(path).split('.').enumerate();
    if parts.any(|(depth, part)| part.starts_with('$') && !(depth > 0 && is_of_reference(part))) {
        return Err(cannot("Index key contains an illegal field name: field name starts with '$'."));
    }
    Ok(())
}

fn kind(path: &str, order: &Value<'_>) -> Result<KeyKind> {
    let is_wildcard = path == "$**" || path.ends_with(".$**");
    match order {
        Value::String("text") => Ok(KeyKind::Text),
        Value::String(plugin) if is_wildcard => {
            Err(cannot(format!("A wildcard index has 1 or -1 in its key pattern, not '{plugin}'")))
        }
        Value::String("hashed") => Ok(KeyKind::Hashed),
        Value::String("2dsphere") => Ok(KeyKind::Sphere),
        Value::String("2d") => Ok(KeyKind::Plane),
        Value::String("wildcard") => {
            let message = format!("The field '{path}' of a wildcard index must end with '$**'");
            Err(Error::new(WILDCARD_AS_KIND, message))
        }
        Value::String(plugin) => Err(cannot(format!("Unknown index plugin '{plugin}'"))),
        other => match (is_ascending(other), is_wildcard) {
            (Some(true), false) => Ok(KeyKind::Ascending),
            (Some(false), false) => Ok(KeyKind::Descending),
            (Some(true), true) => Ok(KeyKind::Wildcard),
            (Some(false), true) => Ok(KeyKind::WildcardDescending),
            (None, _) => Err(cannot("Values in the index key pattern must be numbers other than 0.")),
        },
    }
}

/// Whether a number in a key pattern is positive. `None` if it is 0, NaN, or no number.
fn is_ascending(order: &Value<'_>) -> Option<bool> {
    let number = Number::of(order).filter(|number| !number.is_nan())?;
    let order = number.compare(Number::Int(0));
    order.is_ne().then_some(order.is_gt())
}

/// Fails if the options cannot be combined with each other or with the key. `source` is the specification as the client
/// wrote it.
pub(super) fn check(index: &IndexSpec<()>, source: DocRef<'_>) -> Result<()> {
    if let [(path, kind)] = &index.key[..]
        && path == "_id"
        && *kind != KeyKind::Hashed
    {
        return check_id_index(index, *kind, source);
    }
    if index.name == "_id_" {
        let key = show_document(DocRef::Tree(&index.key_document()));
        let message = format!(
            "The index name '_id_' is reserved for the _id index, which must have key pattern {{_id: 1}}, found key: {key}"
        );
        return Err(Error::bad_value(message));
    }
    let options = &index.options;
    if options.sparse && options.partial_filter.is_some() {
        return Err(cannot("cannot mix \"partialFilterExpression\" and \"sparse\" options"));
    }
    if options.expire_after_s.is_some() && index.key.len() > 1 {
        return Err(cannot("TTL indexes are single-field indexes, compound indexes do not support TTL"));
    }
    if options.refuses_duplicates() && index.key.iter().any(|(_, kind)| *kind == KeyKind::Hashed) {
        let message = "Currently hashed indexes cannot guarantee uniqueness. Use a regular index.";
        return Err(Error::new(HASHED_UNIQUE, message));
    }
    match index.wildcard() {
        Some((position, scope)) => check_wildcard(index, position, &scope),
        None if options.wildcard_projection.is_some() => {
            let message = "The field 'wildcardProjection' is only allowed in an 'wildcard' index";
            Err(Error::bad_value(message))
        }
        None => Ok(()),
    }
}

/// The index on `_id` exists in every collection, and has no options.
fn check_id_index(index: &IndexSpec<()>, kind: KeyKind, source: DocRef<'_>) -> Result<()> {
    if kind != KeyKind::Ascending {
        let key = show_document(DocRef::Tree(&index.key_document()));
        let message = format!("The field 'key' for an _id index must be {{_id: 1}}, but got {key}");
        return Err(Error::bad_value(message));
    }
    let is_allowed = |name: &str| matches!(name, "key" | "name" | "ns" | "v" | "collation");
    match source.iter().find(|(name, _)| !is_allowed(name)) {
        Some((name, _)) => {
            let message = format!(
                "The field '{name}' is not valid for an _id index specification. Specification: {}",
                show_document(source)
            );
            Err(Error::new(Code::INVALID_INDEX_SPECIFICATION_OPTION, message))
        }
        None => Ok(()),
    }
}

fn check_wildcard(index: &IndexSpec<()>, position: usize, scope: &WildcardScope<'_>) -> Result<()> {
    let IndexOptions { sparse, expire_after_s, wildcard_projection, .. } = &index.options;
    let unsupported = [
        (index.options.refuses_duplicates(), "unique"),
        (*sparse, "sparse"),
        (expire_after_s.is_some(), "expireAfterSeconds"),
    ];
    if let Some((_, option)) = unsupported.iter().find(|(set, _)| *set) {
        return Err(cannot(format!("Index type 'wildcard' does not support the {option} option")));
    }
    let (path, _) = index.key.get(position).ok_or_else(|| cannot("Index keys cannot be an empty object."))?;
    if path != "$**" && wildcard_projection.is_some() {
        let message = "The field 'wildcardProjection' is only allowed when 'key' is {\"$**\": ±1}";
        return Err(Error::failed_to_parse(message));
    }
    let mut beside = index.key.iter().filter(|(_, kind)| !kind.is_wildcard());
    match beside.find(|(field, _)| scope.has(field)) {
        None => Ok(()),
        Some((field, _)) if wildcard_projection.is_some() => {
            let message = format!("wildcardProjection should exclude the field '{field}' of the key");
            Err(Error::new(NOT_EXCLUDED, message))
        }
        Some((field, _)) => Err(cannot(format!(
            "The wildcard of a compound index may not include its field '{field}': exclude it with 'wildcardProjection'"
        ))),
    }
}

/// `expireAfterSeconds` of `createIndexes`: a number of seconds from 0 to 2147483647. Fractions are truncated.
pub(super) fn expire_after_seconds(value: &Value<'_>) -> Result<i32> {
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
