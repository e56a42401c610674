//! Filters: parsed once for each command, and matched against every document that a scan reads.
//!
//! They are used by `query` (scans, rechecks of candidates), by updates (`$pull`, array filters, positional `$`) and by
//! the `$match` stage. The planner reads the tree through [`Filter::root`]. Each family of operators has its own file.
//!
//! Invariants: matching one document reads bytes in place and allocates nothing, except in `$expr` and for locations that are lines or
//! polygons. A filter from a client never causes a panic.

mod array;
mod bits;
mod comparison;
mod element;
mod fields;
mod kernel;
mod matching;
mod modulo;
mod order;
mod parse;
mod random;
pub mod schema;
mod search;
mod select;
mod summary;
mod text;

use std::sync::Arc;

use bson::Bson;

use self::schema::Schema;
use crate::collation::Collation;
use crate::context::{EvalContext, Variables};
use crate::expression::Expression;
use crate::geo::{GeoCondition, Near};
use crate::path::Path;
use crate::value::DocRef;

pub use self::bits::{BitMask, BitTest};
pub use self::comparison::{Comparison, InList};
pub use self::element::TypeSet;
pub use self::modulo::Modulo;
pub use self::search::is_by_distance;
pub use self::summary::Summary;
pub use self::text::{TextQuery, no_text_index};
pub use crate::regex::{Regex, has_regex};

/// A parsed filter.
#[derive(Clone, Debug)]
pub struct Filter {
    root: Node,
    collation: Collation,
}

/// A condition on a document.
#[derive(Clone, Debug)]
pub enum Node {
    /// Matches every document.
    True,
    /// Matches none.
    False,
    /// All must match. Never empty, never directly inside another.
    And(Vec<Node>),
    /// One must match. Never empty.
    Or(Vec<Node>),
    /// None may match. Never empty.
    Nor(Vec<Node>),
    /// A condition on the values at a path.
    Field {
        /// The path.
        path: Path,
        /// The condition.
        predicate: Predicate,
    },
    /// `$jsonSchema`: the document satisfies the schema.
    Schema(Box<Schema>),
    /// `$expr`: the expression's value counts as true. Only for whole documents, never inside `$elemMatch`.
    Expr(Box<Expression>),
    /// `$text`. At most once, and never inside `$nor`. See [`Filter::text`].
    Text(Box<TextQuery>),
    /// `$sampleRate`: matches with this probability, each time anew. Above 0 and below 1.
    Sample(f64),
}

/// A condition on the values at a path. Except for negations, it holds when one of the values satisfies it. So `{a:
/// {$gt: 1, $lt: 5}}` is two predicates, and different elements of an array may satisfy them.
#[derive(Clone, Debug)]
pub enum Predicate {
    /// `$eq`, or a plain value.
    Eq(Bson),
    /// `$gt`.
    Gt(Bson),
    /// `$gte`.
    Gte(Bson),
    /// `$lt`.
    Lt(Bson),
    /// `$lte`.
    Lte(Bson),
    /// `$ne`: no value there equals it.
    Ne(Bson),
    /// `$in`. `$nin` is `Not([In])`.
    In(InList),
    /// `$exists`.
    Exists(bool),
    /// `$type`.
    Type(TypeSet),
    /// `$regex`, or a plain regular expression.
    Regex(Regex),
    /// `$size`.
    Size(i64),
    /// `$all`: each must hold. Empty matches nothing.
    All(Vec<Predicate>),
    /// `$elemMatch` with conditions on fields of an element.
    ElemMatchDocument(Box<Node>),
    /// `$elemMatch` with operators on an element itself: all must hold for one element.
    ElemMatchValue(Vec<Predicate>),
    /// `$mod`.
    Mod(Modulo),
    /// `$geoWithin` and `$geoIntersects`.
    Geo(Arc<GeoCondition>),
    /// `$near` and `$nearSphere`: the nearest location is at an allowed distance. At most once, at the top level of a
    /// filter. See [`Filter::near`].
    Near(Box<Near>),
    /// `$not`: not all of them hold.
    Not(Vec<Predicate>),
    /// `$bitsAllSet`, `$bitsAnySet`, `$bitsAllClear`, `$bitsAnyClear`.
    Bits {
        /// The operator.
        test: BitTest,
        /// The bits that it checks.
        mask: BitMask,
    },
}

