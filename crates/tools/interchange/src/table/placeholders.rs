//! The texts of a column that may stand for no value, such as `?` or `unknown`. They serve only the advice in warnings.
//!
//! Always holds: the memory is constant, and no text has a comma, which separates the texts in the advice.

use super::class::is_missing;
use crate::words::is_placeholder;

/// A column with more different texts has real text.
const TEXTS_MAX: usize = 8;
const TEXT_BYTES_MAX: usize = 24;

/// The short texts without digits in one column.
#[derive(Clone, Debug, Default)]
pub(super) struct Placeholders {
    texts: Vec<String>,
    /// Whether the column has further texts.
    has_others: bool,
}

impl Placeholders {
    pub(super) fn add(&mut self, text: &str) {
        if self.texts.len() > TEXTS_MAX || self.texts.iter().any(|known| known == text) {
            return;
        }
        let is_candidate = text.len() <= TEXT_BYTES_MAX
            && (is_missing(text) || !text.contains(|c: char| c.is_numeric() || c.is_control() || c == ','));
        self.texts.extend(is_candidate.then(|| text.to_owned()));
        self.has_others |= !is_candidate || self.texts.len() > TEXTS_MAX;
    }

    /// The texts that are known to stand for no value. With `takes_any`, also the others, if they are few.
    pub(super) fn texts(&self, takes_any: bool) -> impl Iterator<Item = &String> {
        let takes_any = takes_any && self.texts.len() <= TEXTS_MAX;
        self.texts.iter().filter(move |text| takes_any || is_missing(text) || is_placeholder(text))
    }

    /// Whether [`Placeholders::texts`] are all texts of the column.
    pub(super) fn are_all(&self, takes_any: bool) -> bool {
        !self.has_others && self.texts(takes_any).count() == self.texts.len()
    }
}
