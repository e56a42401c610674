//! Translates patterns from the syntax of PCRE, which MongoDB uses, where it differs.
//!
//! `\d`, `\w`, `\s` and `\b` are about ASCII characters, unless the pattern begins with `(*UCP)`. Between `\Q` and `\E`, no
//! character has a meaning. In a class, neither have `[`, `&&` and `~~`.

use std::borrow::Cow;

/// What `\h` and `\v` stand for, as parts of a class.
const HORIZONTAL: &str = r"\t\x20\x{a0}\x{1680}\x{180e}\x{2000}-\x{200a}\x{202f}\x{205f}\x{3000}";
const VERTICAL: &str = r"\n-\r\x{85}\x{2028}\x{2029}";

/// A word boundary between ASCII characters. The library's own one is for all of Unicode.
const BOUNDARY: &str = "(?:(?<=[0-9A-Za-z_])(?![0-9A-Za-z_])|(?<![0-9A-Za-z_])(?=[0-9A-Za-z_]))";
const NO_BOUNDARY: &str = "(?:(?<=[0-9A-Za-z_])(?=[0-9A-Za-z_])|(?<![0-9A-Za-z_])(?![0-9A-Za-z_]))";

/// What may need another translation of a pattern, which is slower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct TextKind {
    /// The text ends with a newline, before which `$` matches too.
    pub(super) ends_line: bool,
    /// The text is not all ASCII, so that its letters could be taken for parts of words.
    pub(super) beyond_ascii: bool,
}

impl TextKind {
    /// The kinds of texts that a pattern distinguishes.
    pub(super) fn distinguished_by(pattern: &str) -> TextKind {
        let has_boundary = pattern.contains(r"\b") || pattern.contains(r"\B");
        TextKind { ends_line: pattern.contains('$'), beyond_ascii: has_boundary }
    }

    /// The kind of this text, as far as it is distinguished.
    pub(super) fn of(self, text: &str) -> TextKind {
        TextKind {
            ends_line: self.ends_line && text.ends_with('\n'),
            beyond_ascii: self.beyond_ascii && !text.is_ascii(),
        }
    }
}

/// The pattern for the regular expression library, for texts of a kind.
pub(super) fn translate(pattern: &str, kind: TextKind) -> Cow<'_, str> {
    let (mut rest, mut is_unicode) = (pattern, false);
    loop {
        if let Some(after) = rest.strip_prefix("(*UCP)") {
            (rest, is_unicode) = (after, true);
        } else if let Some(after) = rest.strip_prefix("(*UTF)").or_else(|| rest.strip_prefix("(*UTF8)")) {
            rest = after;
        } else {
            break;
        }
    }
    let has_anchor = kind.ends_line && rest.contains('$');
    if !(has_anchor || rest.contains(['\\', '[']) || rest.contains("{,")) {
        return Cow::Borrowed(rest);
    }
    let groups = rest.matches('(').count();
    let mut out = String::with_capacity(2 * rest.len());
    let mut in_class = false;
    while let Some(c) = rest.chars().next() {
        let length = match c {
            '\\' => match rest.strip_prefix(r"\Q") {
                Some(quoted) => {
                    let text = quoted.split_once(r"\E").map_or(quoted, |(text, _)| text);
                    text.chars().for_each(|c| push_character(c, &mut out));
                    r"\Q".len() + text.len()
                }
                None if kind.beyond_ascii && !is_unicode && !in_class && rest.starts_with(r"\b") => {
                    out.push_str(BOUNDARY);
                    r"\b".len()
                }
                None if kind.beyond_ascii && !is_unicode && !in_class && rest.starts_with(r"\B") => {
                    out.push_str(NO_BOUNDARY);
                    r"\B".len()
                }
                None => push_escape(rest, is_unicode, if in_class { None } else { Some(groups) }, &mut out),
            },
            '[' if in_class => match rest.find(":]").filter(|_| rest.starts_with("[:")) {
                Some(end) => {
                    let name = rest.get(..end + 2).unwrap_or(rest);
                    out.push_str(if is_unicode { unicode(name) } else { name });
                    name.len()
                }
                None => {
                    out.push_str("\\[");
                    1
                }
            },
            '[' => {
                in_class = true;
                // A bracket at the start of a class does not end it.
                let start =
                    ["[^]", "[]", "[^"].into_iter().find(|start| rest.starts_with(start)).unwrap_or("[");
                out.push_str(start);
                start.len()
            }
            '&' | '~' if in_class => {
                push_character(c, &mut out);
                1
            }
            '$' if kind.ends_line && !in_class => {
                out.push_str(r"(?:$|(?=\n\z))");
                1
            }
            // Not a quantifier, because it has no minimum.
            '{' if !in_class && rest.starts_with("{,") => {
                push_character(c, &mut out);
                1
            }
            other => {
                in_class &= other != ']';
                out.push(other);
                other.len_utf8()
            }
        };
        rest = rest.get(length..).unwrap_or_default();
    }
    Cow::Owned(out)
}

