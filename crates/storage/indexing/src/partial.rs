//! The filter of a partial index.

use std::sync::Arc;

use base::{Code, Error, Result, Timestamp};
use document::display::show_document;
use document::filter::{Filter, Node, Predicate};
use document::path::Path;
use document::{Collation, DocBuf, DocRef, EvalContext, Variables};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::stored;

/// `partialFilterExpression`: an index has only the documents that match it. It is parsed once. Filters that differ only
/// in the order of their conditions are equal.
#[derive(Clone, Debug)]
pub struct PartialFilter {
    source: DocBuf,
    filter: Arc<Filter>,
    /// The paths that the filter reads.
    paths: Arc<[Path]>,
}

impl PartialFilter {
    /// Parses the filter that a client has sent. Fails with `CannotCreateIndex` (67) or `QueryFeatureNotAllowed` (224) if it
    /// has an operator that partial indexes do not support, and with the errors of filters.
    pub fn new(source: DocBuf) -> Result<PartialFilter> {
        let parsed = PartialFilter::parse(source)?;
        parsed.filter.check_needs_no_index()?;
        check(parsed.filter.root(), parsed.source.as_doc())?;
        Ok(parsed)
    }

    fn parse(source: DocBuf) -> Result<PartialFilter> {
        let filter = Filter::parse(source.as_doc(), &Variables::default())?;
        let mut paths = Vec::new();
        collect_paths(filter.root(), &mut paths);
        Ok(PartialFilter { source, filter: Arc::new(filter), paths: paths.into() })
    }

    /// As the client wrote it.
    pub fn source(&self) -> &DocBuf {
        &self.source
    }

    /// The condition for documents to be in the index.
    pub fn filter(&self) -> &Filter {
        &self.filter
    }

    /// The paths whose values determine whether a document is in the index.
    pub fn paths(&self) -> &[Path] {
        &self.paths
    }

    /// Whether an index with this collation has the document.
    pub fn matches(&self, document: DocRef<'_>, collation: &Collation) -> Result<bool> {
        // The supported operators depend on nothing but the document.
        let context = EvalContext::new(bson::DateTime::from_millis(0), Timestamp::default());
        let variables = Variables::default().with_collation(collation.clone());
        self.filter.matches(document, &context.with_variables(variables))
    }
}

fn collect_paths(node: &Node, paths: &mut Vec<Path>) {
    match node {
        Node::And(nodes) | Node::Or(nodes) | Node::Nor(nodes) => {
            nodes.iter().for_each(|node| collect_paths(node, paths));
        }
        Node::Field { path, .. } => paths.push(path.clone()),
        Node::True | Node::False | Node::Schema(_) | Node::Expr(_) | Node::Text(_) | Node::Sample(_) => {}
    }
}

/// Fails when the filter has an operator that partial indexes do not support.
fn check(node: &Node, source: DocRef<'_>) -> Result<()> {
    let supported = match node {
        Node::And(nodes) | Node::Or(nodes) => return nodes.iter().try_for_each(|node| check(node, source)),
        Node::True | Node::False => true,
        Node::Field { predicate, .. } => is_supported(predicate),
        Node::Expr(_) => {
            let message = "Query operator $expr is not allowed in a partial index; use other operators";
            return Err(Error::new(Code::QUERY_FEATURE_NOT_ALLOWED, message));
        }
        Node::Schema(_) => {
            let message = "$jsonSchema is not allowed in a partial index; use other operators";
            return Err(Error::new(Code::QUERY_FEATURE_NOT_ALLOWED, message));
        }
        Node::Nor(_) | Node::Text(_) | Node::Sample(_) => false,
    };
    if supported {
        return Ok(());
    }
    let message = format!("Expression not supported in partial index: {}", show_document(source));
    Err(Error::new(Code::CANNOT_CREATE_INDEX, message))
}

fn is_supported(predicate: &Predicate) -> bool {
    match predicate {
        Predicate::Eq(_)
        | Predicate::Gt(_)
        | Predicate::Gte(_)
        | Predicate::Lt(_)
        | Predicate::Lte(_)
        | Predicate::In(_)
        | Predicate::Type(_)
        | Predicate::Geo(_)
        | Predicate::Exists(true) => true,
        Predicate::All(predicates) => predicates.iter().all(is_supported),
        _ => false,
    }
}

/// A text that is the same for filters with the same conditions in another order.
fn canonical(node: &Node) -> String {
    let sorted = |name: &str, nodes: &[Node]| {
        let mut parts: Vec<String> = nodes.iter().map(canonical).collect();
        parts.sort_unstable();
        format!("{name}({})", parts.join(","))
    };
    match node {
        Node::And(nodes) => sorted("and", nodes),
        Node::Or(nodes) => sorted("or", nodes),
        other => format!("{other:?}"),
    }
}

impl PartialEq for PartialFilter {
    fn eq(&self, other: &PartialFilter) -> bool {
        self.source == other.source || canonical(self.filter.root()) == canonical(other.filter.root())
    }
}

impl Eq for PartialFilter {}

impl Serialize for PartialFilter {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        stored::serialize(&self.source, serializer)
    }
}

impl<'de> Deserialize<'de> for PartialFilter {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<PartialFilter, D::Error> {
        stored::deserialize(deserializer, PartialFilter::parse)
    }
}
