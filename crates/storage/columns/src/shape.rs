//! The shape of a shredded document: the order of its fields, and those that have no column.
//!
//! Most documents need none, because their fields have the order of the columns. Shapes are the values of a column of their own, whose
//! dictionary has each once.

use document::value::RawElement;

use crate::codec::varint;
use crate::damage::{Result, ensure};

/// The type byte of shapes in their column, which is that of binary data.
pub(crate) const TAG: u8 = 0x05;

/// One field of a shape.
pub(crate) enum Step<'a> {
    /// The position of its column among those of the document's fields.
    Column(usize),
    /// The field itself: a repeated name, or one beyond the limits.
    Inline(RawElement<'a>),
}

impl<'a> Step<'a> {
    #[inline(always)]
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        match self {
            Step::Column(position) => varint::put_size(position + 1, out),
            Step::Inline(RawElement { tag, name, value }) => {
                out.extend([0, *tag]);
                varint::put_bytes(name, out);
                varint::put_bytes(value, out);
            }
        }
    }

    /// Reads a step of a document with so many columns.
    #[inline]
    pub(crate) fn read(input: &mut &'a [u8], columns: usize) -> Result<Step<'a>> {
        Ok(match varint::get_size(input, columns)?.checked_sub(1) {
            Some(position) => Step::Column(position),
            None => {
                let (tag, name) = (varint::byte(input)?, varint::get_bytes(input)?);
                Step::Inline(RawElement { tag, name, value: varint::get_bytes(input)? })
            }
        })
    }
}

/// Checks that shapes can be read, and name no column twice.
pub(crate) fn check<'a>(shapes: impl Iterator<Item = &'a [u8]>, columns: usize) -> Result<()> {
    let mut last_users = vec![None; columns];
    for (number, mut shape) in shapes.enumerate() {
        while !shape.is_empty() {
            if let Step::Column(position) = Step::read(&mut shape, columns)? {
                ensure(last_users[position].replace(number) != Some(number), "a shape repeats a column")?;
            }
        }
    }
    Ok(())
}
