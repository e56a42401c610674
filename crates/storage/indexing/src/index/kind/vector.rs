//! Vector indexes, which releases without segments have created as implicit indexes for the fields of search indexes.
//!
//! The catalog drops them when the cluster's version rises. Always holds: until then, no write changes their entries, and nothing reads
//! them ([`IndexSpec::is_obsolete`]).

use base::Result;
use document::key_values::Others;
use document::{DocRef, Value};

use super::{IndexKind, Properties, VisitEntry, parts};
use crate::index::{IndexSpec, KeyKind};

pub(super) const PROPERTIES: Properties =
    Properties { kind: &Vector, name: "vector", can_collate: false, ..parts::PROPERTIES };

struct Vector;

impl IndexKind for Vector {
    fn parse_field(&self, _: &str, _: &Value<'_>) -> Result<Option<KeyKind>> {
        Ok(None)
    }

    fn entries(&self, _: &IndexSpec, _: (DocRef<'_>, Others), _: &mut VisitEntry<'_>) -> Result<()> {
        Ok(())
    }
}
