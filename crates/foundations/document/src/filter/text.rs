//! `$text`: parses a search, and scores documents.
//!
//! A document matches if it has one of the terms, all phrases, and none of the negated terms and phrases. Phrases are
//! compared as they are, without stems. The score of a document is the sum over its fields and the terms of the search.
//! It grows with the number of occurrences in a field and the share of its words, as in MongoDB.
//!
//! The languages, weights and fields are those of the collection's text index ([`Variables::text_fields`]). Without them, a
//! search can be parsed, but not evaluated.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError};

use base::{Code, Error, Result};

use crate::context::{EvalContext, Variables};
use crate::text::{Language, Occurrences, Sensitivity, Text, TextFields, index_term, term, terms, words};
use crate::value::{DocRef, Value};

/// A search.
#[derive(Clone, Debug)]
pub struct TextQuery {
    search: String,
    /// The language of the search. `None` for that of the index.
    language: Option<Language>,
    sensitivity: Sensitivity,
    /// `None` without a text index.
    bound: Option<Arc<Bound>>,
}

/// A search in an index.
#[derive(Debug)]
struct Bound {
    fields: Arc<TextFields>,
    language: Language,
    /// The terms that the index is asked for, and that documents are scored by.
    terms: Vec<String>,
    /// With [`Sensitivity`], the terms in the form in which a document must have one.
    exact_terms: BTreeSet<String>,
    negated_terms: BTreeSet<String>,
    phrases: Vec<String>,
    negated_phrases: Vec<String>,
    /// What words in the language of the index mean to the search. Texts repeat their words, and finding a stem is slow.
    meanings: Mutex<HashMap<Box<str>, Meaning>>,
}

/// What a word means to a search.
#[derive(Clone, Copy, Debug)]
struct Meaning {
    is_stop_word: bool,
    /// The position of its term among those of the search.
    wanted: Option<usize>,
    is_negated: bool,
}

/// The most words whose meanings are kept, and the longest of them.
const MEANINGS_MAX: usize = 16_384;
const MEANING_WORD_BYTES_MAX: usize = 24;

impl TextQuery {
    /// Parses the operand of `$text`.
    ///
    /// Errors are MongoDB's: `NoSuchKey` (4) without `$search`, `TypeMismatch` (14) for a wrong type, `BadValue` (2) for
    /// another option or an unknown language.
    pub(crate) fn parse(operand: &Value<'_>, variables: &Variables) -> Result<TextQuery> {
        let Value::Document(options) = operand else {
            return Err(Error::type_mismatch("$text expects an object"));
        };
        let mut search = None;
        let mut query = TextQuery {
            search: String::new(),
            language: None,
            sensitivity: Sensitivity::default(),
            bound: None,
        };
        for (name, value) in options.iter() {
            let wrong = |kind: &str| {
                let found = value.kind().name();
                Error::type_mismatch(format!("{name} had the wrong type. Expected {kind}, found {found}"))
            };
            let flag = || if let Value::Boolean(flag) = value { Ok(flag) } else { Err(wrong("bool")) };
            match name {
                "$search" => search = Some(value.as_str().ok_or_else(|| wrong("string"))?),
                "$language" => query.language = language(value.as_str().ok_or_else(|| wrong("string"))?)?,
                "$caseSensitive" => query.sensitivity.case = flag()?,
                "$diacriticSensitive" => query.sensitivity.diacritics = flag()?,
                _ => return Err(Error::bad_value(format!("extra fields in $text: {name}"))),
            }
        }
        let missing = || Error::new(Code::NO_SUCH_KEY, "Missing expected field \"$search\"");
        search.ok_or_else(missing)?.clone_into(&mut query.search);
        variables.step(query.search.len() as u64)?;
        variables.hold(4 * query.search.len())?;
        query.bound = variables.text_fields.as_ref().map(|fields| Arc::new(query.bind(fields)));
        Ok(query)
    }

