//! Makes the plan of a query: resolves paths, analyzes texts, expands synonyms and fuzzy terms, and weighs the terms.
//!
//! Invariant: counts never decide which questions are asked. So each shard that has a term of the final plan has counted it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::rc::Rc;

use base::Reservation;
use document::EvalContext;
use segments::Result;

use crate::analysis::Analyzer;
use crate::argument::{invalid, unindexed};
use crate::bm25::{Bm25, LengthFactors, idf};
use crate::definition::Definition;
use crate::field::{Content, FieldName, Level};
use crate::fuzzy::{Fuzzy, WORD_CHARS_MAX};
use crate::mapping::{Detail, Similarity, StringType, Types};
use crate::pattern::{self, Normalize, Pattern, Syntax};
use crate::plan::{Plan, Tokens};
use crate::query::{Compound, Mode, Query, TextPath, TextQuery};
use crate::revision::Revision;
use crate::scalar;
use crate::statistics::Corpus;
use crate::synonyms::Synonyms;
use crate::words::{TERMS_MAX, TEXT_BYTES_MAX, Word, analyze, too_many_terms};

/// `moreLikeThis` weighs the first so many distinct terms of its documents, and searches for the best.
const LIKE_CANDIDATES_MAX: usize = 4096;
const LIKE_TERMS: usize = 25;
/// About the work of compiling a pattern or a fuzzy word.
const AUTOMATON_STEPS: usize = 10_000;
/// For the terms in all but the first field of each wildcard path.
const REPEATED_TERMS_MAX: usize = 16 * TERMS_MAX;
/// In a search with synonyms, the words as they were typed add so many times their score.
const TYPED_BOOST: f32 = 2.0;
/// The memory of a term in the plan and the statistics besides its text, and that of a field besides its path.
const TERM_BYTES: usize = 2 * size_of::<Plan<'_>>();
const FIELD_BYTES: usize = 400;

pub(crate) struct Planner<'a> {
    definition: &'a Definition,
    synonyms: &'a Synonyms,
    corpus: &'a mut dyn Corpus,
    cx: &'a EvalContext,
    /// That of the plan.
    memory: Reservation,
    level: Level,
    /// That of the oldest segment.
    oldest: Revision,
    terms: usize,
    repeated_terms: usize,
    /// By their translations.
    patterns: BTreeMap<String, Rc<Pattern>>,
    /// By the counts of their fields, which are equal for most rare ones.
    factors: BTreeMap<Option<(u64, u64)>, LengthFactors>,
}

/// A field with what its scores need, and how words are sought in it.
struct ScoredField {
    name: Rc<FieldName>,
    similarity: Similarity,
    rows: u64,
    factors: LengthFactors,
    boost: f32,
    fuzzy: Option<Fuzzy>,
}

impl ScoredField {
    fn bm25(&self, idf: f32, boost: f32) -> Bm25 {
        Bm25 {
            weight: self.boost * if self.similarity == Similarity::Bm25 { idf * boost } else { boost },
            factors: self.factors.clone(),
        }
    }

    fn term(&self, term: String, rows: u64, boost: f32) -> Plan<'static> {
        Plan::Tokens(Rc::clone(&self.name), Tokens::Term(term, self.bm25(idf(rows, self.rows), boost)))
    }
}

/// Sequences of words, of which any can stand for a part of a text.
type Alternatives = BTreeSet<Vec<Word>>;

/// A single word, or a sequence that has synonyms.
struct Part {
    typed: Vec<Word>,
    synonyms: Option<Alternatives>,
}

impl Part {
    fn plain(word: Word) -> Part {
        Part { typed: vec![word], synonyms: None }
    }
}

