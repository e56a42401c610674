//! What a plan must know about the whole collection: counts for BM25, the fields of wildcard paths, and fuzzy expansions.
//!
//! Each shard plans the search against its segments, and records the answers that the planner got. Their sum answers the same
//! questions for the collection.
//!
//! Invariant: the merged answers depend only on the live documents, not on their shards or segments.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use minicbor::{Decode, Encode};
use segments::Result;

use crate::automaton::intersect;
use crate::dictionary::FieldNumber;
use crate::field::{FieldName, Level, fits};
use crate::fuzzy::{Expansion, Fuzzy, Levenshtein};
use crate::postings::Counts;
use crate::reader::Reader;
use crate::trie;
use crate::words::{TERMS_MAX, too_many_terms};

const AUTOMATA_MAX: usize = 8;

/// The counts and expansions that one search needs. With equal statistics, a document has the same score everywhere.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub struct Statistics {
    #[n(0)]
    fields: BTreeMap<FieldName, FieldStatistics>,
    /// The paths of strings, for each level and wildcard path.
    #[n(1)]
    paths: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Clone, Debug, Default, Encode, Decode)]
struct FieldStatistics {
    #[n(0)]
    counts: Counts,
    /// The number of rows with each term.
    #[n(1)]
    terms: BTreeMap<String, u64>,
    #[n(2)]
    expansions: BTreeMap<(String, Fuzzy), BTreeSet<Expansion>>,
}

impl Statistics {
    /// Adds those of another shard.
    pub fn merge(&mut self, other: Statistics) {
        for (pattern, paths) in other.paths {
            self.paths.entry(pattern).or_default().extend(paths);
        }
        for (name, theirs) in other.fields {
            let ours = self.fields.entry(name).or_default();
            ours.counts.add(theirs.counts);
            for (term, rows) in theirs.terms {
                let sum = ours.terms.entry(term).or_default();
                *sum = sum.saturating_add(rows);
            }
            for ((word, fuzzy), expansions) in theirs.expansions {
                let best = ours.expansions.entry((word, fuzzy)).or_default();
                expansions.into_iter().for_each(|expansion| keep_best(best, expansion, fuzzy));
            }
        }
    }
}

fn keep_best(best: &mut BTreeSet<Expansion>, expansion: Expansion, fuzzy: Fuzzy) {
    best.insert(expansion);
    if best.len() > fuzzy.expansions as usize {
        best.pop_last();
    }
}

/// Answers the questions of the planner.
pub(crate) trait Corpus {
    fn paths(&mut self, level: Level, pattern: &str) -> Result<BTreeSet<String>>;
    fn counts(&mut self, field: &FieldName) -> Result<Counts>;
    fn rows_with(&mut self, field: &FieldName, term: &str) -> Result<u64>;
    fn expand(&mut self, field: &FieldName, word: &str, fuzzy: Fuzzy) -> Result<BTreeSet<Expansion>>;
}

impl Corpus for &Statistics {
    fn paths(&mut self, level: Level, pattern: &str) -> Result<BTreeSet<String>> {
        Ok(self.paths.get(&level.prefix(pattern)).cloned().unwrap_or_default())
    }

    fn counts(&mut self, field: &FieldName) -> Result<Counts> {
        Ok(self.fields.get(field).map(|field| field.counts).unwrap_or_default())
    }

    fn rows_with(&mut self, field: &FieldName, term: &str) -> Result<u64> {
        Ok(self.fields.get(field).and_then(|field| field.terms.get(term)).copied().unwrap_or_default())
    }

    fn expand(&mut self, field: &FieldName, word: &str, fuzzy: Fuzzy) -> Result<BTreeSet<Expansion>> {
        Ok(self
            .fields
            .get(field)
            .and_then(|field| field.expansions.get(&(word.to_owned(), fuzzy)))
            .cloned()
            .unwrap_or_default())
    }
}

/// Answers from the segments of one shard, and records the answers.
pub(crate) struct Survey<'a> {
    readers: &'a [Reader<'a>],
    fields: BTreeMap<FieldName, SurveyedField<'a>>,
    /// Each word is sought in many fields.
    automata: BTreeMap<(String, Fuzzy), Rc<Levenshtein>>,
    paths: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Default)]