/// How a filter matched a document.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MatchDetails {
    /// The index of the matching element in the outermost array of the path, which the positional `$` refers to. `None`
    /// when the path has no array.
    pub array_index: Option<u32>,
}

impl Filter {
    /// Parses a filter document. Errors are MongoDB's, mostly `BadValue`.
    pub fn parse(doc: DocRef<'_>, vars: &Variables) -> base::Result<Filter> {
        let root = vars.folding.parse(|| parse::filter(doc, vars))?;
        Ok(Filter { root, collation: vars.collation.clone() })
    }

    /// A filter with this tree, whose strings compare by their bytes.
    pub fn from_node(root: Node) -> Filter {
        Filter { root, collation: Collation::default() }
    }

    /// A filter that matches every document.
    pub fn everything() -> Filter {
        Filter::from_node(Node::True)
    }

    /// The same filter for strings that compare by this collation.
    #[must_use]
    pub fn with_collation(self, collation: Collation) -> Filter {
        Filter { collation, ..self }
    }

    /// How its strings compare. A context for evaluating it must have the same collation.
    pub fn collation(&self) -> &Collation {
        &self.collation
    }

    /// Whether the document matches. Fails when a regular expression takes too many steps, or when an expression fails.
    pub fn matches(&self, doc: DocRef<'_>, cx: &EvalContext) -> base::Result<bool> {
        self.root.matches(doc, cx)
    }

    /// As [`Filter::matches`], with the array index for the positional `$`. `None` when the document does not match.
    pub fn matches_positional(
        &self,
        doc: DocRef<'_>,
        cx: &EvalContext,
    ) -> base::Result<Option<MatchDetails>> {
        let mut details = MatchDetails::default();
        Ok(self.root.matches_with(doc, cx, &mut details)?.then_some(details))
    }

    /// The tree of conditions, for the planner.
    pub fn root(&self) -> &Node {
        &self.root
    }
}

impl Predicate {
    /// The operator and the operand of a comparison.
    fn as_comparison(&self) -> Option<(Comparison, &Bson)> {
        Some(match self {
            Predicate::Eq(operand) => (Comparison::Eq, operand),
            Predicate::Gt(operand) => (Comparison::Gt, operand),
            Predicate::Gte(operand) => (Comparison::Gte, operand),
            Predicate::Lt(operand) => (Comparison::Lt, operand),
            Predicate::Lte(operand) => (Comparison::Lte, operand),
            _ => return None,
        })
    }
}

impl Node {
    /// Whether the document satisfies this condition.
    pub fn matches(&self, doc: DocRef<'_>, cx: &EvalContext) -> base::Result<bool> {
        self.matches_with(doc, cx, &mut MatchDetails::default())
    }
}

/// Whether a document consists of operators (`{$gt: 5}`) and is not a value to compare with. A DBRef is a value.
pub fn is_operator_document(doc: DocRef<'_>) -> bool {
    let is_reference = || doc.get("$ref").is_some() && doc.get("$id").is_some();
    doc.iter().next().is_some_and(|(name, _)| name.starts_with('$')) && !is_reference()
}

/// Whether a condition on an array element is about its fields (`{a: 5}`, `{$or: [{a: 5}, ..]}`), and not about the element
/// itself (`{$gt: 5}`).
pub(crate) fn is_about_fields(condition: DocRef<'_>) -> bool {
    condition
        .iter()
        .next()
        .is_none_or(|(name, _)| !is_operator(name) || parse::DOCUMENT_OPERATORS.contains(&name))
}

/// Whether a name in a filter is that of an operator. Those of a DBRef's fields are not.
fn is_operator(name: &str) -> bool {
    name.starts_with('$') && !matches!(name, "$ref" | "$id" | "$db")
}
