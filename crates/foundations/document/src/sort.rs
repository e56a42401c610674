//! Sort specifications and sort keys.
//!
//! They are used by `query` (local sorts), `coordinator` (merging sorted streams), the `$sort` stage and index
//! specifications. The sort key of a document is a byte string that compares as the documents do.
//!
//! `{$meta: ..}` sorts by metadata, such as the score of a text search. Its key is a path that no field can have, because
//! it begins with `$`: `$textScore`.
//!
//! Invariants: an array sorts by its smallest element in ascending order, and by its largest in descending order. Two fields
//! of the elements of one array sort by the combination that comes first. A missing field sorts as null, and an empty array
//! below that.

mod top;

use std::cmp::Ordering;

use base::{Code, Error, Result, limits};
use bson::{Bson, Document};
use serde::{Deserialize, Serialize};

pub(crate) use self::top::{is_among_first, ranks};
use crate::collation::Collation;
use crate::context::EvalContext;
use crate::display::show_value;
use crate::key_values::{self, Others};
use crate::metadata::{Metadata, MetadataField};
use crate::number::Number;
use crate::number::arithmetic::{Numeric, Rounding};
use crate::path::{self, Part, Path, parse_field_path};
use crate::value::{DocRef, Value};

const INVALID_SORT_KEY: Code = Code(15_974);
const INVALID_SORT_DIRECTION: Code = Code(15_975);
const SORT_EXPRESSION_NOT_META: Code = Code(17_312);
const INVALID_META_SORT: Code = Code(31_138);
const DUPLICATE_SORT_KEY: Code = Code(7_472_500);

/// The direction of one field of a sort or an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SortDirection {
    /// `1`
    Ascending,
    /// `-1`
    Descending,
}

impl SortDirection {
    /// `1` or `-1`.
    pub fn to_i32(self) -> i32 {
        match self {
            SortDirection::Ascending => 1,
            SortDirection::Descending => -1,
        }
    }

    /// The other one.
    #[must_use]
    pub fn reversed(self) -> SortDirection {
        match self {
            SortDirection::Ascending => SortDirection::Descending,
            SortDirection::Descending => SortDirection::Ascending,
        }
    }
}

/// The fields to sort by, the most significant first. Without fields there is no order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SortSpec {
    /// Each path at most once.
    pub keys: Vec<(Path, SortDirection)>,
}

impl SortSpec {
    /// Parses `{a: 1, b: -1}`.
    pub fn parse(doc: DocRef<'_>) -> Result<SortSpec> {
        let mut keys: Vec<(Path, SortDirection)> = Vec::new();
        let mut fields = 0;
        for (name, value) in doc.iter() {
            if let Value::Document(operator) = value {
                // The best results come first, but the greatest distances too, as in MongoDB.
                keys.push((parse_metadata(operator)?, SortDirection::Descending));
                continue;
            }
            fields += 1;
            if fields > limits::INDEX_FIELDS_MAX {
                let message =
                    format!("too many compound keys: a sort has at most {}", limits::INDEX_FIELDS_MAX);
                return Err(Error::new(Code::TOO_MANY_KEY_FIELDS, message));
            }
            let direction = parse_direction(name, &value)?;
            let path = parse_field_path(name)?;
            if keys.iter().any(|(earlier, _)| *earlier == path) {
                let message = format!("$sort key must not contain duplicate keys: {name}");
                return Err(Error::new(DUPLICATE_SORT_KEY, message));
            }
            keys.push((path, direction));
        }
        Ok(SortSpec { keys })
    }

    /// Parses `{a: 1, b: -1}` for the elements of an array, as `$push` and `$sortArray` sort them. In contrast to
    /// [`SortSpec::parse`], the names may begin with `$`. Fails with `BadValue` (2).
    pub(crate) fn of_elements(pattern: DocRef<'_>) -> Result<SortSpec> {
        if pattern.is_empty() {
            return Err(Error::bad_value("The $sort pattern is empty when it should be a set of fields."));
        }
        let mut keys = Vec::new();
        for (name, direction) in pattern.iter() {
            if name.is_empty() {
                return Err(Error::bad_value("The $sort field cannot be empty"));
            }
            let path = Path::parse_bounded(name)?;
            if path.has_empty_part() {
                let message = format!("The $sort field is a dotted field but has an empty part: {name}");
                return Err(Error::bad_value(message));
            }
            let direction = match Number::of(&direction).and_then(Number::integer) {
                Some(1) => SortDirection::Ascending,
                Some(-1) => SortDirection::Descending,
                _ => return Err(Error::bad_value("The $sort element value must be either 1 or -1")),
            };
            keys.push((path, direction));
        }
        Ok(SortSpec { keys })
    }

