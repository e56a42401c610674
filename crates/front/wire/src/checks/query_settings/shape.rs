//! The shape of a query as MongoDB shows it: the command with the types of its values in place of the values.
//!
//! Query settings apply to all queries of one shape. Always holds: queries that differ only in values of the same types have the
//! same shape. The hash is that of this shape, so it differs from the one that MongoDB computes.

use bson::{Bson, Document, doc};
use document::filter::is_operator_document;
use document::{DocBuf, DocRef, Value};
use ring::digest::{SHA256, digest};

use crate::call::Call;
use crate::request::fields::collation_of;

/// Fields of `find` that are a part of its shape as they are.
const FLAGS: [&str; 8] = [
    "allowDiskUse",
    "awaitData",
    "mirrored",
    "oplogReplay",
    "returnKey",
    "showRecordId",
    "singleBatch",
    "tailable",
];
/// Stages whose arguments have only names.
const NAMING_STAGES: [&str; 7] = ["$count", "$merge", "$out", "$sort", "$sortByCount", "$unset", "$unwind"];
/// Fields of stages that are names.
const NAMES: [&str; 10] = [
    "as",
    "coll",
    "connectFromField",
    "connectToField",
    "db",
    "depthField",
    "foreignField",
    "from",
    "into",
    "localField",
];

/// The shape of a `find`, `distinct` or `aggregate`. `None` for other commands, which have no settings.
pub(crate) fn shape_of(call: &Call<'_>) -> Option<Document> {
    let mut shape = doc! { "cmdNs": { "db": call.database, "coll": collection_of(call) } };
    if let Ok(Some(collation)) = collation_of(&call.fields) {
        shape.insert("collation", collation.to_document());
    }
    let document = |name: &str| call.fields.value(name).and_then(|value| value.as_document());
    if let Some(variables) = document("let") {
        shape.insert("let", expression(&Value::Document(variables)));
    }
    shape.insert("command", call.spec.name);
    match call.spec.name {
        "find" => {
            shape.insert("filter", document("filter").map(filter).unwrap_or_default());
            if let Some(fields) = document("projection").filter(|fields| !fields.is_empty()) {
                shape.insert("projection", projection(fields));
            }
            if let Some(keys) = document("sort").filter(|keys| !keys.is_empty()) {
                shape.insert("sort", keys.to_document());
            }
            for name in ["limit", "skip"] {
                if call.fields.value(name).is_some() {
                    shape.insert(name, "?number");
                }
            }
            for name in ["max", "min"] {
                if let Some(bound) = document(name) {
                    shape.insert(name, expression(&Value::Document(bound)));
                }
            }
            for name in FLAGS {
                if let Some(flag) = call.fields.bool(name) {
                    shape.insert(name, flag);
                }
            }
        }
        "distinct" => {
            shape.insert("key", call.fields.str("key").unwrap_or_default());
            if let Some(query) = document("query") {
                shape.insert("query", filter(query));
            }
        }
        "aggregate" => {
            shape.insert("pipeline", pipeline(&call.fields.value("pipeline")?));
            if let Some(flag) = call.fields.bool("allowDiskUse") {
                shape.insert("allowDiskUse", flag);
            }
        }
        _ => return None,
    }
    Some(shape)
}

/// The collection of a query, or the pseudo-collection of a pipeline on a database.
pub(super) fn collection_of<'a>(call: &Call<'a>) -> &'a str {
    call.target.decode().and_then(|name| name.as_str()).unwrap_or("$cmd.aggregate")
}

/// The hash of a shape: 64 hexadecimal digits.
pub(crate) fn hash(shape: &Document) -> base::Result<String> {
    let bytes = DocBuf::encode(shape)?;
    Ok(hex::encode_upper(digest(&SHA256, bytes.bytes())))
}

/// Whether the query only compares `_id` with a value. It has only one possible plan, and no settings.
pub(crate) fn is_by_id(shape: &Document) -> bool {
    let filter = shape.get_document("filter").or_else(|_| shape.get_document("query"));
    let Ok(filter) = filter else { return false };
    let by_id = filter.get_document("_id").is_ok_and(|condition| condition.contains_key("$eq"));
    by_id && filter.len() == 1
}

/// The type of a value.
fn literal(value: &Value<'_>) -> String {
    if value.is_number() {
        return "?number".to_owned();
    }
    match value {
        Value::Array(array) if array.is_empty() => "[]".to_owned(),
        Value::Array(array) => {
            let mut types: Vec<String> = array.iter().map(|element| literal(&element)).collect();
            types.dedup();
            match &types[..] {
                [only] => format!("?array<{only}>"),
                _ => "?array<>".to_owned(),
            }
        }
        other => format!("?{}", other.kind().name()),
    }
}

fn filter(filter: DocRef<'_>) -> Document {
    let mut conditions = Vec::new();
    add_conditions(filter, &mut conditions);
    match conditions.len() {
        0 => Document::new(),
        1 => conditions.pop().unwrap_or_default(),
        _ => doc! { "$and": conditions },
    }
}

