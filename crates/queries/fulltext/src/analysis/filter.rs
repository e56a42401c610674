//! Token filters change, remove and add tokens. A token that becomes empty or too long is left out.

use std::collections::{HashSet, VecDeque};
use std::ops::RangeInclusive;

use document::text::Language;
use regex_automata::meta::Regex;

use super::characters::{is_lowercase_ascii, lowercase, push_ascii, push_lowercase};
use super::grams::Grams;
use super::languages;
use super::token::{MAX_TOKEN_BYTES, Quota, Sink, Source, Token};

/// Appends another spelling of a text to a buffer.
pub(super) type Respell = fn(&str, &mut String);

#[derive(Debug)]
pub(super) enum TokenFilter {
    Lowercase,
    /// A conversion of characters, which also makes sense for a part of a word.
    Normalize(Respell),
    /// Folds to ASCII, and keeps the original too.
    AddAscii,
    Shorten(fn(&str) -> &str),
    Reverse,
    Stem(fn(&mut String)),
    Snowball(Language),
    Remove(fn(&str) -> bool),
    LanguageStopWords(Language),
    /// The words are in lower case if case is ignored.
    StopWords {
        words: HashSet<String>,
        ignores_case: bool,
    },
    Length(RangeInclusive<usize>),
    Replace {
        pattern: Regex,
        replacement: String,
        max_matches: usize,
    },
    Grams {
        grams: Grams,
        keeps_other_lengths: bool,
    },
    Shingles(RangeInclusive<usize>),
    CjkBigrams,
    RemoveDuplicates,
}

impl TokenFilter {
    /// What the filter does to a part of a word.
    pub(super) fn normalization(&self) -> Option<Respell> {
        match self {
            TokenFilter::Lowercase => Some(push_lowercase),
            TokenFilter::Normalize(respell) => Some(*respell),
            TokenFilter::AddAscii => Some(push_ascii),
            _ => None,
        }
    }

    /// Returns the number of positions used.
    pub(super) fn apply(&self, source: Source<'_>, mut quota: Quota<'_>, emit: Sink<'_>) -> u32 {
        match self {
            TokenFilter::Lowercase => {
                let mut buffer = String::new();
                source(&mut |token| {
                    if is_lowercase_ascii(token.text) {
                        return emit(token);
                    }
                    buffer.clear();
                    push_lowercase(token.text, &mut buffer);
                    emit_as(token, &buffer, emit);
                })
            }
            TokenFilter::Normalize(respell) => rewrite(source, emit, respell),
            TokenFilter::AddAscii => {
                let mut buffer = String::new();
                source(&mut |token| {
                    buffer.clear();
                    push_ascii(token.text, &mut buffer);
                    emit_as(token, &buffer, emit);
                    if buffer != token.text && quota.take() {
                        emit(token);
                    }
                })
            }
            TokenFilter::Shorten(shorten) => source(&mut |token| emit_as(token, shorten(token.text), emit)),
            TokenFilter::Reverse => rewrite(source, emit, |word, out| out.extend(word.chars().rev())),
            TokenFilter::Stem(stem) => rewrite(source, emit, |word, out| {
                out.push_str(word);
                stem(out);
            }),
            TokenFilter::Snowball(language) => {
                source(&mut |token| emit_as(token, &languages::snowball_stem(*language, token.text), emit))
            }
            TokenFilter::Remove(is_removed) => remove(source, emit, is_removed),
            TokenFilter::LanguageStopWords(language) => {
                remove(source, emit, |word| languages::is_stop_word(*language, word))
            }
            TokenFilter::StopWords { words, ignores_case: true } => {
                remove(source, emit, |word| words.contains(&*lowercase(word)))
            }
            TokenFilter::StopWords { words, .. } => remove(source, emit, |word| words.contains(word)),
            TokenFilter::Length(lengths) => {
                remove(source, emit, |word| !lengths.contains(&word.chars().count()))
            }
            TokenFilter::Replace { pattern, replacement, max_matches } => {
                rewrite(source, emit, |word, out| replace(word, pattern, replacement, *max_matches, out))
            }
            TokenFilter::Grams { grams, keeps_other_lengths } => source(&mut |token| {
                let word = token.text;
                grams.each(word, 0..word.len(), &mut quota, &mut |gram| emit(token.with(&word[gram])));
                if *keeps_other_lengths && !(grams.min..=grams.max).contains(&word.chars().count()) {
                    emit(token);
                }
            }),
            TokenFilter::Shingles(sizes) => shingles(source, sizes, quota, emit),
            TokenFilter::CjkBigrams => languages::cjk_bigrams(source, emit),
            TokenFilter::RemoveDuplicates => {
                let (mut position, mut seen) = (0, HashSet::new());
                source(&mut |token| {
                    if std::mem::replace(&mut position, token.position) != token.position {
                        seen.clear();
                    }
                    if seen.insert(token.text.to_owned()) {
                        emit(token);
                    }
                })
            }
        }
    }
}

fn emit_as(token: Token<'_>, text: &str, emit: Sink<'_>) {
    if text.len() <= MAX_TOKEN_BYTES && (!text.is_empty() || token.text.is_empty()) {
        emit(token.with(text));
    }
}

fn rewrite(source: Source<'_>, emit: Sink<'_>, push: impl Fn(&str, &mut String)) -> u32 {
    let mut buffer = String::new();
    source(&mut |token| {
        buffer.clear();
        push(token.text, &mut buffer);
        emit_as(token, &buffer, emit);
    })
}

fn remove(source: Source<'_>, emit: Sink<'_>, is_removed: impl Fn(&str) -> bool) -> u32 {
    source(&mut |token| {
        if !is_removed(token.text) {
            emit(token);
        }
    })
}

fn replace(word: &str, pattern: &Regex, replacement: &str, max_matches: usize, out: &mut String) {
    let mut at = 0;
    for groups in pattern.captures_iter(word).take(max_matches) {
        let Some(found) = groups.get_match().filter(|_| out.len() <= MAX_TOKEN_BYTES) else { break };
        out.push_str(&word[at..found.start()]);
        groups.interpolate_string_into(word, replacement, out);
        at = found.end();
    }
    out.push_str(&word[at..]);
}

/// Joins consecutive tokens with spaces. A shingle has the position of its first token.
fn shingles(source: Source<'_>, sizes: &RangeInclusive<usize>, mut quota: Quota<'_>, emit: Sink<'_>) -> u32 {
    type Window = VecDeque<(String, Token<'static>)>;
    let mut advance = |window: &mut Window| {
        let (mut text, first) = window.pop_front()?;
        for (size, (word, last)) in (2..).zip(window.iter()) {
            text.extend([" ", word]);
            if sizes.contains(&size) && quota.take() {
                emit_as(Token { end: last.end, ..first }, &text, emit);
            }
        }
        Some(text)
    };
    let mut window = Window::new();
    let positions = source(&mut |token| {
        let reused = if window.len() == *sizes.end() { advance(&mut window) } else { None };
        let mut text = reused.unwrap_or_default();
        token.text.clone_into(&mut text);
        window.push_back((text, token.with("")));
    });
    while advance(&mut window).is_some() {}
    positions
}
