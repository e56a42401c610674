//! The interface of a kind of index, and the list of all kinds. It is what PostgreSQL calls an index access method.
//!
//! Each field of a key has a [`KeyKind`], which is stored. It leads to constant [`Properties`], and to the [`IndexKind`] with the
//! behaviour. A new kind is a module here, a line in [`ALL`] and in [`KeyKind::properties`], and its stored variant and options.
//!
//! Always holds: the bounds that a kind gives for a filter contain one of the entries that it gives for each matching document.

mod parts;

pub(super) mod geo;
mod hashed;
mod ordered;
pub(super) mod text;
mod vector;
pub(crate) mod wildcard;

use base::{Code, Error, Result};
use bson::Document;
use document::filter::Filter;
use document::key_values::{Arrays, Others};
use document::number::Number;
use document::path::Path;
use document::sort::{SortDirection, SortSpec};
use document::update::Update;
use document::{Collation, DocRef, Value};

use super::{IndexOptions, IndexSpec, KeyField, KeyKind};
use crate::bounds::Bounds;
use crate::conditions::Conditions;
use crate::search::{Search, TopK};

/// All kinds that can be created, in the order in which they may claim a field of a key pattern.
pub(super) const ALL: [&dyn IndexKind; 5] =
    [&text::Text, &wildcard::Wildcard, &geo::Geo, &hashed::Hashed, &ordered::Ordered];

/// The newest value of a [`Properties::version_option`]. All versions are built as this one.
pub(super) const VERSION: i32 = 3;

impl KeyKind {
    /// What such a field can do.
    #[inline]
    pub fn properties(self) -> &'static Properties {
        match self {
            KeyKind::Ascending | KeyKind::Descending => &ordered::PROPERTIES,
            KeyKind::Hashed => &hashed::PROPERTIES,
            KeyKind::Wildcard | KeyKind::WildcardDescending => &wildcard::PROPERTIES,
            KeyKind::Sphere => &geo::SPHERE,
            KeyKind::Plane => &geo::PLANE,
            KeyKind::Text => &text::PROPERTIES,
            KeyKind::Vector => &vector::PROPERTIES,
        }
    }
}

/// The constant facts about a field of a key.
pub struct Properties {
    /// Its behaviour.
    pub kind: &'static dyn IndexKind,
    /// Its name in messages, and in key patterns unless it has values.
    pub name: &'static str,
    /// Whether entries have the values of the field, in their order.
    pub has_values: bool,
    /// Whether an entry has a part of a value. A document then has an entry for every combination of its parts with the values of
    /// the other fields, and none without parts.
    pub has_parts: bool,
    /// Whether the field stands for many paths, among which a scan chooses ([`IndexKind::resolve`]).
    pub has_many_paths: bool,
    /// Whether the index may have a collation.
    pub can_collate: bool,
    /// Whether a time series may have the index.
    pub can_index_series: bool,
    /// Whether a collection may have only one such index.
    pub is_one_per_collection: bool,
    /// Whether version 1 of the stable API has the index.
    pub is_in_stable_api: bool,
    /// Why `explain` calls the index unusable if it may lack entries of matching documents.
    pub unanswerable: &'static str,
    /// Whether a key of only `_id` makes another index than the one that every collection has.
    pub(super) can_index_id: bool,
    /// The option with the version of the index.
    pub(super) version_option: Option<&'static str>,
    /// A field that MongoDB's key pattern has after this one.
    pub(super) shown_after: Option<&'static str>,
}

/// A kind of index. The defaults are the behaviour of an ordered field.
pub trait IndexKind: Sync {
    // The definition. Every kind sees every specification, so that it can refuse its options in an index of another kind.

