//! The rows that have words in a sequence.
//!
//! Each occurrence of a word says where the phrase would begin. The spread of these beginnings is the distance that `slop` limits.
//! As in Lucene, a match adds `1 / (1 + spread)` to the frequency.
//!
//! Invariant: a word that the phrase repeats needs as many occurrences.

use std::collections::BTreeMap;
use std::ops::Range;

use base::Reservation;
use document::EvalContext;
use segments::Result;

use super::{Match, Matcher, Window};
use crate::bm25::Bm25;
use crate::dictionary::FieldNumber;
use crate::postings::{END, Postings};
use crate::reader::Reader;
use crate::words::Word;

/// The occurrences of one distinct word.
struct Occurrences<'a> {
    lists: Vec<Postings<'a>>,
    /// In the current row.
    positions: Vec<u32>,
}

/// A word of the phrase.
struct Slot {
    /// The index of its occurrences.
    word: usize,
    offset: i64,
    /// The slot before it with the same word.
    twin: Option<usize>,
    /// The index of its current position.
    at: usize,
}

pub(super) struct PhraseMatcher<'a> {
    words: Vec<Occurrences<'a>>,
    rarest_first: Vec<usize>,
    slots: Vec<Slot>,
    slop: u32,
    bm25: &'a Bm25,
    cx: &'a EvalContext,
    memory: Reservation,
}

impl Occurrences<'_> {
    fn rows(&self) -> usize {
        self.lists.iter().map(Postings::rows).sum()
    }

    #[inline]
    fn seek(&mut self, row: u32) -> Result<u32> {
        self.lists.iter_mut().try_fold(END, |first, list| Ok(first.min(list.seek(row)?)))
    }
}

impl<'a> PhraseMatcher<'a> {
    pub(super) fn open(
        reader: &Reader<'a>,
        field: FieldNumber,
        phrase: &[Word],
        slop: u32,
        bm25: &'a Bm25,
    ) -> Result<Option<PhraseMatcher<'a>>> {
        let (mut words, mut slots, mut last_slots, mut offset) =
            (Vec::new(), Vec::<Slot>::new(), BTreeMap::new(), 0);
        for word in phrase {
            let twin = last_slots.insert(&word.terms, slots.len());
            offset += i64::from(word.gap);
            slots.push(Slot { word: twin.map_or(words.len(), |twin| slots[twin].word), offset, twin, at: 0 });
            if twin.is_none() {
                let entries =
                    word.terms.iter().filter_map(|term| reader.entry(field, term.as_bytes()).transpose());
                let lists =
                    entries.map(|entry| reader.postings(&entry?, true)).collect::<Result<Vec<_>>>()?;
                if lists.is_empty() {
                    return Ok(None);
                }
                words.push(Occurrences { lists, positions: Vec::new() });
            }
        }
        let mut rarest_first = Vec::from_iter(0..words.len());
        rarest_first.sort_by_key(|word| words[*word].rows());
        Ok(Some(PhraseMatcher {
            words,
            rarest_first,
            slots,
            slop,
            bm25,
            cx: reader.cx,
            memory: reader.memory.clone(),
        }))
    }

    /// The row itself if it has all words. Otherwise a later one, before which none has.
    fn align(&mut self, row: u32) -> Result<u32> {
        for word in &self.rarest_first {
            let next = self.words[*word].seek(row)?;
            if next > row {
                return Ok(next);
            }
        }
        Ok(row)
    }

    /// For a row with all words.
    fn score(&mut self, row: u32, floor: f64) -> Result<Option<f64>> {
        let (mut fewest, mut all, mut norm) = (usize::MAX, 0, 0);
        for word in &mut self.words {
            let mut occurrences = 0;
            for list in &mut word.lists {
                if list.seek(row)? == row {
                    occurrences += list.current().0 as usize;
                    norm = list.current().1;
                }
            }
            (fewest, all) = (fewest.min(occurrences), all + occurrences);
        }
        let bm25 = self.bm25;
        let score = |frequency: f32| bm25.score(bm25.impact(frequency, norm));
        if score(if self.slop == 0 { fewest } else { all * self.slots.len() } as f32) < floor {
            return Ok(None);
        }
        self.cx.step(all)?;
        for Occurrences { lists, positions } in &mut self.words {
            let capacity = positions.capacity();
            positions.clear();
            for list in &mut *lists {
                if list.seek(row)? == row {
                    list.append_positions(positions)?;
                }
            }
            if lists.len() > 1 {
                positions.sort_unstable();
            }
            positions.dedup();
            self.memory.grow((positions.capacity() - capacity) * size_of::<u32>())?;
        }
        Ok(Some(self.frequency()?).filter(|frequency| *frequency > 0.0).map(score))
    }

    /// The slot with the earliest beginning (`preferred` on a tie), and the spread. `None` when a word has no position left.
    fn spread(&mut self, preferred: usize) -> Option<(usize, i64)> {
        let (mut earliest, mut latest) = ((i64::MAX, false, 0), i64::MIN);
        for number in 0..self.slots.len() {
            let free = self.slots[number].twin.map_or(0, |twin| self.slots[twin].at + 1);
            let slot = &mut self.slots[number];
            slot.at = slot.at.max(free);
            let beginning = i64::from(*self.words[slot.word].positions.get(slot.at)?) - slot.offset;
            (earliest, latest) =
                (earliest.min((beginning, number != preferred, number)), latest.max(beginning));
        }
        Some((earliest.2, latest - earliest.0))
    }

    fn frequency(&mut self) -> Result<f32> {
        self.slots.iter_mut().for_each(|slot| slot.at = 0);
        let (mut frequency, mut current) = (0.0, self.spread(0));
        while let Some((earliest, spread)) = current {
            self.cx.step(self.slots.len())?;
            self.slots[earliest].at += 1;
            current = self.spread(earliest);
            // While one slot stays the earliest, only its narrowest match counts.
            if let Some((slot, next)) = &mut current
                && *slot == earliest
                && spread > 0
            {
                *next = spread.min(*next);
            } else if spread <= self.slop.into() {
                frequency += 1.0 / (1.0 + spread as f32);
            }
        }
        Ok(frequency)
    }
}

impl Matcher for PhraseMatcher<'_> {
    fn cost(&self) -> usize {
        self.words.iter().map(Occurrences::rows).min().unwrap_or(0)
    }

    fn bound(&mut self, rows: Range<u32>) -> Result<Option<f64>> {
        Ok((self.align(rows.start)? < rows.end).then_some(self.bm25.weight.into()))
    }

    fn matches(&mut self, window: Window<'_>, out: &mut Vec<Match>) -> Result<()> {
        let (mut from, mut candidates) = (
            window.start,
            window.candidates.map(|candidates| candidates.iter().map(|candidate| candidate.row)),
        );
        while from < window.end
            && let Some(row) = candidates.as_mut().map_or(Some(from), |rows| rows.find(|row| *row >= from))
        {
            from = self.align(row)?;
            if from == row {
                out.extend(self.score(row, window.floor)?.map(|score| Match { row, score }));
                from += 1;
            }
        }
        Ok(())
    }
}
