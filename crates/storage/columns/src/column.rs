//! One column as bytes: the type of each slot if they differ, and then the values of each type.
//!
//! Invariant: a column is decoded from its statistics and its own bytes, without another column.

use std::sync::Arc;

use document::batch::{StoredColumn, Tags, range_word, tag};

use crate::codec::entries::{self, Entries, Goal};
use crate::codec::{doubles, integers};
use crate::damage::{Damage, Result, ensure};
use crate::short_bytes::same;
use crate::statistics::{Extremes, Item, Statistics, is_word};

/// Longer values stay out of the head.
pub(crate) const CONSTANT_BYTES_MAX: usize = 2_048;
const EXTREME_BYTES_MAX: usize = 64;
/// More than BSON and the shredded forms have together.
const TYPES_MAX: usize = 32;

/// The slots of a column that is not encoded yet: their types, and the bytes that they have in their documents.
#[derive(Default)]
pub(crate) struct Slots<'a> {
    pub(crate) tags: Vec<u8>,
    pub(crate) values: Vec<&'a [u8]>,
}

impl<'a> Slots<'a> {
    pub(crate) fn missing(count: usize) -> Slots<'a> {
        Slots { tags: vec![tag::MISSING; count], values: vec![&[]; count] }
    }

    /// The values of one type.
    pub(crate) fn of(&self, tag: u8) -> impl Iterator<Item = &'a [u8]> {
        self.tags.iter().zip(&self.values).filter(move |(own, _)| **own == tag).map(|(_, value)| *value)
    }

    /// Appends the statistics and the bytes of the column. `lengths` are those of its shredded arrays.
    pub(crate) fn encode(&self, lengths: &[i64], goal: Goal, statistics: &mut Vec<u8>, out: &mut Vec<u8>) {
        let Some((&first, others)) = self.tags.split_first() else { return };
        if self.tags.starts_with(others) {
            return encode_type(first, &self.values, lengths, goal, out).write(statistics);
        }
        let mut types = Vec::new();
        let code = |tag: &u8| {
            types.iter().position(|known| known == tag).unwrap_or_else(|| {
                types.push(*tag);
                types.len() - 1
            }) as i64
        };
        integers::encode(&self.tags.iter().map(code).collect::<Vec<_>>(), out);
        for tag in types {
            encode_type(tag, &self.of(tag).collect::<Vec<_>>(), lengths, goal, out).write(statistics);
        }
    }
}

fn encode_type<'a>(
    tag: u8,
    values: &[&'a [u8]],
    lengths: &[i64],
    goal: Goal,
    out: &mut Vec<u8>,
) -> Statistics<'a> {
    fn words<const N: usize>(values: &[&[u8]], read: impl Fn([u8; N]) -> i64) -> Vec<i64> {
        values
            .iter()
            .map(|value| read(*value.first_chunk().expect("a value has the size of its type")))
            .collect()
    }
    let extremes = match tag {
        tag::MISSING | tag::NULL | tag::FIELDS => Extremes::Unknown,
        tag::ELEMENTS => {
            integers::encode(lengths, out);
            Extremes::Unknown
        }
        tag::BOOLEAN => encode_words(tag, &words(values, |[byte]| byte.into()), out),
        tag::INT32 => encode_words(tag, &words(values, |bytes| i32::from_le_bytes(bytes).into()), out),
        _ if is_word(tag) => encode_words(tag, &words(values, i64::from_le_bytes), out),
        tag::STRING => {
            let texts: Vec<_> =
                values.iter().map(|value| value.get(4..value.len() - 1).unwrap_or_default()).collect();
            encode_entries(tag, &texts, goal, out)
        }
        _ => encode_entries(tag, values, goal, out),
    };
    Statistics { tag, count: values.len(), extremes }
}

fn encode_words(tag: u8, words: &[i64], out: &mut Vec<u8>) -> Extremes<'static> {
    if words.iter().all(|word| *word == words[0]) {
        return Extremes::Constant(Item::Word(words[0]));
    }
    let (least, greatest) = if tag == tag::DOUBLE {
        doubles::encode(words, out);
        doubles::extremes(words)
    } else {
        integers::encode(words, out);
        integers::extremes(words)
    };
    Extremes::Between(Item::Word(least), Item::Word(greatest))
}

