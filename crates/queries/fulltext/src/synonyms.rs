//! The synonyms of the words of one search. They expand the query, so the index does not depend on them.
//!
//! Invariant: the result does not depend on the order of the source documents.

use std::collections::{BTreeMap, BTreeSet};

use base::Result;
use document::DocRef;
use minicbor::{Decode, Encode};

use crate::analysis::Analyzer;
use crate::argument::Argument;
use crate::query::CLAUSES_MAX;
use crate::words::{Word, analyze};

const BYTES_MAX: usize = 1 << 20;

/// The texts that replace a sequence of terms.
type Replacements = BTreeMap<Vec<String>, BTreeSet<String>>;

/// Those synonyms of the source collections that concern a search.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub struct Synonyms {
    #[n(0)]
    mappings: BTreeMap<String, Replacements>,
    #[n(1)]
    bytes: usize,
}

impl Synonyms {
    /// Keeps what a source document has for the words of these texts.
    pub(crate) fn add(
        &mut self,
        mapping: &str,
        analyzer: &Analyzer,
        texts: &[Vec<Word>],
        source: DocRef<'_>,
    ) -> Result<()> {
        let source = Argument::root(source);
        let inputs =
            source.require("mappingType")?.choice(&[("equivalent", "synonyms"), ("explicit", "input")])?;
        let outputs = source.require("synonyms")?;
        for input in source.require(inputs)?.list(1..=CLAUSES_MAX)? {
            let words = analyze(analyzer, input.string()?, &input.name)?;
            let terms = Vec::from_iter(words.into_iter().filter_map(|word| word.terms.into_iter().next()));
            if terms.is_empty()
                || !texts.iter().any(|text| text.windows(terms.len()).any(|words| begins_with(words, &terms)))
            {
                continue;
            }
            self.bytes += input.string()?.len();
            let replacements = self.mappings.entry(mapping.to_owned()).or_default().entry(terms).or_default();
            for output in outputs.list(1..=CLAUSES_MAX)? {
                self.bytes += output.string()?.len();
                if self.bytes > BYTES_MAX {
                    return Err(output.invalid(format_args!(
                        "exceeds the limit of {BYTES_MAX} bytes for the synonyms of a search"
                    )));
                }
                replacements.insert(output.string()?.to_owned());
            }
        }
        Ok(())
    }

    /// The replacements of as many of the first words as possible, and the number of these.
    pub(crate) fn longest(&self, mapping: &str, words: &[Word]) -> Option<(usize, &BTreeSet<String>)> {
        let first = words.first()?.terms.get(..1)?;
        let candidates = self
            .mappings
            .get(mapping)?
            .range(first.to_vec()..)
            .take_while(|(terms, _)| terms.starts_with(first));
        candidates
            .filter(|(terms, _)| begins_with(words, terms))
            .last()
            .map(|(terms, texts)| (terms.len(), texts))
    }
}

fn begins_with(words: &[Word], terms: &[String]) -> bool {
    words.len() >= terms.len() && words.iter().zip(terms).all(|(word, term)| word.terms.first() == Some(term))
}
