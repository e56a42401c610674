//! Rows in the order of their scores, the best first: for `$vectorSearch` and fusions.
//!
//! Always holds: equal scores are ordered by `_id`, so the order does not depend on the shards.

use base::Result;

use super::sorter::Sorter;
use crate::batch::{Flow, Row};
use crate::collation::Collation;
use crate::context::EvalContext;
use crate::value::Value;

pub(super) struct BestFirst {
    sorter: Sorter,
}

impl BestFirst {
    /// Without a limit, all rows are returned.
    pub(super) fn new(limit: Option<u64>) -> BestFirst {
        BestFirst { sorter: Sorter::new(limit) }
    }

    /// Adds a row. NaN is the lowest score.
    pub(super) fn add(&mut self, score: f64, id: &Value<'_>, row: Row, cx: &EvalContext) -> Result<()> {
        // Adding zero makes both zeros equal.
        let bits = if score.is_nan() { u64::MAX } else { (score + 0.0).to_bits() };
        let mut key = descending(bits).to_be_bytes().to_vec();
        Collation::simple().encode(id, &mut key);
        self.sorter.add(key, row, cx)
    }

    /// See [`Sorter::finish`].
    pub(super) fn finish(&mut self, cx: &EvalContext) -> Result<Flow> {
        self.sorter.finish(cx)
    }

    /// The next row with its score.
    pub(super) fn next_row(&mut self) -> Result<Option<(f64, Row)>> {
        let Some((key, row)) = self.sorter.next_row()? else { return Ok(None) };
        let score =
            key.first_chunk().map_or(0.0, |bits| f64::from_bits(descending(u64::from_be_bytes(*bits))));
        Ok(Some((score, row)))
    }
}

/// Maps the bits of a double to an integer that falls as the double rises, and back.
fn descending(bits: u64) -> u64 {
    if bits >> 63 == 0 { bits ^ (u64::MAX >> 1) } else { bits }
}
