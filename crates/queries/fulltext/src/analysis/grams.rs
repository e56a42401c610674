//! N-grams: the pieces of a text whose lengths are in a range.

use std::ops::Range;

use super::token::Quota;

/// Which pieces of a word are terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GramKind {
    /// Those at its start (`edgeGram`).
    Edge,
    /// Those at its end (`rightEdgeGram`).
    RightEdge,
    /// All (`nGram`).
    All,
}

/// A kind of n-grams, with their lengths in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grams {
    /// Which pieces are terms.
    pub kind: GramKind,
    /// The length of the shortest.
    pub min: usize,
    /// The length of the longest.
    pub max: usize,
}

impl Grams {
    /// The greatest length that a definition may ask for.
    pub const MAX_LENGTH: usize = 255;

    /// Visits the n-grams of a word of `text`. They can reach into the text around the word.
    pub(super) fn each(
        self,
        text: &str,
        word: Range<usize>,
        quota: &mut Quota<'_>,
        visit: &mut dyn FnMut(Range<usize>),
    ) {
        let too_short = self.min.saturating_sub(1);
        let starts = match self.kind {
            GramKind::Edge => 1,
            GramKind::All => usize::MAX,
            GramKind::RightEdge => {
                let starts = text[..word.end].char_indices().rev().take(self.max).skip(too_short);
                return starts.take_while(|_| quota.take()).for_each(|(start, _)| visit(start..word.end));
            }
        };
        for (offset, _) in text[word.clone()].char_indices().take(starts) {
            let start = word.start + offset;
            for (last, c) in text[start..].char_indices().take(self.max).skip(too_short) {
                if !quota.take() {
                    return;
                }
                visit(start..start + last + c.len_utf8());
            }
        }
    }
}
