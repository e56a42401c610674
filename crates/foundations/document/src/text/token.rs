//! Divides texts into words, and reduces words to terms.
//!
//! Words are separated by the characters that Unicode classifies as white space, dashes, quotation marks, punctuation or
//! syntax. In English, an apostrophe is a part of its word.

use std::borrow::Cow;
use std::sync::LazyLock;

use regex_syntax::hir::{Class, HirKind};
use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;

use super::{Language, StopList};

/// The characters that separate words.
const SEPARATORS: &str =
    r"[\p{Dash}\p{Hyphen}\p{Pattern_Syntax}\p{Quotation_Mark}\p{Terminal_Punctuation}\p{White_Space}\x00]";

/// The ranges of [`SEPARATORS`], in ascending order.
static SEPARATOR_RANGES: LazyLock<Vec<(char, char)>> = LazyLock::new(|| {
    let parsed = regex_syntax::parse(SEPARATORS).expect("the class is valid");
    match parsed.kind() {
        HirKind::Class(Class::Unicode(class)) => {
            class.ranges().iter().map(|range| (range.start(), range.end())).collect()
        }
        _ => Vec::new(),
    }
});

/// What differences between words matter to a search.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sensitivity {
    pub(crate) case: bool,
    pub(crate) diacritics: bool,
}

impl Sensitivity {
    /// Whether words are compared as the index has them.
    pub(crate) fn is_none(self) -> bool {
        self == Sensitivity::default()
    }

    /// The text with the differences removed that do not matter.
    pub(crate) fn normalize(self, text: &str, language: Language) -> Cow<'_, str> {
        let text = if self.case { Cow::Borrowed(text) } else { Cow::Owned(lower_case(text, language)) };
        if self.diacritics { text } else { without_diacritics(text) }
    }
}

/// The terms of a text: the stems of its words, without stop words.
pub(crate) fn terms(
    text: &str,
    language: Language,
    stop_list: StopList,
    sensitivity: Sensitivity,
) -> impl Iterator<Item = String> {
    words(text, language).filter_map(move |word| term(word, language, stop_list, sensitivity))
}

/// The term of a word. `None` for a stop word.
pub(crate) fn term(
    word: &str,
    language: Language,
    stop_list: StopList,
    sensitivity: Sensitivity,
) -> Option<String> {
    let lower = lower_case(word, language);
    if language.is_stop_word(&lower, stop_list) {
        return None;
    }
    let stem = language.stem(if sensitivity.case { word } else { &lower }).into_owned();
    Some(if sensitivity.diacritics { stem } else { without_diacritics(Cow::Owned(stem)).into_owned() })
}

/// The words of a text, as they are written.
pub(crate) fn words(text: &str, language: Language) -> impl Iterator<Item = &str> {
    text.split(move |c: char| is_separator(c, language)).filter(|word| !word.is_empty())
}

fn is_separator(c: char, language: Language) -> bool {
    if c.is_ascii_alphanumeric() || (c == '\'' && language == Language::English) {
        return false;
    }
    if c == ' ' {
        return true;
    }
    let ranges = &*SEPARATOR_RANGES;
    let after = ranges.partition_point(|(start, _)| *start <= c);
    after.checked_sub(1).and_then(|last| ranges.get(last)).is_some_and(|(_, end)| c <= *end)
}

fn lower_case(text: &str, language: Language) -> String {
    if language != Language::Turkish {
        return text.to_lowercase();
    }
    let dotted = |c: char| match c {
        'I' => 'ı',
        'İ' => 'i',
        other => other,
    };
    text.chars().map(dotted).collect::<String>().to_lowercase()
}

fn without_diacritics(text: Cow<'_, str>) -> Cow<'_, str> {
    if text.is_ascii() {
        return text;
    }
    Cow::Owned(text.nfd().filter(|c| !is_combining_mark(*c)).nfc().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn terms_of(text: &str, language: Language) -> Vec<String> {
        terms(text, language, StopList::MongoDb, Sensitivity::default()).collect()
    }

    #[test]
    fn terms_are_stems_without_stop_words_and_diacritics() {
        assert_eq!(terms_of("The running FOXES, and a café!", Language::English), ["run", "fox", "cafe"]);
        assert_eq!(terms_of("The running foxes", Language::None), ["the", "running", "foxes"]);
    }

    #[test]
    fn each_list_has_its_own_stop_words() {
        for (language, only_nltk, only_mongodb) in [
            (Language::English, "will", "would"),
            (Language::French, "c", "alors"),
            (Language::German, "unsere", "unse"),
            (Language::Russian, "что", "жизнь"),
            (Language::Spanish, "sentido", "sido"),
            (Language::Turkish, "az", "bir"),
        ] {
            let stops = |list| [only_nltk, only_mongodb].map(|word| language.is_stop_word(word, list));
            assert_eq!([StopList::Nltk, StopList::MongoDb].map(stops), [[true, false], [false, true]]);
        }
    }

    #[test]
    fn punctuation_separates_words_and_underscores_do_not() {
        assert_eq!(
            terms_of("well-known hello@world 数据库系统", Language::None),
            ["well", "known", "hello", "world", "数据库系统"]
        );
        assert_eq!(terms_of("snake_case", Language::None), ["snake_case"]);
    }

    #[test]
    fn an_apostrophe_belongs_to_english_words() {
        assert_eq!(terms_of("o'clock", Language::English), ["o'clock"]);
        assert_eq!(terms_of("l'eau", Language::None), ["l", "eau"]);
    }
}
