//! Decodes a compressed column (binary subtype 7): the values of one field in all measurements of a bucket. Called by `unpack`.
//!
//! A column is a sequence of parts that ends with a zero. The first byte of each part tells its kind:
//! - A BSON type: a literal, which is a BSON field with an empty name.
//! - `0x80` to `0xDF`: up to 16 words of deltas (`simple8b`), each of which makes a value from the one before (`delta`).
//! - `0xF0` to `0xF2`: a reference document, and then the documents with its structure. Each scalar of the reference is the
//!   first literal of a stream of its own. The parts of these streams are interleaved in the order in which a reader needs
//!   them, and end with a zero.
//!
//! Always holds: no input causes a panic, and all memory and all steps are taken from a [`Budget`]. The values are not validated.

use base::limits::DOCUMENT_BYTES_MAX;
use base::{Code, Error, Reservation, Result};
use document::RawDoc;
use document::validate::validate;
use document::value::RawElement;

use super::delta::{BINARY_HEADER_BYTES, Latest};
use super::simple8b::Word;

/// What unpacking one bucket may take. MongoDB keeps the measurements of a bucket below the size of one document.
const BUCKET_BYTES_MAX: usize = 4 * DOCUMENT_BYTES_MAX;
/// The factors of doubles for the control bytes `0x8_` to `0xD_`.
const SCALES: [Option<f64>; 6] = [None, Some(1.0), Some(10.0), Some(100.0), Some(1e4), Some(1e8)];

const END: u8 = 0x00;
const DOCUMENT: u8 = 0x03;
const ARRAY: u8 = 0x04;
/// Interleaved documents whose arrays count as scalars. MongoDB 5 wrote them.
const INTERLEAVED_WITHOUT_ARRAYS: u8 = 0xF0;
const INTERLEAVED_DOCUMENTS: u8 = 0xF1;
const INTERLEAVED_ARRAYS: u8 = 0xF2;

/// The BSON type and the encoding of a value. `None` if the measurement does not have the field.
pub(super) type Cell<'a> = Option<(u8, &'a [u8])>;

/// Limits the bytes that unpacking one bucket writes. A step that writes nothing counts as one byte.
pub(super) struct Budget {
    memory: Reservation,
    spent: usize,
}

impl Budget {
    /// A budget that has spent nothing, and counts in `memory`.
    pub(super) fn new(memory: Reservation) -> Budget {
        Budget { memory, spent: 0 }
    }

    /// Fails with `BSONObjectTooLarge` (10334) above the limit, and like [`Reservation::grow`].
    pub(super) fn spend(&mut self, bytes: usize) -> Result<()> {
        self.spent = self.spent.saturating_add(bytes);
        if self.spent > BUCKET_BYTES_MAX {
            let message =
                format!("the bucket is too large: unpacking it takes more than {BUCKET_BYTES_MAX} bytes");
            return Err(Error::new(Code::BSON_OBJECT_TOO_LARGE, message));
        }
        // A growing vector has up to twice the memory that it uses.
        self.memory.grow(2 * bytes)
    }
}

/// Calls `emit` with each cell of `binary`, which is the encoding of a BSON value. Fails with `InvalidBSON` (22), and like [`Budget::spend`].
pub(super) fn decode(
    binary: &[u8],
    budget: &mut Budget,
    emit: &mut impl FnMut(Cell<'_>, &mut Budget) -> Result<()>,
) -> Result<()> {
    let mut input = Input { binary, rest: binary.get(BINARY_HEADER_BYTES..).unwrap_or_default() };
    let mut stream = Stream::new(None);
    loop {
        if stream.is_exhausted() {
            match input.rest {
                [END] => return Ok(()),
                [kind @ INTERLEAVED_WITHOUT_ARRAYS..=INTERLEAVED_ARRAYS, rest @ ..] => {
                    input.rest = decode_interleaved(*kind, Input { binary, rest }, budget, emit)?;
                    stream = Stream::new(None);
                    continue;
                }
                _ => {}
            }
        }
        budget.spend(1)?;
        emit(stream.read(&mut input)?, budget)?;
    }
}

fn damaged(reason: &str) -> Error {
    Error::new(Code::INVALID_BSON, format!("a compressed column of the bucket is damaged: {reason}"))
}

/// A column, and the end of it that was not read yet.
struct Input<'a> {
    binary: &'a [u8],
    rest: &'a [u8],
}

