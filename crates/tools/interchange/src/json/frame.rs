//! Finds the ends of JSON records by counting brackets outside of strings, comments and regular expressions.
//!
//! Each function gets a window that starts with what it measures, and whether the input ends with the window. It returns `None` if
//! it needs more, and then the whole window counts if there is no more. A broken record in a sequence does not take the records after
//! it along.

use protocol::literal::DEPTH_MAX;

use crate::buffer::next_line;

/// A comment with more `/*` in it counts as not closed. Otherwise each of many broken records would search the rest of the input.
const COMMENT_OPENINGS_MAX: usize = 32;

/// The length of the spaces, commas, comments, byte order marks and Markdown fences before the next record.
pub(crate) fn gap_length(bytes: &[u8], complete: bool) -> Option<usize> {
    let mut at = 0;
    loop {
        at = match bytes.get(at..)? {
            // The record separator is that of RFC 7464.
            [b' ' | b'\t' | b'\r' | b'\n' | b',' | 0x1e, ..] => at + 1,
            [0xef, 0xbb, 0xbf, ..] => at + 3,
            [b'/', b'/', ..] | [b'`', b'`', b'`', ..] => next_line(bytes, at, complete)?,
            [b'/', b'*', ..] => match comment_end(bytes, at) {
                Extent::Closed(end) => end,
                // An unclosed comment is an invalid record.
                Extent::Open => return complete.then_some(at),
                Extent::Broken => return Some(at),
            },
            [] => return None,
            [b'/' | b'`' | 0xef] | [b'`' | 0xef, _] if !complete => return None,
            _ => return Some(at),
        };
    }
}

/// The length of a record in a sequence, which has `indent` bytes before it in its line.
pub(super) fn sequence_record(bytes: &[u8], complete: bool, indent: usize) -> Option<usize> {
    let first_line = || bytes.split(|byte| matches!(byte, b'\n' | b'\r')).next().unwrap_or_default();
    if !matches!(bytes.first(), Some(b'{' | b'[')) {
        return Some(first_line().len()).filter(|length| *length < bytes.len());
    }
    match brackets(bytes, true) {
        Extent::Closed(length) => Some(length),
        // The lines that follow `{"items": [` are its elements, and no records.
        Extent::Open if !complete || first_line().trim_ascii_end().ends_with(b"[") => None,
        Extent::Open | Extent::Broken => {
            // It ends before the next line that is not indented more and does not continue a document.
            let mut end = first_line().len();
            loop {
                let line = bytes.get(next_line(bytes, end, complete)?..)?;
                let spaces = line.iter().take_while(|byte| matches!(byte, b' ' | b'\t')).count();
                if !matches!(line.get(spaces)?, b'}' | b']' | b'"' | b'\n' | b'\r') && spaces <= indent {
                    return Some(end);
                }
                end = bytes.len() - line.len() + memchr::memchr2(b'\n', b'\r', line)?;
            }
        }
    }
}

/// The length of an element of an array.
pub(super) fn array_element(bytes: &[u8], _complete: bool) -> Option<usize> {
    let from = match bytes.first()? {
        b'{' | b'[' => {
            let Extent::Closed(length) = brackets(bytes, false) else { return None };
            return Some(length);
        }
        quote @ (b'"' | b'\'') => closing(bytes, 0, *quote)?,
        _ => 1,
    };
    // It is not a document, which the parser reports.
    Some(from + bytes.get(from..)?.iter().position(|byte| matches!(byte, b',' | b'\n' | b'\r' | b']'))?)
}

/// The length of a bracket, a colon, a name, or a value that is neither a document nor an array.
pub(super) fn token(bytes: &[u8], _complete: bool) -> Option<usize> {
    let (mut at, mut parentheses) = (0, 0_usize);
    loop {
        match *bytes.get(at)? {
            quote @ (b'"' | b'\'') if at == 0 => return closing(bytes, at, quote),
            b'{' | b'}' | b'[' | b']' | b':' if at == 0 => return Some(1),
            b'/' if at == 0 => at = closing(bytes, at, b'/')? - 1,
            quote @ (b'"' | b'\'') if parentheses > 0 => at = closing(bytes, at, quote)? - 1,
            b'(' => parentheses += 1,
            b')' => parentheses = parentheses.saturating_sub(1),
            b'{' | b'}' | b'[' | b']' | b':' | b',' | b'/' | b'"' | b'\n' | b'\r' if parentheses == 0 => {
                return Some(at.max(1));
            }
            _ => {}
        }
        at += 1;
    }
}

enum Extent {
    /// The bracket or the comment is closed before this position.
    Closed(usize),
    Open,
    /// No continuation can make it valid.
    Broken,
}

/// `detects_breaks` is for sequences, in which reading can resume at a later line.
fn brackets(bytes: &[u8], detects_breaks: bool) -> Extent {
    let (mut at, mut depth, mut previous) = (0, 0_usize, b'[');
    while let Some(&byte) = bytes.get(at) {
        let mut next = at + 1;
        match byte {
            b' ' | b'\t' | b'\r' | b'\n' => {
                at = next;
                continue;
            }
            b'/' if matches!(bytes.get(next), Some(b'/' | b'*')) => {
                match comment_end(bytes, at) {
                    Extent::Closed(end) => at = end,
                    unclosed => return unclosed,
                }
                continue;
            }
            b'"' | b'\'' | b'/' => {
                let Some(end) = closing(bytes, at, byte) else { break };
                if detects_breaks && bytes.get(end - 1) == Some(&b'\n') {
                    return Extent::Broken;
                }
                next = end;
            }
            b'{' | b'[' => {
                depth += 1;
                if detects_breaks && (depth > DEPTH_MAX + 1 || !matches!(previous, b'[' | b',' | b':' | b'('))
                {
                    return Extent::Broken;
                }
            }
            b'}' | b']' if depth <= 1 => return Extent::Closed(next),
            b'}' | b']' => depth -= 1,
            _ => {}
        }
        (at, previous) = (next, byte);
    }
    Extent::Open
}

/// The position after the string or regular expression at `start`, or after its line if it is not closed there.
fn closing(bytes: &[u8], start: usize, quote: u8) -> Option<usize> {
    let mut at = start + 1;
    loop {
        at += memchr::memchr3(quote, b'\\', b'\n', bytes.get(at..)?)?;
        if bytes.get(at) != Some(&b'\\') {
            return Some(at + 1);
        }
        at += 2;
    }
}

/// The extent of the comment at `start`.
fn comment_end(bytes: &[u8], start: usize) -> Extent {
    let Some([b'*', rest @ ..]) = bytes.get(start + 1..) else {
        return next_line(bytes, start, true).map_or(Extent::Open, Extent::Closed);
    };
    let mut openings = 0;
    for star in memchr::memchr_iter(b'*', rest) {
        if openings > COMMENT_OPENINGS_MAX {
            return Extent::Broken;
        }
        if rest.get(star + 1) == Some(&b'/') {
            return Extent::Closed(start + star + 4);
        }
        openings += usize::from(rest.get(..star).is_some_and(|before| before.ends_with(b"/")));
    }
    Extent::Open
}