struct SurveyedField<'a> {
    segments: Vec<(&'a Reader<'a>, FieldNumber)>,
    statistics: FieldStatistics,
}

impl<'a> Survey<'a> {
    pub(crate) fn new(readers: &'a [Reader<'a>]) -> Survey<'a> {
        Survey { readers, automata: BTreeMap::new(), fields: BTreeMap::new(), paths: BTreeMap::new() }
    }

    pub(crate) fn finish(self) -> Statistics {
        Statistics {
            fields: self.fields.into_iter().map(|(name, field)| (name, field.statistics)).collect(),
            paths: self.paths,
        }
    }

    fn field(&mut self, name: &FieldName) -> Result<&mut SurveyedField<'a>> {
        let is_new = !self.fields.contains_key(name);
        let field = self.fields.entry(name.clone()).or_default();
        if is_new {
            for reader in self.readers {
                let Some(entry) = reader.field_entry(name)? else { continue };
                field.segments.push((reader, FieldNumber::of_ordinal(entry.ordinal)));
                field.statistics.counts.add(reader.live_counts(name.level(), &entry)?);
            }
        }
        Ok(field)
    }
}

impl Corpus for Survey<'_> {
    fn paths(&mut self, level: Level, pattern: &str) -> Result<BTreeSet<String>> {
        let paths = self.paths.entry(level.prefix(pattern)).or_default();
        for reader in self.readers {
            reader.scan_fields(
                &level.prefix(pattern.split('*').next().unwrap_or_default()),
                &mut |name, terms| {
                    if let Some(path) = FieldName::text_path(name)
                        .filter(|path| fits(pattern, path) && !paths.contains(*path))
                        && reader.live_counts(level, &terms.entry()?)?.rows > 0
                    {
                        paths.insert(path.to_owned());
                    }
                    if paths.len() > TERMS_MAX { Err(too_many_terms("path.wildcard").into()) } else { Ok(()) }
                },
            )?;
        }
        Ok(paths.clone())
    }

    fn counts(&mut self, field: &FieldName) -> Result<Counts> {
        Ok(self.field(field)?.statistics.counts)
    }

    fn rows_with(&mut self, name: &FieldName, term: &str) -> Result<u64> {
        let (field, mut rows) = (self.field(name)?, 0);
        if let Some(rows) = field.statistics.terms.get(term) {
            return Ok(*rows);
        }
        for (reader, number) in &field.segments {
            if let Some(entry) = reader.entry(*number, term.as_bytes())? {
                rows += reader.live_counts(name.level(), &entry)?.rows;
            }
        }
        field.statistics.terms.insert(term.to_owned(), rows);
        Ok(rows)
    }

    fn expand(&mut self, name: &FieldName, word: &str, fuzzy: Fuzzy) -> Result<BTreeSet<Expansion>> {
        if self.automata.len() >= AUTOMATA_MAX {
            self.automata.clear();
        }
        let automaton = Rc::clone(
            self.automata
                .entry((word.to_owned(), fuzzy))
                .or_insert_with(|| Levenshtein::new(word, fuzzy).into()),
        );
        let field = self.field(name)?;
        let best = field.statistics.expansions.entry((word.to_owned(), fuzzy)).or_default();
        for (reader, number) in &field.segments {
            let mut consider = |term: &[u8]| {
                let expansion = automaton.expansion(term);
                if !term.is_empty()
                    && (best.len() < fuzzy.expansions as usize || Some(&expansion) < best.last())
                    && !best.contains(&expansion)
                    && let Some(entry) = reader.entry(*number, term)?
                    && reader.live_counts(name.level(), &entry)?.rows > 0
                {
                    keep_best(best, expansion, fuzzy);
                }
                Ok(())
            };
            match &automaton.prefix[..] {
                [] => trie::search(reader, *number, &mut &*automaton, &mut consider)?,
                prefix => {
                    intersect(reader, *number, prefix, &mut &*automaton, None, &mut |term, _| consider(term))?
                }
            }
        }
        Ok(best.clone())
    }
}
