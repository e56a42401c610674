//! The rules of single languages: stop words, apostrophes and spellings.

use std::borrow::Cow;

use document::text::{Language, StopList};
use unicode_normalization::UnicodeNormalization;

use super::characters::{CharClass, lower};
use super::token::{Sink, Source, Token};

const APOSTROPHES: [char; 3] = ['\'', '’', '＇'];

static CJK: CharClass = CharClass::new(r"[\p{Han}\p{Hiragana}\p{wb=Katakana}\p{Hangul}]");

/// By the list of `$text` that is nearer to Lucene's.
pub(super) fn is_stop_word(language: Language, word: &str) -> bool {
    match language {
        Language::Finnish | Language::Portuguese | Language::Spanish => {
            language.is_stop_word(word, StopList::MongoDb)
        }
        _ => language.is_stop_word(word, StopList::Nltk),
    }
}

pub(super) fn is_english_stop_word(word: &str) -> bool {
    match word.len() {
        1 => word == "a",
        2 => ["an", "as", "at", "be", "by", "if", "in", "is", "it", "no", "of", "on", "or", "to"]
            .contains(&word),
        3 => ["and", "are", "but", "for", "not", "the", "was"].contains(&word),
        4 => ["into", "such", "that", "then", "they", "this", "will", "with"].contains(&word),
        _ => ["their", "there", "these"].contains(&word),
    }
}

pub(super) fn is_cjk_stop_word(word: &str) -> bool {
    matches!(word, "s" | "t" | "www") || (word != "an" && is_english_stop_word(word))
}

/// Some forms of the auxiliary verbs are also nouns, such as "été" (summer).
pub(super) fn is_french_stop_word(word: &str) -> bool {
    match word {
        "as" | "aura" | "auras" | "avions" | "est" | "fût" | "sommes" | "son" | "été" | "étés" => false,
        "ceci" | "cela" | "cet" | "cette" | "ici" | "leurs" | "quel" | "quelle" | "quelles" | "quels"
        | "sans" | "soi" => true,
        _ => is_stop_word(Language::French, word),
    }
}

/// The stemmers for Danish and Finnish take digits for consonants, and would shorten "100" to "10".
pub(super) fn snowball_stem(language: Language, word: &str) -> Cow<'_, str> {
    if word.ends_with(|c: char| c.is_ascii_digit()) { Cow::Borrowed(word) } else { language.stem(word) }
}

pub(super) fn without_possessive(word: &str) -> &str {
    word.strip_suffix(['s', 'S']).and_then(|rest| rest.strip_suffix(APOSTROPHES)).unwrap_or(word)
}

pub(super) fn without_french_elision(word: &str) -> &str {
    without_elision(word, "c d j l m n qu s t jusqu lorsqu puisqu quoiqu")
}

pub(super) fn without_italian_elision(word: &str) -> &str {
    without_elision(word, "c d l m s t v un gl agl all coll dagl dall degl dell negl nell pell sugl sull")
}

fn without_elision<'a>(word: &'a str, articles: &str) -> &'a str {
    match word.split_once(APOSTROPHES) {
        Some((first, rest)) if articles.split(' ').any(|article| article == first) => rest,
        _ => word,
    }
}

/// Turkish separates the suffixes of a name with an apostrophe.
pub(super) fn before_apostrophe(word: &str) -> &str {
    word.split_once(APOSTROPHES).map_or(word, |(name, _)| name)
}

pub(super) fn push_turkish_lowercase(word: &str, out: &mut String) {
    out.extend(word.nfc().map(|c| if c == 'I' { 'ı' } else { lower(c) }));
}

/// Gives the spellings of an umlaut one form: "Müller" and "Mueller" both become "Muller".
pub(super) fn push_german(word: &str, out: &mut String) {
    let mut last_two = [' '; 2];
    for c in word.chars() {
        match (last_two, c) {
            ([_, 'a' | 'o'], 'e') => {}
            ([before, 'u'], 'e') if !"aeiouyäöüq".contains(before) => {}
            (_, 'ä') => out.push('a'),
            (_, 'ö') => out.push('o'),
            (_, 'ü') => out.push('u'),
            (_, 'ß') => out.push_str("ss"),
            _ => out.push(c),
        }
        last_two = [last_two[1], c];
    }
}

/// The stemmer knows only the older spelling, with a cedilla in place of the comma below.
pub(super) fn push_romanian(word: &str, out: &mut String) {
    out.extend(word.chars().map(|c| match c {
        'ș' => 'ş',
        'ț' => 'ţ',
        _ => c,
    }));
}

pub(super) fn push_russian(word: &str, out: &mut String) {
    out.extend(word.chars().map(|c| if c == 'ё' { 'е' } else { c }));
}

/// Replaces full-width Latin letters and half-width kana.
pub(super) fn push_normal_width(word: &str, out: &mut String) {
    if word.contains(|c| matches!(c, '\u{ff01}'..='\u{ff9f}')) {
        out.extend(word.nfkc())
    } else {
        out.push_str(word)
    }
}

/// Turns each run of Chinese, Japanese and Korean characters into overlapping pairs. A single character stays a token.
pub(super) fn cjk_bigrams(source: Source<'_>, emit: Sink<'_>) -> u32 {
    let mut run = CjkRun { emit, position: 0, last: String::new(), start: 0, end: 0, is_paired: false };
    source(&mut |token| {
        let is_cjk = token.text.chars().all(|c| CJK.contains(c));
        if !is_cjk || token.start != run.end {
            run.finish();
        }
        if !is_cjk {
            (run.emit)(Token { position: run.position, ..token });
            run.position += 1;
            return;
        }
        // Normalization can have changed the length. The offsets of characters are then those of their word.
        let is_aligned =
            token.text.len() == token.end - token.start && token.text.chars().all(|c| c.len_utf8() == 3);
        for (offset, c) in token.text.char_indices() {
            let start = token.start + offset;
            if is_aligned {
                run.push(c, start, start + c.len_utf8())
            } else {
                run.push(c, token.start, token.end)
            }
        }
    });
    run.finish();
    run.position
}

struct CjkRun<'s> {
    emit: Sink<'s>,
    position: u32,
    /// The last character, which is at `start..end`. Empty between runs.
    last: String,
    start: usize,
    end: usize,
    is_paired: bool,
}

impl CjkRun<'_> {
    fn push(&mut self, c: char, start: usize, end: usize) {
        self.is_paired = !self.last.is_empty();
        self.last.push(c);
        self.end = end;
        if self.is_paired {
            self.emit_last();
            self.last.remove(0);
        }
        self.start = start;
    }

    fn finish(&mut self) {
        if !self.last.is_empty() && !self.is_paired {
            self.emit_last();
        }
        self.last.clear();
    }

    fn emit_last(&mut self) {
        (self.emit)(Token { text: &self.last, position: self.position, start: self.start, end: self.end });
        self.position += 1;
    }
}
