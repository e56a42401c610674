//! The command of an operation, as `system.profile` and the lists of running operations show it.
//!
//! The node that runs a command lists it in two forms: without its values, and with them. The node that answers the reader of the list
//! keeps one form ([`reveal_values`]). Always holds: a user sees the values of another user's command only with the privilege to read
//! all collections that the command may name.

use access::{ActionSet, Privileges, Securable, actions};
use bson::{Bson, Document, doc};
use document::{DocBuf, RawDoc, Value};
use router::config_database::FULL_COMMAND;

use super::shape;
use crate::summary::{SHOWN_BYTES_MAX, shown, shown_within};

/// The commands that have values of their own collection. A pipeline may also name other collections.
const OF_ONE_COLLECTION: &[&str] = &[
    "aggregate",
    "count",
    "dataSize",
    "delete",
    "distinct",
    "find",
    "findAndModify",
    "insert",
    "moveChunk",
    "planCacheClear",
    "planCacheClearFilters",
    "planCacheSetFilter",
    "split",
    "splitVector",
    "update",
];
/// The commands that may have values of any collection of their database.
const OF_ONE_DATABASE: &[&str] = &["explain", "mapReduce"];
/// The commands that may have values of any database.
const OF_ANY_DATABASE: &[&str] = &["bulkWrite", "psdbHistory", "psdbUndo"];
/// The stages that read another collection of their database, and those that may write to any database.
const JOINS: &[&str] = &["$lookup", "$graphLookup", "$unionWith"];
const WRITES: &[&str] = &["$merge", "$out"];
/// The field beside [`FULL_COMMAND`] with the database that its reader must be able to read, or with `""` for all databases. Without
/// this field, the collection of the operation is enough.
const FULL_COMMAND_DATABASE: &str = "fullCommandDatabase";

/// A command or a statement in its two forms.
pub struct ShownCommand {
    /// For every reader of the list.
    pub public: Document,
    /// The further fields of the listed operation, which [`reveal_values`] removes.
    pub withheld: Document,
}

impl ShownCommand {
    /// A command whose form with values is truncated above `bytes_max`.
    pub fn of(name: &'static str, body: RawDoc<'_>, bytes_max: usize) -> ShownCommand {
        let own_database = body.get("$db").and_then(|database| database.as_str().map(str::to_owned));
        let has = |names| body.get("pipeline").is_some_and(|stages| has_stage(&stages, names));
        let joins = has(JOINS);
        let database = if OF_ANY_DATABASE.contains(&name) || has(WRITES) {
            Some(String::new())
        } else if OF_ONE_DATABASE.contains(&name) || (name == "aggregate" && joins) {
            Some(own_database.clone().unwrap_or_default())
        } else if OF_ONE_COLLECTION.contains(&name) {
            None
        } else {
            return ShownCommand { public: shown(name, body), withheld: Document::new() };
        };
        let mut public = shape::masked_command(name, body);
        public.extend(short_comment(body));
        public.extend(own_database.map(|database| ("$db".to_owned(), database.into())));
        let mut withheld = doc! { FULL_COMMAND: shown_within(body, bytes_max) };
        withheld.extend(database.map(|database| (FULL_COMMAND_DATABASE.to_owned(), database.into())));
        ShownCommand { public, withheld }
    }

    /// A statement of an `update` or a `delete`, in MongoDB's form: with its defaults and the comment of its command.
    pub(super) fn of_statement(
        name: &'static str,
        body: RawDoc<'_>,
        statement: RawDoc<'_>,
        bytes_max: usize,
    ) -> ShownCommand {
        let (mut public, mut full) = (shape::masked(name, statement), shown_within(statement, bytes_max));
        for shown in [&mut public, &mut full] {
            if let Some(hint @ Bson::String(_)) = shown.get_mut("hint") {
                *hint = doc! { "$hint": hint.clone() }.into();
            }
            for flag in ["multi", "upsert"].into_iter().filter(|_| name == "update") {
                shown.insert(flag, matches!(statement.get(flag), Some(Value::Boolean(true))));
            }
            shown.extend(short_comment(body));
        }
        ShownCommand { public, withheld: doc! { FULL_COMMAND: full } }
    }
}