    fn bind(&self, fields: &Arc<TextFields>) -> Bound {
        let language = self.language.unwrap_or(fields.default_language);
        let words = Words::parse(&self.search);
        let set = |text: &str, sensitivity| {
            terms(text, language, fields.stop_list, sensitivity).collect::<BTreeSet<String>>()
        };
        let phrases = |phrases: &[&str]| {
            phrases.iter().map(|phrase| self.sensitivity.normalize(phrase, language).into_owned()).collect()
        };
        Bound {
            fields: Arc::clone(fields),
            language,
            terms: set(&words.wanted, Sensitivity::default()).into_iter().collect(),
            exact_terms: if self.sensitivity.is_none() {
                BTreeSet::new()
            } else {
                set(&words.wanted, self.sensitivity)
            },
            negated_terms: set(&words.unwanted, self.sensitivity),
            phrases: phrases(&words.phrases),
            negated_phrases: phrases(&words.unwanted_phrases),
            meanings: Mutex::default(),
        }
    }

    /// The terms that a matching document has at least one of, as the index has them.
    pub fn index_terms(&self) -> Vec<String> {
        let terms = self.bound.iter().flat_map(|bound| &bound.terms);
        terms.map(|term| index_term(term.clone())).collect()
    }

    /// The document's score. `None` if it does not match. Fails with `IndexNotFound` (27) if the collection has no text
    /// index.
    pub fn score(&self, document: DocRef<'_>, cx: &EvalContext) -> Result<Option<f64>> {
        let bound = self.bound.as_deref().ok_or_else(no_text_index)?;
        if bound.terms.is_empty() {
            return Ok(None);
        }
        cx.read_document(document)?;
        let mut found = Found { phrases: vec![false; bound.phrases.len()], ..Found::default() };
        bound.fields.visit(document, false, &mut |text| {
            cx.step(text.text.len() / 4)?;
            bound.examine(&text, self.sensitivity, &mut found, cx)
        })?;
        let has_term = found.score > 0.0 && (self.sensitivity.is_none() || found.has_exact_term);
        let matches = has_term && !found.is_unwanted && found.phrases.iter().all(|found| *found);
        Ok(matches.then_some(found.score))
    }
}

/// `IndexNotFound` (27), for a search in a collection without a text index.
pub fn no_text_index() -> Error {
    Error::new(Code::INDEX_NOT_FOUND, "text index required for $text query")
}

/// An empty name stands for the language of the index.
fn language(name: &str) -> Result<Option<Language>> {
    if name.is_empty() {
        return Ok(None);
    }
    let unknown = || Error::bad_value(format!("unsupported language: \"{name}\" for text index version 3"));
    Language::find(name).map(Some).ok_or_else(unknown)
}

/// What the texts of a document have of a search.
#[derive(Default)]
struct Found {
    score: f64,
    has_exact_term: bool,
    /// Whether a negated term or phrase occurs.
    is_unwanted: bool,
    /// For each phrase, whether it occurs.
    phrases: Vec<bool>,
}

impl Bound {
    fn meaning(&self, word: &str, language: Language, known: &mut HashMap<Box<str>, Meaning>) -> Meaning {
        let is_kept = language == self.fields.default_language && word.len() <= MEANING_WORD_BYTES_MAX;
        if let Some(meaning) = known.get(word).filter(|_| is_kept) {
            return *meaning;
        }
        let term = term(word, language, self.fields.stop_list, Sensitivity::default());
        let meaning = Meaning {
            is_stop_word: term.is_none(),
            wanted: term.as_ref().and_then(|term| self.terms.binary_search(term).ok()),
            is_negated: term.is_some_and(|term| self.negated_terms.contains(&term)),
        };
        if is_kept && known.len() < MEANINGS_MAX {
            known.insert(word.into(), meaning);
        }
        meaning
    }

