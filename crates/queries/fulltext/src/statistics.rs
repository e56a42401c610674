//! What a plan must know about the whole collection: counts for BM25, the fields of wildcard paths, and fuzzy expansions.
//!
//! Each shard plans the search against its segments, and records the answers that the planner got. Their sum answers the same
//! questions for the collection.
//!
//! Invariant: the merged answers depend only on the live documents, not on their shards or segments. The one exception is a document
//! with too many fields: its shard reports a field of a wildcard path only if another document there has it too.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use base::Reservation;
use minicbor::{Decode, Encode};
use segments::Result;

use crate::argument::invalid;
use crate::automaton::intersect;
use crate::dictionary::{Entry, FieldNumber};
use crate::field::{FieldName, Level, fits};
use crate::fuzzy::{Expansion, Fuzzy, Levenshtein};
use crate::omissions::OmittedRows;
use crate::postings::Counts;
use crate::reader::Reader;
use crate::trie;

/// For the fuzzy words that are kept for the next field.
const AUTOMATA_BYTES_MAX: usize = 4 << 20;
/// For the fields of one wildcard path.
const PATHS_MAX: usize = 65_536;
/// The memory of a path in a set, besides its text.
const PATH_BYTES: usize = 64;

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
    automata_memory: Reservation,
    paths: BTreeMap<String, BTreeSet<String>>,
    path_memory: Reservation,
}

#[derive(Default)]
struct SurveyedField<'a> {
    segments: Vec<(&'a Reader<'a>, FieldNumber)>,
    statistics: FieldStatistics,
}

impl<'a> Survey<'a> {
    pub(crate) fn new(readers: &'a [Reader<'a>], memory: &Reservation) -> Survey<'a> {
        let (automata, fields, paths) = Default::default();
        Survey {
            readers,
            fields,
            automata,
            automata_memory: memory.clone(),
            paths,
            path_memory: memory.clone(),
        }
    }

    pub(crate) fn finish(mut self) -> Statistics {
        self.fields.values_mut().for_each(|field| field.statistics.terms.retain(|_, rows| *rows > 0));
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

/// Whether a live document has a field. Those with too many fields do not count, or one of them would slow or fail all wildcard paths.
fn is_in_use(
    reader: &Reader<'_>,
    level: Level,
    field: &Entry,
    omitted: Option<&OmittedRows>,
) -> Result<bool> {
    let Some(omitted) = omitted else {
        return Ok(reader.live_counts(level, field)?.rows > 0);
    };
    let (ancestors, mut is_used) =
        ((level != Level::ROOT).then(|| reader.ancestors(level, Level::ROOT)).transpose()?, false);
    reader.for_each_row(level, field, |row, _| {
        let row = ancestors.as_ref().map_or(row, |ancestors| ancestors.0[row as usize]);
        is_used |= reader.segment.live().contains(row) && !omitted.wide.contains(row);
    })?;
    Ok(is_used)
}

impl Corpus for Survey<'_> {
    fn paths(&mut self, level: Level, pattern: &str) -> Result<BTreeSet<String>> {
        let paths = self.paths.entry(level.prefix(pattern)).or_default();
        for reader in self.readers {
            let omitted =
                reader.has_omissions().then(|| OmittedRows::of(reader.definition, reader.segment, reader.cx));
            let omitted = omitted.transpose()?.filter(|omitted| !omitted.wide.words().is_empty());
            reader.scan_fields(
                &level.prefix(pattern.split('*').next().unwrap_or_default()),
                &mut |name, terms| {
                    if let Some(path) = FieldName::text_path(name)
                        .filter(|path| fits(pattern, path) && !paths.contains(*path))
                        && is_in_use(reader, level, &terms.entry()?, omitted.as_deref())?
                    {
                        self.path_memory.grow(2 * (PATH_BYTES + path.len()))?;
                        paths.insert(path.to_owned());
                    }
                    if paths.len() > PATHS_MAX {
                        return Err(invalid(
                            "path.wildcard",
                            format_args!("exceeds the limit of {PATHS_MAX} fields"),
                        )
                        .into());
                    }
                    Ok(())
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
        let key = (word.to_owned(), fuzzy);
        if !self.automata.contains_key(&key) {
            if self.automata_memory.used() > AUTOMATA_BYTES_MAX {
                self.automata.clear();
                self.automata_memory.set(0)?;
            }
            let automaton = Levenshtein::new(word, fuzzy);
            self.automata_memory.grow(automaton.memory_bytes())?;
            self.automata.insert(key.clone(), automaton.into());
        }
        let automaton = Rc::clone(&self.automata[&key]);
        let field = self.field(name)?;
        let best = field.statistics.expansions.entry(key).or_default();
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
