//! Finds out from the heads of blocks whether values may be equal without being the same, such as 1 and 1.0.
//!
//! A group keeps the first of those, so it needs its rows in order. Invariant: what the heads do not tell counts as mixed.

use std::collections::BTreeMap;

use document::Value;
use document::batch::tag;

use crate::head::ROOT;
use crate::statistics::{Extremes, Statistics};
use crate::{Head, Kept};

/// The type of the numbers at a path and at those below it. An array stands for its elements.
#[derive(Default)]
pub struct NumberTypes {
    tag: Option<u8>,
    fields: BTreeMap<Vec<u8>, NumberTypes>,
}

impl NumberTypes {
    /// Adds a block. Returns whether each of these paths still has at most one type of numbers, and no decimals.
    pub fn stay_uniform(&mut self, head: &Head, kept: &Kept) -> bool {
        self.add_fields(head, ROOT, kept).is_some()
    }

    fn add_fields(&mut self, head: &Head, parent: usize, kept: &Kept) -> Option<()> {
        let node = &head.nodes()[parent];
        for column in node.fields() {
            if let Some(kept) = kept.field(head.name(column)) {
                self.field(head.name(column)).add_column(head, column, kept)?;
            }
        }
        (!node.children.has_other_names).then_some(())
    }

    fn add_column(&mut self, head: &Head, column: usize, kept: &Kept) -> Option<()> {
        for statistics in head.statistics(column) {
            let Statistics { tag, extremes, .. } = statistics.ok()?;
            match (tag, extremes) {
                (tag::DOCUMENT | tag::ARRAY, Extremes::Constant(item)) => {
                    self.add_value(&item.value(tag)?, kept)?
                }
                (tag::DOCUMENT | tag::ARRAY | tag::DECIMAL, _) => return None,
                (tag::INT32 | tag::INT64 | tag::DOUBLE, _) => self.add_number(tag)?,
                _ => {}
            }
        }
        self.add_fields(head, column, kept)?;
        head.nodes()[column].elements().map_or(Some(()), |elements| self.add_column(head, elements, kept))
    }

    fn add_value(&mut self, value: &Value<'_>, kept: &Kept) -> Option<()> {
        match value {
            Value::Int32(_) => self.add_number(tag::INT32),
            Value::Int64(_) => self.add_number(tag::INT64),
            Value::Double(_) => self.add_number(tag::DOUBLE),
            Value::Array(array) => array.iter().try_for_each(|element| self.add_value(&element, kept)),
            Value::Document(document) => document.iter().try_for_each(|(name, value)| {
                kept.field(name.as_bytes())
                    .map_or(Some(()), |kept| self.field(name.as_bytes()).add_value(&value, kept))
            }),
            other => (!other.is_number()).then_some(()),
        }
    }

    fn add_number(&mut self, tag: u8) -> Option<()> {
        (*self.tag.get_or_insert(tag) == tag).then_some(())
    }

    fn field(&mut self, name: &[u8]) -> &mut NumberTypes {
        self.fields.entry(name.to_vec()).or_default()
    }
}
