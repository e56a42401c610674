//! An analyzer as a chain of steps, and the built-in chains.

use std::cell::Cell;
use std::sync::Arc;

use document::text::Language;

use super::char_filter::CharFilter;
use super::filter::TokenFilter;
use super::token::{Quota, Sink, Token};
use super::tokenizer::{DEFAULT_MAX_LENGTH, Tokenizer};
use super::{languages, light_stemmers, porter};

const STANDARD: Tokenizer = Tokenizer::Standard { max_length: DEFAULT_MAX_LENGTH };

/// Turns texts into tokens. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct Analyzer(Arc<Chain>);

#[derive(Debug)]
struct Chain {
    name: String,
    char_filters: Vec<CharFilter>,
    tokenizer: Tokenizer,
    filters: Vec<TokenFilter>,
}

impl Analyzer {
    pub(super) fn new(
        name: &str,
        char_filters: Vec<CharFilter>,
        tokenizer: Tokenizer,
        filters: Vec<TokenFilter>,
    ) -> Analyzer {
        Analyzer(Arc::new(Chain { name: name.to_owned(), char_filters, tokenizer, filters }))
    }

    /// `lucene.standard`: words in lower case.
    pub fn standard() -> Analyzer {
        Analyzer::new("lucene.standard", Vec::new(), STANDARD, vec![TokenFilter::Lowercase])
    }

    /// `lucene.keyword`: the whole text is one token.
    pub fn keyword() -> Analyzer {
        Analyzer::new("lucene.keyword", Vec::new(), Tokenizer::Keyword, Vec::new())
    }

    pub(super) fn built_in(name: &str) -> Option<Analyzer> {
        use TokenFilter::{CjkBigrams, Lowercase, Normalize, Remove};
        let (tokenizer, filters) = match name.strip_prefix("lucene.")? {
            "standard" => return Some(Analyzer::standard()),
            "keyword" => return Some(Analyzer::keyword()),
            "simple" => (Tokenizer::Letters, vec![Lowercase]),
            "whitespace" => (Tokenizer::Whitespace { max_length: DEFAULT_MAX_LENGTH }, Vec::new()),
            "cjk" => {
                let width = Normalize(languages::push_normal_width);
                (STANDARD, vec![width, Lowercase, CjkBigrams, Remove(languages::is_cjk_stop_word)])
            }
            other => (STANDARD, language_filters(language_called(other)?)),
        };
        Some(Analyzer::new(name, Vec::new(), tokenizer, filters))
    }

    /// Its name in definitions.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Whether its tokenizer leaves the text whole.
    pub fn is_keyword(&self) -> bool {
        matches!(self.0.tokenizer, Tokenizer::Keyword)
    }

    /// Emits the tokens of a text, and returns the number of positions used.
    pub fn analyze(&self, text: &str, emit: &mut dyn FnMut(Token<'_>)) -> u32 {
        self.analyze_noting(text, &Cell::new(false), emit)
    }

    /// The same. It sets `is_cut` if the text has too long a token, or too many.
    pub(crate) fn analyze_noting(
        &self,
        text: &str,
        is_cut: &Cell<bool>,
        emit: &mut dyn FnMut(Token<'_>),
    ) -> u32 {
        self.run(&self.0.char_filters, &self.0.filters, text, is_cut, emit)
    }

    fn run(
        &self,
        char_filters: &[CharFilter],
        filters: &[TokenFilter],
        text: &str,
        is_cut: &Cell<bool>,
        emit: Sink<'_>,
    ) -> u32 {
        if let Some((last, before)) = filters.split_last() {
            last.apply(
                &|sink| self.run(char_filters, before, text, is_cut, sink),
                Quota::of(text, is_cut),
                emit,
            )
        } else if let Some((first, after)) = char_filters.split_first() {
            let edited = first.apply(text);
            self.run(after, &[], &edited.text, is_cut, &mut |token| {
                let origin = edited.origin(token.start..token.end);
                emit(Token { start: origin.start, end: origin.end, ..token });
            })
        } else {
            self.0.tokenizer.tokenize(text, Quota::of(text, is_cut), emit)
        }
    }

    /// Spells a part of a word as the index spells its terms: applies only the filters that convert characters.
    pub fn normalize(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for filter in &self.0.char_filters {
            if !matches!(filter, CharFilter::HtmlStrip { .. }) {
                text = filter.apply(&text).text;
            }
        }
        for respell in self.0.filters.iter().filter_map(TokenFilter::normalization) {
            respell(&std::mem::take(&mut text), &mut text);
        }
        text
    }
}

/// Unlike `$text`, definitions name a language only in full.
pub(super) fn language_called(name: &str) -> Option<Language> {
    Language::find(name).filter(|language| *language != Language::None && language.name() == name)
}

fn language_filters(language: Language) -> Vec<TokenFilter> {
    use TokenFilter::{Lowercase, Normalize, Remove, Shorten, Stem};
    use languages::*;
    let (stop, snowball) = (TokenFilter::LanguageStopWords(language), TokenFilter::Snowball(language));
    match language {
        Language::English => {
            vec![Shorten(without_possessive), Lowercase, Remove(is_english_stop_word), Stem(porter::stem)]
        }
        Language::French => vec![
            Lowercase,
            Shorten(without_french_elision),
            Remove(is_french_stop_word),
            Stem(light_stemmers::french),
        ],
        Language::German => vec![Lowercase, stop, Normalize(push_german), Stem(light_stemmers::german)],
        Language::Italian => {
            vec![Lowercase, Shorten(without_italian_elision), stop, Stem(light_stemmers::italian)]
        }
        Language::Portuguese => vec![Lowercase, stop, Stem(light_stemmers::portuguese)],
        Language::Spanish => vec![Lowercase, stop, Stem(light_stemmers::spanish)],
        Language::Romanian => vec![Lowercase, Normalize(push_romanian), stop, snowball],
        Language::Russian => vec![Lowercase, stop, Normalize(push_russian), snowball],
        Language::Turkish => {
            vec![Shorten(before_apostrophe), Normalize(push_turkish_lowercase), stop, snowball]
        }
        _ => vec![Lowercase, stop, snowball],
    }
}
