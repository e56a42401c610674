//! Finds the terms of a field that a deterministic automaton accepts.
//!
//! Invariant: terms with a prefix that the automaton has rejected are skipped without being read.

use segments::Result;

use crate::dictionary::{FieldNumber, common_prefix};
use crate::reader::{Reader, TermVisitor};

pub(crate) trait Automaton {
    type State: Copy;

    fn start(&mut self) -> base::Result<Self::State>;

    /// `None` if no continuation is accepted.
    fn step(&mut self, state: Self::State, byte: u8) -> base::Result<Option<Self::State>>;

    fn accepts(&mut self, state: Self::State) -> base::Result<bool>;

    /// The least byte above a rejected one that is not rejected.
    fn next_byte(&mut self, state: Self::State, rejected: u8) -> base::Result<Option<u8>>;
}

/// Visits the terms that consist of `prefix` and an accepted rest. The automaton begins in `state`, if there is one.
pub(crate) fn intersect<A: Automaton>(
    reader: &Reader<'_>,
    field: FieldNumber,
    prefix: &[u8],
    automaton: &mut A,
    state: Option<A::State>,
    visit: &mut TermVisitor<'_>,
) -> Result<()> {
    let mut terms = reader.terms(field, prefix)?;
    // The bytes that the automaton has taken, and its states before and after each.
    let (mut taken, mut states, mut target) =
        (Vec::new(), vec![state.map_or_else(|| automaton.start(), Ok)?], prefix.to_vec());
    while let Some(term) = terms.term()? {
        let Some(rest) = term.strip_prefix(prefix) else { break };
        reader.cx.step(4 + rest.len() / 8)?;
        taken.truncate(common_prefix(&taken, rest));
        states.truncate(taken.len() + 1);
        let mut state = states[taken.len()];
        while let Some(&byte) = rest.get(taken.len())
            && let Some(next) = automaton.step(state, byte)?
        {
            taken.push(byte);
            states.push(next);
            state = next;
        }
        let Some(&rejected) = rest.get(taken.len()) else {
            if automaton.accepts(state)? {
                visit(term, &terms)?;
            }
            terms.advance()?;
            continue;
        };
        target.truncate(prefix.len());
        target.extend_from_slice(&taken);
        // UTF-8 has no byte 255.
        target.push(automaton.next_byte(state, rejected)?.unwrap_or(u8::MAX));
        terms.advance()?;
        terms.seek(&target)?;
    }
    Ok(())
}