/// Gives each listed operation the form of its command that a reader may see. `privileges` is `None` if clients do not sign in.
/// `reader` is the reader's user as the list shows it.
pub fn reveal_values(operations: &mut [Document], privileges: Option<&Privileges>, reader: Option<&Bson>) {
    const FIND: ActionSet = actions("find");
    for operation in operations {
        let database = operation.remove(FULL_COMMAND_DATABASE);
        let Some(full) = operation.remove(FULL_COMMAND) else { continue };
        let (of_database, collection) =
            operation.get_str("ns").ok().and_then(|namespace| namespace.split_once('.')).unwrap_or_default();
        let target = match database.as_ref().and_then(Bson::as_str) {
            Some(database) => Securable::Database(database),
            None => Securable::Collection(of_database, collection),
        };
        let users = operation.get_array("effectiveUsers");
        let is_own = reader.is_some_and(|reader| users.is_ok_and(|users| users.contains(reader)));
        if is_own || privileges.is_none_or(|privileges| privileges.allow(target, FIND)) {
            operation.insert("command", full);
        }
    }
}

/// The field `comment` of a command. Each entry of the command has a copy of it, so a long one is left out.
fn short_comment(body: RawDoc<'_>) -> Option<(String, Bson)> {
    let comment = body.get("comment")?.to_bson();
    let is_short =
        DocBuf::encode(&doc! { "": &comment }).is_ok_and(|encoded| encoded.bytes().len() <= SHOWN_BYTES_MAX);
    is_short.then(|| ("comment".to_owned(), comment))
}

/// Whether a part of a pipeline has a stage with one of these names. The depth of a command is limited.
fn has_stage(part: &Value<'_>, names: &[&str]) -> bool {
    match part {
        Value::Document(fields) => {
            fields.iter().any(|(name, value)| names.contains(&name) || has_stage(&value, names))
        }
        Value::Array(elements) => elements.iter().any(|element| has_stage(&element, names)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_without_privileges_sees_values_only_in_own_commands() {
        let filter = doc! { "pin": "4711" };
        let commands = [
            ("find", doc! { "find": "cards", "filter": &filter }),
            ("insert", doc! { "insert": "cards", "documents": [&filter] }),
            ("findAndModify", doc! { "findAndModify": "cards", "query": {}, "update": { "$set": &filter } }),
            ("update", doc! { "update": "cards", "updates": [{ "q": &filter, "u": &filter }] }),
            (
                "aggregate",
                doc! { "aggregate": "towns", "pipeline": [{ "$match": &filter }, { "$unionWith": "cards" }] },
            ),
            ("explain", doc! { "explain": { "find": "cards", "filter": &filter } }),
            ("bulkWrite", doc! { "bulkWrite": 1, "ops": [{ "insert": 0, "document": &filter }] }),
        ];
        let (owner, other) = (Bson::from("owner"), Bson::from("other"));
        for (name, mut command) in commands {
            command.extend(doc! { "comment": "audit", "$db": "bank" });
            let body = DocBuf::encode(&command).expect("is small");
            let seen_by = |privileges: Option<&Privileges>, reader: &Bson| {
                let ShownCommand { public, withheld } =
                    ShownCommand::of(name, body.as_raw(), SHOWN_BYTES_MAX);
                let mut listed = [doc! { "ns": "bank.cards", "effectiveUsers": [&owner], "command": public }];
                listed[0].extend(withheld);
                reveal_values(&mut listed, privileges, Some(reader));
                assert_eq!(listed[0].len(), 3, "{}", listed[0]);
                listed[0].get_document("command").expect("is there").clone()
            };
            let masked = seen_by(Some(&Privileges::default()), &other);
            assert!(!masked.to_string().contains("4711"), "{masked}");
            assert_eq!(
                (masked.keys().next().map(String::as_str), masked.get_str("comment").ok()),
                (Some(name), Some("audit"))
            );
            assert_eq!(seen_by(Some(&Privileges::default()), &owner), command);
            assert_eq!(seen_by(None, &other), command);
        }
    }
}
