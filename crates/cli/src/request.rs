//! The request of a statement: a command of the wire protocol, and how to interpret its reply.
//!
//! The shell's methods, its plain words and the one-shot commands build their requests here, so that all three behave
//! the same. These functions are pure; `execute` sends the requests.

use bson::{Bson, Document, doc};

/// A command, and how to interpret its reply.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    /// The database; `None` is the current one.
    pub database: Option<String>,
    /// The command as it goes over the wire, without session fields.
    pub command: Document,
    /// How to interpret the reply.
    pub answer: Answer,
}

/// The contents of a reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// A cursor of documents.
    Documents {
        /// Whether to print all of them, and not page by page.
        all: bool,
    },
    /// A cursor whose documents are printed as a table.
    Table,
    /// A cursor of which only the first document is printed.
    First,
    /// The outcome of an insert.
    Inserted,
    /// The outcome of an update.
    Updated,
    /// The outcome of a delete.
    Deleted,
    /// One field of the reply.
    Field(&'static str),
    /// The whole reply.
    Reply,
    /// Nothing but success, for which this message is printed.
    Done(String),
}

impl Answer {
    /// Whether the result is a cursor of documents.
    pub fn is_cursor(&self) -> bool {
        matches!(self, Answer::Documents { .. } | Answer::Table | Answer::First)
    }
}

impl Request {
    /// A request to the current database.
    pub fn new(command: Document, answer: Answer) -> Request {
        Request { database: None, command, answer }
    }

    /// A request to the database `admin`.
    pub fn admin(command: Document, answer: Answer) -> Request {
        Request { database: Some("admin".to_owned()), command, answer }
    }

    /// Requests the execution plan and does not run the command.
    #[must_use]
    pub fn explained(self, verbosity: &str) -> Request {
        let command = doc! { "explain": self.command, "verbosity": verbosity };
        Request { database: self.database, command, answer: Answer::Reply }
    }
}

/// `find` with `filter`; options are fields of the command (`sort`, `limit`, `skip`, `projection`, `hint`).
pub fn find(collection: &str, filter: Document, options: Document) -> Request {
    let mut command = doc! { "find": collection, "filter": filter };
    command.extend(options);
    Request::new(command, Answer::Documents { all: false })
}

/// `insert` of documents; those without an `_id` get one when they are sent.
pub fn insert(collection: &str, documents: Vec<Bson>, ordered: bool) -> Request {
    let command = doc! { "insert": collection, "documents": documents, "ordered": ordered };
    Request::new(command, Answer::Inserted)
}

/// `update` of one document or (`multi`) of all that match. Options are added to the statement.
pub fn update(collection: &str, filter: Document, update: Bson, multi: bool, options: Document) -> Request {
    let mut statement = doc! { "q": filter, "u": update, "multi": multi };
    statement.extend(options);
    let command = doc! { "update": collection, "updates": [statement], "ordered": true };
    Request::new(command, Answer::Updated)
}

/// `delete` of one document or (`multi`) of all that match.
pub fn delete(collection: &str, filter: Document, multi: bool, options: Document) -> Request {
    let mut statement = doc! { "q": filter, "limit": if multi { 0 } else { 1 } };
    statement.extend(options);
    let command = doc! { "delete": collection, "deletes": [statement], "ordered": true };
    Request::new(command, Answer::Deleted)
}

/// `count` of the documents that match.
pub fn count(collection: &str, filter: Document, options: Document) -> Request {
    let mut command = doc! { "count": collection };
    if !filter.is_empty() {
        command.insert("query", filter);
    }
    command.extend(options);
    Request::new(command, Answer::Field("n"))
}

/// `aggregate` over a collection.
pub fn aggregate(collection: &str, pipeline: Vec<Bson>, options: Document) -> Request {
    let mut command = doc! { "aggregate": collection, "pipeline": pipeline, "cursor": {} };
    command.extend(options);
    Request::new(command, Answer::Documents { all: false })
}

/// `distinct` values of a field.
pub fn distinct(collection: &str, field: &str, filter: Document) -> Request {
    let mut command = doc! { "distinct": collection, "key": field };
    if !filter.is_empty() {
        command.insert("query", filter);
    }
    Request::new(command, Answer::Field("values"))
}

/// `createIndexes` for one index. Its name is derived from its keys unless the options contain one.
pub fn create_index(collection: &str, keys: Document, options: Document) -> Request {
    let index = index(keys, options);
    let done = Answer::Done(format!("index {}", index.get_str("name").unwrap_or_default()));
    Request::new(doc! { "createIndexes": collection, "indexes": [index] }, done)
}

/// The definition of an index in `createIndexes`.
pub fn index(keys: Document, options: Document) -> Document {
    let mut index = doc! { "key": &keys, "name": index_name(&keys) };
    index.extend(options);
    index
}

/// `listIndexes` of a collection.
pub fn list_indexes(collection: &str) -> Request {
    Request::new(doc! { "listIndexes": collection, "cursor": {} }, Answer::Table)
}

/// `listCollections`, the names only.
pub fn list_collections() -> Request {
    let command = doc! { "listCollections": 1, "nameOnly": true, "cursor": {} };
    Request::new(command, Answer::Table)
}

/// `listDatabases` with their sizes.
pub fn list_databases() -> Request {
    Request::admin(doc! { "listDatabases": 1 }, Answer::Field("databases"))
}

/// MongoDB's default name for an index on `keys`: `age_1_name_-1`.
fn index_name(keys: &Document) -> String {
    let parts: Vec<String> = keys
        .iter()
        .map(|(field, kind)| match kind {
            Bson::String(kind) => format!("{field}_{kind}"),
            Bson::Double(direction) => format!("{field}_{direction:.0}"),
            kind => format!("{field}_{kind}"),
        })
        .collect();
    parts.join("_")
}
