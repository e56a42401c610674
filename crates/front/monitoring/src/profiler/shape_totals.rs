//! What the statements of a shape have cost, in a form that can be added up over time and over nodes.
//!
//! An execution is a statement with all batches of its cursor. Each batch counts when it ends, so that a cursor which is never
//! read to its end counts too.

use std::ops::AddAssign;

use bson::spec::BinarySubtype;
use bson::{Binary, Document, doc};

use crate::summary::long;

/// Microseconds, returned or written documents, examined keys and examined documents.
pub(super) type Work = [u64; 4];

/// One figure of many executions.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Measure {
    /// Of all executions.
    pub sum: u64,
    max: u64,
    /// Of the executions that have ended.
    min: u64,
    pub(crate) squares: f64,
}

impl Default for Measure {
    fn default() -> Measure {
        Measure { sum: 0, max: 0, min: u64::MAX, squares: 0.0 }
    }
}

impl AddAssign for Measure {
    #[inline]
    fn add_assign(&mut self, other: Measure) {
        self.sum = self.sum.saturating_add(other.sum);
        self.max = self.max.max(other.max);
        self.min = self.min.min(other.min);
        self.squares += other.squares;
    }
}

impl Measure {
    /// A batch of an execution whose earlier batches have had `before`.
    #[inline]
    fn of_batch(before: u64, amount: u64, is_last: bool) -> Measure {
        let total = before.saturating_add(amount);
        let squares = amount as f64 * total.saturating_add(before) as f64;
        Measure { sum: amount, max: total, min: if is_last { total } else { u64::MAX }, squares }
    }

    /// The largest execution. It may have begun before the period.
    pub fn max(self) -> u64 {
        self.max.min(self.sum)
    }

    pub(crate) fn min(self) -> u64 {
        self.min.min(self.max())
    }
}

/// What the statements of a shape have done in some period. Those of one command share its work evenly.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ShapeTotals {
    /// The number of statements.
    pub count: u64,
    /// How many of them have scanned a collection, and how many have sorted without an index.
    pub scans: u64,
    pub(crate) sorts: u64,
    /// How many have asked all shards, because their value of the placement key has strays.
    pub strays: u64,
    /// Their durations.
    pub micros: Measure,
    /// Without `getMore`.
    pub(crate) first_micros: Measure,
    /// Returned or written.
    pub documents: Measure,
    pub(crate) keys_examined: Measure,
    pub(crate) docs_examined: Measure,
}

impl AddAssign for ShapeTotals {
    fn add_assign(&mut self, mut other: ShapeTotals) {
        self.count = self.count.saturating_add(other.count);
        self.scans = self.scans.saturating_add(other.scans);
        self.sorts = self.sorts.saturating_add(other.sorts);
        self.strays = self.strays.saturating_add(other.strays);
        self.measures().into_iter().zip(other.measures()).for_each(|(own, other)| *own += *other);
    }
}

impl ShapeTotals {
    /// Those of [`Work`] come first. Nodes send them to each other in this order.
    #[inline]
    fn measures(&mut self) -> [&mut Measure; 5] {
        [
            &mut self.micros,
            &mut self.documents,
            &mut self.keys_examined,
            &mut self.docs_examined,
            &mut self.first_micros,
        ]
    }

    /// Counts an execution that has begun with these plans.
    #[inline]
    pub(super) fn add_start(&mut self, micros: u64, plans: &router::PlanStatistics) {
        self.count += 1;
        self.scans += u64::from(plans.has_collection_scan());
        self.sorts += u64::from(plans.has_sort_stage());
        self.strays += u64::from(plans.has_met_strays());
        self.first_micros += Measure::of_batch(0, micros, true);
    }

    /// Adds a batch of an execution, which has done the work `before` in earlier ones.
    #[inline]
    pub(super) fn add_batch(&mut self, before: Work, work: Work, is_last: bool) {
        self.micros += Measure::of_batch(before[0], work[0], is_last);
        self.documents += Measure::of_batch(before[1], work[1], is_last);
        self.keys_examined += Measure::of_batch(before[2], work[2], is_last);
        self.docs_examined += Measure::of_batch(before[3], work[3], is_last);
    }

    /// Whether the statements have done work that an index might save.
    pub(crate) fn has_waste(&self) -> bool {
        self.scans > 0 || self.sorts > 0 || self.docs_examined.sum > self.documents.sum
    }

    /// As clients see them.
    pub fn to_document(self) -> Document {
        doc! {
            "count": long(self.count),
            "totalMicros": long(self.micros.sum),
            "maxMicros": long(self.micros.max()),
            "documents": long(self.documents.sum),
            "keysExamined": long(self.keys_examined.sum),
            "docsExamined": long(self.docs_examined.sum),
            "collectionScans": long(self.scans),
            "sorts": long(self.sorts),
        }
    }

    /// As other nodes get them.
    pub(super) fn encode(mut self) -> Document {
        let words =
            self.measures().map(|measure| [measure.sum, measure.max, measure.min, measure.squares.to_bits()]);
        let bytes = words.into_iter().flatten().flat_map(u64::to_le_bytes).collect();
        let mut encoded = self.to_document();
        encoded.insert("measures", Binary { subtype: BinarySubtype::Generic, bytes });
        encoded.insert("strays", long(self.strays));
        encoded
    }

    pub(super) fn decode(encoded: &Document) -> ShapeTotals {
        let number = |name| encoded.get_i64(name).map_or(0, |number| number.max(0).cast_unsigned());
        let mut totals = ShapeTotals {
            count: number("count"),
            scans: number("collectionScans"),
            sorts: number("sorts"),
            strays: number("strays"),

            ..ShapeTotals::default()
        };
        let words = encoded.get_binary_generic("measures").map_or(&[][..], |bytes| bytes.as_chunks::<8>().0);
        for (measure, words) in totals.measures().into_iter().zip(words.as_chunks::<4>().0) {
            let [sum, max, min, squares] = words.map(u64::from_le_bytes);
            *measure = Measure { sum, max, min, squares: f64::from_bits(squares) };
        }
        totals
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_batches_of_a_cursor_are_one_execution() {
        let (mut whole, mut parts) = (ShapeTotals::default(), ShapeTotals::default());
        whole.add_batch([0; 4], [10, 20, 30, 40], true);
        parts.add_batch([0; 4], [1, 2, 3, 4], false);
        parts.add_batch([1, 2, 3, 4], [9, 18, 27, 36], true);
        assert_eq!(ShapeTotals::decode(&parts.encode()), whole);
        assert_eq!((whole.micros.min(), whole.micros.max(), whole.micros.squares), (10, 10, 100.0));
    }
}
