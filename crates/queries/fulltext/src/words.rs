//! The analyzed text of a query.

use base::{Error, Result};

use crate::analysis::Analyzer;
use crate::argument::invalid;

/// For the terms of a search, after paths, synonyms and fuzzy terms were expanded.
pub(crate) const TERMS_MAX: usize = 16_384;
/// For the texts of a search, and for the terms of each.
pub(crate) const TEXT_BYTES_MAX: usize = 256 * TERMS_MAX;

/// The terms at one position. Any of them matches.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Word {
    /// The distance from the word before, which is above 1 after stop words.
    pub(crate) gap: u32,
    pub(crate) terms: Vec<String>,
}

pub(crate) fn analyze(analyzer: &Analyzer, text: &str, option: &str) -> Result<Vec<Word>> {
    let (mut words, mut previous, mut terms, mut bytes) = (Vec::<Word>::new(), None, 0, 0);
    analyzer.analyze(text, &mut |token| {
        (terms, bytes) = (terms + 1, token.text.len().saturating_add(bytes));
        let gap = previous.replace(token.position).map_or(1, |previous| token.position - previous);
        match words.last_mut() {
            _ if terms > TERMS_MAX || bytes > TEXT_BYTES_MAX => {}
            Some(word) if gap == 0 => word.terms.push(token.text.to_owned()),
            _ => words.push(Word { gap, terms: vec![token.text.to_owned()] }),
        }
    });
    if terms > TERMS_MAX || bytes > TEXT_BYTES_MAX { Err(too_many_terms(option)) } else { Ok(words) }
}

pub(crate) fn too_many_terms(option: &str) -> Error {
    invalid(
        option,
        format_args!(
            "exceeds the limit of {TERMS_MAX} terms in a search; use fewer words, paths or expansions"
        ),
    )
}
