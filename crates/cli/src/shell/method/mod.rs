//! The methods of databases, collections, cursors, `sh` and `rs`, with the names and the arguments that they have in `mongosh`.
//!
//! Each owner has one sorted table, which the objects of scripts, the completion and the help use. A method is a pure function from
//! its arguments to an action, unless it needs functions or objects of the script. Then it is written in `js/`.

mod arguments;
mod bulk;
mod cluster;
mod collection;
mod cursor;
mod database;
mod indexes;
mod users;
mod writes;

use bson::{Bson, Document};

pub(super) use self::arguments::Arguments;
use self::bulk::BulkWrite;
pub(super) use self::cursor::CursorAction;
use super::value::Collection;
use crate::request::{Answer, Request};

/// What has methods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// `db.users`.
    Collection,
    /// `db`.
    Database,
    /// `db.users.find()`.
    Cursor,
    /// `sh`.
    Sharding,
    /// `rs`.
    ReplicaSet,
}

/// A method with its documentation.
pub struct Method {
    /// The name, without parentheses.
    pub name: &'static str,
    /// An example of its arguments.
    pub usage: &'static str,
    /// What it does.
    pub about: &'static str,
    /// `None` if it is written in JavaScript.
    build: Option<Build>,
}

type Build = fn(&mut Arguments) -> Built;
type Built = Result<Action, String>;

/// What a call of a method asks for.
pub(super) enum Action {
    /// A request, and perhaps a function that turns its result into that of the method.
    Send(Request, Option<Box<dyn FnOnce(Bson) -> Bson>>),
    Bulk(BulkWrite),
    Cursor(CursorAction),
    Value(Bson),
    Database(String),
    Collection(Collection),
}

const fn method(name: &'static str, usage: &'static str, about: &'static str, build: Build) -> Method {
    Method { name, usage, about, build: Some(build) }
}

const fn scripted(name: &'static str, usage: &'static str, about: &'static str) -> Method {
    Method { name, usage, about, build: None }
}

const HELP: Method = scripted("help", "()", "list these methods");

impl Owner {
    /// All of them.
    pub const ALL: [Owner; 5] =
        [Owner::Collection, Owner::Database, Owner::Cursor, Owner::Sharding, Owner::ReplicaSet];

    /// The owner that has this name in `js/`, which is that of its variant.
    pub(super) fn named(name: &str) -> Result<Owner, String> {
        Owner::ALL
            .into_iter()
            .find(|owner| format!("{owner:?}") == name)
            .ok_or_else(|| format!("{name} has no methods"))
    }

    /// Its methods.
    pub fn methods(self) -> &'static [Method] {
        match self {
            Owner::Collection => collection::METHODS,
            Owner::Database => database::METHODS,
            Owner::Cursor => cursor::METHODS,
            Owner::Sharding => cluster::SHARDING_METHODS,
            Owner::ReplicaSet => cluster::REPLICA_SET_METHODS,
        }
    }

    /// An example of what comes before a method.
    pub fn prefix(self) -> &'static str {
        match self {
            Owner::Collection => "db.users.",
            Owner::Database => "db.",
            Owner::Cursor => "db.users.find({..}).",
            Owner::Sharding => "sh.",
            Owner::ReplicaSet => "rs.",
        }
    }

    fn noun(self) -> &'static str {
        match self {
            Owner::Collection => "a collection",
            Owner::Database => "a database",
            Owner::Cursor => "a cursor",
            Owner::Sharding => "sh",
            Owner::ReplicaSet => "rs",
        }
    }
}

pub(super) fn find(owner: Owner, name: &str) -> Option<&'static Method> {
    owner.methods().iter().find(|method| method.name == name)
}

/// The action of the method that the arguments are for.
pub(super) fn call(owner: Owner, mut arguments: Arguments) -> Built {
    let build = find(owner, &arguments.method).and_then(|method| method.build);
    let action = build.ok_or_else(|| unknown(owner, &arguments))?(&mut arguments)?;
    arguments.end()?;
    Ok(action)
}

/// Methods of `mongosh` whose replacement cannot be guessed from their names.
const REPLACEMENTS: &[(&[&str], &str)] = &[
    (&["delete"], "deleteOne for the first document that matches, or deleteMany for all"),
    (&["save"], "insertOne, or replaceOne with {upsert: true}"),
    (&["mapReduce"], "aggregate"),
    (&["add", "addArb", "addShard"], "'psdb start --join' to add a node"),
    (&["remove"], "'psdb node drain' and 'psdb node remove' to remove a node"),
    (&["stepDown", "freeze"], "'psdb shard move', since each shard has its own primary"),
    (&["printReplicationInfo", "printSecondaryReplicationInfo", "getReplicationInfo"], "'psdb status'"),
    (&["secondaryOk", "slaveOk"], "readPref, or readPreference in the connection string"),
];

fn unknown(owner: Owner, call: &Arguments) -> String {
    let (name, methods) = (call.method.as_str(), owner.methods());
    let same = methods.iter().find(|method| method.name.eq_ignore_ascii_case(name));
    let similar =
        same.or_else(|| methods.iter().find(|m| m.name.starts_with(name) || name.starts_with(m.name)));
    let hint = match (REPLACEMENTS.iter().find(|(names, _)| names.contains(&name)), similar) {
        (Some((_, replacement)), _) => format!("use {replacement}"),
        (None, Some(method)) => format!("did you mean {}{}?", method.name, method.usage),
        (None, None) if owner == Owner::Cursor => format!("use findOne(..).{name} for a field, or help()"),
        (None, None) => "its help() lists those of this shell".to_owned(),
    };
    format!("{name}: there is no such method of {}; {hint}", owner.noun())
}

fn send(request: Request) -> Built {
    Ok(Action::Send(request, None))
}

/// Sends a request, whose result `convert` turns into that of the method.
fn converted(request: Request, convert: impl FnOnce(Bson) -> Bson + 'static) -> Built {
    Ok(Action::Send(request, Some(Box::new(convert))))
}

/// Runs a command with these further fields, and returns its reply.
fn run(mut command: Document, options: Document) -> Built {
    command.extend(options);
    send(Request::new(command, Answer::Reply))
}

/// The same on the database `admin`.
fn run_admin(mut command: Document, options: Document) -> Built {
    command.extend(options);
    send(Request::admin(command, Answer::Reply))
}

/// Runs a command without fields on the database `admin`.
fn ask(command: &str) -> Built {
    run_admin(bson::doc! { command: 1 }, Document::new())
}

fn data(value: impl Into<Bson>) -> Built {
    Ok(Action::Value(value.into()))
}

/// The first element of an array, or null.
fn first(values: Bson) -> Bson {
    values.as_array().and_then(|values| values.first()).cloned().unwrap_or(Bson::Null)
}

/// One field of each document in an array.
fn each(documents: &Bson, field: &str) -> Vec<Bson> {
    documents
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|found| found.as_document()?.get(field).cloned())
        .collect()
}
