//! One `$search` or `$searchMeta`, and its steps on the router and on the shards.
//!
//! The router collects the synonyms, and merges the statistics of all shards. With both, each shard finds a page of hits. The router
//! merges these by their ranks, and presents the documents.
//!
//! Invariant: a shard keeps nothing between the steps, so each can run on another replica.

use std::collections::BTreeMap;

use base::{Code, Error, Reservation};
use bson::{Document, doc};
use document::display::show_value;
use document::metadata::{Metadata, MetadataField};
use document::{DocBuf, DocRef, EvalContext, Value};
use segments::{Failure, Result, Segment, Snapshot};

use crate::argument::{Argument, invalid};
use crate::definition::Definition;
use crate::highlighter::Highlighter;
use crate::matcher::{self, WINDOW_ROWS};
use crate::operators::{OPERATORS, OperatorParser};
use crate::order::Order;
use crate::plan::Plan;
use crate::planner::Planner;
use crate::query::{Condition, Query, TextQuery};
use crate::reader::Reader;
use crate::revision::Revision;
use crate::statistics::{Statistics, Survey};
use crate::synonyms::Synonyms;
use crate::top::{Hit, TopHits};
use crate::totals::{Facet, Totals};
use crate::words::{TERMS_MAX, Word, analyze, too_many_terms};

const OPTIONS: [&str; 9] = [
    "index",
    "concurrent",
    "count",
    "highlight",
    "returnStoredSource",
    "scoreDetails",
    "searchAfter",
    "searchBefore",
    "sort",
];
/// Nothing is pruned until there are enough hits, so windows begin small.
const FIRST_WINDOW_ROWS: u32 = 256;
/// Segments are surveyed together until their readers pin so much memory.
const SURVEY_BYTES_MAX: usize = 8 << 20;

/// A parsed search. Its methods need the definition with which it was parsed.
#[derive(Debug)]
pub struct Search {
    query: Query,
    order: Order,
    /// `total` or `lowerBound`. Both are exact.
    count_name: &'static str,
    facets: Vec<Facet>,
    highlighter: Option<Highlighter>,
    returns_stored_source: bool,
    /// The texts that use each synonym mapping.
    synonym_texts: BTreeMap<String, Vec<Vec<Word>>>,
    /// That of all the above.
    _memory: Reservation,
}

/// Which hits a shard returns.
#[derive(Clone, Copy, Debug)]
pub struct Page<'a> {
    /// The last rank of the page before.
    pub after: Option<&'a [u8]>,
    /// The most hits. It may be zero.
    pub limit: usize,
    /// Whether to count all matches, also those of other pages. Then none can be skipped.
    pub wants_totals: bool,
}

/// The answer of a shard.
#[derive(Clone, Debug, Default)]
pub struct Found {
    /// By ascending ranks.
    pub hits: Vec<Hit>,
    /// Empty unless the page wants them.
    pub totals: Totals,
}

impl Search {
    /// Parses the argument of the stage. An error names the field.
    pub fn parse(definition: &Definition, stage: DocRef<'_>, cx: &EvalContext) -> base::Result<Search> {
        let (stage, memory) = (Argument::root(stage), cx.memory.clone());
        stage.allow(&[&OPERATORS[..], &["facet"], &OPTIONS].concat())?;
        let (query, facets) = parse_query(definition, &stage, &memory)?;
        memory.grow(
            OPTIONS.iter().filter_map(|name| stage.get(name)).map(|option| option.parsed_bytes()).sum(),
        )?;
        check_terms(definition, &query, cx)?;
        stage.flag_or("concurrent", false)?;
        if stage.flag_or("scoreDetails", false)? {
            return Err(invalid("scoreDetails", "is not supported by PSDB"));
        }
        let returns_stored_source = stage.flag_or("returnStoredSource", false)?;
        if returns_stored_source && definition.stored_source.is_none() {
            return Err(invalid("returnStoredSource", "needs an index with storedSource"));
        }
        Ok(Search {
            order: Order::parse(&stage, definition)?,
            count_name: stage.get("count").map_or(Ok("lowerBound"), |count| parse_count(&count))?,
            highlighter: stage
                .get("highlight")
                .map(|options| Highlighter::parse(&options, definition))
                .transpose()?,
            synonym_texts: synonym_texts(definition, &query, &memory)?,
            query,
            facets,
            returns_stored_source,
            _memory: memory,
        })
    }

    /// The synonym mappings that it uses.
    pub fn synonym_mappings(&self) -> Vec<String> {
        self.synonym_texts.keys().cloned().collect()
    }