    /// The field of a key pattern, if it is of this kind.
    fn parse_field(&self, path: &str, value: &Value<'_>) -> Result<Option<KeyKind>>;

    /// Fails if this is no key pattern, whatever it is used for.
    fn check_pattern(&self, _written: &[KeyField]) -> Result<()> {
        Ok(())
    }

    /// Turns a key pattern into the key that is stored. Fails if no index can have it.
    fn normalize(&self, _key: &mut Vec<KeyField>) -> Result<()> {
        Ok(())
    }

    /// Reads the options of this kind from a specification.
    fn read_options(
        &self,
        _written: &[KeyField],
        _source: DocRef<'_>,
        _options: &mut IndexOptions,
    ) -> Result<()> {
        Ok(())
    }

    /// Fails if the options do not fit the key.
    fn check_options(&self, _index: &IndexSpec<()>, _source: DocRef<'_>) -> Result<()> {
        Ok(())
    }

    /// Adds the options of this kind to a definition, as `listIndexes` shows them.
    fn describe(&self, _options: &IndexOptions, _definition: &mut Document) {}

    /// Sets the options of a new index that stored indexes may lack.
    fn complete(&self, _options: &mut IndexOptions) {}

    /// Fails if a time series cannot have such a field on its measurements.
    fn check_measured(&self, _field: &KeyField) -> Result<()> {
        Ok(())
    }

    // The keys.

    /// Calls `visit` for every entry of a document. Entries may repeat. Fails if the index cannot have the document.
    fn entries(
        &self,
        index: &IndexSpec,
        source: (DocRef<'_>, Others),
        visit: &mut VisitEntry<'_>,
    ) -> Result<()>;

    /// Appends a value of an [`Entry`] to its key.
    fn encode(&self, value: &Value<'_>, direction: SortDirection, collation: &Collation, key: &mut Vec<u8>) {
        match direction {
            SortDirection::Ascending => collation.encode(value, key),
            SortDirection::Descending => collation.encode_descending(value, key),
        }
    }

    /// Whether an update can change what the entries have of the field with this path.
    fn is_touched(&self, _index: &IndexSpec, path: &str, update: &Update) -> bool {
        update.touches(&Path::parse(path))
    }

    // What it can answer.

    /// The bounds of the entries for these bounds of a field's values. `None` if these do not limit them.
    fn value_bounds(&self, values: Bounds) -> Option<Bounds> {
        Some(values)
    }

    /// The bounds of a field with parts.
    fn part_bounds(&self, _index: &IndexSpec, _field: &KeyField, _conditions: &Conditions<'_>) -> Bounds {
        Bounds::full()
    }

    /// Whether each document that meets the conditions has a part in the field with this path.
    fn implies_parts(&self, _path: &str, _conditions: &Conditions<'_>) -> bool {
        false
    }

    /// The best use of an index with many paths. `None` if each may miss matching documents. `multikey` is as in a [`Layout`], and
    /// `bounds_of` gives the planner's bounds for one.
    fn resolve(
        &self,
        _index: &IndexSpec,
        _multikey: &[Vec<u16>],
        _conditions: &Conditions<'_>,
        _bounds_of: &dyn Fn(&Layout) -> Vec<Bounds>,
    ) -> Option<Resolved> {
        None
    }

    /// Whether the index has the values at a path.
    fn has_path(&self, index: &IndexSpec, path: &str) -> bool {
        index.key.iter().any(|(field, _)| field == path)
    }

    /// For `explain`: why the first field of an index, with this path, does not serve a read that an ordered one would serve.
    fn obstacle(
        &self,
        _path: &str,
        _conditions: &Conditions<'_>,
        _sort: Option<&SortSpec>,
    ) -> Option<&'static str> {
        None
    }

    /// Fails if the filter has an operator that requires an index of this kind, and none supports it.
    fn check_required(&self, _read: &Required<'_>) -> Result<()> {
        Ok(())
    }

    // The scan.

    /// How the index finds the first documents of a read, if it need not fetch all within its bounds. `is_chosen` says that the plan
    /// scans this index already. Otherwise, it scans the collection.
    fn search(&self, _index: &IndexSpec, _read: TopK<'_>, _is_chosen: bool) -> Option<Search> {
        None
    }
}

/// An index entry of a document, before it is encoded.
pub struct Entry<'e> {
    /// How each value is encoded.
    pub kinds: &'e [KeyKind],
    /// The values of its key. `None` for an absent one.
    pub values: &'e [Option<Value<'e>>],
    /// The arrays that they come from.
    pub arrays: &'e Arrays,
    /// What the kind stores beside the key, for its searches.
    pub payload: &'e [u8],
}

