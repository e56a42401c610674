//! The values of the shell's language, and the reasons for which an evaluation stops.
//!
//! Data cannot be changed, so copies need no identity. Only a cursor has a state, which its copies share.

use std::io::IsTerminal;
use std::sync::Arc;

use bson::{Bson, Document, doc};
use client::ClientError;
use tokio::sync::Mutex;

use super::arithmetic;
use super::cursor::Cursor;
use crate::execute::Outcome;
use crate::failure::Failure;
use crate::literal::{ParseError, json, print};
use crate::output;

/// The result of an expression.
#[derive(Clone)]
pub enum Value {
    /// A value that BSON has.
    Data(Bson),
    /// Data that is printed as a sentence, such as the outcome of a write.
    Sentence(Bson, String),
    /// Data that is printed as a table of these documents.
    Table(Bson, Vec<Document>),
    /// `db`, or another database.
    Database(String),
    /// `db.users`.
    Collection(Collection),
    /// `db.users.find()`.
    Cursor(Arc<Mutex<Cursor>>),
    /// `sh`, `Math` or another global object.
    Global(String),
}

/// A collection as a value.
#[derive(Clone, Default)]
pub struct Collection {
    pub(super) database: String,
    pub(super) name: String,
    /// Set after `explain()`: the next method is explained, and not run.
    pub(super) verbosity: Option<String>,
}

/// Why an evaluation has stopped.
pub enum Stop {
    /// The statement is wrong, or asks for what the shell lacks. No `catch` hides that.
    Mistake(ParseError),
    /// A value was not what the statement needs.
    Fault(ParseError),
    /// A request has failed.
    Request(ClientError),
    /// `throw`.
    Thrown(Bson),
    /// Input or output has failed.
    Failure(Failure),
    /// `quit` or `exit`, with the exit code.
    Exit(u8),
}

impl Value {
    pub(super) const UNDEFINED: Value = Value::Data(Bson::Undefined);

    /// The value of an outcome that is no cursor.
    pub(super) fn of(outcome: Outcome) -> Value {
        match outcome {
            Outcome::Table(documents) => Value::Table(documents.clone().into(), documents),
            Outcome::Value(value) => Value::Data(value),
            Outcome::Sentence(sentence, details) => Value::Sentence(details, sentence),
            Outcome::Nothing | Outcome::Cursor(_) => Value::Data(Bson::Null),
        }
    }

    /// A text that is printed as it is.
    pub(super) fn text(text: String) -> Value {
        Value::Sentence(text.clone().into(), text)
    }

    pub(super) fn data_mut(&mut self) -> Option<&mut Bson> {
        match self {
            Value::Data(data) | Value::Sentence(data, _) | Value::Table(data, _) => Some(data),
            _ => None,
        }
    }

    /// Its data, or else its name.
    pub(super) fn into_data(self) -> Result<Bson, String> {
        match self {
            Value::Data(data) | Value::Sentence(data, _) | Value::Table(data, _) => Ok(data),
            Value::Database(name) | Value::Global(name) => Err(name),
            Value::Collection(collection) => Err(collection.full_name()),
            Value::Cursor(_) => Err("a cursor".to_owned()),
        }
    }

    pub(super) fn is_truthy(&mut self) -> bool {
        self.data_mut().is_none_or(|data| arithmetic::is_truthy(data))
    }

    pub(super) fn is_nothing(&self) -> bool {
        matches!(self, Value::Data(data) if arithmetic::is_nothing(data))
    }
}

impl Collection {
    pub(super) fn full_name(&self) -> String {
        format!("{}.{}", self.database, self.name)
    }
}

/// Data as it is printed. As in `mongosh`, a string or a number alone is printed bare, so that scripts can compare it.
pub(super) fn format(data: &Bson, as_json: bool) -> String {
    match data {
        _ if as_json => json::line(data, json::Form::Relaxed),
        Bson::String(text) if std::io::stdout().is_terminal() => print::printable(text),
        Bson::String(_) | Bson::Int32(_) | Bson::Int64(_) | Bson::Double(_) => arithmetic::text(data),
        _ => print::pretty(data, output::width(), output::palette()),
    }
}

impl Stop {
    /// The value that `catch` gets. A server that cannot be reached ends a script, as in `mongosh`, which connects first.
    pub(super) fn catch(self) -> Result<Bson, Stop> {
        match self {
            Stop::Thrown(value) => Ok(value),
            Stop::Fault(error) => Ok(doc! { "name": "TypeError", "message": error.message }.into()),
            Stop::Request(ClientError::Refused(error)) => Ok(Bson::Document(doc! {
                "name": "MongoServerError",
                "message": error.message,
                "code": error.code.0,
                "codeName": error.code_name,
            })),
            other => Err(other),
        }
    }
}

impl From<ParseError> for Stop {
    fn from(error: ParseError) -> Stop {
        Stop::Mistake(error)
    }
}

impl From<ClientError> for Stop {
    fn from(error: ClientError) -> Stop {
        Stop::Request(error)
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::Failure(failure)
    }
}
