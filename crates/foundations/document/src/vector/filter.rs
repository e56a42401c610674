//! The filter of a `$vectorSearch`: the part of the query language that MongoDB's search indexes support.
//!
//! Always holds: a filter that is accepted matches the same documents as there.

use base::Result;

use super::{VectorIndex, refused};
use crate::value::{ArrayRef, DocRef, DocWriter, ElementNames, Value};

/// The subtype of UUIDs.
const UUID_SUBTYPE: u8 = 4;

/// Writes the fields of a filter. Filters are never decoded here, because that takes forty times their size.
type Write<'w, T> = &'w dyn Fn(&mut DocWriter, T) -> Result<()>;

impl VectorIndex {
    /// Checks a filter that the query language accepts. Writes the filter with the same meaning for all documents: unlike in
    /// the query language, null does not match a missing field.
    ///
    /// Fails with `UnknownError` (8) for fields that are not indexed, and for other operators and types.
    pub(crate) fn write_filter(&self, out: &mut DocWriter, filter: DocRef<'_>) -> Result<()> {
        write_all(out, filter, &|out, (name, value)| match (name, value) {
            ("$and" | "$or" | "$nor", Value::Array(branches)) => {
                write_list(out, name, branches.iter(), &|out, branch| {
                    let branch = branch
                        .as_document()
                        .ok_or_else(|| refused(format!("\"filter.{name}\" must have documents")))?;
                    self.write_filter(out, branch)
                })
            }
            (operator, _) if operator.starts_with('$') => {
                Err(refused(format!("\"filter\" does not support the operator {operator}")))
            }
            (path, _) if !self.filters_by(path) => {
                Err(refused(format!("Path '{path}' needs to be indexed as filter")))
            }
            (path, value) => write_conditions(out, path, value),
        })
    }
}

/// Writes a filter that requires what `write` makes of each field.
fn write_all<'a>(
    out: &mut DocWriter,
    fields: DocRef<'a>,
    write: Write<'_, (&'a str, Value<'a>)>,
) -> Result<()> {
    match fields.iter().nth(1) {
        None => fields.iter().try_for_each(|field| write(out, field)),
        Some(_) => write_list(out, "$and", fields.iter(), write),
    }
}

/// Writes a logical operator with a branch for each item.
fn write_list<T>(
    out: &mut DocWriter,
    operator: &str,
    items: impl Iterator<Item = T>,
    write: Write<'_, T>,
) -> Result<()> {
    let (mut outcome, mut names) = (Ok(()), ElementNames::default());
    out.nested(operator.as_bytes(), true, |out| {
        for item in items {
            out.nested(names.next_name(), false, |out| outcome = write(out, item));
            if outcome.is_err() {
                break;
            }
        }
    });
    outcome
}

/// The conditions on one field: for a value, or for each operator of a document.
fn write_conditions(out: &mut DocWriter, path: &str, value: Value<'_>) -> Result<()> {
    match value {
        Value::Document(operators)
            if operators.iter().next().is_some_and(|(first, _)| first.starts_with('$')) =>
        {
            write_all(out, operators, &|out, (operator, argument)| {
                write_condition(out, path, operator, argument)
            })
        }
        value => write_condition(out, path, "$eq", value),
    }
}

fn write_condition(out: &mut DocWriter, path: &str, operator: &str, argument: Value<'_>) -> Result<()> {
    let refuse = |what: &str| Err(refused(format!("\"filter.{path}\" {what}")));
    match (operator, argument) {
        ("$not", Value::Document(_)) => {
            return write_list(out, "$nor", std::iter::once(argument), &|out, inner| {
                write_conditions(out, path, inner)
            });
        }
        ("$eq" | "$ne", Value::Null) | ("$exists", Value::Boolean(_)) => {}
        ("$eq" | "$ne" | "$gt" | "$gte" | "$lt" | "$lte", value) => check_value(path, &value)?,
        ("$in" | "$nin", Value::Array(values)) => check_list(path, values)?,
        ("$exists", _) => return refuse("must have a boolean for $exists"),
        _ => return refuse(&format!("does not support the operator {operator}")),
    }
    let is_null = |out: &mut DocWriter| out.field("$type", &Value::String("null"));
    out.nested(path.as_bytes(), false, |out| match (operator, argument) {
        ("$eq", Value::Null) => is_null(out),
        ("$ne", Value::Null) => out.nested(b"$not", false, is_null),
        _ => out.field(operator, &argument),
    });
    Ok(())
}