    fn examine(
        &self,
        text: &Text<'_>,
        sensitivity: Sensitivity,
        found: &mut Found,
        cx: &EvalContext,
    ) -> Result<()> {
        let Text { text, language, weight } = *text;
        let (mut occurrences, mut counted) = (BTreeMap::<usize, Occurrences>::new(), 0_u32);
        let mut known = self.meanings.lock().unwrap_or_else(PoisonError::into_inner);
        for word in words(text, language) {
            let Meaning { is_stop_word, wanted, is_negated } = self.meaning(word, language, &mut known);
            counted += u32::from(!is_stop_word);
            if let Some(wanted) = wanted {
                occurrences.entry(wanted).or_default().add();
            }
            found.is_unwanted |= sensitivity.is_none() && is_negated;
        }
        drop(known);
        for (wanted, occurrences) in occurrences {
            found.score += occurrences.score(&self.terms[wanted], (text, weight), counted);
        }
        if !sensitivity.is_none() {
            for term in terms(text, language, self.fields.stop_list, sensitivity) {
                found.has_exact_term |= self.exact_terms.contains(&term);
                found.is_unwanted |= self.negated_terms.contains(&term);
            }
        }
        if self.phrases.is_empty() && self.negated_phrases.is_empty() {
            return Ok(());
        }
        let normalized: Cow<'_, str> = sensitivity.normalize(text, self.language);
        let has = |phrase: &str| cx.read(&Value::String(&normalized)).map(|()| normalized.contains(phrase));
        for (phrase, is_found) in self.phrases.iter().zip(&mut found.phrases) {
            *is_found |= has(phrase)?;
        }
        for phrase in &self.negated_phrases {
            found.is_unwanted |= has(phrase)?;
        }
        Ok(())
    }
}

/// The parts of a search string: words, `"phrases"`, and both with a `-` before them.
#[derive(Debug, Default, PartialEq, Eq)]
struct Words<'s> {
    /// The words to look for, also those in phrases.
    wanted: String,
    /// The words after a `-`.
    unwanted: String,
    phrases: Vec<&'s str>,
    unwanted_phrases: Vec<&'s str>,
}

impl<'s> Words<'s> {
    /// A `-` after white space negates everything up to the next white space.
    fn parse(search: &'s str) -> Words<'s> {
        let mut words = Words::default();
        let (mut is_negated, mut after_space) = (false, true);
        let mut rest = search;
        while let Some(first) = rest.chars().next() {
            let after = rest.get(first.len_utf8()..).unwrap_or_default();
            if first.is_whitespace() {
                (is_negated, after_space, rest) = (false, true, after);
                continue;
            }
            let closed = (first == '"').then(|| after.split_once('"')).flatten();
            let text = match closed {
                Some((phrase, later)) => {
                    let list = if is_negated { &mut words.unwanted_phrases } else { &mut words.phrases };
                    list.push(phrase);
                    rest = later;
                    // The words of a negated phrase may occur.
                    if is_negated { "" } else { phrase }
                }
                None if first == '-' && after_space => {
                    (is_negated, after_space, rest) = (true, false, after);
                    continue;
                }
                None => {
                    let end = after.find(|c: char| c.is_whitespace() || c == '"').unwrap_or(after.len());
                    let (word, later) = rest.split_at(first.len_utf8() + end);
                    rest = later;
                    word
                }
            };
            let list = if is_negated { &mut words.unwanted } else { &mut words.wanted };
            list.push_str(text);
            list.push(' ');
            after_space = false;
        }
        words
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_has_words_phrases_and_negations() {
        let words = Words::parse(r#"coffee "brown fox" -shop -"red dog" well-known"#);
        assert_eq!(
            words.wanted.split_whitespace().collect::<Vec<_>>(),
            ["coffee", "brown", "fox", "well-known"]
        );
        assert_eq!(words.unwanted.trim(), "shop");
        assert_eq!((words.phrases, words.unwanted_phrases), (vec!["brown fox"], vec!["red dog"]));
    }

    #[test]
    fn a_quotation_mark_without_its_partner_is_ignored() {
        let words = Words::parse(r#"a "b c"#);
        assert_eq!((words.wanted.as_str(), words.phrases.len()), ("a \"b c ", 0));
    }
}
