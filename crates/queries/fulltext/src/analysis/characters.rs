//! Classes of characters, and the folding of case and diacritics.

use std::borrow::Cow;
use std::sync::OnceLock;

use regex_syntax::hir::{Class, HirKind};
use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::{decompose_compatible, is_combining_mark};

/// A class in the syntax of regular expressions. It is parsed at its first use.
pub(super) struct CharClass {
    pattern: &'static str,
    ranges: OnceLock<Vec<(char, char)>>,
}

impl CharClass {
    pub(super) const fn new(pattern: &'static str) -> CharClass {
        CharClass { pattern, ranges: OnceLock::new() }
    }

    pub(super) fn contains(&self, c: char) -> bool {
        let ranges = self.ranges.get_or_init(|| {
            match regex_syntax::parse(self.pattern).expect("the class is valid").kind() {
                HirKind::Class(Class::Unicode(class)) => {
                    class.iter().map(|range| (range.start(), range.end())).collect()
                }
                _ => Vec::new(),
            }
        });
        ranges.get(ranges.partition_point(|(_, end)| *end < c)).is_some_and(|(start, _)| *start <= c)
    }
}

/// Characters without a shape, such as the soft hyphen.
pub(super) static INVISIBLE: CharClass = CharClass::new(r"\p{Default_Ignorable_Code_Point}");

/// Not every combining mark is an accent: the vowels of Indic scripts are marks too.
static ACCENTS: CharClass = CharClass::new(r"[[\p{Diacritic}&&\p{Mark}]\u{300}-\u{36f}\u{653}-\u{655}]");

/// The text in lower case. Each character is converted without regard to its neighbours, so that prefixes stay prefixes.
pub fn lowercase(text: &str) -> Cow<'_, str> {
    if is_lowercase_ascii(text) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len());
    push_lowercase(text, &mut out);
    Cow::Owned(out)
}

pub(super) fn is_lowercase_ascii(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase())
}

pub(super) fn lower(c: char) -> char {
    if c.is_ascii() { c.to_ascii_lowercase() } else { c.to_lowercase().next().unwrap_or(c) }
}

pub(super) fn push_lowercase(text: &str, out: &mut String) {
    out.extend(text.chars().map(lower));
}

/// Unlike lower case, folded case has one form of "ß" and "ss", and one of the Greek sigma.
pub(super) fn fold_case(c: char) -> impl Iterator<Item = char> {
    lower(c).to_uppercase().map(lower)
}

pub(super) fn push_without_diacritics(text: &str, out: &mut String) {
    push_plain(text.nfkd(), out);
}

/// Folds case, diacritics and widths in all scripts.
pub(super) fn push_folded(text: &str, out: &mut String) {
    push_plain(text.nfkd().filter(|c| !ACCENTS.contains(*c)).flat_map(fold_case), out);
}

fn push_plain(decomposed: impl Iterator<Item = char>, out: &mut String) {
    for c in decomposed.filter(|&c| c.is_ascii() || !(ACCENTS.contains(c) || INVISIBLE.contains(c))).nfc() {
        push_base(c, out);
    }
}

/// Replaces the characters that have an equivalent in ASCII, and keeps the others.
pub(super) fn push_ascii(text: &str, out: &mut String) {
    for c in text.chars() {
        let start = out.len();
        decompose_compatible(c, |part| {
            if !is_combining_mark(part) {
                push_base(part, out);
            }
        });
        if !out[start..].is_ascii() || out[start..].trim().is_empty() {
            out.truncate(start);
            out.push(c);
        }
    }
}

/// Replaces the variants of Latin letters and punctuation that Unicode does not decompose.
fn push_base(c: char, out: &mut String) {
    let base = match lower(c) {
        'æ' => "ae",
        'ƀ' | 'ɓ' => "b",
        'ƈ' | 'ȼ' => "c",
        'ð' | 'đ' | 'ɖ' | 'ɗ' => "d",
        'ɛ' | 'ǝ' => "e",
        'ƒ' => "f",
        'ǥ' | 'ɠ' => "g",
        'ħ' => "h",
        'ı' | 'ɨ' => "i",
        'ƙ' => "k",
        'ł' => "l",
        'ŋ' | 'ɲ' => "n",
        'ø' | 'ɔ' => "o",
        'œ' => "oe",
        'ß' => "ss",
        'ŧ' => "t",
        'þ' => "th",
        'ʉ' => "u",
        'ƴ' => "y",
        'ƶ' => "z",
        '‘' | '’' | '‚' | '‛' | '‹' | '›' | '′' => "'",
        '“' | '”' | '„' | '«' | '»' => "\"",
        '‐' | '‒' | '–' | '—' => "-",
        _ => return out.push(c),
    };
    out.extend(
        base.chars().map(|letter| if c.is_uppercase() { letter.to_ascii_uppercase() } else { letter }),
    );
}

/// The first `count` characters of a text.
pub(crate) fn first_chars(text: &str, count: usize) -> &str {
    if text.len() <= count {
        return text;
    }
    text.char_indices().nth(count).map_or(text, |(end, _)| &text[..end])
}