fn check_value(path: &str, value: &Value<'_>) -> Result<()> {
    match type_of(value) {
        Some(_) => Ok(()),
        None => Err(refused(format!(
            "\"filter.{path}\" must be a boolean, objectId, number, string, date, uuid or null"
        ))),
    }
}

fn check_list(path: &str, values: ArrayRef<'_>) -> Result<()> {
    let mut types = values.iter().map(|value| type_of(&value));
    match types.next().flatten().is_some_and(|first| types.all(|other| other == Some(first))) {
        true => Ok(()),
        false => Err(refused(format!(
            "\"filter.{path}\" must have a list of values of one type: boolean, objectId, number, string, date or uuid"
        ))),
    }
}

/// The types of values that can be compared. All numbers have the same one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FilterType {
    Boolean,
    Date,
    Number,
    ObjectId,
    String,
    Uuid,
}

fn type_of(value: &Value<'_>) -> Option<FilterType> {
    match value {
        Value::Boolean(_) => Some(FilterType::Boolean),
        Value::DateTime(_) => Some(FilterType::Date),
        Value::Int32(_) | Value::Int64(_) | Value::Double(_) => Some(FilterType::Number),
        Value::ObjectId(_) => Some(FilterType::ObjectId),
        Value::String(_) => Some(FilterType::String),
        Value::Binary { subtype: UUID_SUBTYPE, .. } => Some(FilterType::Uuid),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use bson::{Document, doc};

    use super::*;

    #[test]
    fn filters_keep_their_meaning_except_for_null() {
        let definition = doc! { "fields": [
            { "type": "vector", "path": "v", "numDimensions": 2, "similarity": "cosine" },
            { "type": "filter", "path": "a" },
            { "type": "filter", "path": "b" },
        ] };
        let index = VectorIndex::parse(DocRef::Tree(&definition)).expect("is valid");
        let checked = |filter: Document| {
            let mut out = DocWriter::with_capacity(0);
            index
                .write_filter(&mut out, DocRef::Tree(&filter))
                .map(|()| out.finish().expect("is BSON").to_document())
        };
        assert_eq!(checked(doc! {}), Ok(doc! {}));
        assert_eq!(checked(doc! { "a": 1 }), Ok(doc! { "a": { "$eq": 1 } }));
        assert_eq!(checked(doc! { "a": null }), Ok(doc! { "a": { "$type": "null" } }));
        let all = doc! { "$or": [{ "a": { "$gt": 1 } }], "b": { "$ne": null } };
        let expected =
            doc! { "$and": [{ "$or": [{ "a": { "$gt": 1 } }] }, { "b": { "$not": { "$type": "null" } } }] };
        assert_eq!(checked(all), Ok(expected));
        let negated = doc! { "a": { "$not": { "$gt": 1, "$lt": 3 } } };
        let expected = doc! { "$nor": [{ "$and": [{ "a": { "$gt": 1 } }, { "a": { "$lt": 3 } }] }] };
        assert_eq!(checked(negated), Ok(expected));
        for refused in [
            doc! { "c": 1 },
            doc! { "a": { "$regex": "x" } },
            doc! { "a": [1] },
            doc! { "a": { "$in": [1, "x"] } },
        ] {
            checked(refused).expect_err("is refused");
        }
    }
}
