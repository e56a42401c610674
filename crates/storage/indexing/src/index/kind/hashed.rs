//! Hashed indexes: entries have the hash of a field's value, so they answer equalities, but no ranges and no order.
//!
//! Always holds: equal values have the same hash. Different ones may have it too, so the filter checks each document.

use base::{Code, Error, Result};
use bson::Bson;
use document::key_values::Others;
use document::sort::{SortDirection, SortSpec};
use document::{Collation, DocRef, Value, key};

use super::ordered::{self, Ordered};
use super::{IndexKind, Properties, VisitEntry, count, named, not_measurable};
use crate::bounds::{Bounds, Interval};
use crate::collation;
use crate::conditions::Conditions;
use crate::index::{IndexSpec, KeyField, KeyKind};

/// A hashed index that is unique.
const HASHED_UNIQUE: Code = Code(16_764);
/// A key pattern with several hashed fields.
const SEVERAL_HASHED: Code = Code(31_303);
/// An array in a field of a hashed index.
const ARRAY_IN_HASHED_INDEX: Code = Code(16766);

pub(super) const PROPERTIES: Properties = Properties {
    kind: &Hashed,
    name: "hashed",
    has_values: false,
    can_index_id: true,
    ..ordered::PROPERTIES
};

pub(super) struct Hashed;

impl IndexKind for Hashed {
    fn parse_field(&self, _: &str, value: &Value<'_>) -> Result<Option<KeyKind>> {
        Ok(named(&[KeyKind::Hashed], value))
    }

    fn check_pattern(&self, written: &[KeyField]) -> Result<()> {
        if count(written, KeyKind::Hashed) > 1 {
            return Err(Error::new(SEVERAL_HASHED, "A maximum of one index field is allowed to be hashed"));
        }
        Ok(())
    }

    fn check_options(&self, index: &IndexSpec<()>, _: DocRef<'_>) -> Result<()> {
        if index.options.refuses_duplicates() && count(&index.key, KeyKind::Hashed) > 0 {
            let message = "Currently hashed indexes cannot guarantee uniqueness. Use a regular index.";
            return Err(Error::new(HASHED_UNIQUE, message));
        }
        Ok(())
    }

    fn check_measured(&self, (path, _): &KeyField) -> Result<()> {
        Err(not_measurable(path))
    }

    fn entries(
        &self,
        index: &IndexSpec,
        source: (DocRef<'_>, Others),
        visit: &mut VisitEntry<'_>,
    ) -> Result<()> {
        Ordered.entries(index, source, &mut |entry| {
            let mut with_arrays =
                entry.arrays.iter().filter_map(|(field, _)| index.key.get(usize::from(*field)));
            match with_arrays.find(|(_, kind)| *kind == KeyKind::Hashed) {
                Some((path, _)) => Err(hashed_array(path)),
                None => visit(entry),
            }
        })
    }

    fn encode(&self, value: &Value<'_>, _: SortDirection, collation: &Collation, key: &mut Vec<u8>) {
        key::encode(&Value::Int64(hash_of(value, collation)), key);
    }

    fn value_bounds(&self, values: Bounds) -> Option<Bounds> {
        let hash = |interval: &Interval| {
            // Bounds have sort keys in place of strings already.
            let hash = hash_of(&Value::from(&interval.low), Collation::simple());
            interval.is_point().then(|| Interval::point(Bson::Int64(hash)))
        };
        values.0.iter().map(hash).collect::<Option<Vec<_>>>().map(Bounds::from_intervals)
    }

    fn obstacle(
        &self,
        path: &str,
        conditions: &Conditions<'_>,
        sort: Option<&SortSpec>,
    ) -> Option<&'static str> {
        let own = &conditions.collation;
        let mut bounds =
            conditions.on_path(path).filter_map(|predicate| collation::bounds(predicate, own, own));
        let needs_order = bounds.any(|bounds| !bounds.are_points())
            || sort.is_some_and(|sort| sort.keys.iter().any(|(field, _)| field.to_string() == path));
        needs_order.then_some("the index is hashed, so it supports equalities, but no ranges and no order")
    }
}

fn hash_of(value: &Value<'_>, collation: &Collation) -> i64 {
    let mut encoded = Vec::with_capacity(16);
    collation.encode(value, &mut encoded);
    key::hash(&encoded).cast_signed()
}

fn hashed_array(path: &str) -> Error {
    let message =
        format!("hashed indexes do not currently support array values. Found array at path: {path}");
    Error::new(ARRAY_IN_HASHED_INDEX, message)
}