impl<'a> Input<'a> {
    fn take_literal(&mut self) -> Result<RawElement<'a>> {
        // The reader of documents skips four bytes for a length. At least the header of the binary precedes a literal.
        let start = self.binary.len().saturating_sub(self.rest.len() + 4);
        let mut fields = RawDoc::new(self.binary.get(start..).unwrap_or_default()).iter();
        let literal = fields.next_element().filter(|element| element.name.is_empty());
        self.rest = fields.rest();
        literal.ok_or_else(|| damaged("a value is incomplete or has an unknown type"))
    }
}

/// The reader of one sequence of literals and deltas.
struct Stream<'a> {
    latest: Option<Latest>,
    word: Word,
    /// The other words of the current part.
    words: &'a [u8],
}

impl<'a> Stream<'a> {
    fn new(literal: Option<RawElement<'_>>) -> Stream<'a> {
        Stream { latest: literal.map(Latest::literal), word: Word::START, words: &[] }
    }

    /// Whether the next cell is in another part.
    fn is_exhausted(&self) -> bool {
        self.word.is_exhausted() && self.words.is_empty()
    }

    /// The next cell. Takes a part from `input` if it needs one.
    fn read(&mut self, input: &mut Input<'a>) -> Result<Cell<'_>> {
        if self.is_exhausted() {
            match input.rest {
                [control @ 0x80..=0xDF, rest @ ..] => input.rest = self.begin_deltas(*control, rest)?,
                _ => {
                    *self = Stream::new(Some(input.take_literal()?));
                    return Ok(self.cell());
                }
            }
        }
        if self.word.is_exhausted() {
            let (word, rest) = self.words.split_first_chunk().ok_or_else(|| damaged("it ends early"))?;
            let word = self.word.followed_by(u64::from_le_bytes(*word));
            (self.word, self.words) = (word.ok_or_else(|| damaged("a selector is unknown"))?, rest);
        }
        let Some(delta) = self.word.take() else { return Ok(None) };
        let added = self.latest.as_mut().and_then(|latest| latest.add(delta));
        added.ok_or_else(|| damaged("a delta follows no value to which it can be added"))?;
        Ok(self.cell())
    }

    /// Returns what follows the words.
    fn begin_deltas(&mut self, control: u8, input: &'a [u8]) -> Result<&'a [u8]> {
        let words = usize::from(control & 0xF) + 1;
        let (words, rest) = input.split_at_checked(8 * words).ok_or_else(|| damaged("it ends early"))?;
        self.words = words;
        if let (Some(latest), Some(scale)) = (&mut self.latest, SCALES.get(usize::from(control >> 4 & 0x7))) {
            latest.rescale(*scale);
        }
        Ok(rest)
    }

    fn cell(&self) -> Cell<'_> {
        self.latest.as_ref().map(|latest| (latest.tag, latest.bytes.as_slice()))
    }
}

/// One step in writing a document with the structure of a reference.
enum Step<'a> {
    /// Begins a document or an array. It is left out if it gets no field, unless it is empty in the reference too.
    Open {
        tag: u8,
        name: &'a [u8],
        is_empty: bool,
    },
    Scalar {
        name: &'a [u8],
        stream: Stream<'a>,
    },
    Close,
}

/// Decodes interleaved documents, and returns what follows them.
fn decode_interleaved<'a>(
    kind: u8,
    mut input: Input<'a>,
    budget: &mut Budget,
    emit: &mut impl FnMut(Cell<'_>, &mut Budget) -> Result<()>,
) -> Result<&'a [u8]> {
    let length = input.rest.first_chunk().map(|length| u32::from_le_bytes(*length) as usize);
    let parts = length.and_then(|length| input.rest.split_at_checked(length));
    let (reference, rest) = parts.ok_or_else(|| damaged("it ends early"))?;
    input.rest = rest;
    // This also limits the recursion of `add_steps`.
    validate(reference)?;
    let tag = if kind == INTERLEAVED_ARRAYS { ARRAY } else { DOCUMENT };
    let mut steps = Vec::new();
    add_steps(
        &mut steps,
        RawElement { tag, name: b"", value: reference },
        kind >= INTERLEAVED_DOCUMENTS,
        budget,
    )?;
    let mut field = Vec::new();
    loop {
        let mut streams = steps.iter().filter_map(|step| match step {
            Step::Scalar { stream, .. } => Some(stream),
            _ => None,
        });
        let first = streams.next().ok_or_else(|| damaged("a reference document has no values"))?;
        if let (true, [END, rest @ ..]) = (first.is_exhausted(), input.rest) {
            let is_complete = streams.all(Stream::is_exhausted);
            return if is_complete { Ok(rest) } else { Err(damaged("its fields have different lengths")) };
        }
        field.clear();
        write_document(&mut field, &mut steps, &mut input, budget)?;
        // The value follows the type and the empty name.
        emit(field.get(2..).map(|value| (tag, value)), budget)?;
    }
}

