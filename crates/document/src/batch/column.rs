//! A column: the values of many rows at one path, or of one expression.
//!
//! BSON has no fixed types, but a path nearly always has one. A column keeps the values of that type in a vector, and the *odd*
//! rows beside it: missing values, nulls, other types, and rows that are deferred to the row evaluator.
//!
//! Invariant: the vector has an entry for each row. That of an odd row means nothing, so a loop may compute with all entries, and
//! correct the odd rows afterwards.

use super::extract::{RawValue, tag};
use crate::value::Value;

/// What a column has for one row.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Cell<'a> {
    Value(Value<'a>),
    Missing,
    /// Only the row evaluator knows the value, or the error.
    Deferred,
}

/// Values of one type.
#[derive(Debug)]
pub(crate) enum Vector<'a> {
    Int32(Vec<i32>),
    Int64(Vec<i64>),
    Double(Vec<f64>),
    Date(Vec<i64>),
    Boolean(Vec<bool>),
    /// The bytes of strings, which are compared without a check of their encoding.
    String(Vec<&'a [u8]>),
    /// Values of the types that have no loops. They are decoded when they are read.
    Encoded(Vec<RawValue<'a>>),
}

/// Where a column has the value of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Slot {
    Vector,
    Missing,
    Null,
    Deferred,
    Other(u32),
}

/// A cell for each row.
#[derive(Debug)]
pub(crate) struct Column<'a> {
    rows: usize,
    vector: Vector<'a>,
    /// Empty if no row is odd.
    slots: Vec<Slot>,
    others: Vec<Value<'a>>,
}

impl<'a> Cell<'a> {
    pub(crate) const NULL: Cell<'static> = Cell::Value(Value::Null);

    /// The value, which may be missing. `None` if the row is deferred.
    #[inline]
    pub(crate) fn known(self) -> Option<Option<Value<'a>>> {
        match self {
            Cell::Value(value) => Some(Some(value)),
            Cell::Missing => Some(None),
            Cell::Deferred => None,
        }
    }

    /// Whether it is missing, null or undefined.
    #[inline]
    pub(crate) fn is_nullish(self) -> bool {
        matches!(self, Cell::Missing | Cell::Value(Value::Null | Value::Undefined))
    }
}

