//! Completes collections, databases, fields, methods, operators, stages and constructors.
//!
//! The line editor calls it on Tab. [`candidates`] is a pure function. The session updates the [`Names`] of databases
//! and collections after each statement, so that a key press never waits for the network.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use reedline::{Completer, CompletionResult, Span, Suggestion};

use super::method::Owner;
use super::operators;
use super::rewrite::WORDS;
use crate::literal::CONSTRUCTORS;

const FUNCTIONS: [&str; 11] = [
    "Number",
    "String",
    "connect",
    "load",
    "parseInt",
    "passwordPrompt",
    "print",
    "printjson",
    "quit",
    "require",
    "sleep",
];

/// Names on the server when they were last read.
#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    /// Databases.
    pub(super) databases: Vec<String>,
    /// Collections of the current database.
    pub(super) collections: Vec<String>,
    /// The fields of some documents of each of these collections.
    pub(super) fields: BTreeMap<String, BTreeSet<String>>,
}

/// The completer, which shares the names with the session.
pub(super) struct StatementCompleter {
    /// Updated by the session.
    pub(super) names: Arc<Mutex<Names>>,
}

impl Completer for StatementCompleter {
    fn complete(&mut self, line: &str, position: usize) -> CompletionResult {
        let before = line.get(..position).unwrap_or(line);
        let names = self.names.lock().map(|names| names.clone()).unwrap_or_default();
        let start = word_start(before);
        let mut found = candidates(before, &names);
        if found.is_empty() {
            // The word stays as it is. Without a candidate, the editor would show an empty menu.
            found.push((before.split_at(start).1.to_owned(), String::new()));
        }
        let suggestions: Vec<Suggestion> = found
            .into_iter()
            .map(|(value, description)| Suggestion {
                value,
                description: Some(description).filter(|d| !d.is_empty()),
                span: Span::new(start, position),
                ..Suggestion::default()
            })
            .collect();
        CompletionResult::fresh(suggestions)
    }
}

/// The start of the word at the end of `before`.
fn word_start(before: &str) -> usize {
    before
        .rfind(|c: char| !(c.is_alphanumeric() || c == '_' || c == '$'))
        .map_or(0, |at| at + before.get(at..).and_then(|rest| rest.chars().next()).map_or(0, char::len_utf8))
}

/// The candidates at the end of `before`, each with a description.
fn candidates(before: &str, names: &Names) -> Vec<(String, String)> {
    let start = word_start(before);
    let (head, word) = before.split_at(start);
    let mut found: Vec<(String, String)> = Vec::new();
    let mut add = |value: &str, about: &str| {
        if value.starts_with(word) && !value.contains(char::is_control) {
            found.push((value.to_owned(), about.to_owned()));
        }
    };
    // Only the last statement of the line counts.
    let head = head.rsplit(';').next().unwrap_or(head);
    let first_words: Vec<&str> = head.split_whitespace().collect();
    if word.starts_with('$') {
        operators::fitting(head).iter().for_each(|operator| add(operator, ""));
    } else if head.trim_end().ends_with(['{', ','])
        && let Some(fields) = fields_for(head, names)
    {
        fields.iter().for_each(|field| add(field, "field"));
    } else if let Some(owner) = owner_before(head) {
        if owner == Owner::Database {
            names.collections.iter().for_each(|collection| add(collection, "collection"));
        }
        owner.methods().iter().for_each(|method| add(&format!("{}(", method.name), method.about));
    } else if first_words.is_empty() {
        WORDS.iter().for_each(|(word, example)| add(word, example));
        for word in ["db.", "exit", "help", "it", "print(", "rs.", "sh.", "show", "use"] {
            add(word, "");
        }
    } else if first_words == ["use"] {
        names.databases.iter().for_each(|database| add(database, "database"));
    } else if first_words == ["show"] {
        ["collections", "dbs", "indexes", "profile", "roles", "users"].iter().for_each(|what| add(what, ""));
    } else if first_words == ["help"] {
        ["cursor", "methods", "rs", "scripts", "sh", "values", "words"]
            .iter()
            .for_each(|topic| add(topic, ""));
    } else if takes_collection(&first_words) {
        names.collections.iter().for_each(|collection| add(collection, "collection"));
    } else if !word.is_empty() {
        CONSTRUCTORS.iter().for_each(|(name, example)| add(&format!("{name}("), example));
        FUNCTIONS.iter().for_each(|name| add(&format!("{name}("), ""));
    }
    found
}

/// Whose method or collection comes next, if `head` ends with a dot.
fn owner_before(head: &str) -> Option<Owner> {
    let head = head.strip_suffix('.')?;
    if let Some(call) = head.strip_suffix(')') {
        let method = call.rsplit_once('(').map_or("", |(before, _)| before.split_at(word_start(before)).1);
        return Some(match method {
            "getSiblingDB" => Owner::Database,
            "getCollection" => Owner::Collection,
            _ => Owner::Cursor,
        });
    }
    match head.rsplit(|c: char| !(c.is_alphanumeric() || matches!(c, '_' | '$' | '.'))).next()? {
        "db" => Some(Owner::Database),
        "sh" => Some(Owner::Sharding),
        "rs" => Some(Owner::ReplicaSet),
        path => (path.starts_with("db.") || path.starts_with('.')).then_some(Owner::Collection),
    }
}

/// The known fields of the collection that a statement is about.
fn fields_for<'n>(statement: &str, names: &'n Names) -> Option<&'n BTreeSet<String>> {
    let start = statement.split(['(', '{', '[']).next()?.trim();
    let collection = match start.strip_prefix("db.") {
        Some(call) => call.rsplit_once('.')?.0,
        None => start.split_whitespace().next_back()?,
    };
    names.fields.get(collection)
}

/// Whether the next word is the name of a collection.
fn takes_collection(words: &[&str]) -> bool {
    match words {
        ["show", "indexes"] => true,
        ["explain", word] | [word] => WORDS.iter().any(|(known, _)| known == word) && *word != "explain",
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_of_the_collection_are_completed() {
        let fields = [("users".to_owned(), ["age".to_owned(), "name".to_owned()].into())].into();
        let names = Names { fields, ..Names::default() };
        for text in ["db.users.find({n", "find users {age: 1, n"] {
            assert_eq!(candidates(text, &names), [("name".to_owned(), "field".to_owned())]);
        }
        assert_eq!(candidates("db.orders.find({", &names), []);
    }

    #[test]
    fn methods_of_the_owner_before_the_dot_are_completed() {
        for (text, expected) in [
            ("sh.shardC", "shardCollection("),
            ("use a; rs.ini", "initiate("),
            ("print(db.users.bulk", "bulkWrite("),
            ("db.getSiblingDB('a').createV", "createView("),
            ("db.getSiblingDB('a').users.renam", "renameCollection("),
            ("db.users.find({}).itc", "itcount("),
        ] {
            let found =
                Vec::from_iter(candidates(text, &Names::default()).into_iter().map(|(value, _)| value));
            assert_eq!(found, [expected], "{text}");
        }
    }
}
