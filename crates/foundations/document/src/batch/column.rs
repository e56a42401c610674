//! A column: the values of many rows at one path, or of one expression.
//!
//! Each row has a type byte and a word, as in `stored`. BSON has no fixed types, but a path nearly always has one, and then the
//! column has a single type byte. A loop may compute with all words, and let the type bytes say which results count.
//!
//! Invariant: `types` has the type of each row.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use super::builder::ColumnBuilder;
use super::extract::{DOCUMENT_BYTES_MAX, RawValue};
use super::nested::Nested;
use super::simd;
use super::stored::{Dictionary, Tags, tag};
use crate::number::Numeric;
use crate::value::{RawElement, Value};

/// What a column has for one row.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Cell<'a> {
    Value(Value<'a>),
    Missing,
    /// Only the row evaluator knows the value, or the error.
    Deferred,
}

/// A set of type bytes. MinKey and MaxKey are one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Types(u32);

/// The values that do not fit into a word, by their numbers.
#[derive(Clone, Debug, Default)]
pub(super) enum Entries<'a> {
    #[default]
    None,
    Dictionary(Arc<Dictionary>),
    /// Parts of the documents of a batch.
    Borrowed(Arc<[&'a [u8]]>),
    /// Those of several columns, each with its number of entries.
    Chain(Arc<[(usize, Entries<'a>)]>),
}

/// A cell for each row.
#[derive(Clone, Debug)]
pub(crate) struct Column<'a> {
    pub(super) tags: Tags,
    pub(super) types: Types,
    pub(super) words: Vec<i64>,
    pub(super) entries: Entries<'a>,
    /// The content of its shredded documents and arrays.
    pub(super) nested: Option<Arc<Nested<'a>>>,
}

/// The number in a word of the type double.
#[inline(always)]
pub(crate) fn double_of(word: i64) -> f64 {
    f64::from_bits(word.cast_unsigned())
}

/// The word of a double.
#[inline(always)]
pub(crate) fn word_of(number: f64) -> i64 {
    number.to_bits().cast_signed()
}

impl<'a> Cell<'a> {
    /// The cell of a type that needs no dictionary. Others are deferred.
    #[inline(always)]
    pub(crate) fn of_word(tag: u8, word: i64) -> Cell<'a> {
        Cell::Value(match tag {
            tag::INT32 => Value::Int32(word as i32),
            tag::INT64 => Value::Int64(word),
            tag::DOUBLE => Value::Double(double_of(word)),
            tag::DATE => Value::DateTime(word),
            tag::BOOLEAN => Value::Boolean(word != 0),
            tag::NULL => Value::Null,
            tag::MISSING => return Cell::Missing,
            _ => return Cell::Deferred,
        })
    }

    /// The type byte and the word. `None` if the value needs a dictionary.
    #[inline(always)]
    pub(crate) fn to_word(self) -> Option<(u8, i64)> {
        Some(match self {
            Cell::Value(Value::Int32(number)) => (tag::INT32, number.into()),
            Cell::Value(Value::Int64(number)) => (tag::INT64, number),
            Cell::Value(Value::Double(number)) => (tag::DOUBLE, word_of(number)),
            Cell::Value(Value::DateTime(millis)) => (tag::DATE, millis),
            Cell::Value(Value::Boolean(flag)) => (tag::BOOLEAN, flag.into()),
            Cell::Value(Value::Null) => (tag::NULL, 0),
            Cell::Value(_) => return None,
            Cell::Missing => (tag::MISSING, 0),
            Cell::Deferred => (tag::DEFERRED, 0),
        })
    }

    /// The cell of a dictionary entry.
    #[inline]
    pub(super) fn of_entry(tag: u8, bytes: &'a [u8]) -> Cell<'a> {
        let value = match tag {
            tag::STRING => std::str::from_utf8(bytes).ok().map(Value::String),
            _ => RawElement { tag, name: &[], value: bytes }.decode(),
        };
        value.map_or(Cell::Deferred, Cell::Value)
    }

    #[inline(always)]
    pub(crate) fn number(self) -> Option<Numeric> {
        Numeric::of(&self.known()??)
    }

    /// The value, which may be missing. `None` if the row is deferred.
    #[inline]
    pub(crate) fn known(self) -> Option<Option<Value<'a>>> {
        match self {
            Cell::Value(value) => Some(Some(value)),
            Cell::Missing => Some(None),
            Cell::Deferred => None,
        }
    }
}

impl<'a> From<Option<Value<'a>>> for Cell<'a> {
    #[inline]
    fn from(value: Option<Value<'a>>) -> Cell<'a> {
        value.map_or(Cell::Missing, Cell::Value)
    }
}

impl From<Numeric> for Cell<'_> {
    #[inline]
    fn from(number: Numeric) -> Self {
        Cell::Value(match number {
            Numeric::Int32(number) => Value::Int32(number),
            Numeric::Int64(number) => Value::Int64(number),
            Numeric::Double(number) => Value::Double(number),
            Numeric::Decimal(number) => Value::Decimal128(number.to_bson()),
        })
    }
}

impl Types {
    pub(crate) const ABSENT: Types = Types::of(&[tag::MISSING, tag::NULL]);
    pub(crate) const NULLISH: Types = Types::ABSENT.with(tag::UNDEFINED);
    pub(crate) const INTEGERS: Types = Types::of(&[tag::INT32, tag::INT64]);
    /// Without decimals.
    pub(crate) const NUMBERS: Types = Types::INTEGERS.with(tag::DOUBLE);
    /// The types whose word is all of the value.
    pub(crate) const WORDS: Types = Types::NUMBERS.with(tag::DATE).with(tag::BOOLEAN).or(Types::ABSENT);
    pub(crate) const DOCUMENTS: Types = Types::of(&[tag::DOCUMENT, tag::FIELDS]);
    pub(crate) const ARRAYS: Types = Types::of(&[tag::ARRAY, tag::ELEMENTS]);
    pub(crate) const SHREDDED: Types = Types::of(&[tag::FIELDS, tag::ELEMENTS]);
    /// The types whose word is the number of an entry.
    pub(crate) const ENTRIES: Types = Types(!Types::WORDS.or(Types::SHREDDED).with(tag::DEFERRED).0);

    pub(crate) const fn of(tags: &[u8]) -> Types {
        match tags {
            [] => Types(0),
            [first, others @ ..] => Types::of(others).with(*first),
        }
    }

    #[inline(always)]
    pub(crate) const fn with(self, tag: u8) -> Types {
        Types(self.0 | 1_u32.wrapping_shl(tag as u32))
    }

    pub(crate) const fn or(self, other: Types) -> Types {
        Types(self.0 | other.0)
    }

    #[inline(always)]
    pub(crate) const fn has(self, tag: u8) -> bool {
        self.0.wrapping_shr(tag as u32) & 1 == 1
    }
}

impl Entries<'_> {
    #[inline]
    pub(super) fn get(&self, entry: usize) -> &[u8] {
        match self {
            Entries::None => &[],
            Entries::Dictionary(dictionary) => dictionary.get(entry),
            Entries::Borrowed(parts) => parts.get(entry).copied().unwrap_or_default(),
            Entries::Chain(links) => Entries::get_linked(links, entry),
        }
    }

    fn get_linked<'e>(links: &'e [(usize, Entries<'_>)], mut entry: usize) -> &'e [u8] {
        for (count, entries) in links {
            match entry.checked_sub(*count) {
                Some(later) => entry = later,
                None => return entries.get(entry),
            }
        }
        &[]
    }

    pub(super) fn count(&self) -> usize {
        match self {
            Entries::None => 0,
            Entries::Dictionary(dictionary) => dictionary.entries(),
            Entries::Borrowed(parts) => parts.len(),
            Entries::Chain(links) => links.iter().map(|(count, _)| count).sum(),
        }
    }

    /// A size that no entry exceeds.
    pub(super) fn bytes_max(&self) -> usize {
        match self {
            Entries::None => 0,
            Entries::Dictionary(dictionary) => dictionary.memory_bytes(),
            Entries::Borrowed(_) => DOCUMENT_BYTES_MAX,
            Entries::Chain(links) => links.iter().map(|(_, entries)| entries.bytes_max()).sum(),
        }
    }
}

impl<'a> Column<'a> {
    /// A column without a dictionary.
    pub(crate) fn new(tags: Tags, words: Vec<i64>) -> Column<'a> {
        let (types, tags) = match tags {
            Tags::Uniform(tag) => (Types(0).with(tag), tags),
            Tags::Mixed(tags) => {
                let first = tags.first().copied().unwrap_or(tag::MISSING);
                match simd::fold(&tags, 0, move |bits, tag| bits | (tag ^ first)) {
                    0 => (Types(0).with(first), Tags::Uniform(first)),
                    _ => (simd::fold(&tags, Types(0), Types::with), Tags::Mixed(tags)),
                }
            }
        };
        Column { tags, types, words, entries: Entries::None, nested: None }
    }

    pub(crate) fn uniform(tag: u8, words: Vec<i64>) -> Column<'a> {
        Column::new(Tags::Uniform(tag), words)
    }

    /// The type byte and the word that a function has for each row.
    #[inline]
    pub(crate) fn from_fn(rows: usize, mut slot: impl FnMut(usize) -> (u8, i64)) -> Column<'a> {
        let (mut tags, mut words) = (vec![0; rows], vec![0; rows]);
        for (row, (tag, word)) in tags.iter_mut().zip(&mut words).enumerate() {
            (*tag, *word) = slot(row);
        }
        Column::new(Tags::Mixed(tags), words)
    }

    /// The same cell in each row.
    pub(crate) fn constant(cell: Cell<'_>, rows: usize) -> Column<'a> {
        if let Some((tag, word)) = cell.to_word() {
            return Column::uniform(tag, vec![word; rows]);
        }
        let mut builder = ColumnBuilder::default();
        builder.push(cell);
        Column { words: vec![0; rows], ..builder.finish() }
    }

    /// Decodes parts of documents.
    pub(super) fn decode(values: &[RawValue<'a>]) -> Column<'a> {
        let word = |(row, value): (usize, &RawValue<'_>)| match (Types::WORDS.has(value.tag), value.bytes) {
            (false, _) => row as i64,
            (_, &[a, b, c, d]) => i32::from_le_bytes([a, b, c, d]).into(),
            (_, &[flag]) => (flag != 0).into(),
            (_, bytes) => bytes.try_into().map_or(0, i64::from_le_bytes),
        };
        let tags = Tags::Mixed(values.iter().map(|value| value.tag).collect());
        let mut column = Column::new(tags, values.iter().enumerate().map(word).collect());
        if column.has_any(Types::ENTRIES) {
            column.entries = Entries::Borrowed(values.iter().map(|value| value.entry()).collect());
        }
        column
    }

    #[inline]
    pub(crate) fn rows(&self) -> usize {
        self.words.len()
    }

    #[inline]
    pub(crate) fn words(&self) -> &[i64] {
        &self.words
    }

    #[inline(always)]
    pub(crate) fn tag(&self, row: usize) -> u8 {
        self.tags.get(row)
    }

    /// The type byte of each row.
    pub(crate) fn tags(&self) -> Cow<'_, [u8]> {
        match &self.tags {
            Tags::Uniform(tag) => vec![*tag; self.rows()].into(),
            Tags::Mixed(tags) => tags.into(),
        }
    }

    /// The type of all rows, if they have one.
    #[inline]
    pub(crate) fn only_tag(&self) -> Option<u8> {
        if let Tags::Uniform(tag) = self.tags { Some(tag) } else { None }
    }

    /// Each type byte that a row may have.
    pub(crate) fn distinct_tags(&self) -> impl Iterator<Item = u8> {
        (0..=tag::DEFERRED).chain([0x7F, 0xFF]).filter(|tag| self.has(*tag))
    }

    #[inline]
    pub(crate) fn has(&self, tag: u8) -> bool {
        self.types.has(tag)
    }

    pub(crate) fn has_any(&self, types: Types) -> bool {
        self.types.0 & types.0 != 0
    }

    pub(crate) fn has_only(&self, types: Types) -> bool {
        self.types.0 & !types.0 == 0
    }

    /// The bytes of the entry with this word.
    #[inline]
    pub(crate) fn entry(&self, word: i64) -> &[u8] {
        self.entries.get(word as usize)
    }

    /// The number of entries, if it is so small that rows share them.
    pub(crate) fn shared_entries(&self) -> Option<usize> {
        Some(self.entries.count()).filter(|count| *count < self.rows())
    }

    /// The array or the document, if all rows share one entry.
    pub(crate) fn shared_value(&self) -> Option<Value<'_>> {
        let is_shared =
            matches!(self.only_tag(), Some(tag::ARRAY | tag::DOCUMENT)) && self.shared_entries() == Some(1);
        is_shared.then(|| self.get(0))?.known()?
    }

    /// The cell of a row. A shredded value is deferred: [`Column::read`] assembles it.
    #[inline(always)]
    pub(crate) fn get(&self, row: usize) -> Cell<'_> {
        match (self.tag(row), self.words[row]) {
            (tag, word) if Types::ENTRIES.has(tag) => Cell::of_entry(tag, self.entry(word)),
            (tag, word) => Cell::of_word(tag, word),
        }
    }

    /// The words of the rows of these types. The others repeat one of them, so that they do not widen the bounds.
    pub(crate) fn words_of(&self, types: Types) -> Cow<'_, [i64]> {
        if self.has_only(types) {
            return self.words().into();
        }
        let tags = self.tags();
        let filler = tags.iter().position(|tag| types.has(*tag)).map_or(0, |row| self.words[row]);
        simd::zip(&tags, &self.words, move |tag, word| if types.has(tag) { word } else { filler }).into()
    }

    /// The words with each integer as the nearest double.
    pub(crate) fn doubles(&self) -> Cow<'_, [i64]> {
        if !self.has_any(Types::INTEGERS) {
            return self.words().into();
        }
        let mut doubles = match self.has(tag::INT64) {
            true => simd::map(&self.words, |word| word_of(word as f64)),
            false => simd::map(&self.words, |word| word_of(f64::from(word as i32))),
        };
        if self.has(tag::DOUBLE) {
            copy_where(&mut doubles, &self.words, &self.tags(), tag::DOUBLE);
        }
        doubles.into()
    }

    /// A function of each type byte.
    pub(crate) fn map_tags(&self, function: impl Fn(u8) -> u8) -> Tags {
        match &self.tags {
            Tags::Uniform(tag) => Tags::Uniform(function(*tag)),
            Tags::Mixed(tags) => Tags::Mixed(simd::map(tags, function)),
        }
    }

    /// The same words with other type bytes.
    pub(crate) fn with_tags(self, tags: Tags) -> Column<'a> {
        Column { entries: self.entries, nested: self.nested, ..Column::new(tags, self.words) }
    }

    /// Gives each row the type that `replace` has for the type of `other` in this row, if any. That type must need no word.
    pub(crate) fn overridden(self, other: &Column<'_>, replace: impl Fn(u8) -> Option<u8>) -> Column<'a> {
        if other.distinct_tags().all(|tag| replace(tag).is_none()) {
            return self;
        }
        let tags = simd::zip(&self.tags(), &other.tags(), move |own, other| replace(other).unwrap_or(own));
        self.with_tags(Tags::Mixed(tags))
    }

    /// Defers the rows that `other` defers.
    pub(crate) fn deferred_with(self, other: &Column<'_>) -> Column<'a> {
        self.overridden(other, |tag| (tag == tag::DEFERRED).then_some(tag))
    }

    /// The column with null in the place of missing values.
    pub(crate) fn or_null(self) -> Column<'a> {
        if !self.has(tag::MISSING) {
            return self;
        }
        let tags = self.map_tags(|tag| if tag == tag::MISSING { tag::NULL } else { tag });
        self.with_tags(tags)
    }

    /// The rows with these numbers. A number that no row has yields a cell without meaning.
    pub(crate) fn gather(&self, rows: &[i64]) -> Column<'a> {
        self.derive(self.tags.gather(rows), simd::gather(&self.words, rows))
    }

    /// The same for a selection.
    pub(crate) fn select(&self, rows: &[u32]) -> Column<'a> {
        self.gather(&simd::map(rows, i64::from))
    }

    pub(crate) fn slice(&self, rows: Range<usize>) -> Column<'a> {
        let tags = match &self.tags {
            Tags::Mixed(tags) => Tags::Mixed(tags[rows.clone()].to_vec()),
            uniform => uniform.clone(),
        };
        self.derive(tags, self.words[rows].to_vec())
    }

    /// Other rows with the same entries and nested values.
    fn derive(&self, tags: Tags, words: Vec<i64>) -> Column<'a> {
        Column { entries: self.entries.clone(), nested: self.nested.clone(), ..Column::new(tags, words) }
    }

    /// For each row, the cell of the option whose position it picks.
    pub(crate) fn choose(options: Vec<Column<'a>>, picks: &[u8]) -> Column<'a> {
        let (mut tags, mut words) = (vec![tag::DEFERRED; picks.len()], vec![0; picks.len()]);
        let (mut links, mut entries, mut nested) = (Vec::new(), 0, None);
        for (pick, mut option) in (0..=u8::MAX).zip(options).filter(|(pick, _)| picks.contains(pick)) {
            match (option.has_any(Types::SHREDDED), &nested) {
                (true, None) => nested = option.nested.take(),
                (true, Some(_)) => option = option.assembled(&|row| picks[row] == pick),
                (false, _) => {}
            }
            let own = option.tags().into_owned();
            if option.has_any(Types::ENTRIES) {
                let shift = move |word: i64, tag| {
                    word.wrapping_add(if Types::ENTRIES.has(tag) { entries } else { 0 })
                };
                simd::update(&mut option.words, &own, shift);
                entries += option.entries.count() as i64;
                links.push((option.entries.count(), option.entries));
            }
            copy_where(&mut tags, &own, picks, pick);
            copy_where(&mut words, &option.words, picks, pick);
        }
        let entries = match links.len() {
            0 | 1 => links.pop().unwrap_or_default().1,
            _ => Entries::Chain(links.into()),
        };
        Column { entries, nested, ..Column::new(Tags::Mixed(tags), words) }
    }

    /// Replaces the rows with these numbers by those of `values`, in turn.
    pub(crate) fn patched(self, rows: &[u32], values: Column<'a>) -> Column<'a> {
        if rows.len() == self.rows() {
            return values;
        }
        let (mut picks, mut places) = (vec![0; self.rows()], vec![0; self.rows()]);
        for (place, row) in rows.iter().enumerate() {
            (picks[*row as usize], places[*row as usize]) = (1, place as i64);
        }
        Column::choose(vec![self, values.gather(&places)], &picks)
    }

    /// The numbers of the rows of these types.
    pub(crate) fn rows_of(&self, types: Types) -> Vec<u32> {
        if self.has_any(types) { simd::positions(&self.tags(), |tag| types.has(tag)) } else { Vec::new() }
    }
}

impl Tags {
    pub(super) fn gather(&self, slots: &[i64]) -> Tags {
        match self {
            Tags::Uniform(tag) => Tags::Uniform(*tag),
            Tags::Mixed(tags) => Tags::Mixed(simd::gather(tags, slots)),
        }
    }
}

fn copy_where<T: Copy>(targets: &mut [T], sources: &[T], marks: &[u8], wanted: u8) {
    simd::update_by_pairs(
        targets,
        sources,
        marks,
        move |old, new, mark| if mark == wanted { new } else { old },
    );
}
