//! Rows in the order of their scores, the best first: for `$vectorSearch` and `$rankFusion`.
//!
//! Always holds: equal scores are ordered by `_id`, so the order does not depend on the shards.

use base::Result;

use super::sorter::Sorter;
use crate::batch::Row;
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

    /// Adds a row. The score must not be negative.
    pub(super) fn add(&mut self, score: f64, id: &Value<'_>, row: Row, cx: &EvalContext) -> Result<()> {
        // The bits of positive numbers compare like the numbers.
        let mut key = (!score.abs().to_bits()).to_be_bytes().to_vec();
        Collation::simple().encode(id, &mut key);
        self.sorter.add(key, row, cx)
    }

    /// Ends the input. Must be called once, before [`BestFirst::next_row`].
    pub(super) fn finish(&mut self) -> Result<()> {
        self.sorter.finish()
    }

    /// The next row with its score.
    pub(super) fn next_row(&mut self) -> Result<Option<(f64, Row)>> {
        let Some((key, row)) = self.sorter.next_row()? else { return Ok(None) };
        let score = key.first_chunk().map_or(0.0, |bits| f64::from_bits(!u64::from_be_bytes(*bits)));
        Ok(Some((score, row)))
    }
}
