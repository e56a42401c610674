//! Parses the operators of a search, and checks them against the definition of the index.
//!
//! Invariant: the number of clauses and their depth are limited, so everything that walks a query can be recursive. Each operator
//! is checked against the limits, and counted in the budget, before anything of it is copied.

use std::sync::Arc;

use base::{Reservation, Result, StepCounter};
use document::Value;

use crate::argument::{Argument, unindexed};
use crate::definition::Definition;
use crate::field::{Content, FieldName, Level, parse_path, visit_strings};
use crate::fuzzy::Fuzzy;
use crate::geo::{self, GeoTest, Relation};
use crate::mapping::{GeoType, Types};
use crate::pattern::Syntax;
use crate::query::{
    Aggregate, CLAUSES_MAX, Compound, Condition, DEPTH_MAX, Mode, Query, TextPath, TextQuery,
};
use crate::score::Score;
use crate::words::TEXT_BYTES_MAX;
use crate::{query_string, scalar};

pub(crate) const OPERATORS: [&str; 16] = [
    "autocomplete",
    "compound",
    "embeddedDocument",
    "equals",
    "exists",
    "geoShape",
    "geoWithin",
    "in",
    "moreLikeThis",
    "near",
    "phrase",
    "queryString",
    "range",
    "regex",
    "text",
    "wildcard",
];
/// For the values of one `in`.
const VALUES_MAX: usize = 100_000;
/// For the values and the `like` texts of a search, counted for each of their paths.
const VALUE_BYTES_MAX: usize = 16 << 20;

pub(crate) struct OperatorParser<'a> {
    definition: &'a Definition,
    level: Level,
    depth: usize,
    clauses: usize,
    value_bytes: usize,
    text_bytes: usize,
    memory: &'a Reservation,
    steps: StepCounter,
}

/// One path of an operator that does not analyze.
struct SearchedPath<'a> {
    option: Argument<'a>,
    path: &'a str,
    level: Level,
    types: Option<&'a Types>,
}

impl SearchedPath<'_> {
    fn scalars(&self) -> FieldName {
        FieldName::new(self.level, self.path, Content::Scalars)
    }

    fn locations(&self, needs_shapes: bool) -> Result<FieldName> {
        match self.types.and_then(|types| types.geo) {
            Some(geo) if !needs_shapes || geo == GeoType::Shapes => {
                Ok(FieldName::new(self.level, self.path, Content::Locations))
            }
            _ => Err(unindexed(
                &self.option.name,
                self.path,
                if needs_shapes { "geo with indexShapes" } else { "geo" },
            )),
        }
    }

    fn term(&self, value: &Argument<'_>) -> Result<Vec<u8>> {
        let term = match value.value {
            Value::String(_) => {
                return self
                    .types
                    .and_then(|types| types.scalar(&value.value))
                    .ok_or_else(|| unindexed(&self.option.name, self.path, "token"));
            }
            other => scalar::term(&other),
        };
        term.ok_or_else(|| {
            value
                .expected("a boolean, date, int, long, double other than NaN, objectId, string, UUID or null")
        })
    }

    fn range(&self, options: &Argument<'_>) -> Result<Condition> {
        // `after` is the bound that lies just after its value.
        let bound = |at: &str, after: &str| match (options.get(at), options.get(after)) {
            (Some(_), Some(_)) => Err(options.invalid(format_args!("cannot have both {at} and {after}"))),
            (None, Some(value)) => Ok(Some(scalar::successor(&self.term(&value)?))),
            (value, None) => value.map(|value| self.term(&value)).transpose(),
        };
        let range = match (bound("gte", "gt")?, bound("lt", "lte")?) {
            (None, None) => return Err(options.invalid("needs one of: gt, gte, lt, lte")),
            (Some(low), Some(high)) if low[0] != high[0] => {
                return Err(options.invalid("must have bounds of one type"));
            }
            (Some(low), Some(high)) => low..high,
            (Some(low), None) => low.clone()..vec![low[0] + 1],
            (None, Some(high)) => vec![high[0]]..high,
        };
        Ok(Condition::Range(self.scalars(), range))
    }
}

