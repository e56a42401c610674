//! Highlights: the sentences of a field that have terms of the query.
//!
//! The text is analyzed again, so the index needs no offsets. As in Lucene's unified highlighter, each sentence is scored by BM25 as if it
//! were a document and the field its collection, and early sentences get a bonus.
//!
//! Invariant: the parts of a passage, in order, are a contiguous piece of one value.

use std::collections::BTreeMap;
use std::ops::Range;

use bson::{Document, doc};
use unicode_segmentation::UnicodeSegmentation;

use crate::analysis::{Token, first_chars};

const K1: f32 = 1.2;
const B: f32 = 0.75;
/// The assumed length of an average sentence, in characters.
const AVERAGE_LENGTH: f32 = 87.0;
/// Further hits in a field are not marked. It bounds the memory, whatever the options are.
const MAX_HITS: usize = 100_000;
/// Between the values of a field, as in the index.
const POSITION_GAP: i64 = 100;

/// The limits for each field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// `maxCharsToExamine`
    pub max_chars_to_examine: usize,
    /// `maxNumPassages`
    pub max_passages: usize,
}

impl Default for Options {
    fn default() -> Options {
        Options { max_chars_to_examine: 500_000, max_passages: 5 }
    }
}

/// A sentence with hits, or several sentences if a hit spans them.
#[derive(Clone, Debug, PartialEq)]
pub struct Passage<'a> {
    /// Higher is better.
    pub score: f32,
    /// The hits and the text around them.
    pub parts: Vec<Part<'a>>,
}

/// A piece of a passage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part<'a> {
    /// As the document has it. Never empty.
    pub value: &'a str,
    /// Whether the query matches it.
    pub is_hit: bool,
}

impl Passage<'_> {
    /// An element of `searchHighlights`.
    pub fn to_document(&self, path: &str) -> Document {
        let text =
            |part: &Part<'_>| doc! { "value": part.value, "type": if part.is_hit { "hit" } else { "text" } };
        doc! { "score": f64::from(self.score), "path": path, "texts": Vec::from_iter(self.parts.iter().map(text)) }
    }
}

/// Emits the tokens of a text as the index has them.
pub type Analyze<'a> = &'a dyn Fn(&str, &mut dyn FnMut(Token<'_>)) -> u32;

/// The hits in the strings of one field.
pub struct Field<'a> {
    /// The examined part of each value with hits, and the characters before it.
    texts: Vec<(&'a str, usize)>,
    chars: usize,
    /// By ascending positions.
    pub hits: Vec<Occurrence>,
}

/// A token that is a hit.
pub struct Occurrence {
    /// Its term.
    pub term: String,
    /// Its position in the whole field.
    pub position: i64,
    /// The index of its text.
    text: usize,
    range: Range<usize>,
}

impl<'a> Field<'a> {
    /// Finds the tokens whose terms are hits.
    pub fn scan(
        values: &[&'a str],
        options: &Options,
        analyze: Analyze<'_>,
        is_hit: &dyn Fn(&str) -> bool,
    ) -> Field<'a> {
        let (mut texts, mut hits, mut examined, mut start) = (Vec::new(), Vec::new(), 0, 0);
        for value in values {
            let Some(chars_left @ 1..) = options.max_chars_to_examine.checked_sub(examined) else { break };
            let (text, before) = (first_chars(value, chars_left), hits.len());
            let positions = analyze(text, &mut |token| {
                let range = token.start..token.end;
                if hits.len() < MAX_HITS
                    && is_hit(token.text)
                    && text.get(range.clone()).is_some_and(|hit| !hit.is_empty())
                {
                    let position = start + i64::from(token.position);
                    hits.push(Occurrence { term: token.text.to_owned(), position, text: texts.len(), range });
                }
            });
            texts.extend((hits.len() > before).then_some((text, examined)));
            // The values count as one text with separators.
            examined += text.chars().count() + 1;
            start += i64::from(positions) + POSITION_GAP;
        }
        Field { texts, chars: examined.saturating_sub(1), hits }
    }

    /// The best passages, in the order of the text.
    pub fn passages(self, options: &Options) -> Vec<Passage<'a>> {
        let (mut candidates, mut hits) = (Vec::new(), self.hits.into_iter().peekable());
        for (number, (text, chars_before)) in self.texts.into_iter().enumerate() {
            let own = std::iter::from_fn(|| hits.next_if(|hit| hit.text == number)).collect();
            add_candidates(text, chars_before, own, &mut candidates);
        }
        let totals = frequencies(candidates.iter().flat_map(|candidate| &candidate.hits));
        let mut best: Vec<_> =
            candidates.iter().map(|candidate| (candidate.score(self.chars, &totals), candidate)).collect();
        best.sort_by(|(a, _), (b, _)| b.total_cmp(a));
        best.truncate(options.max_passages);
        best.sort_by_key(|(_, candidate)| candidate.chars_before);
        best.into_iter().map(|(score, candidate)| Passage { score, parts: candidate.parts() }).collect()
    }
}

struct Candidate<'a> {
    text: &'a str,
    /// In the whole field.
    chars_before: usize,
    /// With offsets in `text`, in the order of their starts. They can overlap.
    hits: Vec<Occurrence>,
}

