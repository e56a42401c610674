//! Fuzzy terms: those within one or two edits of a word. A swap of two neighbours is one edit.
//!
//! Invariant: expansions have one order, which does not depend on counts. So the best of a collection are among the best of each
//! shard that has them.

use std::sync::LazyLock;

use base::Result;
use levenshtein_automata::{DFA, Distance, LevenshteinAutomatonBuilder, SINK_STATE};
use minicbor::{Decode, Encode};

use crate::argument::Argument;
use crate::automaton::Automaton;

/// Longer words must match exactly. The automaton grows with the word.
pub(crate) const WORD_CHARS_MAX: usize = 64;

static ONE_EDIT: LazyLock<LevenshteinAutomatonBuilder> =
    LazyLock::new(|| LevenshteinAutomatonBuilder::new(1, true));
static TWO_EDITS: LazyLock<LevenshteinAutomatonBuilder> =
    LazyLock::new(|| LevenshteinAutomatonBuilder::new(2, true));

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) struct Fuzzy {
    #[n(0)]
    pub(crate) edits: u32,
    #[n(1)]
    pub(crate) prefix_chars: u32,
    #[n(2)]
    pub(crate) expansions: u32,
}

impl Fuzzy {
    pub(crate) const DEFAULT: Fuzzy = Fuzzy { edits: 2, prefix_chars: 0, expansions: 50 };

    pub(crate) fn parse(options: &Argument<'_>) -> Result<Fuzzy> {
        options.allow(&["maxEdits", "prefixLength", "maxExpansions"])?;
        Ok(Fuzzy {
            edits: options.integer_or("maxEdits", Fuzzy::DEFAULT.edits, 1..=2)?,
            prefix_chars: options.integer_or("prefixLength", 0, 0..=u32::MAX)?,
            expansions: options.integer_or("maxExpansions", Fuzzy::DEFAULT.expansions, 1..=1000)?,
        })
    }
}

/// A term that is similar to a word. The most similar is the least.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) struct Expansion {
    /// The bits of a positive `f32`: the edits for each character of the shorter of both.
    #[n(0)]
    difference: u32,
    #[n(1)]
    pub(crate) term: String,
}

impl Expansion {
    /// The factor of its score.
    pub(crate) fn similarity(&self) -> f32 {
        (1.0 - f32::from_bits(self.difference).abs()).max(0.0)
    }
}

pub(crate) struct Levenshtein {
    /// What must match exactly. The automaton takes the rest.
    pub(crate) prefix: Vec<u8>,
    chars: usize,
    dfa: DFA,
    /// The bytes of the word, ascending. A state that rejects any byte can only continue with these.
    alphabet: Vec<u8>,
}

impl Levenshtein {
    pub(crate) fn new(word: &str, fuzzy: Fuzzy) -> Levenshtein {
        let (prefix, rest) = word
            .split_at(word.char_indices().nth(fuzzy.prefix_chars as usize).map_or(word.len(), |(at, _)| at));
        let mut alphabet = rest.as_bytes().to_vec();
        alphabet.sort_unstable();
        let builder = if fuzzy.edits == 1 { &ONE_EDIT } else { &TWO_EDITS };
        Levenshtein {
            prefix: prefix.into(),
            chars: word.chars().count(),
            dfa: builder.build_dfa(rest),
            alphabet,
        }
    }

    /// Each state has a transition for each byte.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.dfa.num_states() * size_of::<[u32; 256]>()
    }

    /// For an accepted term.
    pub(crate) fn expansion(&self, term: &[u8]) -> Expansion {
        let edits = self.dfa.eval(&term[self.prefix.len()..]).to_u8();
        let term = String::from_utf8_lossy(term).into_owned();
        Expansion {
            difference: (f32::from(edits) / self.chars.min(term.chars().count()).max(1) as f32).to_bits(),
            term,
        }
    }
}

impl Automaton for &Levenshtein {
    type State = u32;

    fn start(&mut self) -> Result<u32> {
        Ok(self.dfa.initial_state())
    }

    fn step(&mut self, state: u32, byte: u8) -> Result<Option<u32>> {
        Ok(Some(self.dfa.transition(state, byte)).filter(|next| *next != SINK_STATE))
    }

    fn accepts(&mut self, state: u32) -> Result<bool> {
        Ok(matches!(self.dfa.distance(state), Distance::Exact(_)))
    }

    fn next_byte(&mut self, state: u32, rejected: u8) -> Result<Option<u8>> {
        Ok(self
            .alphabet
            .iter()
            .copied()
            .find(|byte| *byte > rejected && self.dfa.transition(state, *byte) != SINK_STATE))
    }
}