    /// Takes a document of a mapping's source collection, and keeps what concerns this search.
    pub fn add_synonyms(
        &self,
        definition: &Definition,
        mapping: &str,
        source: DocRef<'_>,
        synonyms: &mut Synonyms,
    ) -> base::Result<()> {
        let (Some(defined), Some(texts)) =
            (definition.synonyms.get(mapping), self.synonym_texts.get(mapping))
        else {
            return Ok(());
        };
        synonyms.add(mapping, &defined.analyzer, texts, source).map_err(|error| {
            let id = show_value(&source.get("_id").unwrap_or(Value::Null));
            Error::new(
                error.code,
                format!(
                    "In the document with _id {id} of the synonym collection {}, {}",
                    defined.collection, error.message
                ),
            )
        })
    }

    /// Whether its statistics can be other than empty.
    pub fn needs_statistics(&self) -> bool {
        self.query.leaves().iter().any(|leaf| !matches!(leaf, Query::Condition(_)))
    }

    /// The statistics of one shard.
    pub fn statistics(
        &self,
        definition: &Definition,
        synonyms: &Synonyms,
        snapshot: &Snapshot,
        cx: &EvalContext,
    ) -> Result<Statistics> {
        let (mut segments, mut all) = (snapshot.segments().iter().peekable(), None::<Statistics>);
        loop {
            let (mut readers, mut bytes) = (Vec::new(), 0);
            while let Some(segment) = segments.next_if(|_| bytes < SURVEY_BYTES_MAX) {
                let reader = Reader::new(definition, segment, cx)?;
                bytes += reader.pinned_bytes();
                readers.push(reader);
            }
            let mut survey = Survey::new(&readers, &cx.memory);
            Planner::new(definition, synonyms, &mut survey, oldest(snapshot.segments()), cx)
                .plan(&self.query)?;
            let mut statistics = survey.finish();
            all.into_iter().for_each(|earlier| statistics.merge(earlier));
            if segments.peek().is_none() {
                return Ok(statistics);
            }
            all = Some(statistics);
        }
    }

    /// Searches one shard, with the statistics of all.
    pub fn run(
        &self,
        definition: &Definition,
        synonyms: &Synonyms,
        mut statistics: &Statistics,
        snapshot: &Snapshot,
        page: Page<'_>,
        cx: &EvalContext,
    ) -> Result<Found> {
        let mut planner =
            Planner::new(definition, synonyms, &mut statistics, oldest(snapshot.segments()), cx);
        let plan = planner.plan(&self.query)?;
        let mut top = (page.limit > 0).then(|| {
            TopHits::new(&self.order, snapshot.segments(), page.after, page.limit, cx.memory.clone())
        });
        let (mut totals, totals_memory) = (Totals::default(), cx.memory.clone());
        let (mut matches, mut window_rows) = (Vec::new(), FIRST_WINDOW_ROWS);
        for (number, segment) in
            snapshot.segments().iter().enumerate().filter(|_| page.limit > 0 || page.wants_totals)
        {
            let reader = Reader::new(definition, segment, cx)?;
            let Some(mut matcher) = matcher::open(&reader, &plan)? else { continue };
            let mut counters = self
                .facets
                .iter()
                .filter(|_| page.wants_totals)
                .map(|facet| facet.open(&reader))
                .collect::<Result<Vec<_>>>()?;
            let (sort_keys, mut start) = (self.order.open(&reader)?, 0);
            while start < segment.rows() {
                let end = segment.rows().min(start + window_rows);
                let floor = top.as_ref().filter(|_| !page.wants_totals).map_or(0.0, TopHits::floor);
                matcher::advance(matcher.as_mut(), start..end, floor, &mut matches)?;
                cx.step(16 + matches.len() * (1 + counters.len()))?;
                if segment.live().count() < segment.rows() {
                    matches.retain(|found| segment.live().contains(found.row));
                }
                totals.matches += if page.wants_totals { matches.len() as u64 } else { 0 };
                counters.iter_mut().for_each(|counter| counter.add(&matches));
                top.iter_mut().try_for_each(|top| top.add(number, &sort_keys, &matches))?;
                (start, window_rows) = (end, WINDOW_ROWS.min(2 * window_rows));
            }
            counters.into_iter().try_for_each(|counter| counter.finish(&mut totals, &totals_memory))?;
            top.iter_mut().try_for_each(TopHits::end_segment)?;
        }
        Ok(Found { hits: top.map_or(Ok(Vec::new()), TopHits::finish)?, totals })
    }

