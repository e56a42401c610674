//! The operators of a search as a tree.
//!
//! Texts are not analyzed yet, because the fields of a wildcard path are known only from the statistics.

use std::ops::Bound;
use std::sync::Arc;

use base::Result;
use document::geo::Location;

use crate::argument::Argument;
use crate::field::{FieldName, Level, parse_path};
use crate::fuzzy::Fuzzy;
use crate::geo::GeoTest;
use crate::pattern::Syntax;
use crate::scalar::TermRange;
use crate::score::Score;

/// For all operators of a search, and for the elements of most lists.
pub(crate) const CLAUSES_MAX: usize = 1024;
pub(crate) const DEPTH_MAX: usize = 32;

#[derive(Debug)]
pub(crate) enum Query {
    Text(TextQuery),
    /// `moreLikeThis`: paths, each with a text.
    Like(Vec<(String, String)>),
    Condition(Condition),
    Compound(Compound<Query>),
    Scored(Box<Query>, Score),
    Embedded(Box<Query>, Level, Aggregate),
}

/// Any of the texts in any of the paths.
#[derive(Debug)]
pub(crate) struct TextQuery {
    /// Where the client has written it, for errors.
    pub(crate) operator: String,
    pub(crate) paths: Vec<TextPath>,
    pub(crate) texts: Vec<String>,
    pub(crate) mode: Mode,
    pub(crate) fuzzy: Option<Fuzzy>,
    pub(crate) synonyms: Option<String>,
}

#[derive(Debug)]
pub(crate) enum TextPath {
    Exact { path: String, multi: String },
    Wildcard(String),
}

#[derive(Debug)]
pub(crate) enum Mode {
    Words {
        needs_all: bool,
    },
    /// The text is one term. It is normalized, but not analyzed.
    Term,
    Phrase {
        slop: u32,
    },
    Autocomplete {
        is_sequential: bool,
    },
    Pattern {
        syntax: Syntax,
        allows_analyzed: bool,
    },
    /// Terms between two bounds. The text is not used.
    Between(Bound<String>, Bound<String>),
}

/// What needs neither an analyzer nor statistics. All but the `Near` ones score 1.
#[derive(Debug)]
pub(crate) enum Condition {
    All,
    Exists(String),
    In(FieldName, Vec<Vec<u8>>),
    Range(FieldName, TermRange),
    Geo(FieldName, Arc<GeoTest>),
    /// Rows with a location in the field.
    Located(FieldName),
    Near {
        field: FieldName,
        tag: u8,
        origin: f64,
        pivot: f64,
    },
    NearPoint {
        field: FieldName,
        origin: Location,
        pivot: f64,
    },
}

/// Its score is the sum of those of the required and optional clauses that match.
#[derive(Debug)]
pub(crate) struct Compound<T> {
    pub(crate) required: Vec<T>,
    pub(crate) optional: Vec<T>,
    pub(crate) excluded: Vec<T>,
    /// Without required clauses, at least one optional clause must match anyway.
    pub(crate) optional_min: usize,
}

/// How the scores of embedded documents become that of their parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Aggregate {
    Sum,
    Maximum,
    Minimum,
    Mean,
}

impl<T> Default for Compound<T> {
    fn default() -> Compound<T> {
        Compound { required: Vec::new(), optional: Vec::new(), excluded: Vec::new(), optional_min: 0 }
    }
}

impl Query {
    pub(crate) fn any(optional: Vec<Query>) -> Query {
        Query::Compound(Compound { optional, ..Compound::default() })
    }

    /// Exclusions alone match all other documents.
    pub(crate) fn compound(mut clauses: Compound<Query>) -> Query {
        if clauses.required.is_empty() && clauses.optional.is_empty() {
            clauses.required.push(Query::Condition(Condition::All).scored(Score::Constant(0.0)));
        }
        Query::Compound(clauses)
    }

    pub(crate) fn scored(self, score: Score) -> Query {
        Query::Scored(Box::new(self), score)
    }

    pub(crate) fn leaves(&self) -> Vec<&Query> {
        match self {
            Query::Compound(Compound { required, optional, excluded, .. }) => {
                [required, optional, excluded].into_iter().flatten().flat_map(Query::leaves).collect()
            }
            Query::Scored(inner, _) | Query::Embedded(inner, ..) => inner.leaves(),
            _ => vec![self],
        }
    }
}

impl TextPath {
    pub(crate) fn parse_list(option: &Argument<'_>) -> Result<Vec<TextPath>> {
        option.list(1..=CLAUSES_MAX)?.iter().map(TextPath::parse).collect()
    }

    pub(crate) fn exact(path: &str) -> TextPath {
        TextPath::Exact { path: path.to_owned(), multi: String::new() }
    }

    fn parse(option: &Argument<'_>) -> Result<TextPath> {
        if option.value.as_document().is_none() {
            return parse_path(option).map(TextPath::exact);
        }
        let (kind, path) = option.one_of(&["value", "wildcard"])?;
        let path = parse_path(&path)?.to_owned();
        if kind == "wildcard" {
            return option.allow(&["wildcard"]).map(|()| TextPath::Wildcard(path));
        }
        option.allow(&["value", "multi"])?;
        Ok(TextPath::Exact {
            path,
            multi: option.get("multi").map_or(Ok(""), |multi| parse_path(&multi))?.to_owned(),
        })
    }
}
