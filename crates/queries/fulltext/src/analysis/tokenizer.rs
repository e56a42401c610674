//! Tokenizers divide a text into tokens, which get consecutive positions.

use std::ops::Range;
use std::sync::LazyLock;

use regex_automata::meta::Regex;

use super::characters::{CharClass, first_chars};
use super::grams::Grams;
use super::standard;
use super::token::{MAX_TOKEN_BYTES, Quota, Sink, Token};

/// Words with more characters are split, unless a definition sets `maxTokenLength`.
pub(super) const DEFAULT_MAX_LENGTH: usize = 255;

static LETTERS: CharClass = CharClass::new(r"\p{Letter}");

static URL_OR_EMAIL: LazyLock<Regex> = LazyLock::new(|| {
    let host = r"[a-z0-9][a-z0-9-]*(?:\.[a-z0-9][a-z0-9-]*)*";
    let path = r"(?::[0-9]+)?(?:[/?#][\w.~!$&'()*+,;=:@%/?#-]*)?";
    let email = format!(r"\w[\w.%+'-]*@{host}\.[a-z]{{2,}}");
    Regex::new(&format!(r"(?i-u)\b(?:{email}|(?:(?:https?|ftp)://|www\.){host}{path})"))
        .expect("the pattern is valid")
});

#[derive(Debug)]
pub(super) enum Tokenizer {
    Standard {
        max_length: usize,
    },
    /// Like `Standard`, but URLs and email addresses stay whole.
    UrlEmail {
        max_length: usize,
    },
    Whitespace {
        max_length: usize,
    },
    Letters,
    Keyword,
    Grams(Grams),
    Split(Regex),
    Capture {
        pattern: Regex,
        group: usize,
    },
}

impl Tokenizer {
    /// Returns the number of positions used.
    pub(super) fn tokenize(&self, text: &str, mut quota: Quota<'_>, emit: Sink<'_>) -> u32 {
        let max_length = match *self {
            Tokenizer::Standard { max_length }
            | Tokenizer::UrlEmail { max_length }
            | Tokenizer::Whitespace { max_length } => max_length,
            Tokenizer::Letters => DEFAULT_MAX_LENGTH,
            Tokenizer::Keyword if text.is_empty() => {
                emit(Token { text, position: 0, start: 0, end: 0 });
                return 1;
            }
            _ => usize::MAX,
        };
        let (mut position, is_cut) = (0, quota.is_cut);
        let mut visit = |Range { mut start, end }: Range<usize>| {
            while start < end {
                let word = first_chars(&text[start..end], max_length);
                if word.len() <= MAX_TOKEN_BYTES {
                    emit(Token { text: word, position, start, end: start + word.len() });
                } else {
                    is_cut.set(true);
                }
                position += 1;
                start += word.len();
            }
        };
        match self {
            Tokenizer::Standard { .. } => standard::words(text, 0..text.len(), &mut visit),
            Tokenizer::UrlEmail { .. } => {
                let mut at = 0;
                for found in URL_OR_EMAIL.find_iter(text) {
                    standard::words(text, at..found.start(), &mut visit);
                    visit(found.range());
                    at = found.end();
                }
                standard::words(text, at..text.len(), &mut visit);
            }
            Tokenizer::Whitespace { .. } => split(text, is_breaking_space, &mut visit),
            Tokenizer::Letters => split(text, |c| !is_letter(c), &mut visit),
            Tokenizer::Keyword => visit(0..text.len()),
            Tokenizer::Grams(grams) => grams.each(text, 0..text.len(), &mut quota, &mut visit),
            Tokenizer::Split(pattern) => pattern.split(text).for_each(|span| visit(span.range())),
            Tokenizer::Capture { pattern, group } => {
                let spans = pattern.captures_iter(text).filter_map(|found| found.get_group(*group));
                spans.for_each(|span| visit(span.range()));
            }
        }
        position
    }
}

fn split(text: &str, is_separator: impl Fn(char) -> bool, visit: &mut dyn FnMut(Range<usize>)) {
    let mut start = 0;
    for (end, separator) in text.match_indices(is_separator) {
        visit(start..end);
        start = end + separator.len();
    }
    visit(start..text.len());
}

fn is_letter(c: char) -> bool {
    if c.is_ascii() { c.is_ascii_alphabetic() } else { LETTERS.contains(c) }
}

/// White space as Java defines it.
pub(super) fn is_breaking_space(c: char) -> bool {
    match c {
        '\u{85}' | '\u{a0}' | '\u{2007}' | '\u{202f}' => false,
        '\u{1c}'..='\u{1f}' => true,
        _ => c.is_whitespace(),
    }
}
