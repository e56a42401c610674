//! Tokens, and how the steps of an analyzer pass them on.

use std::cell::Cell;

/// The length of the longest term, as in Lucene. Longer tokens are left out.
pub const MAX_TOKEN_BYTES: usize = 32_766;

/// A step makes at most this many tokens of a text, plus one for each of its bytes.
const MAX_EXTRA_TOKENS: usize = 1_000_000;

/// An occurrence of a term in a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Token<'a> {
    /// The term. Only the keyword tokenizer makes an empty one, of an empty text.
    pub text: &'a str,
    /// Never less than that of the previous token. Stop words leave gaps, and the variants of a word share its position.
    pub position: u32,
    /// The offset of its first byte in the analyzed text.
    pub start: usize,
    /// The offset after its last byte.
    pub end: usize,
}

impl Token<'_> {
    /// Another term at the same place.
    pub(super) fn with<'b>(&self, text: &'b str) -> Token<'b> {
        Token { text, position: self.position, start: self.start, end: self.end }
    }
}

/// Receives tokens.
pub(super) type Sink<'s> = &'s mut dyn FnMut(Token<'_>);

/// The steps before a filter. They fill a sink, and return the number of positions that they used.
pub(super) type Source<'s> = &'s dyn Fn(Sink<'_>) -> u32;

/// How many more tokens a step may make. Without it, a chain of n-gram filters would take exponential time.
#[derive(Clone, Copy)]
pub(super) struct Quota<'a> {
    left: usize,
    /// Set when a token is lost to a limit.
    pub(super) is_cut: &'a Cell<bool>,
}

impl<'a> Quota<'a> {
    pub(super) fn of(text: &str, is_cut: &'a Cell<bool>) -> Quota<'a> {
        Quota { left: MAX_EXTRA_TOKENS + text.len(), is_cut }
    }

    /// Counts a token, and returns whether it is allowed.
    pub(super) fn take(&mut self) -> bool {
        let Some(left) = self.left.checked_sub(1) else {
            self.is_cut.set(true);
            return false;
        };
        self.left = left;
        true
    }
}
