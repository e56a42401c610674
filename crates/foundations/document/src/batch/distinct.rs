//! Finds the rows of a batch that have the same values, so that work is done once for all of them.
//!
//! Rows are compared by their type bytes and words. Dictionary codes and small integers index a table, and several columns are
//! digits of one number. Only wide ranges are hashed.
//!
//! Invariant: the rows of a class have identical values. Equal values may be in different classes, like 1 and 1.0.

use super::column::{Column, Entries, Types};
use super::simd;
use super::stored::tag;
use crate::path::Part;

/// A range up to so many times the number of rows indexes a table.
const SPARSENESS_MAX: u64 = 8;
/// A value that is not found after so many collisions begins a class of its own. So no input makes the search slow.
const PROBES_MAX: usize = 8;
/// 2^64 divided by the golden ratio, for multiplicative hashing.
const MULTIPLIER: u64 = 0x9E37_79B9_7F4A_7C15;
const UNSEEN: u32 = u32::MAX;

/// Classes of rows, numbered in the order of their first rows.
pub(crate) struct Distinct {
    /// The class of each row.
    pub(crate) classes: Vec<u32>,
    /// The first row of each class.
    pub(crate) firsts: Vec<u32>,
}

/// A number for each row, and a bound of these numbers.
type Digits = (Vec<u32>, u32);

impl Distinct {
    /// The classes by the values in these columns.
    pub(crate) fn of(columns: &[&Column<'_>], rows: usize) -> Distinct {
        match columns.iter().filter_map(|column| digits(column)).reduce(combine) {
            Some(digits) => Distinct::of_digits(digits),
            None => Distinct { classes: vec![0; rows], firsts: vec![0; rows.min(1)] },
        }
    }

    /// Gives each row the value of its class.
    pub(crate) fn spread<'a>(&self, values: &Column<'a>) -> Column<'a> {
        match values.words[..] {
            [word] => Column { words: vec![word; self.classes.len()], ..values.clone() },
            _ => values.select(&self.classes),
        }
    }

    fn of_digits((mut classes, bound): Digits) -> Distinct {
        let (mut table, mut firsts) = (vec![UNSEEN; bound as usize], Vec::new());
        for (row, class) in classes.iter_mut().enumerate() {
            let known = &mut table[*class as usize];
            if *known == UNSEEN {
                *known = firsts.len() as u32;
                firsts.push(row as u32);
            }
            *class = *known;
        }
        Distinct { classes, firsts }
    }
}

/// Whether each row may have a value at a path, or an element of one, that no earlier row has.
pub(super) fn has_new_values(column: &Column<'_>, path: &[Part]) -> Vec<bool> {
    let without_arrays = |column: &Column<'_>| match path.split_first() {
        Some((part, rest)) => has_new_values(&column.field(&part.name), rest),
        None => {
            let mut is_new = simd::map(&column.tags(), |tag| tag == tag::DEFERRED);
            Distinct::of(&[column], column.rows()).firsts.iter().for_each(|row| is_new[*row as usize] = true);
            is_new
        }
    };
    let mut is_new = without_arrays(column);
    if column.has_any(Types::ARRAYS) && path.first().is_none_or(|part| part.index.is_none()) {
        let arrays = column.arrays(None);
        let has_new = arrays.any(&without_arrays(&arrays.elements));
        simd::update_by_pairs(
            &mut is_new,
            &has_new,
            &arrays.is_listed,
            |old, new, is_listed| if is_listed { new } else { old },
        );
    }
    is_new
}

/// `None` if all rows are the same.
fn digits(column: &Column<'_>) -> Option<Digits> {
    let (rows, wordless) = (column.rows(), Types::ABSENT.with(tag::DEFERRED));
    if matches!(column.entries, Entries::Borrowed(_)) && column.has_only(Types::ENTRIES.or(wordless)) {
        let key = |row| match column.tag(row) {
            tag if wordless.has(tag) => (tag, &[][..]),
            tag => (tag, column.entry(column.words[row])),
        };
        return Some(hashed(rows, key, |(_, bytes)| xxhash_rust::xxh3::xxh3_64(bytes)));
    }
    let tags: Vec<u8> = column.distinct_tags().collect();
    let words = column
        .words_of(tags.iter().copied().filter(|tag| !wordless.has(*tag)).fold(Types::of(&[]), Types::with));
    let first = *words.first()?;
    let is_constant =
        words.last() == Some(&first) && simd::fold(&words, 0, move |bits, word| bits | (word ^ first)) == 0;
    let of_words = (!is_constant).then(|| match simd::bounds(&words) {
        (least, greatest) if greatest.abs_diff(least) < SPARSENESS_MAX * rows as u64 => {
            (simd::map(&words, move |word| word.wrapping_sub(least) as u32), (greatest - least + 1) as u32)
        }
        _ => hashed(rows, |row| words[row], i64::cast_unsigned),
    });
    let of_tags = column.only_tag().is_none().then(|| {
        let mut places = [0; 256];
        tags.iter().zip(0..).for_each(|(tag, place)| places[usize::from(*tag)] = place);
        (column.tags().iter().map(|tag| places[usize::from(*tag)]).collect(), tags.len().max(1) as u32)
    });
    of_words.into_iter().chain(of_tags).reduce(combine)
}

fn combine((mut high, high_bound): Digits, (low, low_bound): Digits) -> Digits {
    if u64::from(high_bound) * u64::from(low_bound) > SPARSENESS_MAX * high.len() as u64 {
        return hashed(high.len(), |row| u64::from(high[row]) << 32 | u64::from(low[row]), |pair| pair);
    }
    simd::update(&mut high, &low, move |high, low| high.wrapping_mul(low_bound).wrapping_add(low));
    (high, high_bound * low_bound)
}

/// Numbers the different keys, with open addressing.
fn hashed<K: Copy + PartialEq>(rows: usize, key: impl Fn(usize) -> K, hash: impl Fn(K) -> u64) -> Digits {
    let size = (4 * rows).next_power_of_two().max(2);
    let (mut table, mut keys, shift) =
        (vec![UNSEEN; size + PROBES_MAX], Vec::with_capacity(rows), 64 - size.ilog2());
    let number = |row| {
        let key = key(row);
        let mixed = hash(key).wrapping_mul(MULTIPLIER);
        let start = (mixed ^ mixed >> 32).wrapping_mul(MULTIPLIER).wrapping_shr(shift) as usize;
        for slot in &mut table[start..start + PROBES_MAX] {
            match keys.get(*slot as usize) {
                Some(known) if *known == key => return *slot,
                Some(_) => {}
                None => {
                    *slot = keys.len() as u32;
                    break;
                }
            }
        }
        keys.push(key);
        keys.len() as u32 - 1
    };
    ((0..rows).map(number).collect(), keys.len() as u32)
}
