//! The terms of a field of the type `autocomplete`.
//!
//! The words of a text are joined with spaces, and its n-grams run across them: "the quick" has "th", "the", "the q", "the qu" and so
//! on. A query for words in sequence is then one term. Words that are shorter than every n-gram are terms too.
//!
//! Invariant: no term starts or ends with a space.

use std::cell::Cell;
use std::ops::Range;

use super::analyzer::Analyzer;
use super::characters::{first_chars, push_folded, push_without_diacritics};
use super::grams::{GramKind, Grams};
use super::token::{Quota, Token};
use crate::revision::Revision;

/// The analysis of a field of the type `autocomplete`.
#[derive(Clone, Debug)]
pub struct Autocomplete {
    /// Finds the words.
    pub analyzer: Analyzer,
    /// The pieces that are indexed.
    pub grams: Grams,
    /// Whether "cafe" finds "Café", whatever the analyzer does.
    pub folds_diacritics: bool,
}

/// Words that are joined with spaces.
#[derive(Default)]
struct Joined {
    text: String,
    /// Where each word is in `text`, and where it was in the original.
    words: Vec<(Range<usize>, Token<'static>)>,
}

impl Autocomplete {
    /// Emits the n-grams of a text, with the offsets of the words that they touch. Returns the number of positions used.
    /// It sets `is_cut` if the text has too long a word, or too many n-grams.
    pub fn analyze(
        &self,
        text: &str,
        revision: Revision,
        is_cut: &Cell<bool>,
        emit: &mut dyn FnMut(Token<'_>),
    ) -> u32 {
        let mut quota = Quota::of(text, is_cut);
        let mut emit_grams = |Joined { text, words }: &Joined, chosen: Range<usize>| {
            for (number, (range, word)) in words.iter().enumerate().take(chosen.end).skip(chosen.start) {
                for (last_range, last) in words[number..].iter().take_while(|_| revision > Revision::First) {
                    let whole = &text[range.start..last_range.end];
                    if whole.chars().nth(self.grams.min - 1).is_some() {
                        break;
                    }
                    emit(Token { text: whole, end: last.end, ..*word });
                }
                let word_at = |at| {
                    words
                        .get(words.partition_point(|(range, _)| range.end <= at))
                        .map_or(word, |found| &found.1)
                };
                self.grams.each(text, range.clone(), &mut quota, &mut |gram| {
                    let text = &text[gram.clone()];
                    if !text.starts_with(' ') && !text.ends_with(' ') {
                        let (start, end) = (word_at(gram.start).start, word_at(gram.end - 1).end);
                        emit(Token { text, position: word.position, start, end });
                    }
                });
            }
        };
        // No n-gram reaches further than this many words, so a window of the text is enough.
        let reach = self.grams.max / 2 + 1;
        let (mut window, mut done) = (Joined::default(), 0);
        let positions = self.analyzer.analyze_noting(text, is_cut, &mut |token| {
            self.push(token, revision, &mut window);
            if window.words.len() == 4 * reach {
                emit_grams(&window, done..3 * reach);
                window.remove_first(2 * reach);
                done = reach;
            }
        });
        emit_grams(&window, done..window.words.len());
        positions
    }

    /// The term for each word of a query.
    pub fn query_words(&self, text: &str, revision: Revision) -> Vec<String> {
        let Joined { text, words } = self.joined(text, revision);
        words.into_iter().map(|(range, _)| self.cut(&text[range])).collect()
    }

    /// The term for the words of a query in sequence. `None` if it has no words.
    pub fn query_phrase(&self, text: &str, revision: Revision) -> Option<String> {
        Some(self.cut(&self.joined(text, revision).text)).filter(|term| !term.is_empty())
    }

    fn joined(&self, text: &str, revision: Revision) -> Joined {
        let mut joined = Joined::default();
        self.analyzer.analyze(text, &mut |token| self.push(token, revision, &mut joined));
        joined
    }

    fn push(&self, token: Token<'_>, revision: Revision, Joined { text, words }: &mut Joined) {
        let (word, start) = (token.text.trim_matches(' '), text.len());
        match (self.folds_diacritics, revision, word.is_ascii()) {
            (false, ..) | (_, Revision::First, true) => text.push_str(word),
            (true, Revision::First, false) => push_without_diacritics(word, text),
            (true, Revision::Second, false) => push_folded(word, text),
            (true, Revision::Second, true) => {
                text.push_str(word);
                text[start..].make_ascii_lowercase();
            }
        }
        if text.len() > start {
            words.push((start..text.len(), token.with("")));
            text.push(' ');
        }
    }

    /// The longest part of a query that can be a term.
    fn cut(&self, text: &str) -> String {
        let text = text.trim_end_matches(' ');
        let part = match self.grams.kind {
            GramKind::Edge | GramKind::All => first_chars(text, self.grams.max),
            GramKind::RightEdge => {
                text.char_indices().rev().take(self.grams.max).last().map_or("", |(at, _)| &text[at..])
            }
        };
        part.trim_matches(' ').to_owned()
    }
}

impl Joined {
    fn remove_first(&mut self, count: usize) {
        self.words.drain(..count);
        let removed = self.words.first().map_or(0, |(range, _)| range.start);
        self.text.drain(..removed);
        for (range, _) in &mut self.words {
            *range = range.start - removed..range.end - removed;
        }
    }
}