/// Writes a character that has no special meaning, not even as white space of the option `x`.
fn push_character(c: char, out: &mut String) {
    if c.is_ascii() && !c.is_ascii_alphanumeric() {
        out.push_str(&format!("\\x{{{:x}}}", u32::from(c)));
    } else {
        out.push(c);
    }
}

/// Translates the escape sequence at the start of `rest`, and returns its length. Numbers above the count of `groups`,
/// and all numbers in a class, are octal codes of characters and not references to groups.
fn push_escape(rest: &str, is_unicode: bool, groups: Option<usize>, out: &mut String) -> usize {
    let after = rest.get(1..).unwrap_or_default();
    let Some(c) = after.chars().next() else {
        out.push('\\');
        return 1;
    };
    let length = 1 + c.len_utf8();
    match c {
        'E' => {}
        '<' | '>' => out.push(c),
        'h' => out.push_str(&format!("[{HORIZONTAL}]")),
        'H' => out.push_str(&format!("[^{HORIZONTAL}]")),
        'v' => out.push_str(&format!("[{VERTICAL}]")),
        'V' => out.push_str(&format!("[^{VERTICAL}]")),
        'c' => {
            if let Some(letter) = after.chars().nth(1).filter(char::is_ascii) {
                let code = u32::from(letter.to_ascii_uppercase()) ^ 0x40;
                out.push_str(&format!("\\x{{{code:x}}}"));
                return length + 1;
            }
            out.push_str(r"\c");
        }
        'o' | 'g' => {
            if let Some((inner, _)) = after.get(1..).and_then(|rest| rest.strip_prefix('{')?.split_once('}'))
            {
                match u32::from_str_radix(inner, 8) {
                    Ok(code) if c == 'o' => out.push_str(&format!("\\x{{{code:x}}}")),
                    _ => out.push_str(&format!("\\k<{inner}>")),
                }
                return length + inner.len() + 2;
            }
            out.push_str(rest.get(..length).unwrap_or_default());
        }
        '0'..='9' => {
            let digits = after.len() - after.trim_start_matches(|c: char| c.is_ascii_digit()).len();
            let octal = after.bytes().take(3).take_while(|byte| (b'0'..=b'7').contains(byte)).count();
            let number = after.get(..digits).and_then(|digits| digits.parse().ok()).unwrap_or(usize::MAX);
            let is_code = c == '0' || groups.is_none_or(|groups| number > groups && number > 9);
            let code = after.get(..octal).and_then(|digits| u32::from_str_radix(digits, 8).ok());
            if let Some(code) = code.filter(|_| is_code) {
                out.push_str(&format!("\\x{{{code:x}}}"));
                return 1 + octal;
            }
            out.push_str(rest.get(..1 + digits).unwrap_or_default());
            return 1 + digits;
        }
        _ => {
            let escape = rest.get(..length).unwrap_or(rest);
            out.push_str(if is_unicode { escape } else { ascii(escape) });
        }
    }
    length
}

fn ascii(escape: &str) -> &str {
    match escape {
        r"\d" => "[0-9]",
        r"\D" => "[^0-9]",
        r"\w" => "[0-9A-Za-z_]",
        r"\W" => "[^0-9A-Za-z_]",
        r"\s" => r"[\t-\r\x20]",
        r"\S" => r"[^\t-\r\x20]",
        other => other,
    }
}

fn unicode(name: &str) -> &str {
    match name {
        "[:alpha:]" => r"\p{L}",
        "[:alnum:]" => r"\p{L}\p{N}",
        "[:digit:]" => r"\p{Nd}",
        "[:lower:]" => r"\p{Ll}",
        "[:upper:]" => r"\p{Lu}",
        "[:space:]" => r"\s",
        "[:word:]" => r"\w",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::{BOUNDARY, NO_BOUNDARY, TextKind};

    fn translate(pattern: &str) -> String {
        super::translate(pattern, TextKind::default()).into_owned()
    }

    #[test]
    fn only_a_word_boundary_outside_a_class_differs_for_texts_with_other_letters() {
        let beyond_ascii = |pattern| {
            super::translate(pattern, TextKind { beyond_ascii: true, ends_line: false }).into_owned()
        };
        assert_eq!(beyond_ascii(r"\ba\B."), format!("{BOUNDARY}a{NO_BOUNDARY}."));
        for pattern in [r"[\b]\\b\w", r"(*UCP)\b"] {
            assert_eq!(beyond_ascii(pattern), translate(pattern));
        }
    }

    #[test]
    fn classes_have_ascii_characters_unless_the_pattern_says_otherwise() {
        assert_eq!(translate(r"a\d\\d[\w-]"), r"a[0-9]\\d[[0-9A-Za-z_]-]");
        assert_eq!(translate(r"(*UTF)(*UCP)\d[[:alpha:]]"), r"\d[\p{L}]");
        assert_eq!(translate("(*UTF)a"), "a");
    }

    #[test]
    fn brackets_in_a_class_are_characters() {
        assert_eq!(translate("[]a][[b]"), r"[]a][\[b]");
        assert_eq!(translate("[[:digit:]x]"), "[[:digit:]x]");
    }
}
