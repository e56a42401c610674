//! Recognises stages that are sure to be quick on a small input, so that a short pipeline needs no switch of threads.
//!
//! Unlike a filter, a stage cannot pause within a row. But if all of its operators take linear time, its text bounds its work for
//! each byte of input, and how many copies of that byte it passes on. Always holds: what is not listed here is not light.

use document::{DocRef, Value};

/// The bytes that light stages may read on a serving thread. Each of their passes over a byte counts.
const WORK_BYTES_MAX: usize = 1024 * 1024;
/// With less room for input, a pipeline would leave the thread anyway.
const INPUT_BYTES_MIN: usize = 8 * 1024;
/// The size of a stage's text that counts as another pass over its input, and the size of a value besides its strings.
const TEXT_BYTES_PER_PASS: usize = 64;
const VALUE_BYTES: usize = 8;

/// Stages and operators whose time and result are linear in their operands. A join counts what it finds as further input. Sorted.
const LINEAR: [&str; 34] = [
    "$add",
    "$addFields",
    "$and",
    "$arrayElemAt",
    "$avg",
    "$cond",
    "$count",
    "$divide",
    "$eq",
    "$exists",
    "$first",
    "$graphLookup",
    "$group",
    "$gt",
    "$gte",
    "$ifNull",
    "$last",
    "$limit",
    "$lookup",
    "$lt",
    "$lte",
    "$match",
    "$max",
    "$meta",
    "$min",
    "$multiply",
    "$ne",
    "$project",
    "$set",
    "$size",
    "$skip",
    "$sort",
    "$subtract",
    "$sum",
];

/// The bytes of input that these stages process in about a millisecond. `None` if they may take long on any input.
pub fn light_input_bytes<'s>(stages: impl IntoIterator<Item = DocRef<'s>>) -> Option<usize> {
    let (mut passes, mut copies) = (1, 1);
    for stage in stages {
        let mut text = Text::default();
        text.add(&Value::Document(stage), false)?;
        let (name, argument) = stage.iter().next()?;
        if matches!(name, "$addFields" | "$project" | "$set") && computes_in_arrays(argument.as_document()?) {
            return None;
        }
        passes += copies * (1 + text.references + text.bytes / TEXT_BYTES_PER_PASS);
        copies *= 1 + text.copied;
        if passes > WORK_BYTES_MAX / INPUT_BYTES_MIN {
            return None;
        }
    }
    Some(WORK_BYTES_MAX / passes)
}

/// Whether a projection computes a field below another one. It does so again for each element of an array there.
fn computes_in_arrays(projection: DocRef<'_>) -> bool {
    projection.iter().any(|(name, value)| match value {
        Value::Int32(_) | Value::Int64(_) | Value::Double(_) | Value::Boolean(_) => false,
        Value::Document(inner) if inner.iter().any(|(name, _)| !name.starts_with('$')) => true,
        _ => name.contains('.'),
    })
}

/// What the text of a stage has.
#[derive(Default)]
struct Text {
    bytes: usize,
    /// Its paths of fields, and those of them whose values may become a part of its result.
    references: usize,
    copied: usize,
}

impl Text {
    /// `is_summed` tells that the value only contributes to a number.
    fn add(&mut self, value: &Value<'_>, is_summed: bool) -> Option<()> {
        self.bytes += VALUE_BYTES;
        match value {
            _ if self.bytes > INPUT_BYTES_MIN => return None,
            Value::Document(fields) => {
                for (name, value) in fields.iter() {
                    if name == "pipeline" || name.starts_with('$') && LINEAR.binary_search(&name).is_err() {
                        return None;
                    }
                    self.bytes += name.len();
                    self.add(&value, is_summed || matches!(name, "$avg" | "$size" | "$sum"))?;
                }
            }
            Value::Array(elements) => {
                elements.iter().try_for_each(|element| self.add(&element, is_summed))?
            }
            // A variable may have any size.
            Value::String(text) if !text.starts_with("$$") => {
                self.bytes += text.len();
                self.references += usize::from(text.starts_with('$'));
                self.copied += usize::from(text.starts_with('$') && !is_summed);
            }
            Value::Double(_)
            | Value::Int32(_)
            | Value::Int64(_)
            | Value::Boolean(_)
            | Value::DateTime(_)
            | Value::ObjectId(_)
            | Value::Null => {}
            _ => return None,
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use bson::{Document, doc};

    use super::*;

    fn allowed(stages: &[Document]) -> Option<usize> {
        light_input_bytes(stages.iter().map(DocRef::Tree))
    }

    #[test]
    fn counts_and_small_groups_are_light() {
        assert!(LINEAR.is_sorted());
        let count = allowed(&[doc! { "$group": { "_id": 1, "n": { "$sum": 1 } } }]);
        let totals = allowed(&[
            doc! { "$group": { "_id": "$a", "n": { "$sum": "$b" } } },
            doc! { "$sort": { "n": 1 } },
        ]);
        assert!(count > totals && totals > Some(100_000), "{count:?}, {totals:?}");
    }

    #[test]
    fn stages_that_can_make_much_of_a_small_row_are_not() {
        assert_eq!(allowed(&vec![doc! { "$set": { "a": ["$a", "$a"] } }; 6]), None);
        for stage in [
            doc! { "$set": { "a": { "$range": [0, 1_000_000] } } },
            doc! { "$set": { "a.b": "$a" } },
            doc! { "$set": { "a": { "b": "$a" } } },
            doc! { "$set": { "a": "$$large" } },
            doc! { "$set": { "a": "x".repeat(10_000) } },
            doc! { "$match": { "a": { "$regex": "(a*)*b" } } },
            doc! { "$unwind": "$a" },
            doc! { "$lookup": { "from": "c", "pipeline": [], "as": "a" } },
            doc! { "$out": "c" },
        ] {
            assert_eq!(allowed(std::slice::from_ref(&stage)), None, "{stage}");
        }
    }
}
