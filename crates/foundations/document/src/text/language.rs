//! The languages of text search, with their stems (Snowball) and stop words.

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::OnceLock;

use rust_stemmers::{Algorithm, Stemmer};
use serde::{Deserialize, Serialize};

use super::StopList;

/// A language, or none: words are then compared as they are, and none is left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "their names say it")]
pub enum Language {
    None,
    Danish,
    Dutch,
    English,
    Finnish,
    French,
    German,
    Hungarian,
    Italian,
    Norwegian,
    Portuguese,
    Romanian,
    Russian,
    Spanish,
    Swedish,
    Turkish,
}

/// A language with its name, its ISO 639-1 code and its stemmer.
type Entry = (Language, &'static str, &'static str, Algorithm);

/// All languages.
const LANGUAGES: [Entry; 15] = [
    (Language::Danish, "danish", "da", Algorithm::Danish),
    (Language::Dutch, "dutch", "nl", Algorithm::Dutch),
    (Language::English, "english", "en", Algorithm::English),
    (Language::Finnish, "finnish", "fi", Algorithm::Finnish),
    (Language::French, "french", "fr", Algorithm::French),
    (Language::German, "german", "de", Algorithm::German),
    (Language::Hungarian, "hungarian", "hu", Algorithm::Hungarian),
    (Language::Italian, "italian", "it", Algorithm::Italian),
    (Language::Norwegian, "norwegian", "nb", Algorithm::Norwegian),
    (Language::Portuguese, "portuguese", "pt", Algorithm::Portuguese),
    (Language::Romanian, "romanian", "ro", Algorithm::Romanian),
    (Language::Russian, "russian", "ru", Algorithm::Russian),
    (Language::Spanish, "spanish", "es", Algorithm::Spanish),
    (Language::Swedish, "swedish", "sv", Algorithm::Swedish),
    (Language::Turkish, "turkish", "tr", Algorithm::Turkish),
];

/// The stop words of each language, in the order of [`LANGUAGES`], for each [`StopList`]. Each set is filled at its first use.
static STOP_WORDS: [[OnceLock<HashSet<&'static str>>; 2]; LANGUAGES.len()] =
    [const { [OnceLock::new(), OnceLock::new()] }; LANGUAGES.len()];

impl Language {
    /// The language with this name or ISO 639-1 code, in any case. `none` is [`Language::None`].
    pub fn find(name: &str) -> Option<Language> {
        let is_called = |(_, known, code, _): &&(Language, &str, &str, Algorithm)| {
            known.eq_ignore_ascii_case(name) || code.eq_ignore_ascii_case(name)
        };
        match LANGUAGES.iter().find(is_called) {
            Some((language, ..)) => Some(*language),
            None => name.eq_ignore_ascii_case("none").then_some(Language::None),
        }
    }

    /// The name in index definitions and queries.
    pub fn name(self) -> &'static str {
        self.entry().map_or("none", |(_, (_, name, ..))| name)
    }

    fn entry(self) -> Option<(usize, &'static Entry)> {
        LANGUAGES.iter().enumerate().find(|(_, (language, ..))| *language == self)
    }

    /// Whether a word in lower case is too common to be searched for.
    pub fn is_stop_word(self, word: &str, list: StopList) -> bool {
        let Some((index, (_, _, code, _))) = self.entry() else { return false };
        let set = STOP_WORDS.get(index).and_then(|sets| sets.get(list as usize));
        set.is_some_and(|set| set.get_or_init(|| list.words(self, code)).contains(word))
    }

    /// The stem of a word in lower case.
    pub fn stem(self, word: &str) -> Cow<'_, str> {
        match self.entry() {
            Some((_, (.., algorithm))) => Stemmer::create(*algorithm).stem(word),
            None => Cow::Borrowed(word),
        }
    }
}