/// Gets the entries of a document.
pub type VisitEntry<'v> = dyn FnMut(&Entry<'_>) -> Result<()> + 'v;

/// The fields of the entries that a scan visits, where they differ from the key of the index.
#[derive(Clone)]
pub struct Layout {
    /// The fields.
    pub key: Vec<KeyField>,
    /// For each one, the components of its path at which documents may have arrays.
    pub multikey: Vec<Vec<u16>>,
}

/// An index with many paths, as an index on those that a read uses.
pub struct Resolved {
    /// The fields of its entries.
    pub layout: Layout,
    /// Their bounds.
    pub bounds: Vec<Bounds>,
    /// Whether entries of other fields of the documents lie within the bounds too.
    pub has_other_fields: bool,
}

/// A read with an operator that requires an index.
pub struct Required<'r> {
    /// Its filter.
    pub filter: &'r Filter,
    /// Whether it has a hint.
    pub has_hint: bool,
    /// The indexes that it may use.
    pub indexes: &'r [&'r IndexSpec],
    /// The hidden indexes of the collection.
    pub hidden: &'r [&'r IndexSpec],
    /// Whether the planner has a bounded scan for some conditions.
    pub is_indexed: &'r dyn Fn(&Conditions<'_>) -> bool,
}

/// Fails as MongoDB does if a read lacks an index that it requires. With the index, the operator is a condition like others, and
/// the planner may choose any access path.
pub fn check_required(read: &Required<'_>) -> Result<()> {
    ALL.iter().try_for_each(|kind| kind.check_required(read))
}

/// The error for an index that cannot exist: `CannotCreateIndex` (67).
pub(super) fn cannot(message: impl Into<String>) -> Error {
    Error::new(Code::CANNOT_CREATE_INDEX, message)
}

fn no_plan(reason: &str) -> Error {
    no_plan_for("", reason)
}

/// The same, after the condition that lacks an index.
fn no_plan_for(condition: &str, reason: &str) -> Error {
    let message =
        format!("error processing query: {condition}planner returned error :: caused by :: {reason}");
    Error::new(Code::NO_QUERY_EXECUTION_PLANS, message)
}

fn not_measurable(path: &str) -> Error {
    cannot(format!(
        "Indexes on measurement fields of a time series must be ascending, descending or '2dsphere': {path}"
    ))
}

/// The kind whose name is the value in a key pattern.
fn named(kinds: &[KeyKind], value: &Value<'_>) -> Option<KeyKind> {
    kinds.iter().copied().find(|kind| matches!(value, Value::String(name) if *name == kind.properties().name))
}

/// The number of fields of a kind in a key.
fn count(key: &[KeyField], kind: KeyKind) -> usize {
    key.iter().filter(|field| field.1 == kind).count()
}

/// A numeric option without its fraction. Decimals are not accepted.
fn integer(value: &Value<'_>) -> Option<i32> {
    let number = Number::of(value).filter(|_| !matches!(value, Value::Decimal128(_)))?;
    number.truncated()?.try_into().ok()
}

/// Fails with `CannotCreateIndex` (67) if there is no such version of an index.
fn check_version(source: DocRef<'_>, option: &str) -> Result<()> {
    match source.get(option).map_or(Some(VERSION), |value| integer(&value)) {
        Some(1..=VERSION) => Ok(()),
        _ => Err(cannot(format!("{option} must be a number from 1 to {VERSION}"))),
    }
}
