//! Numbers the different keys of a `$group`, or the different values of sets, in the order in which they first appear.
//!
//! Small integers index an array. Other keys are encoded and hashed, once for all rows of a batch that have them.
//!
//! Invariant: keys get the same number exactly if they compare equal, like 1 and 1.0. No result depends on the order of a hash table.

use std::collections::HashMap;

use smallvec::SmallVec;

use crate::batch::{Cell, Column, Distinct, Types, simd, tag};
use crate::collation::Collation;
use crate::number::Number;
use crate::value::Value;

const UNSEEN: u32 = u32::MAX;
/// The array has at most so many places for each key or row.
const SPARSENESS_MAX: usize = 64;
const DENSE_KEYS_MAX: usize = 2 * 1024 * 1024;
/// What a key counts in addition to its encoding.
const KEY_BYTES: usize = 64;
/// One call numbers no further rows once their keys have so many bytes.
const CALL_BYTES_MAX: usize = 1024 * 1024;

/// The first bytes of the encodings that are cheaper than a sort key. No sort key begins with one.
const MISSING: u8 = 0;
const INTEGER: u8 = 1;
const DATE: u8 = 2;
const TEXT: u8 = 3;

/// Keys with one number of values.
#[derive(Default)]
pub(super) struct KeyTable {
    /// The numbers of the keys that are one integer from zero on, up to its length.
    dense: Vec<u32>,
    /// Those of the other keys that are one integer.
    integers: HashMap<i64, u32, ahash::RandomState>,
    others: HashMap<SmallVec<[u8; 32]>, u32, ahash::RandomState>,
    count: u32,
    encoded_bytes: usize,
    /// The key that is being looked up.
    encoded: Vec<u8>,
}

impl KeyTable {
    pub(super) fn count(&self) -> usize {
        self.count as usize
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.count() * KEY_BYTES + self.encoded_bytes + size_of_val(&self.dense[..])
    }

    /// The numbers of the first rows of these columns, and the rows among them whose keys are new. It stops before a key that
    /// the columns do not have, or that is too large.
    pub(super) fn number_rows(
        &mut self,
        columns: &[Column<'_>],
        collation: &Collation,
    ) -> (Vec<u32>, Vec<u32>) {
        let (rows, mut new) = (columns[0].rows(), Vec::new());
        if let [column] = columns
            && column.has_only(Types::INTEGERS)
        {
            self.widen(column.words());
            let number = |(row, word): (usize, &i64)| {
                let (next, number) = (self.count, self.number_integer(*word));
                if number == next {
                    new.push(row as u32);
                }
                number
            };
            return (column.words().iter().enumerate().map(number).collect(), new);
        }
        let Distinct { mut classes, firsts } = Distinct::of(&columns.iter().collect::<Vec<_>>(), rows);
        let (mut numbers, mut buffer, mut room) =
            (Vec::with_capacity(firsts.len()), Vec::new(), CALL_BYTES_MAX);
        for first in firsts {
            let mut parts = columns.iter();
            if !parts.all(|column| {
                self.push_row(column, first as usize, &mut buffer, collation) && self.encoded.len() < room
            }) {
                self.encoded.clear();
                classes.truncate(first as usize);
                break;
            }
            room -= self.encoded.len();
            let (next, number) = (self.count, self.number());
            if number == next {
                new.push(first);
            }
            numbers.push(number);
        }
        match numbers[..] {
            [number] => classes.fill(number),
            _ => classes.iter_mut().for_each(|class| *class = numbers[*class as usize]),
        }
        (classes, new)
    }

    /// Lets the array cover these integers, if it stays dense enough.
    fn widen(&mut self, integers: &[i64]) {
        let Some(length) = usize::try_from(simd::bounds(integers).1)
            .ok()
            .and_then(|greatest| (greatest + 1).checked_next_power_of_two())
        else {
            return;
        };
        if length > self.dense.len()
            && length <= DENSE_KEYS_MAX.min(SPARSENESS_MAX * (self.count() + integers.len()))
        {
            self.dense.resize(length, UNSEEN);
            self.integers.retain(|key, number| {
                self.dense.get_mut(*key as usize).map(|place| *place = *number).is_none()
            });
        }
    }

    #[inline(always)]
    fn number_integer(&mut self, key: i64) -> u32 {
        let number = match self.dense.get_mut(key as usize) {
            Some(number) => number,
            None => self.integers.entry(key).or_insert(UNSEEN),
        };
        if *number == UNSEEN {
            *number = self.count;
            self.count += 1;
        }
        *number
    }

    /// The number of the key whose values were pushed since the last call.
    #[inline]
    pub(super) fn number(&mut self) -> u32 {
        let number = if let [INTEGER, bytes @ ..] = &self.encoded[..]
            && let Ok(bytes) = bytes.try_into()
        {
            self.number_integer(i64::from_le_bytes(bytes))
        } else if let Some(number) = self.others.get(&self.encoded[..]) {
            *number
        } else {
            self.others.insert(SmallVec::from_slice(&self.encoded), self.count);
            self.encoded_bytes += self.encoded.len();
            self.count += 1;
            self.count - 1
        };
        self.encoded.clear();
        number
    }

    /// Adds a value to the next key, and returns the size of this key so far.
    pub(super) fn push(&mut self, value: Option<Value<'_>>, collation: &Collation) -> usize {
        match value {
            None => self.encoded.push(MISSING),
            Some(Value::DateTime(millis)) => self.push_word(DATE, millis),
            Some(Value::String(text) | Value::Symbol(text)) if collation.is_simple() => {
                self.push_text(text.as_bytes())
            }
            Some(value) => match Number::of(&value).and_then(Number::integer) {
                Some(integer) => self.push_word(INTEGER, integer),
                None => collation.encode(&value, &mut self.encoded),
            },
        }
        self.encoded.len()
    }

    /// Returns false if the row is deferred.
    #[inline]
    fn push_row(
        &mut self,
        column: &Column<'_>,
        row: usize,
        buffer: &mut Vec<u8>,
        collation: &Collation,
    ) -> bool {
        match (column.tag(row), column.words()[row]) {
            (tag::INT32 | tag::INT64, word) => self.push_word(INTEGER, word),
            (tag::DATE, word) => self.push_word(DATE, word),
            (tag::STRING, word) if collation.is_simple() => self.push_text(column.entry(word)),
            _ => match column.read(row, buffer) {
                Cell::Deferred => return false,
                cell => drop(self.push(cell.known().flatten(), collation)),
            },
        }
        true
    }

    #[inline]
    fn push_word(&mut self, kind: u8, word: i64) {
        self.encoded.push(kind);
        self.encoded.extend_from_slice(&word.to_le_bytes());
    }

    #[inline]
    fn push_text(&mut self, text: &[u8]) {
        self.encoded.push(TEXT);
        self.encoded.extend_from_slice(text);
        // UTF-8 has no such byte.
        self.encoded.push(u8::MAX);
    }
}