impl<'a> Planner<'a> {
    pub(crate) fn new(
        definition: &'a Definition,
        synonyms: &'a Synonyms,
        corpus: &'a mut dyn Corpus,
        oldest: Revision,
        cx: &'a EvalContext,
    ) -> Planner<'a> {
        Planner {
            definition,
            synonyms,
            corpus,
            cx,
            memory: cx.memory.clone(),
            level: Level::ROOT,
            oldest,
            terms: 0,
            repeated_terms: 0,
            patterns: BTreeMap::new(),
            factors: BTreeMap::new(),
        }
    }

    pub(crate) fn plan<'q>(&mut self, query: &'q Query) -> Result<Plan<'q>> {
        Ok(match query {
            Query::Text(text) => self.text(text)?,
            Query::Like(texts) => self.like(texts)?,
            Query::Condition(condition) => Plan::Condition(condition),
            Query::Scored(inner, score) => Plan::Scored(self.plan(inner)?.into(), score),
            Query::Compound(Compound { required, optional, excluded, optional_min }) => {
                let mut plans = |queries: &'q [Query]| {
                    queries.iter().map(|query| self.plan(query)).collect::<Result<_>>()
                };
                Plan::compound(Compound {
                    required: plans(required)?,
                    optional: plans(optional)?,
                    excluded: plans(excluded)?,
                    optional_min: *optional_min,
                })
            }
            Query::Embedded(inner, level, aggregate) => {
                let outer = std::mem::replace(&mut self.level, *level);
                let inner = self.plan(inner)?;
                self.level = outer;
                Plan::Embedded(inner.into(), *level, *aggregate)
            }
        })
    }

    fn count_term(&mut self, operator: &str, term: &str) -> Result<()> {
        self.terms += 1;
        if self.terms > TERMS_MAX {
            return Err(too_many_terms(operator).into());
        }
        Ok(self.memory.grow(TERM_BYTES + 2 * term.len())?)
    }

    fn field(&mut self, path: &str, content: Content<'_>, similarity: Similarity) -> Result<ScoredField> {
        let name = FieldName::new(self.level, path, content);
        let counts = self.corpus.counts(&name)?;
        let key = (similarity == Similarity::Bm25).then_some((counts.occurrences, counts.rows));
        let factor_bytes = if self.factors.contains_key(&key) { 0 } else { size_of::<[f32; 256]>() };
        self.memory.grow(FIELD_BYTES + 2 * path.len() + factor_bytes)?;
        let factors = self.factors.entry(key).or_insert_with(|| {
            key.map_or_else(LengthFactors::saturated, |(tokens, rows)| LengthFactors::new(tokens, rows))
        });
        let (name, factors) = (Rc::new(name), factors.clone());
        Ok(ScoredField { name, similarity, rows: counts.rows, factors, boost: 1.0, fuzzy: None })
    }

    fn text(&mut self, query: &TextQuery) -> Result<Plan<'static>> {
        let mut plans = Vec::new();
        for path in &query.paths {
            let (paths, multi) = match path {
                TextPath::Exact { path, multi } => (BTreeSet::from([path.clone()]), multi.as_str()),
                TextPath::Wildcard(pattern) => (self.corpus.paths(self.level, pattern)?, ""),
            };
            let (before, mut most, mut all) = (self.terms, 0, 0);
            for path in &paths {
                for text in &query.texts {
                    self.cx.step(64 + text.len())?;
                    let terms = self.terms;
                    plans.extend(self.text_in(query, text, path, multi)?);
                    if self.terms == terms {
                        self.count_term(&query.operator, "")?;
                    }
                }
                // The fields of a wildcard path depend on the documents, so they have a limit of their own.
                let added = std::mem::replace(&mut self.terms, before) - before;
                (most, all) = (added.max(most), all + added);
                if self.repeated_terms + all - most > REPEATED_TERMS_MAX {
                    let problem = format_args!(
                        "exceeds the limit of {REPEATED_TERMS_MAX} terms in the fields of wildcard paths"
                    );
                    return Err(invalid(&query.operator, problem).into());
                }
            }
            (self.terms, self.repeated_terms) = (before + most, self.repeated_terms + all - most);
        }
        Ok(Plan::any(plans))
    }

    /// `None` if the path has no strings in the index.
    fn text_in(
        &mut self,
        query: &TextQuery,
        text: &str,
        path: &str,
        multi: &str,
    ) -> Result<Option<Plan<'static>>> {
        let (types, level) = (self.definition.types(self.level, path), self.level);
        let string = types.and_then(|types| types.string(multi));
        let needs = |what: &str| Err(unindexed(&query.operator, path, what).into());
        let tokens = |content, tokens| Plan::Tokens(FieldName::new(level, path, content).into(), tokens);
        Ok(Some(match (&query.mode, string) {
            (_, None) if !multi.is_empty() => {
                return needs(&format!("string with the multi analyzer '{multi}'"));
            }
            (Mode::Autocomplete { is_sequential }, _) => {
                self.autocomplete(query, text, path, types, *is_sequential)?
            }
            (&Mode::Pattern { syntax, allows_analyzed }, Some(string))
                if allows_analyzed || string.analyzer.is_keyword() =>
            {
                let pattern =
                    self.pattern(query, syntax, text, &|part| string.search_analyzer.normalize(part))?;
                tokens(Content::Text(multi), Tokens::Pattern { prefix: &[], pattern })
            }
            (&Mode::Pattern { syntax, .. }, _) => {
                match types.and_then(|types| types.token).filter(|_| multi.is_empty()) {
                    Some(normalizer) => {
                        let pattern =
                            self.pattern(query, syntax, text, &|part| normalizer.apply(part).into_owned())?;
                        tokens(Content::Scalars, Tokens::Pattern { prefix: &[scalar::STRING], pattern })
                    }
                    None if string.is_some() => {
                        return needs("token or with lucene.keyword, unless allowAnalyzedField is true");
                    }
                    None => return Ok(None),
                }
            }
            (_, None) => return Ok(None),
            (Mode::Between(low, high), Some(string)) => {
                tokens(Content::Text(multi), between(&string.search_analyzer, low, high))
            }
            (Mode::Term, Some(string)) => {
                let field = ScoredField {
                    fuzzy: query.fuzzy,
                    ..self.field(path, Content::Text(multi), string.similarity)?
                };
                self.word(query, &field, vec![string.search_analyzer.normalize(text)])?
            }
            (Mode::Words { .. } | Mode::Phrase { .. }, Some(string)) => {
                let parts = self.parts(query, text, path, string)?;
                let typed = || parts.iter().flat_map(|part| &part.typed);
                let mut synonyms = parts.iter().flat_map(|part| &part.synonyms).flatten().peekable();
                let exact = synonyms.peek().map(|_| Vec::from_iter(typed().cloned().map(Part::plain)));
                let has_phrases = matches!(query.mode, Mode::Phrase { .. }) && typed().count() > 1
                    || synonyms.any(|words| words.len() > 1);
                if has_phrases && string.detail != Detail::Positions {
                    return needs("string with the indexOptions positions or offsets");
                }
                let field = ScoredField {
                    fuzzy: query.fuzzy,
                    ..self.field(path, Content::Text(multi), string.similarity)?
                };
                let plan = self.words(query, &field, string, parts)?;
                match exact {
                    Some(exact) => plan.with_bonus(self.words(
                        query,
                        &ScoredField { boost: TYPED_BOOST, ..field },
                        string,
                        exact,
                    )?),
                    None => plan,
                }
            }
        }))
    }

    fn pattern(
        &mut self,
        query: &TextQuery,
        syntax: Syntax,
        text: &str,
        normalize: Normalize<'_>,
    ) -> Result<Rc<Pattern>> {
        let option = format!("{}.query", query.operator);
        let translated = pattern::translate(syntax, text, normalize, &option)?;
        if let Some(known) = self.patterns.get(&translated) {
            return Ok(Rc::clone(known));
        }
        self.cx.step(AUTOMATON_STEPS)?;
        let pattern = Pattern::new(&translated, text, &option)?;
        self.memory.grow(translated.len() + pattern.memory_bytes())?;
        Ok(Rc::clone(self.patterns.entry(translated).or_insert(pattern.into())))
    }

    fn parts(&self, query: &TextQuery, text: &str, path: &str, string: &StringType) -> Result<Vec<Part>> {
        let Some((name, mapping)) =
            query.synonyms.as_ref().and_then(|name| self.definition.synonyms.get_key_value(name))
        else {
            return Ok(analyze(&string.search_analyzer, text, &query.operator)?
                .into_iter()
                .map(Part::plain)
                .collect());
        };
        let analyzer = &mapping.analyzer;
        if ![string.analyzer.name(), string.search_analyzer.name()].contains(&analyzer.name()) {
            let problem = format_args!(
                "has synonyms for the analyzer {}, but path '{path}' has {}",
                analyzer.name(),
                string.analyzer.name()
            );
            return Err(invalid(&query.operator, problem).into());
        }
        let words = analyze(analyzer, text, &query.operator)?;
        let (mut rest, mut parts, mut added) = (&words[..], Vec::new(), 0);
        while let Some(first) = rest.first() {
            let (found, mut alternatives) = (self.synonyms.longest(name, rest), Alternatives::new());
            for text in found.iter().flat_map(|(_, texts)| *texts) {
                self.cx.step(text.len())?;
                let mut words = analyze(analyzer, text, &query.operator)?;
                added += words.len();
                if added > TERMS_MAX {
                    return Err(too_many_terms(&query.operator).into());
                }
                let Some(word) = words.first_mut() else { continue };
                word.gap = first.gap;
                alternatives.insert(words);
            }
            let typed;
            (typed, rest) = rest.split_at(found.map_or(1, |(length, _)| length));
            parts.push(Part { typed: typed.to_vec(), synonyms: found.map(|_| alternatives) });
        }
        Ok(parts)
    }

    /// The parts of a `text` or a `phrase`. No synonym weighs more than what was typed, however rare it is.
    fn words(
        &mut self,
        query: &TextQuery,
        field: &ScoredField,
        string: &StringType,
        parts: Vec<Part>,
    ) -> Result<Plan<'static>> {
        let mut plans = Vec::new();
        if let Mode::Phrase { slop } = query.mode {
            let typed = parts.iter().flat_map(|part| &part.typed);
            let weight_max = match parts.iter().any(|part| part.synonyms.is_some()) {
                true => self.weigh(query, field, typed)?.weight,
                false => f32::INFINITY,
            };
            let parts = Vec::from_iter(
                parts.into_iter().map(|part| part.synonyms.map_or(vec![part.typed], merge_single_words)),
            );
            // A phrase for each combination of the alternatives.
            for mut combination in 0..parts.iter().map(Vec::len).reduce(usize::saturating_mul).unwrap_or(0) {
                let mut words = Vec::new();
                for alternatives in &parts {
                    words.extend_from_slice(&alternatives[combination % alternatives.len()]);
                    combination /= alternatives.len();
                }
                let mut plan = self.phrase(query, field, words, slop)?;
                plan.limit_weights(weight_max);
                plans.push(plan);
            }
            return Ok(Plan::any(plans));
        }
        for Part { typed, synonyms } in parts {
            plans.push(match synonyms {
                Some(synonyms) => self.synonyms(query, field, string, &typed, synonyms)?,
                None => self.phrase(query, field, typed, 0)?,
            });
        }
        Ok(if matches!(query.mode, Mode::Words { needs_all: true }) {
            Plan::all(plans)
        } else {
            Plan::any(plans)
        })
    }

    fn synonyms(
        &mut self,
        query: &TextQuery,
        field: &ScoredField,
        string: &StringType,
        typed: &[Word],
        synonyms: Alternatives,
    ) -> Result<Plan<'static>> {
        let (weight_max, mut plans) = (self.weigh(query, field, typed)?.weight, Vec::new());
        for words in merge_single_words(synonyms) {
            // As a phrase of one word, single synonyms score as repetitions of one term.
            let mut plan =
                match string.detail == Detail::Positions && words.iter().any(|word| word.terms.len() > 1) {
                    true => self.sequence(query, field, words, 0)?,
                    false => self.phrase(query, field, words, 0)?,
                };
            plan.limit_weights(weight_max);
            plans.push(plan);
        }
        Ok(Plan::any(plans))
    }

    fn phrase(
        &mut self,
        query: &TextQuery,
        field: &ScoredField,
        mut words: Vec<Word>,
        slop: u32,
    ) -> Result<Plan<'static>> {
        match words.len() {
            1 => self.word(query, field, words.remove(0).terms),
            _ => self.sequence(query, field, words, slop),
        }
    }

    fn sequence(
        &mut self,
        query: &TextQuery,
        field: &ScoredField,
        words: Vec<Word>,
        slop: u32,
    ) -> Result<Plan<'static>> {
        let bm25 = self.weigh(query, field, &words)?;
        Ok(Plan::Tokens(Rc::clone(&field.name), Tokens::Phrase { words, slop, bm25 }))
    }

    /// How these words score as a phrase.
    fn weigh<'w>(
        &mut self,
        query: &TextQuery,
        field: &ScoredField,
        words: impl IntoIterator<Item = &'w Word>,
    ) -> Result<Bm25> {
        let mut sum = 0.0;
        for word in words {
            sum += idf(self.most_rows(query, field, &mut word.terms.iter())?, field.rows);
        }
        Ok(field.bm25(sum, 1.0))
    }

    /// Any of the terms, or of their fuzzy expansions.
    fn word(&mut self, query: &TextQuery, field: &ScoredField, terms: Vec<String>) -> Result<Plan<'static>> {
        let mut boosted = Vec::new();
        for term in terms {
            let Some(fuzzy) = field.fuzzy.filter(|_| term.chars().count() <= WORD_CHARS_MAX) else {
                boosted.push((1.0, term));
                continue;
            };
            self.cx.step(AUTOMATON_STEPS)?;
            self.count_term(&query.operator, &term)?;
            boosted.extend(
                self.corpus
                    .expand(&field.name, &term, fuzzy)?
                    .into_iter()
                    .map(|expansion| (expansion.similarity(), expansion.term)),
            );
            if boosted.len() > TERMS_MAX {
                return Err(too_many_terms(&query.operator).into());
            }
        }
        let rows = self.most_rows(query, field, &mut boosted.iter().map(|(_, term)| term))?;
        Ok(Plan::any(boosted.into_iter().map(|(boost, term)| field.term(term, rows, boost)).collect()))
    }

    /// Alternatives all count as the most common of them, so that a rare misspelling does not outrank the word.
    fn most_rows(
        &mut self,
        query: &TextQuery,
        field: &ScoredField,
        terms: &mut dyn Iterator<Item = &String>,
    ) -> Result<u64> {
        let mut most = 0;
        for term in terms {
            self.count_term(&query.operator, term)?;
            most = most.max(self.corpus.rows_with(&field.name, term)?);
        }
        Ok(most)
    }

    fn autocomplete(
        &mut self,
        query: &TextQuery,
        text: &str,
        path: &str,
        types: Option<&Types>,
        is_sequential: bool,
    ) -> Result<Plan<'static>> {
        let (autocomplete, similarity) = types
            .and_then(|types| types.autocomplete.as_ref())
            .ok_or_else(|| unindexed(&query.operator, path, "autocomplete"))?;
        // This applies the limit before the words are collected.
        analyze(&autocomplete.analyzer, text, &query.operator)?;
        let field =
            ScoredField { fuzzy: query.fuzzy, ..self.field(path, Content::Autocomplete, *similarity)? };
        let mut grams = BTreeSet::new();
        for revision in BTreeSet::from([self.oldest, Revision::Second]) {
            grams.extend(autocomplete.query_phrase(text, revision));
            if !is_sequential {
                grams.extend(autocomplete.query_words(text, revision));
            }
        }
        let plan = Plan::any(
            grams.into_iter().map(|gram| self.word(query, &field, vec![gram])).collect::<Result<_>>()?,
        );
        // Whole words rank first, if the field has them too.
        let Some(string) = types.and_then(|types| types.string("")) else { return Ok(plan) };
        let words = analyze(&string.search_analyzer, text, &query.operator)?;
        let field = self.field(path, Content::Text(""), string.similarity)?;
        if is_sequential && words.len() > 1 && string.detail == Detail::Positions {
            return Ok(plan.with_bonus(self.sequence(query, &field, words, 0)?));
        }
        let words =
            words.into_iter().map(|word| self.word(query, &field, word.terms)).collect::<Result<_>>()?;
        Ok(plan.with_bonus(if is_sequential { Plan::all(words) } else { Plan::any(words) }))
    }

    fn like(&mut self, texts: &[(String, String)]) -> Result<Plan<'static>> {
        let (mut fields, mut distinct, mut bytes) = (BTreeMap::new(), 0, 0);
        for (path, text) in texts {
            self.cx.step(text.len())?;
            for (multi, string) in
                self.definition.types(self.level, path).iter().flat_map(|types| &types.strings)
            {
                string.analyzer.analyze(text, &mut |token| {
                    if let Some(frequency) = fields
                        .get_mut(&(path, multi))
                        .and_then(|(_, terms): &mut (_, BTreeMap<String, f32>)| terms.get_mut(token.text))
                    {
                        *frequency += 1.0;
                    } else if distinct < LIKE_CANDIDATES_MAX && bytes < TEXT_BYTES_MAX {
                        fields
                            .entry((path, multi))
                            .or_insert((string.similarity, BTreeMap::new()))
                            .1
                            .insert(token.text.to_owned(), 1.0);
                        (distinct, bytes) = (distinct + 1, bytes + token.text.len());
                    }
                });
            }
        }
        let mut candidates = Vec::new();
        for ((path, multi), (similarity, terms)) in fields {
            let field = self.field(path, Content::Text(multi), similarity)?;
            for (term, frequency) in terms {
                self.count_term("moreLikeThis", &term)?;
                let rows = self.corpus.rows_with(&field.name, &term)?;
                candidates.extend(
                    (rows > 0).then(|| (frequency * idf(rows, field.rows), field.term(term, rows, 1.0))),
                );
            }
        }
        candidates.sort_by(|a, b| b.0.total_cmp(&a.0));
        Ok(Plan::any(candidates.into_iter().take(LIKE_TERMS).map(|(_, plan)| plan).collect()))
    }
}

/// The alternatives of one word become one word with several terms.
fn merge_single_words(alternatives: Alternatives) -> Vec<Vec<Word>> {
    let (single, mut merged): (Vec<_>, Vec<_>) = alternatives.into_iter().partition(|words| words.len() == 1);
    if let Some(gap) = single.first().map(|words| words[0].gap) {
        let terms = BTreeSet::from_iter(single.into_iter().flatten().flat_map(|word| word.terms));
        merged.push(vec![Word { gap, terms: Vec::from_iter(terms) }]);
    }
    merged
}

fn between(analyzer: &Analyzer, low: &Bound<String>, high: &Bound<String>) -> Tokens {
    let [low, high] =
        [low, high].map(|bound| bound.as_ref().map(|text| analyzer.normalize(text).into_bytes()));
    let start = match low {
        Bound::Included(term) => term,
        Bound::Excluded(term) => scalar::successor(&term),
        Bound::Unbounded => Vec::new(),
    };
    let end = match high {
        Bound::Included(term) => scalar::successor(&term),
        Bound::Excluded(term) => term,
        Bound::Unbounded => vec![u8::MAX],
    };
    Tokens::Between(start..end)
}
