//! The words of a text by Unicode's rules (UAX #29), with the choices of Lucene's standard tokenizer: emoji are words, and so is
//! each run of a script that is written without spaces, such as Thai.
//!
//! This decides how long an index takes to build, so ASCII has a scanner of its own. Where it meets another character, the general rules
//! take over from the start of the word to the next space. Invariant: both find the same words.

use std::ops::Range;

use unicode_segmentation::UnicodeSegmentation;

use super::characters::CharClass;

/// A piece between two boundaries is a word if it has one of these.
static WORD: CharClass = CharClass::new(
    r"[\p{wb=ALetter}\p{wb=Hebrew_Letter}\p{wb=Numeric}\p{wb=Katakana}\p{Han}\p{Hiragana}\p{Extended_Pictographic}\p{Regional_Indicator}]",
);

static UNSPACED: CharClass = CharClass::new(
    r"[[\p{Thai}\p{Lao}\p{Myanmar}\p{Khmer}\p{Tai_Le}\p{New_Tai_Lue}\p{Tai_Tham}\p{Tai_Viet}]&&\p{Letter}]",
);

/// For each byte, whether it always continues a word of ASCII.
const CONTINUES: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0u8;
    while byte.is_ascii() {
        table[byte as usize] = byte.is_ascii_alphanumeric() || byte == b'_';
        byte += 1;
    }
    table
};

/// Visits the words in a part of a text.
pub(super) fn words(text: &str, part: Range<usize>, visit: &mut impl FnMut(Range<usize>)) {
    let bytes = &text.as_bytes()[..part.end];
    let mut at = part.start;
    while let Some(&first) = bytes.get(at) {
        if !CONTINUES[usize::from(first)] && first.is_ascii() {
            at += 1;
        } else if let Some(end) = ascii_word_end(bytes, at) {
            if first != b'_' || bytes[at..end].iter().any(|byte| *byte != b'_') {
                visit(at..end);
            }
            at = end;
        } else {
            let end =
                bytes[at..].iter().position(u8::is_ascii_whitespace).map_or(part.end, |length| at + length);
            let word = text[at..end].trim_end_matches([',', '.']);
            if word.chars().all(is_common_letter) {
                visit(at..at + word.len())
            } else {
                unicode_words(text, at..end, visit)
            }
            at = end;
        }
    }
}

/// Latin, Greek and Cyrillic letters, between which a word never ends.
fn is_common_letter(c: char) -> bool {
    matches!(c, 'a'..='z' | 'A'..='Z' | 'À'..='Ö' | 'Ø'..='ö' | 'ø'..='\u{24f}' | '\u{3ac}'..='\u{3ce}' | '\u{400}'..='\u{481}')
}

/// The end of the word that starts at `at`, unless that depends on a character outside of ASCII.
#[inline]
fn ascii_word_end(bytes: &[u8], mut at: usize) -> Option<usize> {
    loop {
        while bytes.get(at).is_some_and(|byte| CONTINUES[usize::from(*byte)]) {
            at += 1;
        }
        let (joins_letters, joins_digits) = match bytes.get(at) {
            Some(b'.' | b'\'') => (true, true),
            Some(b':') => (true, false),
            Some(b',' | b';') => (false, true),
            Some(0x80..) => return None,
            _ => return Some(at),
        };
        match (bytes[at - 1], bytes.get(at + 1)) {
            (_, Some(0x80..)) => return None,
            (b'a'..=b'z' | b'A'..=b'Z', Some(b'a'..=b'z' | b'A'..=b'Z')) if joins_letters => at += 1,
            (b'0'..=b'9', Some(b'0'..=b'9')) if joins_digits => at += 1,
            _ => return Some(at),
        }
    }
}

pub(super) fn unicode_words(text: &str, part: Range<usize>, visit: &mut dyn FnMut(Range<usize>)) {
    let mut unspaced_start = None;
    for (offset, piece) in text[part.clone()].split_word_bound_indices() {
        let start = part.start + offset;
        if piece.starts_with(|c| UNSPACED.contains(c)) {
            unspaced_start.get_or_insert(start);
            continue;
        }
        if let Some(unspaced_start) = unspaced_start.take() {
            visit(unspaced_start..start);
        }
        if piece.contains(|c| WORD.contains(c)) {
            visit(start..start + piece.len());
        }
    }
    if let Some(start) = unspaced_start {
        visit(start..part.end);
    }
}