    /// The row of `$searchMeta`, and the value of `$$SEARCH_META`.
    pub fn meta(&self, mut totals: Totals) -> Document {
        let mut meta = doc! { "count": { self.count_name: totals.matches.cast_signed() } };
        if !self.facets.is_empty() {
            meta.insert(
                "facet",
                Document::from_iter(self.facets.iter().map(|facet| facet.report(&mut totals))),
            );
        }
        meta
    }

    /// The document of a hit as the stage returns it, with its score, its token and its highlights.
    #[allow(clippy::too_many_arguments, reason = "the first three are those of every step")]
    pub fn present(
        &self,
        definition: &Definition,
        synonyms: &Synonyms,
        statistics: &Statistics,
        document: DocBuf,
        rank: &[u8],
        score: f32,
        cx: &EvalContext,
    ) -> base::Result<(DocBuf, Metadata)> {
        let mut metadata = Metadata::default()
            .with(MetadataField::SearchScore, f64::from(score))
            .with(MetadataField::SearchSequenceToken, self.order.token(rank));
        if let Some(highlighter) = &self.highlighter {
            let plan = plan_without_segments(definition, synonyms, statistics, &self.query, cx)?;
            metadata = metadata.with(
                MetadataField::SearchHighlights,
                highlighter.highlights(definition, &plan, document.as_doc(), cx)?,
            );
        }
        match definition.stored_source.as_ref().filter(|_| self.returns_stored_source) {
            Some(stored) => Ok((stored.project(document), metadata)),
            None => Ok((document, metadata)),
        }
    }
}

fn oldest(segments: &[Segment]) -> Revision {
    segments.iter().map(Revision::of).min().unwrap_or(Revision::Second)
}

fn plan_without_segments<'q>(
    definition: &Definition,
    synonyms: &Synonyms,
    mut statistics: &Statistics,
    query: &'q Query,
    cx: &EvalContext,
) -> base::Result<Plan<'q>> {
    let plan = Planner::new(definition, synonyms, &mut statistics, Revision::Second, cx).plan(query);
    plan.map_err(|failure| match failure {
        Failure::Error(error) => error,
        other => Error::new(Code::INTERNAL_ERROR, other.to_string()),
    })
}

/// Refuses a query that has too many terms for any collection, before a shard looks up or expands the first.
fn check_terms(definition: &Definition, query: &Query, cx: &EvalContext) -> base::Result<()> {
    let text_bytes = |leaf: &&Query| match leaf {
        Query::Text(TextQuery { paths, texts, .. }) => {
            paths.len() * texts.iter().map(String::len).sum::<usize>()
        }
        _ => 0,
    };
    if query.leaves().iter().map(text_bytes).sum::<usize>() > TERMS_MAX {
        plan_without_segments(definition, &Synonyms::default(), &Statistics::default(), query, cx)?;
    }
    Ok(())
}

fn parse_query(
    definition: &Definition,
    stage: &Argument<'_>,
    memory: &Reservation,
) -> base::Result<(Query, Vec<Facet>)> {
    let mut parser = OperatorParser::new(definition, memory);
    let (name, options) = stage.one_of(&[&OPERATORS[..], &["facet"]].concat())?;
    if name != "facet" {
        return Ok((parser.operator(name, &options)?, Vec::new()));
    }
    options.allow(&["operator", "facets"])?;
    let query = options
        .get("operator")
        .map_or(Ok(Query::Condition(Condition::All)), |operator| parser.clause(&operator))?;
    Ok((query, Facet::parse_all(&options.require("facets")?, definition, memory)?))
}

fn parse_count(options: &Argument<'_>) -> base::Result<&'static str> {
    options.allow(&["type", "threshold"])?;
    options.integer_or("threshold", 0, 0..=u32::MAX)?;
    options.optional_choice("type", &["lowerBound", "total"].map(|name| (name, name)))
}

fn synonym_texts(
    definition: &Definition,
    query: &Query,
    memory: &Reservation,
) -> base::Result<BTreeMap<String, Vec<Vec<Word>>>> {
    let (mut all, mut terms) = (BTreeMap::<_, Vec<_>>::new(), 0);
    for leaf in query.leaves() {
        let Query::Text(TextQuery { operator, texts, synonyms: Some(name), .. }) = leaf else { continue };
        for text in texts {
            let words = analyze(&definition.synonyms[name].analyzer, text, operator)?;
            terms += words.len();
            if terms > TERMS_MAX {
                return Err(too_many_terms(operator));
            }
            memory.grow(text.len() + 4 * size_of_val(&words[..]))?;
            all.entry(name.clone()).or_default().push(words);
        }
    }
    Ok(all)
}
