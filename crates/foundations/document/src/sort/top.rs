//! Finds the rows of a batch that cannot be among the first of a sort, without their sort keys.
//!
//! A *rank* is the beginning of a key, as one integer. A row with a higher rank has a higher key. Equal ranks tell nothing.
//!
//! Invariant: a row whose key would fail is never dropped.

use std::cmp::Ordering;

use super::{SortDirection, SortSpec, encode};
use crate::batch::{Batch, COLUMN_ROWS_MIN, Column, Distinct, Paths, Types, double_of, simd, tag, word_of};
use crate::collation::Collation;
use crate::order::rank;
use crate::value::Value;

/// The types that have ranks.
const RANKED: Types = Types::WORDS.with(tag::STRING).with(tag::OBJECT_ID);

impl SortSpec {
    /// Drops rows that a top-k sort does not need: those that `limit` others precede, and those above its last key so far.
    pub fn keep_best(&self, batch: &mut Batch, limit: usize, last_key: Option<&[u8]>, collation: &Collation) {
        if let Some(last_key) = last_key {
            batch.keep(&self.select_up_to(batch, last_key, collation));
        }
        if batch.is_columnar()
            && (1..batch.len()).contains(&limit)
            && let Some(ranks) = self.ranks(batch, collation)
        {
            let last = *ranks.clone().select_nth_unstable(limit - 1).1;
            batch.keep(&simd::positions(&ranks, |rank| rank <= last));
        }
    }

    /// The numbers of the rows that a top-k sort must look at when it has enough rows up to `last_key`. The keys of all others
    /// are above that, and cannot fail.
    pub fn select_up_to(&self, batch: &Batch, last_key: &[u8], collation: &Collation) -> Vec<u32> {
        let Some(columns) = self.columns(batch) else { return (0..batch.len() as u32).collect() };
        let (ranks, mut key, mut selected) =
            (self.ranks_of(&columns, collation).unwrap_or_default(), Vec::new(), Vec::new());
        // The best row that the first field has dropped. Rows that are not better need no key.
        let (mut dropped_rank, mut dropped_slot) = (i64::MAX, None);
        for row in 0..batch.len() {
            let (rank, slot) = (ranks.get(row), || Some((columns[0].tag(row), columns[0].words()[row])));
            if rank.is_some_and(|rank| *rank > dropped_rank || slot() == dropped_slot) {
                continue;
            }
            match (self.above_at(&columns, row, last_key, collation, &mut key), rank) {
                (None, _) => selected.push(row as u32),
                (Some(0), Some(rank)) => (dropped_rank, dropped_slot) = (*rank, slot()),
                _ => {}
            }
        }
        selected
    }

    /// The rank of each row. `None` if a row has none, or if its key may fail.
    pub(crate) fn ranks(&self, batch: &Batch, collation: &Collation) -> Option<Vec<i64>> {
        self.ranks_of(&self.columns(batch)?, collation)
    }

    fn ranks_of(&self, columns: &[Column<'_>], collation: &Collation) -> Option<Vec<i64>> {
        let with_arrays =
            columns.iter().filter(|column| column.has_any(Types::ARRAYS.with(tag::DEFERRED))).count();
        ranks(columns.first().filter(|_| with_arrays < 2)?, self.keys.first()?.1, collation)
    }

    fn columns<'a>(&self, batch: &'a Batch) -> Option<Vec<Column<'a>>> {
        if batch.len() < COLUMN_ROWS_MIN || self.metadata().next().is_some() {
            return None;
        }
        let mut paths = Paths::default();
        self.keys.iter().for_each(|(path, _)| paths.add(path.parts()));
        let extracted = batch.columns(paths);
        Some(self.keys.iter().map(|(path, _)| extracted.column(path.parts())).collect())
    }

    /// The field that puts the key of a row above another key. `None` if it is not above, or if arrays matter.
    fn above_at(
        &self,
        columns: &[Column<'_>],
        row: usize,
        mut other: &[u8],
        collation: &Collation,
        key: &mut Vec<u8>,
    ) -> Option<usize> {
        let scalar = |field: usize| {
            columns[field].get(row).known().filter(|value| !matches!(value, Some(Value::Array(_))))
        };
        for (field, (_, direction)) in self.keys.iter().enumerate() {
            key.clear();
            encode(scalar(field)?, *direction, collation, key);
            let (part, rest) = other.split_at(key.len().min(other.len()));
            match key[..].cmp(part) {
                Ordering::Equal => other = rest,
                Ordering::Less => break,
                // Two later fields with arrays may fail.
                Ordering::Greater => {
                    return (field + 2..columns.len()).all(|later| scalar(later).is_some()).then_some(field);
                }
            }
        }
        None
    }
}