fn add_steps<'a>(
    steps: &mut Vec<Step<'a>>,
    element: RawElement<'a>,
    enters_arrays: bool,
    budget: &mut Budget,
) -> Result<()> {
    let RawElement { tag, name, value } = element;
    if tag != DOCUMENT && !(tag == ARRAY && enters_arrays) {
        budget.spend(size_of::<Step<'_>>() + value.len())?;
        steps.push(Step::Scalar { name, stream: Stream::new(Some(element)) });
        return Ok(());
    }
    budget.spend(2 * size_of::<Step<'_>>())?;
    let mut fields = RawDoc::new(value).iter();
    steps.push(Step::Open { tag, name, is_empty: fields.clone().next_element().is_none() });
    while let Some(field) = fields.next_element() {
        add_steps(steps, field, enters_arrays, budget)?;
    }
    steps.push(Step::Close);
    Ok(())
}

/// Writes the next document as a field with an empty name, or nothing if all streams skip.
fn write_document<'a>(
    out: &mut Vec<u8>,
    steps: &mut [Step<'a>],
    input: &mut Input<'a>,
    budget: &mut Budget,
) -> Result<()> {
    // For each open document: where its field begins, where its length is, and whether it stays without fields.
    let mut open = Vec::new();
    for step in steps {
        budget.spend(1)?;
        match step {
            Step::Open { tag, name, is_empty } => {
                let start = out.len();
                write_field(out, RawElement { tag: *tag, name, value: &[0; 4] }, budget)?;
                open.push((start, out.len() - 4, *is_empty));
            }
            Step::Scalar { name, stream } => {
                if let Some((tag, value)) = stream.read(input)? {
                    write_field(out, RawElement { tag, name, value }, budget)?;
                }
            }
            Step::Close => match open.pop().expect("each Close follows its Open") {
                (start, length_at, false) if out.len() == length_at + 4 => out.truncate(start),
                (_, length_at, _) => end_document(out, length_at),
            },
        }
    }
    Ok(())
}

/// Appends a BSON field. Fails like [`Budget::spend`].
pub(super) fn write_field(out: &mut Vec<u8>, field: RawElement<'_>, budget: &mut Budget) -> Result<()> {
    budget.spend(2 + field.name.len() + field.value.len())?;
    out.push(field.tag);
    out.extend_from_slice(field.name);
    out.push(0);
    out.extend_from_slice(field.value);
    Ok(())
}

/// Ends the document that begins at `start` with four bytes for its length.
pub(super) fn end_document(out: &mut Vec<u8>, start: usize) {
    out.push(0);
    let length = u32::try_from(out.len() - start).expect("the budget is far below 4 GiB");
    out.get_mut(start..start + 4).expect("the caller wrote it").copy_from_slice(&length.to_le_bytes());
}
