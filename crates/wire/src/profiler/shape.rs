//! The shape of a command: its fields without their values, for the log, for grouping slow queries, and for statistics.
//!
//! `{ find: "orders", filter: { qty: { $gt: ? } }, limit: ? }`. Of an array, only the first element is shown, except for
//! stages and clauses. Documents to insert are only counted.
//!
//! The log needs only this text. Statistics keep a [`QueryShape`] for each statement, which can also be analysed.

mod mask;
pub(super) mod statements;

use std::borrow::Cow;
use std::fmt::Write;

use bson::{Document, doc};
use document::{DocBuf, DocRef, RawDoc, Value};
use protocol::message::{Request, Sequence};
use protocol::value::is_truthy;

use self::statements::{Content, Statement};
use crate::summary::is_secret;

/// The longest shape, in bytes.
const BYTES_MAX: usize = 1024;
/// The largest command of a [`QueryShape`], in bytes.
const MASKED_BYTES_MAX: usize = 8 * 1024;

/// The shape of one statement.
pub(crate) struct QueryShape {
    pub(crate) namespace: String,
    /// A command with only this statement, and with placeholders for its values (`mask`).
    pub(crate) command: DocBuf,
}

impl QueryShape {
    /// `None` if it is too large, which a valid statement is not.
    pub(super) fn of(statement: &Statement<'_>) -> Option<QueryShape> {
        let collection = std::str::from_utf8(statement.collection).ok()?;
        let (mut command, fields) = (doc! { statement.command: collection }, statement.masked());
        if matches!(statement.command, "update" | "delete") {
            // `bulkWrite` has other names for the same.
            let fields = fields.into_iter().map(|(name, value)| match (statement.command, name.as_str()) {
                (_, "filter") => ("q".to_owned(), value),
                (_, "updateMods") => ("u".to_owned(), value),
                ("delete", "multi") => ("limit".to_owned(), i32::from(value.as_bool() != Some(true)).into()),
                _ => (name, value),
            });
            command.insert(format!("{}s", statement.command), vec![Document::from_iter(fields)]);
        } else {
            command.extend(fields);
        }
        let (namespace, command) =
            (format!("{}.{collection}", statement.database), DocBuf::encode(&command).ok()?);
        (namespace.len() + command.bytes().len() <= MASKED_BYTES_MAX)
            .then_some(QueryShape { namespace, command })
    }

    /// As the log would show it.
    pub(crate) fn text(&self) -> String {
        text(self.command.as_raw(), &[])
    }

    /// The fields of the statement. Those of a read or an insert are the command's.
    pub(crate) fn statement(&self) -> Document {
        let command = self.command.to_document();
        let listed = ["updates", "deletes"]
            .into_iter()
            .find_map(|list| command.get_array(list).ok()?.first()?.as_document().cloned());
        listed.unwrap_or(command)
    }
}

/// Whether any command may have this field, so that it is no part of a shape. Comments are logged on their own.
#[inline]
fn is_hidden(name: &[u8]) -> bool {
    matches!(name, b"$clusterTime" | b"$db" | b"$readPreference" | b"lsid" | b"comment")
}

/// Whether each element of an array with this name belongs to the shape.
fn has_clauses(name: &[u8]) -> bool {
    matches!(name, b"pipeline" | b"$and" | b"$or" | b"$nor")
}

/// The fields of a statement of `update` or `delete`, with placeholders for their values.
pub(super) fn masked(command: &'static str, fields: RawDoc<'_>) -> Document {
    Statement { command, database: "", collection: b"", content: Content::Fields(fields), share: (1, 1) }
        .masked()
}

/// The shape of a command.
pub(crate) fn of(name: &str, request: &Request) -> String {
    if is_secret(name) {
        return format!("{{ {name}: ? }}");
    }
    text(request.body.as_raw(), &request.sequences)
}

