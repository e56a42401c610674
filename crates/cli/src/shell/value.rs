//! What the parts of the shell pass to each other besides BSON, and their common rules for BSON values.

use std::io::IsTerminal;

use bson::{Bson, Document, doc};
use client::{ClientError, ServerError};

use crate::failure::Failure;
use crate::literal::{json, print};
use crate::output;

/// Up to this magnitude, a double holds every integer.
pub(super) const EXACT_MAX: u64 = 1 << 53;

/// What a method is called on. It has no name if that is a database.
#[derive(Clone, Default)]
pub(super) struct Collection {
    pub(super) database: String,
    pub(super) name: String,
    /// Set after `explain()`: the next method is explained, and not run.
    pub(super) verbosity: Option<String>,
}

impl Collection {
    pub(super) fn full_name(&self) -> String {
        format!("{}.{}", self.database, self.name)
    }
}

/// Why a call from a script has failed.
pub(super) enum Stop {
    /// Its arguments are wrong.
    Mistake(String),
    Request(ClientError),
    /// The first error of a bulk write, and the fields that tell a script what was written.
    Bulk(Box<ServerError>, Box<Document>),
    /// An operation on this file has failed.
    File(String, std::io::Error),
    /// The script ends, even in `try`.
    End(Ending),
}

/// How a script ends early.
pub(super) enum Ending {
    /// `quit`, with the exit code.
    Exit(u8),
    Failure(Failure),
}

impl Stop {
    /// The fields of the error that a script can catch (see `js/host.js`).
    pub(super) fn catch(self) -> Result<Document, Ending> {
        Ok(match self {
            Stop::End(ending) => return Err(ending),
            Stop::Mistake(message) => doc! { "name": "MongoshInvalidInputError", "message": message },
            Stop::Request(error) => request_error(error),
            Stop::Bulk(error, written) => {
                request_error(ClientError::Refused(error)).into_iter().chain(*written).collect()
            }
            Stop::File(path, error) => {
                let code = match error.kind() {
                    std::io::ErrorKind::NotFound => "ENOENT",
                    std::io::ErrorKind::PermissionDenied => "EACCES",
                    std::io::ErrorKind::AlreadyExists => "EEXIST",
                    std::io::ErrorKind::IsADirectory => "EISDIR",
                    _ => "EIO",
                };
                doc! { "name": "Error", "message": format!("{code}: {path}: {error}"), "code": code, "path": path }
            }
        })
    }
}

fn request_error(error: ClientError) -> Document {
    let mut fields = match &error {
        ClientError::Refused(error) => doc! {
            "name": "MongoServerError",
            "message": &error.message,
            "code": error.code.0,
            "codeName": &error.code_name,
            "errorLabels": &error.labels,
            "reply": error.reply.to_document(),
        },
        ClientError::Invalid(message) => doc! { "name": "MongoshInvalidInputError", "message": message },
        _ => doc! { "name": "MongoNetworkError", "message": error.to_string() },
    };
    let Failure { message, exit_code } = error.into();
    fields.insert("report", doc! { "message": message, "exitCode": i32::from(exit_code) });
    fields
}

impl From<String> for Stop {
    fn from(message: String) -> Stop {
        Stop::Mistake(message)
    }
}

impl From<ClientError> for Stop {
    fn from(error: ClientError) -> Stop {
        Stop::Request(error)
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::End(Ending::Failure(failure))
    }
}

pub(super) fn from_integer(number: i64) -> Bson {
    i32::try_from(number).map_or(Bson::Int64(number), Bson::Int32)
}

pub(super) fn as_number(value: &Bson) -> Option<f64> {
    match value {
        Bson::Int32(number) => Some(f64::from(*number)),
        Bson::Int64(number) => Some(*number as f64),
        other => other.as_f64(),
    }
}

/// Whether JavaScript lists these fields in another order: names like those of an array's elements come first.
pub(super) fn is_reordered<'n>(names: impl Iterator<Item = &'n str>) -> bool {
    let position = |name: &str| name.parse().ok().filter(|_| name == "0" || !name.starts_with(['0', '+']));
    !names.map(|name| position(name).unwrap_or(u32::MAX)).is_sorted()
}

pub(super) fn is_truthy(value: &Bson) -> bool {
    !matches!(value, Bson::Null | Bson::Undefined | Bson::Boolean(false)) && as_number(value) != Some(0.0)
}

/// Text for standard output. A terminal must not obey the control characters of stored data.
pub(super) fn harmless(text: &str) -> String {
    if std::io::stdout().is_terminal() { print::printable(text) } else { text.to_owned() }
}

/// Data as `psdb shell` prints it. A number alone is printed bare, so that scripts can compare it.
pub(super) fn format(data: &Bson) -> String {
    match data {
        Bson::Int32(number) => number.to_string(),
        Bson::Int64(number) => number.to_string(),
        Bson::Double(number) if *number == 0.0 || (1e-6..1e21).contains(&number.abs()) => number.to_string(),
        Bson::Double(number) => json::double_text(*number),
        _ => print::pretty(data, output::width(), output::palette()),
    }
}
