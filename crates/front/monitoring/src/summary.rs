//! How lists of operations, the profiler and the log show a command and its client. Always holds: they show no secrets.

use bson::{Bson, Document, doc};
use catalog::AccessName;
use document::display::show_document;
use document::{DocRef, RawDoc, Value};
use protocol::message::Sequence;

/// Longest command that is shown as a document. A longer one is shown as a truncated text.
pub const SHOWN_BYTES_MAX: usize = 1024;
/// The commands that contain secrets. Only their names are shown.
const SECRET: &[&str] = &["authenticate", "createUser", "saslContinue", "saslStart", "updateUser"];
/// The field of a listed operation with its example.
pub const EXAMPLE: &str = "example";
/// A larger command or statement gives no example.
const EXAMPLE_BYTES_MAX: usize = 4096;

/// Whether a command contains secrets.
pub fn is_secret(command: &str) -> bool {
    SECRET.contains(&command)
}

/// A user as `{user, db}`.
pub fn shown_user(user: &AccessName) -> Bson {
    doc! { "user": &user.name, "db": &user.database }.into()
}

/// A count as BSON has it.
pub fn long(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// A number for which MongoDB's replies have 32 bits. Java's `getInteger` throws for 64, so it gets these only if it needs them.
pub fn narrow(number: i64) -> Bson {
    i32::try_from(number).map_or(Bson::Int64(number), Bson::Int32)
}

/// Applies [`narrow`] to the numbers of a document, but not to those of the documents in it.
pub fn narrow_fields(document: &mut Document) {
    for (_, value) in document.iter_mut() {
        if let Bson::Int64(number) = *value {
            *value = narrow(number);
        }
    }
}

/// MongoDB's name for the kind of an operation.
pub fn kind(command: &str) -> &str {
    match command {
        "delete" => "remove",
        "find" => "query",
        "getMore" => "getmore",
        "insert" | "update" => command,
        _ => "command",
    }
}

/// A command as lists of operations show it, without secrets.
pub fn shown(name: &str, body: RawDoc<'_>) -> Document {
    if is_secret(name) || body.get("speculativeAuthenticate").is_some() {
        return doc! { name: 1 };
    }
    shown_within(body, SHOWN_BYTES_MAX)
}

/// A command or a statement as a document if it has at most `bytes_max`, and otherwise as a truncated text.
pub(crate) fn shown_within(body: RawDoc<'_>, bytes_max: usize) -> Document {
    if body.bytes().len() > bytes_max {
        // Clients find their own operations by the comment.
        let kept = body.iter().filter(|(name, value)| {
            *name == "comment" && value.as_str().is_some_and(|text| text.len() <= SHOWN_BYTES_MAX)
        });
        let mut shown = doc! { "$truncated": show_document(DocRef::Raw(body)) };
        shown.extend(kept.map(|(name, value)| (name.to_owned(), value.to_bson())));
        return shown;
    }
    body.iter().map(|(name, value)| (name.to_owned(), value.to_bson())).collect()
}

/// How a command finds its documents, as `{pipeline, hint}`. Of several statements, the first one counts.
pub fn example(name: &str, body: RawDoc<'_>, sequences: &[Sequence]) -> Option<Document> {
    let statement = |field| match body.get(field) {
        Some(statements) => match statements.as_array()?.iter().next()? {
            Value::Document(DocRef::Raw(statement)) => Some(statement),
            _ => None,
        },
        None => Some(sequences.first()?.documents.first()?.as_raw()),
    };
    let (source, filter) = match name {
        "find" | "aggregate" => (body, "filter"),
        "count" | "distinct" | "findAndModify" => (body, "query"),
        "update" => (statement("updates")?, "q"),
        "delete" => (statement("deletes")?, "q"),
        _ => return None,
    };
    if source.bytes().len() > EXAMPLE_BYTES_MAX || source.get("collation").is_some() {
        return None;
    }
    let field = |name| source.get(name).map(|value| value.to_bson());
    let stages = [("$match", filter), ("$sort", "sort")].into_iter();
    let stages = Vec::from_iter(stages.filter_map(|(stage, name)| Some(doc! { stage: field(name)? })));
    Some(doc! { "pipeline": field("pipeline").unwrap_or(stages.into()), "hint": field("hint") })
}

/// Keeps the documents with the largest values of a 64-bit integer, in descending order.
pub fn keep_largest(documents: &mut Vec<Document>, field: &str, count: usize) {
    documents.sort_by_cached_key(|document| std::cmp::Reverse(document.get_i64(field).unwrap_or(0)));
    documents.truncate(count);
}
