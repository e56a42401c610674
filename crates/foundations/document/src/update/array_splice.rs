//! Applies `$push`, `$addToSet`, `$pull` and `$pop` to the bytes of a large array. Decoded, it would take ten times their memory.
//!
//! `walk` still sees the operator, on a small *stand-in* for the array. Invariant: it changes the stand-in if, and only if, it would
//! change the array, and the stand-in then has all values that the array gets.

use base::Result;
use bson::Bson;

use super::operator::Operator;
use super::pop::End;
use super::splice::{push_field, push_header};
use crate::context::EvalContext;
use crate::value::{ArrayRef, ElementNames, RawDoc};

/// What an operator does to an array.
pub(super) struct ArraySplice {
    /// For each old element.
    is_kept: Vec<bool>,
    /// The position of the old element before which the new ones go.
    at: usize,
    inserted: Vec<Bson>,
}

impl ArraySplice {
    /// Also returns the stand-in. `None` if the operator needs the decoded array. The array has at least one element.
    pub(super) fn of(
        operator: &Operator,
        old: RawDoc<'_>,
        cx: &EvalContext,
    ) -> Result<Option<(Vec<Bson>, ArraySplice)>> {
        let elements = ArrayRef::Raw(old);
        let unchanged = || {
            let length = elements.len();
            ArraySplice { is_kept: vec![true; length], at: length, inserted: Vec::new() }
        };
        Ok(match operator {
            Operator::Push(push) => {
                let length = elements.len();
                push.insertion(length).map(|(at, values, window)| {
                    let moved =
                        |position: usize| if position < at { position } else { position + values.len() };
                    let is_kept = (0..length).map(|position| window.contains(&moved(position))).collect();
                    let inserted = (at..).zip(values).filter(|(position, _)| window.contains(position));
                    (
                        Vec::new(),
                        ArraySplice {
                            is_kept,
                            at,
                            inserted: inserted.map(|(_, value)| value.clone()).collect(),
                        },
                    )
                })
            }
            Operator::AddToSet(values) => {
                let (present, inserted) = values.partition(elements, cx)?;
                Some((present, ArraySplice { inserted, ..unchanged() }))
            }
            Operator::Pull(pull) => {
                let (mut splice, mut first) = (unchanged(), Vec::new());
                for (element, is_kept) in elements.iter().zip(&mut splice.is_kept) {
                    *is_kept = !pull.matches_encoded(&element, cx)?;
                    if !*is_kept && first.is_empty() {
                        first.push(cx.decode(&element)?);
                    }
                }
                Some((first, splice))
            }
            Operator::Pop(end) => {
                let mut splice = unchanged();
                let popped = if matches!(end, End::First) {
                    splice.is_kept.first_mut()
                } else {
                    splice.is_kept.last_mut()
                };
                popped.map(|is_kept| *is_kept = false).map(|()| (vec![Bson::Null], splice))
            }
            _ => None,
        })
    }

    /// Appends the elements of the changed array.
    pub(super) fn write(&self, old: RawDoc<'_>, out: &mut Vec<u8>) -> Result<()> {
        let (mut names, mut elements) = (ElementNames::default(), old.iter());
        for position in 0..=self.is_kept.len() {
            for value in self.inserted.iter().take(if position == self.at { usize::MAX } else { 0 }) {
                push_field(&String::from_utf8_lossy(names.next_name()), value.clone(), out)?;
            }
            if let Some(kept) = elements.next_element().filter(|_| self.is_kept.get(position) == Some(&true))
            {
                push_header(kept.tag, names.next_name(), out);
                out.extend_from_slice(kept.value);
            }
        }
        Ok(())
    }
}
