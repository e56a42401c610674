//! What a search seeks in texts, in the form in which highlights need it.
//!
//! Invariant: a word of a phrase is a hit only where the phrase matches, unless the search also seeks it alone.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use base::{Reservation, Result};
use document::EvalContext;

use crate::highlight::{Analyze, Field, Occurrence, Options, Passage};
use crate::pattern::PatternAutomaton;
use crate::plan::Tokens;
use crate::words::Word;

pub(crate) struct Sought<'a> {
    terms: BTreeSet<&'a str>,
    ranges: BTreeSet<(&'a [u8], &'a [u8])>,
    automata: Vec<RefCell<PatternAutomaton<'a>>>,
    /// With their slops.
    phrases: BTreeSet<(&'a [Word], u32)>,
    phrase_terms: BTreeSet<&'a str>,
    cx: &'a EvalContext,
    memory: Reservation,
}

/// A hit in the role of one word of a phrase.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    /// Where the phrase would begin.
    beginning: i64,
    slot: usize,
    hit: usize,
}

impl<'a> Sought<'a> {
    pub(crate) fn new(all: impl Iterator<Item = &'a Tokens>, cx: &'a EvalContext) -> Result<Sought<'a>> {
        let (terms, ranges, automata, phrases, phrase_terms) = Default::default();
        let mut sought =
            Sought { terms, ranges, automata, phrases, phrase_terms, cx, memory: cx.memory.clone() };
        let mut patterns = BTreeSet::new();
        for tokens in all {
            match tokens {
                Tokens::Term(term, _) => sought.terms.extend([term.as_str()]),
                Tokens::Phrase { words, slop, .. } => {
                    sought.phrases.insert((words, *slop));
                    sought.phrase_terms.extend(words.iter().flat_map(|word| &word.terms).map(String::as_str));
                }
                Tokens::Between(Range { start, end }) => sought.ranges.extend([(&start[..], &end[..])]),
                Tokens::Pattern { pattern, .. } if patterns.insert(Rc::as_ptr(pattern)) => {
                    sought.automata.push(RefCell::new(pattern.automaton(&sought.memory)?))
                }
                Tokens::Pattern { .. } => {}
            }
        }
        Ok(sought)
    }

    fn seeks_alone(&self, term: &str) -> Result<bool> {
        self.cx.step(1 + self.ranges.len() + self.automata.len())?;
        let is_listed = self.terms.contains(term)
            || self.ranges.iter().any(|&(start, end)| (start..end).contains(&term.as_bytes()));
        self.automata.iter().try_fold(is_listed, |is_hit, automaton| {
            Ok(is_hit || automaton.borrow_mut().matches(term, &self.memory)?)
        })
    }

    /// The best passages in the strings of a field.
    pub(crate) fn passages<'v>(
        &self,
        values: &[&'v str],
        options: &Options,
        analyze: Analyze<'_>,
    ) -> Result<Vec<Passage<'v>>> {
        let failure = OnceCell::<base::Error>::new();
        let mut field = Field::scan(values, options, analyze, &|term| {
            failure.get().is_none()
                && (self.phrase_terms.contains(term)
                    || self.seeks_alone(term).map_err(|error| failure.set(error)).unwrap_or(false))
        });
        failure.into_inner().map_or(Ok(()), Err)?;
        // The passages take as much again.
        let memory = self.memory.clone();
        memory.grow(2 * size_of_val(&field.hits[..]))?;
        if !self.phrases.is_empty() {
            let mut is_hit =
                field.hits.iter().map(|hit| self.seeks_alone(&hit.term)).collect::<Result<Vec<_>>>()?;
            let mut by_term = BTreeMap::<_, Vec<_>>::new();
            field
                .hits
                .iter()
                .enumerate()
                .for_each(|(number, hit)| by_term.entry(hit.term.as_str()).or_default().push(number));
            for &(words, slop) in &self.phrases {
                let candidates = self.candidates(words, &field.hits, &by_term, &memory)?;
                mark_matches(words, slop, &candidates, &mut is_hit);
            }
            let mut is_hit = is_hit.into_iter();
            field.hits.retain(|_| is_hit.next().unwrap_or_default());
        }
        Ok(field.passages(options))
    }

    /// By their beginnings.
    fn candidates(
        &self,
        words: &[Word],
        hits: &[Occurrence],
        by_term: &BTreeMap<&str, Vec<usize>>,
        memory: &Reservation,
    ) -> Result<Vec<Candidate>> {
        let (mut candidates, mut offset) = (Vec::new(), 0);
        for (slot, word) in words.iter().enumerate() {
            offset += i64::from(word.gap);
            for own in word.terms.iter().filter_map(|term| by_term.get(term.as_str())) {
                self.cx.step(own.len())?;
                memory
                    .set(2 * (size_of_val(hits) + size_of::<Candidate>() * (candidates.len() + own.len())))?;
                candidates.extend(own.iter().map(|&hit| Candidate {
                    beginning: hits[hit].position - offset,
                    slot,
                    hit,
                }));
            }
        }
        self.cx.step(words.len())?;
        candidates.sort_unstable();
        Ok(candidates)
    }
}

/// Slides a window of `slop` over the beginnings. It is a match if it fills every slot, and has a hit of its own for each.
fn mark_matches(words: &[Word], slop: u32, candidates: &[Candidate], is_hit: &mut [bool]) {
    // How often the window has each slot and each hit.
    let (mut slots, mut hits) = (BTreeMap::<usize, usize>::new(), BTreeMap::<usize, usize>::new());
    let (mut end, mut marked) = (0, 0);
    for (start, first) in candidates.iter().enumerate() {
        while let Some(next) =
            candidates.get(end).filter(|next| next.beginning - first.beginning <= slop.into())
        {
            *slots.entry(next.slot).or_default() += 1;
            *hits.entry(next.hit).or_default() += 1;
            end += 1;
        }
        if slots.len() == words.len() && hits.len() >= words.len() {
            candidates[start.max(marked)..end].iter().for_each(|candidate| is_hit[candidate.hit] = true);
            marked = end;
        }
        for (counts, key) in [(&mut slots, first.slot), (&mut hits, first.hit)] {
            if let Some(count @ 2..) = counts.remove(&key) {
                counts.insert(key, count - 1);
            }
        }
    }
}
