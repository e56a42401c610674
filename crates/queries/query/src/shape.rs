//! The shape of a read: its conditions, order, projection and collation, without the values that it compares with.
//!
//! An index filter applies to all reads of one shape, and `explain` shows a hash of it. Always holds: reads that differ only
//! in such values, or in the order of their conditions, have the same shape.

use bson::Bson;
use document::filter::{Filter, Node, Predicate};
use document::sort::SortSpec;
use document::{Collation, DocRef, Value};

use crate::read::ReadRequest;

/// The shape of a read.
#[derive(Clone, Debug, PartialEq)]
pub struct Shape {
    conditions: String,
    sort: SortSpec,
    /// The fields of the projection, with `true` and `false` for numbers.
    projection: Vec<(String, Bson)>,
    collation: Collation,
}

impl Shape {
    /// The shape of a read with these parts.
    pub fn new(
        filter: &Filter,
        sort: Option<&SortSpec>,
        projection: Option<DocRef<'_>>,
        collation: &Collation,
    ) -> Shape {
        let mut conditions = String::new();
        write_node(filter.root(), &mut conditions);
        let field = |(name, value): (&str, Value<'_>)| {
            let value = match value {
                Value::Int32(number) => Bson::Boolean(number != 0),
                Value::Int64(number) => Bson::Boolean(number != 0),
                Value::Double(number) => Bson::Boolean(number != 0.0),
                other => other.to_bson(),
            };
            (name.to_owned(), value)
        };
        Shape {
            conditions,
            sort: sort.cloned().unwrap_or_default(),
            projection: projection.iter().flat_map(|projection| projection.iter()).map(field).collect(),
            collation: collation.clone(),
        }
    }

    /// A hash that `explain` shows.
    pub fn hash(&self) -> u32 {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(self.conditions.as_bytes());
        for (path, direction) in &self.sort.keys {
            hasher.update(format!("\0{path}\0{direction:?}").as_bytes());
        }
        for (name, value) in &self.projection {
            hasher.update(format!("\0{name}\0{value}").as_bytes());
        }
        if !self.collation.is_simple() {
            hasher.update(self.collation.to_document().to_string().as_bytes());
        }
        hasher.finalize()
    }
}

impl ReadRequest {
    /// Its shape.
    pub fn shape(&self) -> Shape {
        let projection = self.projection.as_ref().map(|projection| projection.as_doc());
        Shape::new(&self.filter, self.sort.as_deref(), projection, self.collation())
    }
}

/// Writes a condition. A null byte separates its parts, because no field name has one.
fn write_node(node: &Node, out: &mut String) {
    match node {
        Node::True => {}
        Node::False => out.push_str("false"),
        Node::And(nodes) => write_all("and", nodes, write_node, out),
        Node::Or(nodes) => write_all("or", nodes, write_node, out),
        Node::Nor(nodes) => write_all("nor", nodes, write_node, out),
        Node::Field { path, predicate } => {
            out.push_str(&path.to_string());
            out.push('\0');
            write_predicate(predicate, out);
        }
        Node::Schema(_) => out.push_str("schema"),
        Node::Expr(_) => out.push_str("expr"),
        Node::Text(_) => out.push_str("text"),
        Node::Sample(_) => out.push_str("sample"),
    }
}

fn write_predicate(predicate: &Predicate, out: &mut String) {
    let name = match predicate {
        Predicate::All(all) => return write_all("all", all, write_predicate, out),
        Predicate::ElemMatchValue(all) => return write_all("elemMatch", all, write_predicate, out),
        Predicate::Not(all) => return write_all("not", all, write_predicate, out),
        Predicate::ElemMatchDocument(node) => {
            return write_all("elemMatch", std::slice::from_ref(&**node), write_node, out);
        }
        Predicate::Eq(_) => "eq",
        Predicate::Gt(_) => "gt",
        Predicate::Gte(_) => "gte",
        Predicate::Lt(_) => "lt",
        Predicate::Lte(_) => "lte",
        Predicate::Ne(_) => "ne",
        Predicate::In(_) => "in",
        Predicate::Exists(true) => "exists",
        Predicate::Exists(false) => "missing",
        Predicate::Type(_) => "type",
        Predicate::Regex(_) => "regex",
        Predicate::Size(_) => "size",
        Predicate::Mod(_) => "mod",
        Predicate::Geo(_) => "geo",
        Predicate::Near(_) => "near",
        Predicate::Bits { .. } => "bits",
    };
    out.push_str(name);
}

/// Writes conditions that belong together, in an order that does not depend on the client's.
fn write_all<T>(name: &str, all: &[T], write: fn(&T, &mut String), out: &mut String) {
    let text = |one: &T| {
        let mut text = String::new();
        write(one, &mut text);
        text
    };
    let mut texts: Vec<String> = all.iter().map(text).collect();
    texts.sort_unstable();
    out.push_str(name);
    out.push_str("\0(");
    for text in texts {
        out.push_str(&text);
        out.push_str("\0,");
    }
    out.push_str("\0)");
}

#[cfg(test)]
mod tests {
    use bson::{Document, doc};
    use document::Variables;

    use super::*;

    fn shape(filter: &Document, sort: &Document) -> Shape {
        let filter = Filter::parse(DocRef::Tree(filter), &Variables::default()).expect("a valid filter");
        let sort = SortSpec::parse(DocRef::Tree(sort)).expect("a valid sort");
        Shape::new(&filter, Some(&sort), None, Collation::simple())
    }

    #[test]
    fn values_and_the_order_of_conditions_do_not_change_a_shape() {
        let none = doc! {};
        let same = [
            (doc! { "a": 1 }, doc! { "a": { "$eq": "x" } }),
            (doc! { "a": 1, "b": { "$gt": 2 } }, doc! { "$and": [{ "b": { "$gt": 5 } }, { "a": [3] }] }),
            (doc! { "$or": [{ "a": 1 }, { "b": 1 }] }, doc! { "$or": [{ "b": 2 }, { "a": 2 }] }),
        ];
        for (one, other) in same {
            assert_eq!(shape(&one, &none), shape(&other, &none));
            assert_eq!(shape(&one, &none).hash(), shape(&other, &none).hash());
        }
    }

    #[test]
    fn operators_paths_and_sorts_change_a_shape() {
        let (plain, sorted) = (doc! {}, doc! { "a": -1 });
        let shapes = [
            shape(&doc! { "a": 1 }, &plain),
            shape(&doc! { "a": 1 }, &sorted),
            shape(&doc! { "a": 1 }, &doc! { "a": 1 }),
            shape(&doc! { "a": { "$gt": 1 } }, &plain),
            shape(&doc! { "a.b": 1 }, &plain),
            shape(&doc! { "a": 1, "b": 1 }, &plain),
            shape(&doc! { "$or": [{ "a": 1 }, { "b": 1 }] }, &plain),
        ];
        for (position, one) in shapes.iter().enumerate() {
            assert!(shapes.iter().skip(position + 1).all(|other| one != other), "{one:?}");
        }
    }
}