fn encode_entries<'a>(tag: u8, values: &[&'a [u8]], goal: Goal, out: &mut Vec<u8>) -> Extremes<'a> {
    if values[0].len() <= CONSTANT_BYTES_MAX && values.iter().all(|value| same(value, values[0])) {
        return Extremes::Constant(Item::Entry(values[0]));
    }
    let distinct = entries::encode(tag, values, goal, out);
    // Only these have the order of their bytes.
    let ordered = if matches!(tag, tag::STRING | entries::OBJECT_ID) {
        distinct.as_deref().unwrap_or(values)
    } else {
        &[]
    };
    match ordered.iter().min().zip(ordered.iter().max()) {
        Some((least, greatest)) if least.len().max(greatest.len()) <= EXTREME_BYTES_MAX => {
            Extremes::Between(Item::Entry(least), Item::Entry(greatest))
        }
        _ => Extremes::Unknown,
    }
}

/// What the head says about the size of a column.
#[derive(Clone, Copy)]
pub(crate) struct Sizes {
    pub(crate) slots: usize,
    /// The slots of the column of its elements.
    pub(crate) elements: usize,
    pub(crate) entry_bytes_max: usize,
}

/// The column, and the bytes of its dictionary's entries.
pub(crate) fn decode(mut statistics: &[u8], mut input: &[u8], sizes: Sizes) -> Result<(StoredColumn, usize)> {
    let (first, mut entries) = (Statistics::read(&mut statistics)?, Entries::new(sizes.entry_bytes_max));
    let (tags, words) = if statistics.is_empty() {
        ensure(first.count == sizes.slots, "a column has the wrong number of values")?;
        (Tags::Uniform(first.tag), decode_type(first, &mut input, sizes, &mut entries)?)
    } else {
        let mut types = vec![first];
        while !statistics.is_empty() {
            ensure(types.len() < TYPES_MAX, "a column has too many types")?;
            types.push(Statistics::read(&mut statistics)?);
        }
        decode_mixed(&types, &mut input, sizes, &mut entries)?
    };
    ensure(input.is_empty(), "a column is longer than its values")?;
    let entry_bytes = entries.bytes();
    Ok((StoredColumn { tags, words, dictionary: Arc::new(entries.finish()) }, entry_bytes))
}

fn decode_mixed(
    types: &[Statistics<'_>],
    input: &mut &[u8],
    sizes: Sizes,
    entries: &mut Entries,
) -> Result<(Tags, Vec<i64>)> {
    let counted: usize = types.iter().map(|of_type| of_type.count).sum();
    ensure(counted == sizes.slots, "a column has the wrong number of values")?;
    let mut words = integers::decode_below(input, sizes.slots, types.len())?;
    let (mut by_type, mut tags) = (Vec::with_capacity(sizes.slots), [0; TYPES_MAX]);
    let (mut next, mut ends) = ([0; TYPES_MAX], [0; TYPES_MAX]);
    for (code, of_type) in types.iter().enumerate() {
        (tags[code], next[code], ends[code]) = (of_type.tag, by_type.len(), by_type.len() + of_type.count);
        by_type.extend(decode_type(*of_type, input, sizes, entries)?);
        by_type.resize(ends[code], 0);
    }
    let place = |word: &mut i64| {
        let code = *word as usize % TYPES_MAX;
        *word = by_type.get(next[code]).copied().unwrap_or(0);
        next[code] = next[code].wrapping_add(1);
        tags[code]
    };
    let tags = Tags::Mixed(words.iter_mut().map(place).collect());
    ensure(next == ends, "a column has other types than its statistics").map(|()| (tags, words))
}

/// The words of the values of one type. None if they mean nothing, or all name the first entry.
fn decode_type(
    of_type: Statistics<'_>,
    input: &mut &[u8],
    sizes: Sizes,
    entries: &mut Entries,
) -> Result<Vec<i64>> {
    let Statistics { tag, count, extremes } = of_type;
    Ok(match (tag, extremes) {
        (0x16..=0x7E | 0x80..=0xFE, _) => return Err(Damage::new("a column has an unknown type")),
        (tag::MISSING | tag::NULL, _) => Vec::new(),
        (tag::FIELDS, _) => (0..count as i64).collect(),
        (tag::ELEMENTS, _) => {
            let (mut words, mut end) = (integers::decode_below(input, count, sizes.elements + 1)?, 0);
            for word in &mut words {
                (*word, end) = (range_word(end as u32, *word as u32), end + *word as usize);
            }
            ensure(end == sizes.elements, "arrays have the wrong number of elements")?;
            words
        }
        (_, Extremes::Constant(Item::Word(word))) => vec![word; count],
        (_, Extremes::Constant(Item::Entry(entry))) => match entries.push(entry) {
            0 => Vec::new(),
            word => vec![word; count],
        },
        (tag::DOUBLE, _) => doubles::decode(input, count)?,
        _ if is_word(tag) => integers::decode(input, count)?,
        _ => entries.decode(tag, input, count)?,
    })
}