impl<'a> Column<'a> {
    /// A column without odd rows.
    pub(crate) fn new(vector: Vector<'a>) -> Column<'a> {
        let rows = match &vector {
            Vector::Int32(values) => values.len(),
            Vector::Int64(values) | Vector::Date(values) => values.len(),
            Vector::Double(values) => values.len(),
            Vector::Boolean(values) => values.len(),
            Vector::String(values) => values.len(),
            Vector::Encoded(values) => values.len(),
        };
        Column { rows, vector, slots: Vec::new(), others: Vec::new() }
    }

    /// The same cell in each row.
    pub(crate) fn constant(cell: Cell<'a>, rows: usize) -> Column<'a> {
        Column::new(match cell {
            Cell::Value(Value::Int32(number)) => Vector::Int32(vec![number; rows]),
            Cell::Value(Value::Int64(number)) => Vector::Int64(vec![number; rows]),
            Cell::Value(Value::Double(number)) => Vector::Double(vec![number; rows]),
            Cell::Value(Value::DateTime(millis)) => Vector::Date(vec![millis; rows]),
            Cell::Value(Value::Boolean(flag)) => Vector::Boolean(vec![flag; rows]),
            Cell::Value(Value::String(text)) => Vector::String(vec![text.as_bytes(); rows]),
            odd => {
                let mut column = Column::new(Vector::Boolean(vec![false; rows]));
                column.slots = vec![column.odd_slot(odd); rows];
                return column;
            }
        })
    }

    /// The cells of a function of the row. The first value gives the column its type.
    pub(crate) fn from_fn(rows: usize, cell: &dyn Fn(usize) -> Cell<'a>) -> Column<'a> {
        let first = (0..rows).map(cell).find(|cell| matches!(cell, Cell::Value(_)) && !cell.is_nullish());
        let mut column = Column::constant(first.unwrap_or(Cell::Missing), rows);
        (0..rows).for_each(|row| column.set(row, cell(row)));
        column
    }

    /// Decodes values. The first that is not null gives the column its type.
    pub(crate) fn decode(values: &[RawValue<'a>]) -> Column<'a> {
        fn fixed<const N: usize, T>(values: &[RawValue<'_>], read: impl Fn([u8; N]) -> T) -> Vec<T> {
            values.iter().map(|value| read(value.bytes.try_into().unwrap_or([0; N]))).collect()
        }
        let text = |value: &RawValue<'a>| {
            value.bytes.get(4..value.bytes.len().saturating_sub(1)).unwrap_or_default()
        };
        let first =
            values.iter().find(|value| !matches!(value.tag, tag::MISSING | tag::NULL | tag::DEFERRED));
        let tag = first.map_or(tag::BOOLEAN, |value| value.tag);
        let mut column = Column::new(match tag {
            tag::INT32 => Vector::Int32(fixed(values, i32::from_le_bytes)),
            tag::INT64 => Vector::Int64(fixed(values, i64::from_le_bytes)),
            tag::DOUBLE => Vector::Double(fixed(values, f64::from_le_bytes)),
            tag::DATE => Vector::Date(fixed(values, i64::from_le_bytes)),
            tag::BOOLEAN => Vector::Boolean(fixed(values, |[byte]| byte != 0)),
            tag::STRING => Vector::String(values.iter().map(text).collect()),
            _ => Vector::Encoded(values.to_vec()),
        });
        if values.iter().any(|value| value.tag != tag) {
            let slot = |value: &RawValue<'a>| match value.tag {
                same if same == tag => Slot::Vector,
                tag::MISSING => Slot::Missing,
                _ => column.odd_slot(value.decode()),
            };
            column.slots = values.iter().map(slot).collect();
        }
        column
    }

    pub(crate) fn rows(&self) -> usize {
        self.rows
    }

    pub(crate) fn vector(&self) -> &Vector<'a> {
        &self.vector
    }

    /// Whether the vector does not have the value of this row.
    #[inline]
    pub(crate) fn is_odd(&self, row: usize) -> bool {
        self.slots.get(row).is_some_and(|slot| *slot != Slot::Vector)
    }

    #[inline]
    pub(crate) fn is_missing(&self, row: usize) -> bool {
        self.slots.get(row) == Some(&Slot::Missing)
    }

    pub(crate) fn odd_rows(&self) -> impl Iterator<Item = usize> {
        (0..self.slots.len()).filter(|row| self.is_odd(*row))
    }

    pub(crate) fn has_deferred(&self) -> bool {
        self.slots.contains(&Slot::Deferred)
    }

    /// Whether each row has a number, a date or a boolean of the vector's type, or is null or missing.
    pub(crate) fn is_fixed_size(&self) -> bool {
        !matches!(self.vector, Vector::String(_) | Vector::Encoded(_))
            && self.others.is_empty()
            && !self.has_deferred()
    }

    #[inline(always)]
    pub(crate) fn get(&self, row: usize) -> Cell<'a> {
        Cell::Value(match (self.slots.get(row).unwrap_or(&Slot::Vector), &self.vector) {
            (Slot::Vector, Vector::Int32(values)) => Value::Int32(values[row]),
            (Slot::Vector, Vector::Int64(values)) => Value::Int64(values[row]),
            (Slot::Vector, Vector::Double(values)) => Value::Double(values[row]),
            (Slot::Vector, Vector::Date(values)) => Value::DateTime(values[row]),
            (Slot::Vector, Vector::Boolean(values)) => Value::Boolean(values[row]),
            (Slot::Vector, Vector::String(values)) => match std::str::from_utf8(values[row]) {
                Ok(text) => Value::String(text),
                Err(_) => return Cell::Deferred,
            },
            (Slot::Vector, Vector::Encoded(values)) => return values[row].decode(),
            (Slot::Missing, _) => return Cell::Missing,
            (Slot::Null, _) => Value::Null,
            (Slot::Deferred, _) => return Cell::Deferred,
            (Slot::Other(index), _) => self.others[*index as usize],
        })
    }

    /// For each row, an earlier one with the same string, or itself: a dictionary that may miss repeats. `None` for other types.
    pub(crate) fn repeats(&self) -> Option<Vec<usize>> {
        let Vector::String(texts) = &self.vector else { return None };
        let mut known = [None::<usize>; 256];
        let earlier = |(row, text): (usize, &&[u8])| {
            let hash = text.first().zip(text.last()).map_or(0, |(first, last)| first.wrapping_mul(29) ^ last);
            match &mut known[usize::from(hash ^ text.len() as u8)] {
                _ if self.is_odd(row) => row,
                Some(earlier) if texts[*earlier] == *text => *earlier,
                slot => *slot.insert(row),
            }
        };
        Some(texts.iter().enumerate().map(earlier).collect())
    }

    pub(crate) fn set(&mut self, row: usize, cell: Cell<'a>) {
        match (&mut self.vector, cell) {
            (Vector::Int32(values), Cell::Value(Value::Int32(number))) => values[row] = number,
            (Vector::Int64(values), Cell::Value(Value::Int64(number)))
            | (Vector::Date(values), Cell::Value(Value::DateTime(number))) => values[row] = number,
            (Vector::Double(values), Cell::Value(Value::Double(number))) => values[row] = number,
            (Vector::Boolean(values), Cell::Value(Value::Boolean(flag))) => values[row] = flag,
            (Vector::String(values), Cell::Value(Value::String(text))) => values[row] = text.as_bytes(),
            (_, odd) => {
                self.slots.resize(self.rows, Slot::Vector);
                self.slots[row] = self.odd_slot(odd);
                return;
            }
        }
        if let Some(slot) = self.slots.get_mut(row) {
            *slot = Slot::Vector;
        }
    }

    fn odd_slot(&mut self, cell: Cell<'a>) -> Slot {
        match cell {
            Cell::Missing => Slot::Missing,
            Cell::Deferred => Slot::Deferred,
            Cell::Value(Value::Null) => Slot::Null,
            Cell::Value(other) => {
                self.others.push(other);
                Slot::Other(self.others.len() as u32 - 1)
            }
        }
    }
}
