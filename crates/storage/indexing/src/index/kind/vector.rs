//! Vector indexes: an entry has the number of elements of a vector, and the quantized vector as its payload.
//!
//! Only releases without segments have created them, as implicit indexes for the fields of search indexes. The upgrade drops them.
//! Always holds: a payload gives an upper bound of the similarity, so the search is exact.

use std::sync::Arc;

use base::Result;
use document::key_values::{Arrays, Others};
use document::path::Path;
use document::vector::{VectorIndex, WantedVector, pack};
use document::{DocRef, Value};

use super::{Entry, IndexKind, Properties, VisitEntry, parts};
use crate::index::{IndexSpec, KeyField, KeyKind};
use crate::search::{ScoreBounds, Search, TopK};

pub(super) const PROPERTIES: Properties =
    Properties { kind: &Vector, name: "vector", can_collate: false, ..parts::PROPERTIES };

pub(super) struct Vector;

impl IndexKind for Vector {
    fn parse_field(&self, _: &str, _: &Value<'_>) -> Result<Option<KeyKind>> {
        Ok(None)
    }

    fn entries(
        &self,
        index: &IndexSpec,
        (document, _): (DocRef<'_>, Others),
        visit: &mut VisitEntry<'_>,
    ) -> Result<()> {
        let [(path, kind)] = &index.key[..] else { return Ok(()) };
        let Some((dimensions, packed)) = pack(document, &Path::parse(path)) else { return Ok(()) };
        let values = [Some(Value::Int32(dimensions))];
        visit(&Entry { kinds: &[*kind], values: &values, arrays: &Arrays::new(), payload: &packed })
    }

    fn search(&self, index: &IndexSpec, read: TopK<'_>, is_chosen: bool) -> Option<Search> {
        let wanted =
            read.similar.filter(|wanted| !is_chosen && self.has_path(index, &wanted.path().to_string()))?;
        let prefix = Some(wanted.packed_dimensions()?.into());
        Some(Search::BestFirst { prefix, scores: Arc::<WantedVector>::clone(wanted) })
    }
}

impl ScoreBounds for WantedVector {
    fn of_entry(&self, payload: &[u8]) -> Option<f32> {
        self.bound(payload)
    }

    fn has_single_entries(&self) -> bool {
        true
    }
}
