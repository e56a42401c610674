//! Applies a projection to the bytes of a document, and writes bytes: the fields that stay are copied without being decoded.
//!
//! It handles every projection that computes only top-level fields and selects no array elements. The result is that of `apply`.

use base::Result;
use smallvec::SmallVec;

use super::{FieldAction, Fields, Mode};
use crate::batch::Column;
use crate::context::EvalContext;
use crate::expression::Operand;
use crate::value::{DocBuf, DocRef, DocWriter, ElementNames, RawDoc, RawElement, Value};

/// Up to this many names are compared one by one.
const LINEAR_NAMES_MAX: usize = 12;
/// An exclusion usually drops the large fields, and its result would keep the memory that was reserved for them.
const RESERVED_BYTES_MAX: usize = 1024;

/// The value of a computed field.
enum Computed<'a> {
    Value(Operand<'a>),
    Encoded(DocBuf),
}

/// Whether [`write`] handles these fields.
pub(super) fn handles(fields: &Fields, is_top: bool) -> bool {
    fields.entries.iter().all(|(_, action)| match action {
        FieldAction::Keep | FieldAction::Drop => true,
        FieldAction::Computed(_) => is_top,
        FieldAction::Fields(inner) => handles(inner, false),
        FieldAction::Slice(_) | FieldAction::ElementMatch(_) => false,
    })
}

/// The projected document. `None` if a computed value needs a tree. `evaluated` has the computed fields of its batch, if any.
pub(super) fn write(
    fields: &Fields,
    mode: Mode,
    raw: RawDoc<'_>,
    (evaluated, row): (&[Column<'_>], usize),
    cx: &EvalContext,
) -> Result<Option<DocBuf>> {
    let root = DocRef::Raw(raw);
    cx.read_document(root)?;
    // For each entry that is computed and not written yet: its value, which may be missing.
    let mut computed: SmallVec<[Option<Option<Computed<'_>>>; 6]> = SmallVec::new();
    let mut evaluated = evaluated.iter();
    for (_, action) in fields.entries.iter().filter(|_| fields.computes) {
        computed.push(match action {
            FieldAction::Computed(expression) => {
                match evaluated.next().and_then(|values| values.get(row).known()) {
                    None => Some(match expression.spliced(root, cx)? {
                        Some(document) => Some(Computed::Encoded(document)),
                        None => expression.borrow(root, cx)?.map(Computed::Value),
                    }),
                    Some(known) => Some(known.map(Operand::Borrowed).map(Computed::Value)),
                }
            }
            _ => None,
        });
    }
    let expected_bytes = match mode {
        Mode::Exclusion if fields.computes => raw.bytes().len(),
        Mode::Exclusion => raw.bytes().len().min(RESERVED_BYTES_MAX),
        Mode::Inclusion => 64,
    };
    let mut writer = DocWriter::with_capacity(64 + expected_bytes);
    let add = |writer: &mut DocWriter, name: &str, value: Option<Computed<'_>>| {
        let value = match &value {
            None => return Ok(()),
            Some(Computed::Value(value)) => value.value(),
            Some(Computed::Encoded(document)) => Value::Document(document.as_doc()),
        };
        Operand::Borrowed(value).check_depth()?;
        cx.read(&value)?;
        let before = writer.size_bytes();
        writer.field(name, &value);
        cx.hold(writer.size_bytes() - before)
    };
    let mut elements = raw.iter();
    // Neighbours that stay are copied together: these bytes begin at the first of them.
    let mut staying = elements.rest();
    loop {
        let (left, element) = (elements.rest().len(), elements.next_element());
        let position = element.and_then(|element| fields.position(element.name));
        let entry = position.map(|position| &fields.entries[position]);
        if element.is_some() && super::apply::stays(entry.map(|(_, action)| action), mode) {
            continue;
        }
        if staying.len() > left {
            writer.elements(&staying[..staying.len() - left]);
        }
        staying = elements.rest();
        match (element, entry) {
            (None, _) => break,
            // Where other fields stay, a computed one replaces an existing one in its place.
            (_, Some((name, FieldAction::Computed(_)))) if mode == Mode::Exclusion => {
                let value = position.and_then(|position| computed.get_mut(position)?.take());
                add(&mut writer, name, value.flatten())?;
            }
            (Some(element), Some((_, FieldAction::Fields(inner)))) => {
                copy_below(&mut writer, inner, mode, &element)
            }
            _ => {}
        }
    }
    for ((name, _), value) in fields.entries.iter().zip(computed) {
        add(&mut writer, name, value.flatten())?;
    }
    Ok(writer.finish())
}

#[inline]
fn copy(writer: &mut DocWriter, action: Option<&FieldAction>, mode: Mode, element: &RawElement<'_>) {
    match (action, mode) {
        (Some(FieldAction::Keep), _) | (None, Mode::Exclusion) => writer.element(element),
        (Some(FieldAction::Fields(inner)), _) => copy_below(writer, inner, mode, element),
        _ => {}
    }
}

/// Applies the fields to a document, or to each element of an array. Other values stay only in an exclusion.
fn copy_below(writer: &mut DocWriter, fields: &Fields, mode: Mode, element: &RawElement<'_>) {
    let mut inner = RawDoc::new(element.value).iter();
    if element.is_document() {
        writer.nested(element.name, false, |writer| {
            while let Some(field) = inner.next_element() {
                let entry = fields.position(field.name).and_then(|position| fields.entries.get(position));
                copy(writer, entry.map(|(_, action)| action), mode, &field);
            }
        });
    } else if element.is_array() {
        writer.nested(element.name, true, |writer| {
            let mut names = ElementNames::default();
            while let Some(item) = inner.next_element() {
                if item.is_document() || item.is_array() || mode == Mode::Exclusion {
                    copy_below(writer, fields, mode, &RawElement { name: names.next_name(), ..item });
                }
            }
        });
    } else if mode == Mode::Exclusion {
        writer.element(element);
    }
}

impl Fields {
    #[inline(always)]
    fn position(&self, name: &[u8]) -> Option<usize> {
        if self.signatures & signature(name) == 0 {
            return None;
        }
        match self.entries.len() <= LINEAR_NAMES_MAX {
            true => self.entries.iter().position(|(known, _)| known.as_bytes() == name),
            false => self.index.get(std::str::from_utf8(name).ok()?).copied(),
        }
    }
}

/// One of 64 bits, by the length and the first letter of a name.
#[inline]
pub(super) fn signature(name: &[u8]) -> u64 {
    1 << ((name.first().copied().map_or(0, usize::from) ^ (name.len() << 3)) % 64)
}