    /// Whether there is nothing to sort by.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The order of `$near`: the nearest documents first.
    pub fn by_distance() -> SortSpec {
        SortSpec { keys: vec![(metadata_path("geoNearDistance"), SortDirection::Ascending)] }
    }

    /// The order of `$vectorSearch`: the most similar vectors first.
    pub(crate) fn by_vector_score() -> SortSpec {
        SortSpec { keys: vec![(metadata_path("vectorSearchScore"), SortDirection::Descending)] }
    }

    /// The order of `$search` without a `sort`: the best matches first.
    pub(crate) fn by_search_score() -> SortSpec {
        SortSpec { keys: vec![(metadata_path("searchScore"), SortDirection::Descending)] }
    }

    /// The metadata that the sort needs.
    pub fn metadata(&self) -> impl Iterator<Item = MetadataField> {
        self.keys.iter().filter_map(|(path, _)| metadata_at(path))
    }

    /// The document's sort key, if strings compare by their bytes. Fails like [`SortSpec::key_with`].
    pub fn key(&self, doc: DocRef<'_>) -> Result<Vec<u8>> {
        self.key_by(doc, Collation::simple())
    }

    /// The document's sort key under a collation. Fails like [`SortSpec::key_with`].
    pub fn key_by(&self, doc: DocRef<'_>, collation: &Collation) -> Result<Vec<u8>> {
        self.key_with(doc, None, collation)
    }

    /// The sort key of the document whose metadata the context has. Fails like [`SortSpec::key_with`].
    pub(crate) fn key_in(&self, doc: DocRef<'_>, cx: &EvalContext) -> Result<Vec<u8>> {
        self.key_with(doc, cx.metadata().as_deref(), cx.collation())
    }

    /// The values by which a document sorts, for `{$meta: "sortKey"}`.
    pub fn values(&self, doc: DocRef<'_>, metadata: Option<&Metadata>, collation: &Collation) -> Vec<Bson> {
        let value = |(path, direction): &(Path, SortDirection)| match metadata_at(path) {
            Some(field) => metadata.and_then(|metadata| metadata.get(field)).cloned().unwrap_or(Bson::Null),
            None => sort_value(doc, path, *direction, collation).0.to_bson(),
        };
        self.keys.iter().map(value).collect()
    }

    /// As [`SortSpec::key_by`], for a document with metadata. Fails with `BadValue` (2) if two fields have different arrays
    /// on their paths.
    pub fn key_with(
        &self,
        doc: DocRef<'_>,
        metadata: Option<&Metadata>,
        collation: &Collation,
    ) -> Result<Vec<u8>> {
        let mut out = Vec::with_capacity(self.keys.len() * 16);
        if let [(path, direction)] = self.keys.as_slice()
            && is_id(path)
        {
            // Like the index on `_id`, a sort by it alone takes an array as a whole.
            encode(doc.get("_id"), *direction, collation, &mut out);
            return check_key(&out).map(|()| out);
        }
        let mut arrays = 0;
        for (path, direction) in &self.keys {
            let value = match metadata_at(path) {
                None => {
                    let (value, has_array) = sort_value(doc, path, *direction, collation);
                    arrays += usize::from(has_array);
                    Some(value)
                }
                Some(field) => metadata.and_then(|metadata| metadata.get(field)).map(Value::from),
            };
            encode(value, *direction, collation, &mut out);
            check_key(&out)?;
        }
        if arrays > 1 { self.key_of_arrays(doc, metadata, collation) } else { Ok(out) }
    }

    /// The lowest key of all combinations of values that the document has in its arrays.
    fn key_of_arrays(
        &self,
        doc: DocRef<'_>,
        metadata: Option<&Metadata>,
        collation: &Collation,
    ) -> Result<Vec<u8>> {
        let path_text = |(path, _): &(Path, SortDirection)| path.to_string();
        // Values that are the same in all combinations.
        let fixed = |(path, direction): &(Path, SortDirection)| match metadata_at(path) {
            Some(field) => {
                Some(metadata.and_then(|metadata| metadata.get(field)).map_or(Value::Null, Value::from))
            }
            None => path::has_position(doc, path).then(|| sort_value(doc, path, *direction, collation).0),
        };
        let fixed: Vec<Option<Value<'_>>> = self.keys.iter().map(fixed).collect();
        if fixed.iter().any(Option::is_some) {
            // Their arrays count too when two fields have different ones.
            let all: Vec<String> = self.keys.iter().map(path_text).collect();
            key_values::walk(all.iter().map(String::as_str), doc, Others::Documents, &mut |_, _| Ok(()))
                .map_err(parallel_arrays)?;
        }
        let others = self.keys.iter().zip(&fixed).filter(|(_, fixed)| fixed.is_none());
        let others: Vec<String> = others.map(|(key, _)| path_text(key)).collect();
        let mut lowest: Option<Vec<u8>> = None;
        key_values::walk(others.iter().map(String::as_str), doc, Others::Documents, &mut |values, _| {
            let mut key = Vec::with_capacity(self.keys.len() * 16);
            let mut values = values.iter();
            for ((_, direction), fixed) in self.keys.iter().zip(&fixed) {
                encode(fixed.or_else(|| *values.next()?), *direction, collation, &mut key);
                check_key(&key)?;
            }
            if lowest.as_ref().is_none_or(|lowest| key < *lowest) {
                lowest = Some(key);
            }
            Ok(())
        })
        .map_err(parallel_arrays)?;
        Ok(lowest.unwrap_or_default())
    }