/// The rank of each row of a column. `None` if a row has none.
pub(crate) fn ranks(
    column: &Column<'_>,
    direction: SortDirection,
    collation: &Collation,
) -> Option<Vec<i64>> {
    let flip = if direction == SortDirection::Ascending { 0 } else { -1 };
    if column.has_only(Types::INTEGERS) || column.only_tag() == Some(tag::DATE) {
        return Some(simd::map(column.words(), move |word| word ^ flip));
    }
    if column.has_only(Types::NUMBERS) {
        return Some(simd::map(&column.doubles(), move |word| double_rank(word) ^ flip));
    }
    // The type takes the first byte.
    let typed = move |rank: u8, order: i64| (i64::from(rank) << 56).wrapping_add(order >> 8) ^ flip;
    let mut ranks = simd::map(&Some(column).filter(|_| column.has_only(RANKED))?.doubles(), move |word| {
        typed(rank::NUMBER, double_rank(word))
    });
    for row in
        simd::positions(&column.tags(), |tag| !Types::NUMBERS.has(tag)).into_iter().map(|row| row as usize)
    {
        let word = column.words()[row];
        let prefix = || {
            let bytes = column.entry(word);
            i64::from_be_bytes(std::array::from_fn(|at| bytes.get(at).copied().unwrap_or(0))) ^ i64::MIN
        };
        ranks[row] = match column.tag(row) {
            tag::STRING => typed(rank::STRING, if collation.is_simple() { prefix() } else { 0 }),
            tag::OBJECT_ID => typed(rank::OBJECT_ID, prefix()),
            tag::BOOLEAN => typed(rank::BOOLEAN, word << 8),
            tag::DATE => typed(rank::DATE, word.saturating_mul(256)),
            _ => typed(rank::NULL, 0),
        };
    }
    Some(ranks)
}

/// NaN is the least number, and the zeros are equal.
#[inline(always)]
fn double_rank(word: i64) -> i64 {
    let bits = word_of(double_of(word) + 0.0);
    if double_of(word).is_nan() { i64::MIN } else { bits ^ ((bits >> 63) & i64::MAX) }
}

/// Whether fewer than `limit` rows of each row's class have a lower rank. The limit must be small, and not zero.
pub(crate) fn is_among_first(ranks: &[i64], distinct: &Distinct, limit: usize) -> Vec<bool> {
    if (distinct.firsts.len(), limit) == (1, 1) {
        let (lowest, _) = simd::bounds(ranks);
        return simd::map(ranks, move |rank| rank == lowest);
    }
    // The lowest ranks of each class, from the highest of them.
    let mut lowest = vec![i64::MAX; distinct.firsts.len() * limit];
    for (rank, class) in ranks.iter().zip(&distinct.classes) {
        let lowest = &mut lowest[*class as usize * limit..][..limit];
        let mut at = 0;
        if *rank < lowest[0] {
            while lowest.get(at + 1).is_some_and(|next| next > rank) {
                (lowest[at], at) = (lowest[at + 1], at + 1);
            }
            lowest[at] = *rank;
        }
    }
    ranks
        .iter()
        .zip(&distinct.classes)
        .map(|(rank, class)| *rank <= lowest[*class as usize * limit])
        .collect()
}