impl<'a> OperatorParser<'a> {
    pub(crate) fn new(definition: &'a Definition, memory: &'a Reservation) -> OperatorParser<'a> {
        let steps = StepCounter::default();
        steps.set_limit(Some(geo::PARSE_STEPS_MAX));
        OperatorParser {
            definition,
            level: Level::ROOT,
            depth: 0,
            clauses: 0,
            value_bytes: 0,
            text_bytes: 0,
            memory,
            steps,
        }
    }

    /// A document with one operator.
    pub(crate) fn clause(&mut self, clause: &Argument<'a>) -> Result<Query> {
        clause.allow(&OPERATORS)?;
        let (name, options) = clause.one_of(&OPERATORS)?;
        self.depth += 1;
        let query = self.operator(name, &options)?;
        self.depth -= 1;
        Ok(query)
    }

    pub(crate) fn operator(&mut self, name: &str, options: &Argument<'a>) -> Result<Query> {
        self.count(options, 1)?;
        self.count_texts(options)?;
        // The clauses of the first two count for themselves, and the values of the others in `hold`.
        if !matches!(name, "compound" | "embeddedDocument" | "in" | "moreLikeThis") {
            self.memory.grow(options.parsed_bytes())?;
        }
        let query = match name {
            "embeddedDocument" => return self.embedded(options),
            "compound" => self.compound(options),
            "queryString" => query_string::parse(options, self.definition, self.level, &mut self.clauses),
            "moreLikeThis" => self.like(options),
            "equals" | "in" => self.values(options, name == "in"),
            "near" => self.near(options),
            "geoShape" => self.geo_shape(options),
            "geoWithin" => self.geo_within(options),
            "range" => self.range(options),
            "exists" => {
                options.allow(&["path", "score"])?;
                self.each_path(options, &|_, target| {
                    Ok(Query::Condition(Condition::Exists(target.path.to_owned())))
                })
            }
            _ => self.text(name, options),
        };
        self.scored(query?, options.get("score"))
    }

    fn count(&mut self, options: &Argument<'_>, clauses: usize) -> Result<()> {
        self.clauses += clauses;
        if self.clauses > CLAUSES_MAX || self.depth > DEPTH_MAX {
            return Err(options.invalid(format_args!(
                "exceeds the limit of {CLAUSES_MAX} clauses, or that of {DEPTH_MAX} levels"
            )));
        }
        Ok(())
    }

    fn count_texts(&mut self, options: &Argument<'_>) -> Result<()> {
        let Some(query) = options.get("query") else { return Ok(()) };
        let texts = query.value.as_array().into_iter().flat_map(|texts| texts.iter().take(CLAUSES_MAX));
        self.text_bytes +=
            texts.chain([query.value]).filter_map(|text| text.as_str()).map(str::len).sum::<usize>();
        if self.text_bytes > TEXT_BYTES_MAX {
            return Err(query.invalid(format_args!(
                "exceeds the limit of {TEXT_BYTES_MAX} bytes for the texts of a search"
            )));
        }
        Ok(())
    }

    fn hold(&mut self, value: &Argument<'_>, bytes: usize) -> Result<()> {
        self.value_bytes += size_of::<Vec<u8>>() + bytes;
        if self.value_bytes > VALUE_BYTES_MAX {
            return Err(value.invalid(format_args!(
                "exceeds the limit of {VALUE_BYTES_MAX} bytes for the values of a search"
            )));
        }
        // A list grows by doubling, and each value is an allocation.
        self.memory.grow(3 * size_of::<Vec<u8>>() + bytes)
    }

    fn scored(&self, query: Query, score: Option<Argument<'_>>) -> Result<Query> {
        Ok(match score {
            Some(score) => {
                self.memory.grow(score.parsed_bytes())?;
                query.scored(Score::parse(&score, self.definition, self.level)?)
            }
            None => query,
        })
    }

    fn each_path(
        &mut self,
        options: &Argument<'a>,
        query: &dyn Fn(&mut Self, SearchedPath<'a>) -> Result<Query>,
    ) -> Result<Query> {
        let (paths, mut queries) = (options.require("path")?.list(1..=CLAUSES_MAX)?, Vec::new());
        self.count(options, paths.len() - 1)?;
        for option in paths {
            let path = parse_path(&option)?;
            let target = SearchedPath {
                option,
                path,
                level: self.level,
                types: self.definition.types(self.level, path),
            };
            queries.push(query(self, target)?);
        }
        Ok(Query::any(queries))
    }

    fn compound(&mut self, options: &Argument<'a>) -> Result<Query> {
        options.allow(&["must", "mustNot", "should", "filter", "minimumShouldMatch", "score"])?;
        let mut list = |name| {
            options
                .optional_list(name, CLAUSES_MAX)?
                .iter()
                .map(|clause| self.clause(clause))
                .collect::<Result<Vec<_>>>()
        };
        let (mut required, optional, excluded) = (list("must")?, list("should")?, list("mustNot")?);
        required.extend(list("filter")?.into_iter().map(|filter| filter.scored(Score::Constant(0.0))));
        if required.len() + optional.len() + excluded.len() == 0 {
            return Err(options.invalid("needs a clause in one of: must, mustNot, should, filter"));
        }
        let optional_min = options.integer_or("minimumShouldMatch", 0, 0..=optional.len() as u32)? as usize;
        Ok(Query::compound(Compound { required, optional, excluded, optional_min }))
    }

    fn embedded(&mut self, options: &Argument<'a>) -> Result<Query> {
        options.allow(&["path", "operator", "score"])?;
        let option = options.require("path")?;
        let path = parse_path(&option)?;
        let level = self
            .definition
            .embedded(self.level, path)
            .ok_or_else(|| unindexed(&option.name, path, "embeddedDocuments"))?;
        let outer = std::mem::replace(&mut self.level, level);
        let inner = self.clause(&options.require("operator")?)?;
        self.level = outer;
        let (mut score, mut aggregate) = (options.get("score"), Aggregate::Sum);
        if let Some(outer) = &score
            && let Some(embedded) = outer.get("embedded")
        {
            outer.allow(&["embedded"])?;
            embedded.allow(&["aggregate", "outerScore"])?;
            let choices = [
                ("sum", Aggregate::Sum),
                ("maximum", Aggregate::Maximum),
                ("minimum", Aggregate::Minimum),
                ("mean", Aggregate::Mean),
            ];
            (score, aggregate) =
                (embedded.get("outerScore"), embedded.optional_choice("aggregate", &choices)?);
        }
        self.scored(Query::Embedded(inner.into(), level, aggregate), score)
    }

    fn text(&mut self, name: &str, options: &Argument<'_>) -> Result<Query> {
        let synonyms = options.get("synonyms");
        let (own, mode): (&[&str], _) = match name {
            "text" => {
                let criteria = options
                    .get("matchCriteria")
                    .map(|criteria| criteria.choice(&[("any", false), ("all", true)]));
                (
                    &["fuzzy", "matchCriteria", "synonyms"],
                    Mode::Words { needs_all: criteria.transpose()?.unwrap_or(synonyms.is_some()) },
                )
            }
            "phrase" => {
                (&["slop", "synonyms"], Mode::Phrase { slop: options.integer_or("slop", 0, 0..=u32::MAX)? })
            }
            "autocomplete" => {
                options.require("path")?.string()?;
                let is_sequential =
                    options.optional_choice("tokenOrder", &[("any", false), ("sequential", true)])?;
                (&["fuzzy", "tokenOrder"], Mode::Autocomplete { is_sequential })
            }
            _ => {
                let syntax = if name == "regex" { Syntax::Regex } else { Syntax::Wildcard };
                (
                    &["allowAnalyzedField"],
                    Mode::Pattern { syntax, allows_analyzed: options.flag_or("allowAnalyzedField", false)? },
                )
            }
        };
        options.allow(&[&["query", "path", "score"], own].concat())?;
        let fuzzy = options.get("fuzzy").map(|fuzzy| Fuzzy::parse(&fuzzy)).transpose()?;
        if let Some(mapping) = &synonyms {
            if !self.definition.synonyms.contains_key(mapping.string()?) {
                return Err(mapping.invalid("names no synonym mapping of the index"));
            }
            if fuzzy.is_some() {
                return Err(mapping.invalid("cannot be combined with fuzzy"));
            }
        }
        let texts = options.require("query")?.list(1..=CLAUSES_MAX)?;
        let paths = TextPath::parse_list(&options.require("path")?)?;
        self.count(options, texts.len() - 1 + paths.len() - 1)?;
        Ok(Query::Text(TextQuery {
            operator: options.name.clone(),
            paths,
            texts: texts.iter().map(|text| text.string().map(str::to_owned)).collect::<Result<_>>()?,
            mode,
            fuzzy,
            synonyms: synonyms.and_then(|mapping| mapping.value.as_str()).map(str::to_owned),
        }))
    }

    fn like(&mut self, options: &Argument<'_>) -> Result<Query> {
        options.allow(&["like", "score"])?;
        let mut texts = Vec::new();
        for like in options.require("like")?.list(1..=CLAUSES_MAX)? {
            visit_strings(Value::Document(like.document()?), &mut String::new(), &mut |path, text| {
                self.hold(&like, path.len() + text.len())?;
                texts.push((path.to_owned(), text.to_owned()));
                Ok(())
            })?;
        }
        Ok(Query::Like(texts))
    }

    fn values(&mut self, options: &Argument<'a>, takes_list: bool) -> Result<Query> {
        options.allow(&["path", "value", "score"])?;
        let value = options.require("value")?;
        self.each_path(options, &|parser, target| {
            let mut terms = Vec::new();
            let mut add = |value: Argument<'_>| {
                let term = target.term(&value)?;
                parser.hold(&value, term.len()).map(|()| terms.push(term))
            };
            if takes_list {
                value.elements(0..=VALUES_MAX)?.try_for_each(add)?
            } else {
                add(value.clone())?
            }
            terms.sort_unstable();
            terms.dedup();
            Ok(Query::Condition(Condition::In(target.scalars(), terms)))
        })
    }

    fn range(&mut self, options: &Argument<'a>) -> Result<Query> {
        options.allow(&["path", "gt", "gte", "lt", "lte", "score"])?;
        self.each_path(options, &|_, target| target.range(options).map(Query::Condition))
    }

    fn near(&mut self, options: &Argument<'a>) -> Result<Query> {
        options.allow(&["path", "origin", "pivot", "score"])?;
        let (origin, pivot) = (options.require("origin")?, options.require("pivot")?.positive()?);
        self.each_path(options, &|parser, target| {
            let near = |tag, origin| Condition::Near { field: target.scalars(), tag, origin, pivot };
            Ok(Query::Condition(match origin.value {
                Value::Document(_) => Condition::NearPoint {
                    field: target.locations(false)?,
                    origin: geo::parse_point(&origin, &parser.steps)?.0,
                    pivot,
                },
                Value::DateTime(millis) => near(scalar::DATE, millis as f64),
                value if value.is_number() => near(scalar::NUMBER, origin.number()?),
                _ => return Err(origin.expected("a number, a date or a GeoJSON point")),
            }))
        })
    }

    fn geo_within(&mut self, options: &Argument<'a>) -> Result<Query> {
        options.allow(&["path", "box", "circle", "geometry", "score"])?;
        let test = Arc::new(GeoTest::parse_within(options, &self.steps)?);
        self.each_path(options, &|_, target| {
            Ok(Query::Condition(Condition::Geo(target.locations(false)?, Arc::clone(&test))))
        })
    }

    fn geo_shape(&mut self, options: &Argument<'a>) -> Result<Query> {
        options.allow(&["path", "geometry", "relation", "score"])?;
        let relations = [
            ("contains", Some(Relation::Contains)),
            ("disjoint", None),
            ("intersects", Some(Relation::Intersects)),
            ("within", Some(Relation::Within)),
        ];
        let relation = options.require("relation")?.choice(&relations)?;
        let test = Arc::new(GeoTest::parse_shape(
            &options.require("geometry")?,
            relation.unwrap_or(Relation::Intersects),
            &self.steps,
        )?);
        self.each_path(options, &|_, target| {
            let field = target.locations(true)?;
            let related = Query::Condition(Condition::Geo(field.clone(), Arc::clone(&test)));
            Ok(match relation {
                Some(_) => related,
                None => Query::Compound(Compound {
                    required: vec![Query::Condition(Condition::Located(field))],
                    excluded: vec![related],
                    ..Compound::default()
                }),
            })
        })
    }
}
