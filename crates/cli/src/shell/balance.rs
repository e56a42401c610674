//! Determines whether a statement is complete: all brackets, strings and comments are closed.
//!
//! The line editor uses it (Enter in an open bracket starts a new line), and so does the script reader.

/// Whether the text is complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Balance {
    /// Everything is closed. The parser reports mismatched brackets.
    Closed,
    /// A bracket or a block comment is open, so the statement continues on the next line.
    Open,
}

/// Checks the brackets outside of strings, regular expressions and comments.
pub fn balance(text: &str) -> Balance {
    Brackets::default().read(text)
}

/// What is open after the lines so far.
#[derive(Default)]
pub(super) struct Brackets {
    /// The closing brackets that are due.
    open: Vec<char>,
    /// Whether a value has just ended, so that a slash divides and starts no regular expression.
    is_after_value: bool,
    is_in_comment: bool,
}

impl Brackets {
    /// Reads further whole lines.
    pub(super) fn read(&mut self, lines: &str) -> Balance {
        let mut chars = lines.chars().peekable();
        self.is_in_comment = self.is_in_comment && !skip_comment(&mut chars);
        while let Some(c) = chars.next() {
            match (c, chars.peek()) {
                ('(', _) => self.open.push(')'),
                ('[', _) => self.open.push(']'),
                ('{', _) => self.open.push('}'),
                // A further line cannot correct a mismatched bracket.
                (')' | ']' | '}', _) if self.open.pop() != Some(c) => return Balance::Closed,
                ('"' | '\'', _) => skip_quoted(&mut chars, c),
                ('/', Some('/')) => {
                    while chars.next_if(|c| *c != '\n').is_some() {}
                    continue;
                }
                ('/', Some('*')) => {
                    chars.next();
                    self.is_in_comment = !skip_comment(&mut chars);
                    continue;
                }
                ('/', _) if !self.is_after_value => skip_quoted(&mut chars, c),
                _ => {}
            }
            if !c.is_whitespace() {
                self.is_after_value = !matches!(c, '(' | ',' | ':' | '[' | '=' | '?');
            }
        }
        if self.open.is_empty() && !self.is_in_comment { Balance::Closed } else { Balance::Open }
    }
}

/// Skips a string, which ends at its quote or at the end of the line.
fn skip_quoted(chars: &mut std::iter::Peekable<std::str::Chars<'_>>, quote: char) {
    while let Some(c) = chars.next_if(|c| *c != '\n') {
        match c {
            '\\' => {
                chars.next();
            }
            c if c == quote => return,
            _ => {}
        }
    }
}

/// Skips the rest of a comment. Returns true if it is closed.
fn skip_comment(chars: &mut std::iter::Peekable<std::str::Chars<'_>>) -> bool {
    let mut previous = ' ';
    for c in chars.by_ref() {
        if previous == '*' && c == '/' {
            return true;
        }
        previous = c;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_continues_while_a_bracket_is_open_unless_one_is_mismatched() {
        for open in ["db.a.find({", "db.a.find({b: [1,", "find a {b: \")\"", "f(/[)]/", "/* {"] {
            assert_eq!(balance(open), Balance::Open, "{open}");
        }
        for closed in ["db.a.find({b: [1]})", "find a", "db.a.find({)", "f([}", "f())", "f(\"{[\") // ("] {
            assert_eq!(balance(closed), Balance::Closed, "{closed}");
        }
    }
}