fn add_candidates<'a>(
    text: &'a str,
    mut chars_before: usize,
    mut hits: Vec<Occurrence>,
    out: &mut Vec<Candidate<'a>>,
) {
    if hits.is_empty() {
        return;
    }
    hits.sort_by_key(|hit| hit.range.start);
    let mut hits = hits.into_iter().peekable();
    let (mut start, mut hits_end, mut inside) = (0, 0, Vec::new());
    // Unicode ends a sentence at each line break, which would cut wrapped text into lines.
    for (at, sentence) in text.replace(['\n', '\r'], " ").split_sentence_bound_indices() {
        let end = at + sentence.len();
        while let Some(hit) = hits.next_if(|hit| hit.range.start < end) {
            hits_end = hits_end.max(hit.range.end);
            inside.push(Occurrence { range: hit.range.start - start..hit.range.end - start, ..hit });
        }
        if hits_end > end {
            continue;
        }
        if !inside.is_empty() {
            out.push(Candidate { text: &text[start..end], chars_before, hits: std::mem::take(&mut inside) });
        }
        if hits.peek().is_none() {
            break;
        }
        chars_before += text[start..end].chars().count();
        start = end;
    }
}

fn frequencies<'h>(hits: impl IntoIterator<Item = &'h Occurrence>) -> BTreeMap<&'h str, f32> {
    let mut counts = BTreeMap::new();
    for hit in hits {
        *counts.entry(hit.term.as_str()).or_default() += 1.0;
    }
    counts
}

impl<'a> Candidate<'a> {
    fn score(&self, field_length: usize, totals: &BTreeMap<&str, f32>) -> f32 {
        let sentences = 1.0 + field_length as f32 / AVERAGE_LENGTH;
        let saturation = K1 * (1.0 - B + B * self.text.chars().count() as f32 / AVERAGE_LENGTH);
        let of_term = |(term, count): (&str, f32)| {
            let weight = (K1 + 1.0) * ((sentences + 0.5) / (totals[term] + 0.5)).ln_1p();
            weight * count / (count + saturation)
        };
        let bonus = 1.0 + 1.0 / (AVERAGE_LENGTH + self.chars_before as f32).ln();
        frequencies(&self.hits).into_iter().map(of_term).sum::<f32>() * bonus
    }

    fn parts(&self) -> Vec<Part<'a>> {
        let (mut parts, mut at) = (Vec::new(), 0);
        let mut hits = self.hits.iter().map(|hit| hit.range.clone()).peekable();
        while let Some(Range { start, mut end }) = hits.next() {
            while let Some(overlapping) = hits.next_if(|next| next.start < end) {
                end = end.max(overlapping.end);
            }
            parts.push(Part { value: &self.text[at..start], is_hit: false });
            parts.push(Part { value: &self.text[start..end], is_hit: true });
            at = end;
        }
        parts.push(Part { value: &self.text[at..], is_hit: false });
        parts.retain(|part| !part.value.is_empty());
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::analysis::{Analyzer, Autocomplete, GramKind, Grams};

    fn standard(text: &str, emit: &mut dyn FnMut(Token<'_>)) -> u32 {
        Analyzer::standard().analyze(text, emit)
    }

    fn marked(values: &[&str], options: Options, analyze: Analyze<'_>, terms: &[&str]) -> Vec<String> {
        let mark =
            |part: &Part<'_>| if part.is_hit { format!("[{}]", part.value) } else { part.value.to_owned() };
        let found = Field::scan(values, &options, analyze, &|term| terms.contains(&term)).passages(&options);
        found.iter().map(|passage| passage.parts.iter().map(mark).collect()).collect()
    }

    #[test]
    fn a_passage_has_the_score_and_the_form_of_mongodb() {
        let text = "Bananas are usually sold in bunches of five or six.";
        let found = Field::scan(&[text], &Options::default(), &standard, &|term| term == "bananas")
            .passages(&Options::default());
        assert!((found[0].score - 1.284_19).abs() < 1e-5);
        let texts =
            [doc! { "value": "Bananas", "type": "hit" }, doc! { "value": &text[7..], "type": "text" }];
        assert_eq!(
            found[0].to_document("a"),
            doc! { "score": found[0].score, "path": "a", "texts": texts.to_vec() }
        );
    }

    #[test]
    fn the_best_sentences_come_in_the_order_of_the_text() {
        let values = ["Él. A red\nhat. No.", "", "It is red, they say. Red fox!"];
        let found = |options| marked(&values, options, &standard, &["red", "fox"]);
        assert_eq!(
            found(Options { max_passages: 2, ..Options::default() }),
            ["A [red]\nhat. ", "[Red] [fox]!"]
        );
        assert_eq!(found(Options { max_chars_to_examine: 9, ..Options::default() }), ["A [red]"]);
        assert_eq!(found(Options { max_chars_to_examine: 0, ..Options::default() }), [""; 0]);
    }

    #[test]
    fn overlapping_hits_are_merged_across_sentences() {
        let grams = Grams { kind: GramKind::Edge, min: 2, max: 9 };
        let field = Autocomplete { analyzer: Analyzer::standard(), grams, folds_diacritics: true };
        let analyze: Analyze<'_> =
            &|text, emit| field.analyze(text, crate::Revision::Second, &Default::default(), emit);
        let found = marked(&["To St. Louis now. Go."], Options::default(), analyze, &["st", "lo", "st lo"]);
        assert_eq!(found, ["To [St. Louis] now. "]);
    }
}