/// The shape of a write for the history, much as a shell has it: `updateMany({ qty: ? }, { $set: { sold: ? } })`.
pub(crate) fn brief(name: &'static str, request: &Request) -> Cow<'static, str> {
    let body = request.body.as_raw();
    let all = match name {
        "update" => statements::documents(request, "updates"),
        "delete" => statements::documents(request, "deletes"),
        "findAndModify" | "aggregate" => [body].into_iter().collect(),
        _ => return name.into(),
    };
    let (mut text, mut is_many) = (String::with_capacity(128), false);
    text.push_str(name);
    for (field, value) in all.first().into_iter().flat_map(|first| first.iter()) {
        match field {
            "q" | "u" | "query" | "update" | "pipeline" => {
                text.push_str(if text.len() == name.len() { "(" } else { ", " });
                add_named(&mut text, field, &value);
            }
            "multi" => is_many = is_truthy(&value),
            "limit" => is_many = !is_truthy(&value),
            _ => {}
        }
    }
    text.push_str(if text.len() == name.len() { "" } else { ")" });
    if matches!(name, "update" | "delete") {
        text.insert_str(name.len(), if is_many { "Many" } else { "One" });
    }
    if all.len() > 1 {
        push(&mut text, format_args!(" and {} more", all.len() - 1));
    }
    text.into()
}

fn text(body: RawDoc<'_>, sequences: &[Sequence]) -> String {
    let mut text = String::from("{ ");
    for (position, (name, value)) in body.iter().enumerate() {
        if is_hidden(name.as_bytes()) {
            continue;
        }
        match value {
            Value::String(target) if position == 0 => {
                field(&mut text, name, |text| push(text, format_args!("{target:?}")))
            }
            Value::Array(documents) if name == "documents" => {
                field(&mut text, name, |text| push(text, format_args!("[{}]", documents.len())));
            }
            value => field(&mut text, name, |text| add_named(text, name, &value)),
        }
    }
    for sequence in sequences {
        let first = sequence.documents.first().filter(|_| sequence.name != "documents");
        field(&mut text, &sequence.name, |text| match first {
            Some(first) => {
                push(text, format_args!("[{}: ", sequence.documents.len()));
                add_document(text, first.as_doc());
                text.push(']');
            }
            None => push(text, format_args!("[{}]", sequence.documents.len())),
        });
    }
    text.push_str(" }");
    text
}

fn field(text: &mut String, name: &str, value: impl FnOnce(&mut String)) {
    if text.len() > BYTES_MAX {
        if !text.ends_with("...") {
            text.push_str("...");
        }
        return;
    }
    let separator = if text.ends_with("{ ") { "" } else { ", " };
    text.extend([separator, name, ": "]);
    value(text);
}

fn push(text: &mut String, part: std::fmt::Arguments<'_>) {
    text.write_fmt(part).expect("writing to a string does not fail");
}

fn add_named(text: &mut String, name: &str, value: &Value<'_>) {
    let (true, Value::Array(parts)) = (has_clauses(name.as_bytes()), value) else {
        return add(text, value);
    };
    text.push('[');
    for (position, part) in parts.iter().enumerate() {
        if text.len() > BYTES_MAX {
            break;
        }
        text.push_str(if position > 0 { ", " } else { "" });
        add(text, &part);
    }
    text.push(']');
}

fn add(text: &mut String, value: &Value<'_>) {
    match value {
        Value::Document(document) => add_document(text, *document),
        Value::Array(elements) => match elements.iter().next() {
            Some(first) => {
                text.push('[');
                add(text, &first);
                text.push(']');
            }
            None => text.push_str("[]"),
        },
        _ => text.push('?'),
    }
}

fn add_document(text: &mut String, document: DocRef<'_>) {
    if document.is_empty() {
        text.push_str("{}");
        return;
    }
    text.push_str("{ ");
    document.iter().for_each(|(name, value)| field(text, name, |text| add_named(text, name, &value)));
    text.push_str(" }");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(name: &str, body: Document, updates: &[Document]) -> String {
        let encode = |document: &Document| DocBuf::encode(document).expect("encodes");
        let documents: Vec<DocBuf> = updates.iter().map(encode).collect();
        let sequence = Sequence { name: "updates".to_owned(), documents };
        let sequences = if updates.is_empty() { Vec::new() } else { vec![sequence] };
        of(name, &Request { body: encode(&body), sequences, more_to_come: false, exhaust_allowed: false })
    }

    #[test]
    fn a_shape_has_the_names_of_fields_and_no_values() {
        let find = doc! { "find": "orders", "filter": { "qty": { "$in": [1, 2] }, "a": {} }, "$db": "shop", "comment": "x" };
        assert_eq!(shape("find", find, &[]), "{ find: \"orders\", filter: { qty: { $in: [?] }, a: {} } }");
        let update = doc! { "q": { "_id": 1 }, "u": { "$set": { "secret": "s" } } };
        let shown = shape("update", doc! { "update": "c" }, &[update.clone(), update]);
        assert_eq!(shown, "{ update: \"c\", updates: [2: { q: { _id: ? }, u: { $set: { secret: ? } } }] }");
        let user = doc! { "createUser": "ada", "pwd": "secret" };
        assert_eq!(shape("createUser", user, &[]), "{ createUser: ? }");
    }

    #[test]
    fn a_brief_shape_has_the_first_statement() {
        let brief = |name, body| {
            let body = DocBuf::encode(&body).expect("encodes");
            brief(name, &Request { body, sequences: Vec::new(), more_to_come: false, exhaust_allowed: false })
        };
        let update = doc! { "q": { "a": 1 }, "u": { "$set": { "b": "secret" } }, "multi": true };
        assert_eq!(
            brief("update", doc! { "update": "c", "updates": [&update, &update] }),
            "updateMany({ a: ? }, { $set: { b: ? } }) and 1 more"
        );
        assert_eq!(
            brief("delete", doc! { "delete": "c", "deletes": [{ "q": {}, "limit": 1 }] }),
            "deleteOne({})"
        );
        assert_eq!(brief("createUser", doc! { "createUser": "ada", "pwd": "secret" }), "createUser");
    }

    #[test]
    fn a_long_shape_is_truncated() {
        let filter: Document = (0..10_000).map(|number| (format!("field{number}"), number.into())).collect();
        let shown = shape("find", doc! { "find": "c", "filter": filter }, &[]);
        assert!(shown.len() < 2 * BYTES_MAX && shown.contains("..."), "{shown}");
    }
}
