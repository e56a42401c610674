//! Ordered indexes, `1` and `-1`: entries have the values of the fields.
//!
//! An array on the path of a field has one entry for each element. An absent field is indexed as null, and an empty array as
//! undefined. Always holds: every value that a filter can see at an indexed path has an entry, except that a sparse index has none
//! without any field.

use base::Result;
use document::key_values::{Others, walk};
use document::number::Number;
use document::sort::SortDirection;
use document::{DocRef, Value};
use smallvec::SmallVec;

use super::{Entry, IndexKind, Properties, VisitEntry};
use crate::index::{IndexSpec, KeyKind};

/// The other kinds state how they differ from these.
pub(super) const PROPERTIES: Properties = Properties {
    kind: &Ordered,
    name: "ordered",
    has_values: true,
    has_parts: false,
    has_many_paths: false,
    can_collate: true,
    can_index_series: true,
    is_one_per_collection: false,
    is_in_stable_api: true,
    unanswerable: "the filter has no condition that the index supports",
    can_index_id: false,
    version_option: None,
    shown_after: None,
};

pub(super) struct Ordered;

impl IndexKind for Ordered {
    fn parse_field(&self, _: &str, value: &Value<'_>) -> Result<Option<KeyKind>> {
        Ok(direction(value).map(KeyKind::from))
    }

    fn entries(
        &self,
        index: &IndexSpec,
        (document, others): (DocRef<'_>, Others),
        visit: &mut VisitEntry<'_>,
    ) -> Result<()> {
        let kinds: SmallVec<[KeyKind; 4]> = index.key.iter().map(|(_, kind)| *kind).collect();
        let paths = index.key.iter().map(|(path, _)| path.as_str());
        walk(paths, document, others, &mut |values, arrays| {
            if index.options.sparse && values.iter().all(Option::is_none) {
                return Ok(());
            }
            visit(&Entry { kinds: &kinds, values, arrays, payload: &[] })
        })
    }
}

/// The direction of a number in a key pattern. `None` if it is 0, NaN, or no number.
pub(super) fn direction(value: &Value<'_>) -> Option<SortDirection> {
    let sign = Number::of(value).filter(|number| !number.is_nan())?.compare(Number::Int(0));
    sign.is_ne().then_some(if sign.is_gt() { SortDirection::Ascending } else { SortDirection::Descending })
}
