//! The shape of a command: its fields without their values, for the log, for grouping slow queries, and for statistics.
//!
//! `{ find: "orders", filter: { qty: { $gt: ? } }, limit: ? }`. Of a list of values, only the first one is shown. Documents to
//! insert are only counted. `role` says what is no value, such as a path or a joined collection.
//!
//! The log needs only this text. Statistics keep a [`QueryShape`] for each statement, which can also be analysed.

mod role;
mod mask;
pub(super) mod statements;

use std::borrow::Cow;
use std::fmt::Write;

use bson::{Document, doc};
use document::value::RawElement;
use document::{DocBuf, RawDoc, Value};
use protocol::message::{Request, Sequence};
use protocol::value::is_truthy;

use self::mask::ANY_VALUE;
use self::role::Role;
use self::statements::{Content, Statement, elements};
use crate::summary::is_secret;

/// The longest shape, in bytes.
const BYTES_MAX: usize = 1024;
/// The commands whose fields have roles. All fields of others are values.
const WITH_ROLES: [&str; 8] =
    ["find", "aggregate", "count", "distinct", "findAndModify", "update", "delete", "bulkWrite"];
/// The largest command of a [`QueryShape`], in bytes.
const MASKED_BYTES_MAX: usize = 8 * 1024;

/// The shape of one statement.
pub struct QueryShape {
    /// The full name of its collection.
    pub namespace: String,
    /// A command with only this statement, and with placeholders for its values (`mask`).
    pub command: DocBuf,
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
    pub fn text(&self) -> String {
        text(self.command.as_raw(), &[])
    }

    /// The fields of the statement. Those of a read or an insert are the command's.
    pub fn statement(&self) -> Document {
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

/// The fields of a statement of `update` or `delete`, with placeholders for their values.
pub(super) fn masked(command: &'static str, fields: RawDoc<'_>) -> Document {
    Statement { command, database: "", collection: b"", content: Content::Fields(fields), share: (1, 1) }
        .masked()
}

/// A command with placeholders for its values. It keeps its first field, if that names a collection.
pub(super) fn masked_command(command: &'static str, body: RawDoc<'_>) -> Document {
    let Some((name, Value::String(target))) = body.iter().next() else { return masked(command, body) };
    let content = Content::AfterTarget(body);
    let mut fields = doc! { name: target };
    fields.extend(Statement { command, database: "", collection: b"", content, share: (1, 1) }.masked());
    fields
}

/// The shape of a command.
pub fn of(name: &str, request: &Request) -> String {
    if is_secret(name) {
        return format!("{{ {name}: ? }}");
    }
    text(request.body.as_raw(), &request.sequences)
}

/// The shape of a write for the history, much as a shell has it: `updateMany({ qty: ? }, { $set: { sold: ? } })`.
pub fn brief(name: &'static str, request: &Request) -> Cow<'static, str> {
    let body = request.body.as_raw();
    let all = match name {
        "update" => statements::documents(request, "updates"),
        "delete" => statements::documents(request, "deletes"),
        "findAndModify" | "aggregate" => [body].into_iter().collect(),
        _ => return name.into(),
    };
    let (mut text, mut is_many) = (String::with_capacity(128), false);
    text.push_str(name);
    for field in all.first().into_iter().flat_map(|first| elements(*first)) {
        let is_set = || field.decode().is_some_and(|value| is_truthy(&value));
        match field.name {
            b"q" | b"u" | b"query" | b"update" | b"pipeline" => {
                text.push_str(if text.len() == name.len() { "(" } else { ", " });
                add(&mut text, field, Role::of_field(field.name));
            }
            b"multi" => is_many = is_set(),
            b"limit" => is_many = !is_set(),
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
    let has_roles = body.iter().next().is_some_and(|(command, _)| WITH_ROLES.contains(&command));
    let role = |name: &[u8]| if has_roles { Role::of_field(name) } else { Role::Value };
    for (position, element) in elements(body).enumerate().filter(|(_, element)| !is_hidden(element.name)) {
        field(&mut text, element.name, |text| match element.decode() {
            Some(Value::String(target)) if position == 0 => push(text, format_args!("{target:?}")),
            Some(Value::Array(documents)) if element.name == b"documents" => {
                push(text, format_args!("[{}]", documents.len()));
            }
            _ => add(text, element, role(element.name)),
        });
    }
    for sequence in sequences {
        let first = sequence.documents.first().filter(|_| sequence.name != "documents");
        field(&mut text, sequence.name.as_bytes(), |text| match first {
            Some(first) => {
                push(text, format_args!("[{}: ", sequence.documents.len()));
                add_document(text, first.as_raw(), role(sequence.name.as_bytes()));
                text.push(']');
            }
            None => push(text, format_args!("[{}]", sequence.documents.len())),
        });
    }
    text.push_str(" }");
    text
}

fn field(text: &mut String, name: &[u8], value: impl FnOnce(&mut String)) {
    if text.len() > BYTES_MAX {
        if !text.ends_with("...") {
            text.push_str("...");
        }
        return;
    }
    let separator = if text.ends_with("{ ") { "" } else { ", " };
    text.extend([separator, &String::from_utf8_lossy(name.get(..BYTES_MAX).unwrap_or(name)), ": "]);
    value(text);
}

fn push(text: &mut String, part: std::fmt::Arguments<'_>) {
    text.write_fmt(part).expect("writing to a string does not fail");
}

fn add(text: &mut String, element: RawElement<'_>, role: Role) {
    if element.is_document() {
        return add_document(text, RawDoc::new(element.value), role);
    }
    if element.is_array() {
        return add_array(text, RawDoc::new(element.value), role.of_array(element.name));
    }
    match (role.keeps(element) && element.value != ANY_VALUE).then(|| element.decode()).flatten() {
        Some(Value::String(name)) => {
            push(text, format_args!("{:?}", &name[..name.floor_char_boundary(BYTES_MAX)]))
        }
        Some(Value::Boolean(flag)) => push(text, format_args!("{flag}")),
        Some(Value::Int32(number)) => push(text, format_args!("{number}")),
        Some(Value::Int64(number)) => push(text, format_args!("{number}")),
        Some(Value::Double(number)) => push(text, format_args!("{number}")),
        _ => text.push('?'),
    }
}

fn add_array(text: &mut String, array: RawDoc<'_>, role: Role) {
    text.push('[');
    for (position, element) in elements(array).enumerate() {
        if position > 0 && (role.is_list() || text.len() > BYTES_MAX) {
            break;
        }
        if role.includes(element, position, 1) {
            text.push_str(if position > 0 { ", " } else { "" });
            add(text, element, role.of_element());
        }
    }
    text.push(']');
}

fn add_document(text: &mut String, document: RawDoc<'_>, role: Role) {
    if elements(document).next().is_none() {
        text.push_str("{}");
        return;
    }
    text.push_str("{ ");
    elements(document)
        .for_each(|member| field(text, member.name, |text| add(text, member, role.of_member(member))));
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
        let long = "a.".repeat(100_000);
        for body in [doc! { "find": "c", "projection": { &long: 1 } }, doc! { "distinct": "c", "key": &long }]
        {
            assert!(shape("find", body, &[]).len() < 2 * BYTES_MAX);
        }
    }
}
