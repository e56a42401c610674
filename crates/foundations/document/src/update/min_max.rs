//! `$min` and `$max`: write a value if it is below or above the field's value, in BSON order.

use std::cmp::Ordering;

use bson::Bson;

use super::operator::{Change, Site};
use crate::value::Value;

/// The operator and its argument.
#[derive(Debug)]
pub(super) struct MinMax {
    /// The value to write.
    pub(super) value: Bson,
    /// The result of comparing the value with the field's value for which it is written.
    pub(super) wanted: Ordering,
}

impl MinMax {
    /// Writes the value if the comparison requires it.
    pub(super) fn modify(&self, value: &mut Bson, site: &Site<'_>) -> Change {
        let collation = site.cx.collation();
        if collation.compare(&Value::from(&self.value), &Value::from(&*value)) != self.wanted {
            return Change::Same;
        }
        *value = self.value.clone();
        Change::Written
    }
}
