//! The state of `$first`, `$last` or `$push` while all its values are encoded documents. They are copied without being decoded.
//!
//! Any other value turns the state into the ordinary one. The documents that other accumulators have selected leave their groups in this
//! form too.
//!
//! Invariant: its result, its partial state and its counted memory are those of the ordinary state.

use base::{Result, limits};
use bson::Bson;

use super::{AccumulatorState, RankingShape};
use crate::batch::tag;
use crate::expression::Operand;
use crate::kept_value::KeptValue;
use crate::memory::memory_bytes_if_decoded;
use crate::value::{ArrayRef, DocRef, DocWriter, ElementNames, RawDoc, Value, is_canonical};

const EMPTY_ARRAY: [u8; 5] = [5, 0, 0, 0, 0];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kept {
    First,
    Last,
    All,
}

#[derive(Clone, Debug)]
pub(crate) struct EncodedDocuments {
    kept: Kept,
    /// An encoded array.
    array: Vec<u8>,
    names: ElementNames,
    /// The memory that the newest document would take as a tree.
    newest_bytes: usize,
}

impl EncodedDocuments {
    fn new(kept: Kept) -> EncodedDocuments {
        EncodedDocuments {
            kept,
            array: EMPTY_ARRAY.to_vec(),
            names: ElementNames::default(),
            newest_bytes: 0,
        }
    }

    pub(super) fn needs_input(&self) -> bool {
        self.kept != Kept::First || self.array == EMPTY_ARRAY
    }

    /// The documents, which are also the partial state.
    pub(super) fn array(&self) -> ArrayRef<'_> {
        ArrayRef::Raw(RawDoc::new(&self.array))
    }

    /// Returns the growth in bytes.
    fn add(&mut self, document: RawDoc<'_>) -> usize {
        if !self.needs_input() {
            return 0;
        }
        let mut freed = 0;
        if self.kept == Kept::Last {
            self.array.truncate(EMPTY_ARRAY.len());
            (freed, self.names) = (self.newest_bytes, ElementNames::default());
        }
        self.array.pop();
        let parts: [&[u8]; 5] = [&[tag::DOCUMENT], self.names.next_name(), &[0], document.bytes(), &[0]];
        self.array.reserve(parts.iter().map(|part| part.len()).sum());
        parts.iter().for_each(|part| self.array.extend_from_slice(part));
        let length = self.array.len() as u32;
        self.array[..4].copy_from_slice(&length.to_le_bytes());
        self.newest_bytes = memory_bytes_if_decoded(&Value::Document(DocRef::Raw(document)));
        self.newest_bytes.saturating_sub(freed)
    }

    /// The ordinary state.
    pub(super) fn decode(&self) -> AccumulatorState {
        let mut values = self.array().iter().map(|value| value.to_bson());
        match self.kept {
            Kept::First => AccumulatorState::First(values.next()),
            Kept::Last => AccumulatorState::Last(values.next()),
            Kept::All => AccumulatorState::Push(values.collect()),
        }
    }
}

impl AccumulatorState {
    /// What it keeps of encoded documents. `None` if it needs them decoded.
    fn kept_encoded(&self) -> Option<Kept> {
        match self {
            AccumulatorState::Documents(documents) => Some(documents.kept),
            AccumulatorState::First(None) => Some(Kept::First),
            AccumulatorState::Last(None) => Some(Kept::Last),
            AccumulatorState::Push(values) if values.is_empty() => Some(Kept::All),
            _ => None,
        }
    }

    /// The document, if [`AccumulatorState::add_encoded`] takes this value.
    #[inline]
    pub(super) fn takes_encoded<'v>(&self, value: &Value<'v>) -> Option<RawDoc<'v>> {
        let Value::Document(DocRef::Raw(document)) = value else { return None };
        (self.kept_encoded().is_some() && is_canonical(value, limits::NESTING_MAX)).then_some(*document)
    }

    /// Returns the growth in bytes.
    pub(super) fn add_encoded(&mut self, document: RawDoc<'_>) -> usize {
        if let AccumulatorState::Documents(documents) = self {
            return documents.add(document);
        }
        let mut documents = EncodedDocuments::new(self.kept_encoded().expect("the state takes the document"));
        let grown = documents.add(document);
        *self = AccumulatorState::Documents(documents);
        grown
    }

    /// Adds a copy of any value. Returns the growth in bytes.
    pub(super) fn add_copy(&mut self, value: &Value<'_>) -> Result<usize> {
        match self.takes_encoded(value) {
            Some(document) => Ok(self.add_encoded(document)),
            None if matches!(self, AccumulatorState::Extreme { .. }) => {
                Ok(self.select(1, Vec::new(), KeptValue::of(value)))
            }
            None => self.add(Some(value.to_bson())),
        }
    }

    /// Whether it is a state of `$push`.
    pub(super) fn keeps_all(&self) -> bool {
        matches!(self, AccumulatorState::Push(_)) || self.kept_encoded() == Some(Kept::All)
    }

    /// Like [`AccumulatorState::finish`], but encoded documents stay in the state.
    pub(crate) fn take_result(&mut self) -> Operand<'_> {
        self.encode_selected(false);
        match self {
            AccumulatorState::Documents(documents) => Operand::Borrowed(match documents.kept {
                Kept::All => Value::Array(documents.array()),
                Kept::First | Kept::Last => documents.array().get(0).unwrap_or(Value::Null),
            }),
            other => Operand::Owned(other.take_with(AccumulatorState::finish)),
        }
    }

    /// The same for [`AccumulatorState::into_partial`].
    pub(super) fn take_partial(&mut self) -> Operand<'_> {
        self.encode_selected(true);
        match self {
            AccumulatorState::Documents(documents) => Operand::Borrowed(Value::Array(documents.array())),
            other => Operand::Owned(other.take_with(AccumulatorState::into_partial)),
        }
    }

    /// If the state has selected an encoded document, replaces it by its encoded result or partial state.
    fn encode_selected(&mut self, is_partial: bool) {
        let (values, kept): (Vec<_>, _) = match &*self {
            AccumulatorState::Extreme { best: Some(best), .. } if best.is_encoded() => {
                (vec![best], Kept::First)
            }
            AccumulatorState::Positions { values, .. } => (values.iter().collect(), Kept::All),
            AccumulatorState::Ranking { ranking, shape } if *shape != RankingShape::ReversedArray => {
                let kept = if *shape == RankingShape::Single { Kept::First } else { Kept::All };
                (ranking.entries().1.map(|(_, value)| value).collect(), kept)
            }
            _ => return,
        };
        if !values.iter().any(|value| value.is_encoded()) {
            return;
        }
        let mut writer = DocWriter::with_capacity(256);
        if is_partial {
            self.write_partial(&mut writer, b"");
        } else {
            writer.array(b"", values.into_iter().map(KeptValue::value));
        }
        let written = writer.finish();
        if let Some(array) = written.as_ref().and_then(|written| written.as_raw().iter().next_element()) {
            *self = AccumulatorState::Documents(EncodedDocuments {
                array: array.value.to_vec(),
                ..EncodedDocuments::new(kept)
            });
        }
    }

    fn take_with(&mut self, convert: fn(AccumulatorState) -> Bson) -> Bson {
        convert(std::mem::replace(self, AccumulatorState::Count(0)))
    }
}
