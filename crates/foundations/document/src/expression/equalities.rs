//! The equalities of fields that an expression requires, so that a filter with `$expr` can use indexes and the shard key.
//!
//! Always holds: if the expression is true for a document, the document matches each of them as an ordinary condition. The reverse
//! does not hold, because such a condition also matches the elements of arrays.

use bson::Bson;

use super::{Expression, ExpressionNode};
use crate::path::Path;

/// A field has one of these values.
pub struct Equality<'e> {
    /// The field.
    pub path: &'e Path,
    /// The values.
    pub values: Vec<&'e Bson>,
}

/// A field is above or below a value, in the order of all types.
#[derive(Clone, Copy, Debug)]
pub struct FieldRange<'e> {
    /// The field.
    pub path: &'e Path,
    /// The value. Null is below it.
    pub value: &'e Bson,
    /// Whether the field is above the value, and not below.
    pub is_above: bool,
    /// Whether they may be equal.
    pub is_inclusive: bool,
}

impl Expression {
    /// The operands, if the expression is a call of this operator.
    pub fn operands_of(&self, name: &str) -> Option<&[Option<Expression>]> {
        match &self.node {
            ExpressionNode::Call { operator, arguments } if operator.name == name => Some(arguments),
            _ => None,
        }
    }

    /// Comparisons of fields with constants that hold whenever the expression is true. There may be others. They are no
    /// ordinary conditions, which compare only within a type.
    pub fn ranges(&self) -> Vec<FieldRange<'_>> {
        let ExpressionNode::Call { operator, arguments } = &self.node else { return Vec::new() };
        let (is_above, is_inclusive) = match operator.name {
            "$and" => return arguments.iter().flatten().flat_map(Expression::ranges).collect(),
            "$gt" | "$gte" => (true, operator.name == "$gte"),
            "$lt" | "$lte" => (false, operator.name == "$lte"),
            _ => return Vec::new(),
        };
        let [Some(left), Some(right)] = arguments.as_slice() else { return Vec::new() };
        [(left, right, is_above), (right, left, !is_above)]
            .into_iter()
            .filter_map(|(field, value, is_above)| {
                let is_bound = |value: &&Bson| {
                    is_plain(value) || matches!(value, Bson::Document(_) | Bson::Timestamp(_))
                };
                let value = value.as_constant().filter(is_bound)?;
                Some(FieldRange { path: field.as_field_path()?, value, is_above, is_inclusive })
            })
            .collect()
    }

    /// Equalities that hold whenever the expression is true. There may be others.
    pub fn equalities(&self) -> Vec<Equality<'_>> {
        let ExpressionNode::Call { operator, arguments } = &self.node else { return Vec::new() };
        let operands = arguments.iter().flatten();
        let found = match (operator.name, arguments.as_slice()) {
            ("$and", _) => return operands.flat_map(Expression::equalities).collect(),
            ("$or", _) => of_alternatives(operands),
            ("$eq", [Some(left), Some(right)]) => [(left, right), (right, left)]
                .into_iter()
                .find_map(|(field, value)| of_field(field, std::slice::from_ref(value.as_constant()?))),
            ("$in", [Some(field), Some(list)]) => {
                list.as_constant().and_then(Bson::as_array).and_then(|values| of_field(field, values))
            }
            _ => None,
        };
        found.into_iter().collect()
    }
}

/// The values of a field that every alternative has an equality on.
fn of_alternatives<'e>(mut alternatives: impl Iterator<Item = &'e Expression>) -> Option<Equality<'e>> {
    let mut all = alternatives.next()?.equalities().into_iter().next()?;
    for alternative in alternatives {
        let same = alternative.equalities().into_iter().find(|other| other.path == all.path)?;
        all.values.extend(same.values);
    }
    Some(all)
}

fn of_field<'e>(field: &'e Expression, values: &'e [Bson]) -> Option<Equality<'e>> {
    let ExpressionNode::Field(path) = &field.node else { return None };
    values.iter().all(is_plain).then(|| Equality { path, values: values.iter().collect() })
}

/// Whether a path that has this value passes through no array, and filters give the value no special meaning.
fn is_plain(value: &Bson) -> bool {
    use Bson::{Binary, Boolean, DateTime, Decimal128, Double, Int32, Int64, ObjectId, String};
    matches!(
        value,
        Binary(_)
            | Boolean(_)
            | DateTime(_)
            | Decimal128(_)
            | Double(_)
            | Int32(_)
            | Int64(_)
            | ObjectId(_)
            | String(_)
    )
}