fn add_conditions(document: DocRef<'_>, out: &mut Vec<Document>) {
    for (name, value) in document.iter() {
        match (name, &value) {
            ("$comment", _) => {}
            ("$and", Value::Array(branches)) => {
                branches
                    .iter()
                    .filter_map(|branch| branch.as_document())
                    .for_each(|branch| add_conditions(branch, out));
            }
            ("$or" | "$nor", Value::Array(branches)) => {
                let branches = branches.iter().filter_map(|branch| branch.as_document()).map(filter);
                out.push(doc! { name: branches.collect::<Vec<_>>() });
            }
            ("$expr", value) => out.push(doc! { name: expression(value) }),
            (name, value) if name.starts_with('$') => out.push(doc! { name: literal(value) }),
            (name, Value::Document(operators)) if is_operator_document(*operators) => {
                for (operator, operand) in operators.iter().filter(|(operator, _)| *operator != "$options") {
                    out.push(doc! { name: operation(operator, &operand) });
                }
            }
            (name, value) => out.push(doc! { name: { "$eq": literal(value) } }),
        }
    }
}

fn operation(operator: &str, operand: &Value<'_>) -> Document {
    let operations = |operators: DocRef<'_>| -> Document {
        operators.iter().flat_map(|(operator, operand)| operation(operator, &operand)).collect()
    };
    match (operator, operand) {
        ("$nin", operand) => doc! { "$not": { "$in": literal(operand) } },
        ("$not", Value::Document(operators)) => doc! { "$not": operations(*operators) },
        ("$elemMatch", Value::Document(conditions)) if is_operator_document(*conditions) => {
            doc! { "$elemMatch": operations(*conditions) }
        }
        ("$elemMatch", Value::Document(conditions)) => doc! { "$elemMatch": filter(*conditions) },
        ("$type", operand) => doc! { "$type": operand.to_bson() },
        (operator, operand) => doc! { operator: literal(operand) },
    }
}

/// An expression with the types of its constants.
fn expression(value: &Value<'_>) -> Bson {
    match value {
        Value::String(path) if path.starts_with('$') => (*path).into(),
        Value::Document(document) => document
            .iter()
            .map(|(name, value)| (name.to_owned(), operand(name, &value)))
            .collect::<Document>()
            .into(),
        Value::Array(array) => Bson::Array(array.iter().map(|element| expression(&element)).collect()),
        other => literal(other).into(),
    }
}

/// The operand of an operator or a stage. In a search, a string that begins with `$` is the user's text, and no path.
fn operand(name: &str, value: &Value<'_>) -> Bson {
    match (name, value) {
        ("$search" | "$searchMeta", Value::Document(_)) => literal(value).into(),
        _ => expression(value),
    }
}

fn projection(fields: DocRef<'_>) -> Document {
    let field = |(name, value): (&str, Value<'_>)| {
        let is_flag = value.is_number() || matches!(value, Value::Boolean(_));
        let shown = if is_flag { protocol::value::is_truthy(&value).into() } else { expression(&value) };
        (name.to_owned(), shown)
    };
    let mut shape: Document = fields.iter().map(field).collect();
    if !shape.contains_key("_id") && shape.values().any(|value| *value != Bson::Boolean(false)) {
        shape.insert("_id", true);
    }
    shape
}

fn pipeline(stages: &Value<'_>) -> Bson {
    let Value::Array(stages) = stages else { return Bson::Null };
    let stage = |stage: Value<'_>| -> Bson {
        let arguments = stage.as_document().into_iter().flat_map(|stage| stage.iter());
        arguments.map(|(name, value)| (name.to_owned(), argument(name, &value))).collect::<Document>().into()
    };
    Bson::Array(stages.iter().map(stage).collect())
}

/// The argument of a stage.
fn argument(stage: &str, value: &Value<'_>) -> Bson {
    match (stage, value) {
        ("$match", Value::Document(conditions)) => filter(*conditions).into(),
        ("$facet", Value::Document(pipelines)) => {
            let facet = |(name, stages): (&str, Value<'_>)| (name.to_owned(), pipeline(&stages));
            pipelines.iter().map(facet).collect::<Document>().into()
        }
        (stage, value) if NAMING_STAGES.contains(&stage) => value.to_bson(),
        ("$lookup" | "$graphLookup" | "$unionWith", Value::Document(fields)) => {
            let field = |(name, value): (&str, Value<'_>)| {
                let shown = match name {
                    "pipeline" => pipeline(&value),
                    name if NAMES.contains(&name) => value.to_bson(),
                    _ => expression(&value),
                };
                (name.to_owned(), shown)
            };
            fields.iter().map(field).collect::<Document>().into()
        }
        ("$unionWith", value) => value.to_bson(),
        (stage, value) => operand(stage, value),
    }
}

#[cfg(test)]
mod tests {
    use bson::bson;

    use super::*;

    #[test]
    fn the_text_of_a_search_is_no_part_of_its_shape() {
        let search = bson!([{ "$search": { "text": { "query": "$5 secret", "path": "title" } } }]);
        assert_eq!(pipeline(&Value::from(&search)), bson!([{ "$search": "?object" }]));
        let fusion = bson!([{ "$scoreFusion": { "input": { "pipelines": { "words": search } } } }]);
        assert!(!pipeline(&Value::from(&fusion)).to_string().contains("secret"));
    }
}