    /// The specification as a document.
    pub fn to_document(&self) -> Document {
        let field =
            |(path, direction): &(Path, SortDirection)| (path.to_string(), Bson::Int32(direction.to_i32()));
        self.keys.iter().map(field).collect()
    }
}

fn parallel_arrays(_: Error) -> Error {
    Error::bad_value("cannot sort with keys that are parallel arrays")
}

fn is_id(path: &Path) -> bool {
    path.parts().len() == 1 && path.first() == "_id"
}

/// Appends a part of a sort key. A missing value is null.
fn encode(value: Option<Value<'_>>, direction: SortDirection, collation: &Collation, out: &mut Vec<u8>) {
    let value = value.unwrap_or(Value::Null);
    match direction {
        SortDirection::Ascending => collation.encode(&value, out),
        SortDirection::Descending => collation.encode_descending(&value, out),
    }
}

/// The value at `path` that the document sorts by, and whether there is an array on the path.
fn sort_value<'a>(
    doc: DocRef<'a>,
    path: &Path,
    direction: SortDirection,
    collation: &Collation,
) -> (Value<'a>, bool) {
    let mut best: Option<Value<'a>> = None;
    let mut consider = |value: Value<'a>| {
        let better = best.as_ref().is_none_or(|best| match direction {
            SortDirection::Ascending => collation.compare(&value, best) == Ordering::Less,
            SortDirection::Descending => collation.compare(&value, best) == Ordering::Greater,
        });
        if better {
            best = Some(value);
        }
    };
    let has_array = path::sort_values(doc, path, &mut consider);
    (best.unwrap_or(Value::Null), has_array)
}

/// The path that stands for this kind of metadata.
fn metadata_path(name: &str) -> Path {
    Path::from_parts(vec![Part::new(&format!("${name}"))])
}

fn metadata_at(path: &Path) -> Option<MetadataField> {
    path.first().strip_prefix('$').and_then(MetadataField::find)
}

/// Parses `{$meta: ..}`.
fn parse_metadata(operator: DocRef<'_>) -> Result<Path> {
    let mut fields = operator.iter();
    let Some(("$meta", value)) = fields.next() else {
        return Err(Error::new(
            SORT_EXPRESSION_NOT_META,
            "$meta is the only expression supported by $sort right now",
        ));
    };
    if fields.next().is_some() {
        return Err(Error::failed_to_parse("Cannot have additional keys in a $meta sort specification"));
    }
    match value {
        Value::String(
            name @ ("textScore" | "randVal" | "searchScore" | "vectorSearchScore" | "geoNearDistance"
            | "score"),
        ) => Ok(metadata_path(name)),
        other => Err(Error::new(INVALID_META_SORT, format!("Illegal $meta sort: {}", show_value(&other)))),
    }
}

#[inline]
fn check_key(key: &[u8]) -> Result<()> {
    if key.len() <= limits::SORT_KEY_BYTES_MAX {
        return Ok(());
    }
    let message = format!("The sort key of a document exceeds {} bytes", limits::SORT_KEY_BYTES_MAX);
    Err(Error::new(Code::BSON_OBJECT_TOO_LARGE, message))
}

/// Parses `1` or `-1`. A double loses its fraction, and a decimal is rounded.
fn parse_direction(name: &str, value: &Value<'_>) -> Result<SortDirection> {
    let Some(number) = Numeric::of(value) else {
        let message = format!("Illegal key in $sort specification: {name}: {}", show_value(value));
        return Err(Error::new(INVALID_SORT_KEY, message));
    };
    let rounding = if number.is_decimal() { Rounding::HalfEven } else { Rounding::Truncate };
    match number.round_to(0, rounding).and_then(|whole| whole.number().truncated()) {
        Some(1) => Ok(SortDirection::Ascending),
        Some(-1) => Ok(SortDirection::Descending),
        _ => Err(Error::new(
            INVALID_SORT_DIRECTION,
            "$sort key ordering must be 1 (for ascending) or -1 (for descending)",
        )),
    }
}
