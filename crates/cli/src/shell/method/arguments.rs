//! The arguments of a method call. Their types are checked from left to right, with messages that name the method and
//! the argument.

use bson::{Bson, Document, doc};

use crate::shell::Dialect;
use crate::shell::value::{Collection, as_number};

/// Options that have an effect in `mongosh`, so that a method without them must refuse them.
const NEVER_IGNORED: [&str; 6] =
    ["explain", "ignoreUndefined", "includeResultMetadata", "promoteLongs", "promoteValues", "useBigInt64"];

/// The arguments that were not taken yet.
pub(in crate::shell) struct Arguments {
    pub(super) method: String,
    /// What the method was called on. It has no name if that is a database.
    pub(super) receiver: Collection,
    left: std::collections::VecDeque<Bson>,
    pub(super) dialect: Dialect,
}

impl Arguments {
    /// The arguments of `method`.
    pub(in crate::shell) fn new(
        method: &str,
        arguments: Vec<Bson>,
        dialect: Dialect,
        receiver: Collection,
    ) -> Arguments {
        Arguments { method: method.to_owned(), receiver, left: arguments.into(), dialect }
    }

    /// The name of the collection that the method was called on.
    pub(super) fn collection(&self) -> String {
        self.receiver.name.clone()
    }

    /// Takes a value of any type, if one is left.
    pub(super) fn optional(&mut self) -> Option<Bson> {
        self.left.pop_front()
    }

    /// Takes a boolean if one is next.
    pub(super) fn flag(&mut self) -> Option<bool> {
        let flag = self.left.front()?.as_bool()?;
        self.left.pop_front();
        Some(flag)
    }

    /// Takes options that the server checks, or a number for the option `short`.
    pub(super) fn number_or_options(&mut self, short: &str) -> Result<Document, String> {
        match self.left.front().and_then(as_number).is_some() {
            true => Ok(doc! { short: self.value(short)? }),
            false => self.any_options(),
        }
    }

    /// Takes the verbosity of `explain`.
    pub(super) fn verbosity(&mut self) -> Result<String, String> {
        match self.rest().as_slice() {
            [] | [Bson::Boolean(false)] => Ok("queryPlanner".to_owned()),
            [Bson::String(verbosity)] => Ok(verbosity.clone()),
            [Bson::Boolean(true)] => Ok("allPlansExecution".to_owned()),
            _ => Err(self.error("takes \"queryPlanner\", \"executionStats\" or \"allPlansExecution\"")),
        }
    }

    /// Takes a required value of any type.
    pub(super) fn value(&mut self, what: &str) -> Result<Bson, String> {
        self.left.pop_front().ok_or_else(|| self.error(&format!("needs its argument {what}")))
    }

    /// Takes a required document.
    pub(super) fn document(&mut self, what: &str) -> Result<Document, String> {
        match self.value(what)? {
            Bson::Document(document) => Ok(document),
            _ => Err(self.error(&format!("needs a document {{..}} as {what}"))),
        }
    }

    /// Takes a document. It is empty when the argument is missing, null or undefined.
    pub(super) fn optional_document(&mut self, what: &str) -> Result<Document, String> {
        match self.left.front() {
            None => Ok(Document::new()),
            Some(Bson::Null | Bson::Undefined) => {
                self.left.pop_front();
                Ok(Document::new())
            }
            Some(_) => self.document(what),
        }
    }

    /// Takes a required array.
    pub(super) fn array(&mut self, what: &str) -> Result<Vec<Bson>, String> {
        match self.value(what)? {
            Bson::Array(values) => Ok(values),
            _ => Err(self.error(&format!("needs an array [..] as {what}"))),
        }
    }

    /// Takes a required string.
    pub(super) fn string(&mut self, what: &str) -> Result<String, String> {
        match self.value(what)? {
            Bson::String(text) => Ok(text),
            _ => Err(self.error(&format!("needs a string as {what}"))),
        }
    }

    /// Takes a command: a document, or a string for a command without fields.
    pub(super) fn command(&mut self) -> Result<Document, String> {
        match self.value("command")? {
            Bson::Document(command) if !command.is_empty() => Ok(command),
            Bson::String(name) => Ok(doc! { name: 1 }),
            _ => Err(self.error("needs a command, as in {ping: 1}")),
        }
    }

    /// Takes options. Only those in `known` are allowed.
    pub(super) fn options(&mut self, known: &[&str]) -> Result<Document, String> {
        let options = self.optional_document("options")?;
        self.check(options, known)
    }

    /// Returns `options` if all of them are `known`. `mongosh` drops the others, and here a warning says so.
    pub(super) fn check(&self, mut options: Document, known: &[&str]) -> Result<Document, String> {
        if self.dialect == Dialect::Mongosh {
            let is_kept = |(name, value): &(String, Bson)| {
                let is_known = known.contains(&name.as_str()) || NEVER_IGNORED.contains(&name.as_str());
                if !is_known {
                    crate::output::warn(format!("Warning: {} ignores the option {name}", self.method));
                }
                is_known && *value != Bson::Null
            };
            options = options.into_iter().filter(is_kept).collect();
        }
        match options.keys().find(|name| !known.contains(&name.as_str())) {
            None => Ok(options),
            Some(name) => {
                Err(self.error(&format!("has no option {name}; the options are {}", known.join(", "))))
            }
        }
    }

    /// Takes options that the server checks.
    pub(super) fn any_options(&mut self) -> Result<Document, String> {
        self.optional_document("options")
    }

    /// Whether the next argument is an array.
    pub(super) fn next_is_array(&self) -> bool {
        matches!(self.left.front(), Some(Bson::Array(_)))
    }

    /// Takes all remaining arguments.
    pub(super) fn rest(&mut self) -> Vec<Bson> {
        std::mem::take(&mut self.left).into()
    }

    /// Fails if an argument remains. `mongosh` ignores it.
    pub(super) fn end(&self) -> Result<(), String> {
        match self.left.len() {
            _ if self.dialect == Dialect::Mongosh => Ok(()),
            0 => Ok(()),
            1 => Err(self.error("got one argument too many")),
            extra => Err(self.error(&format!("got {extra} arguments too many"))),
        }
    }

    /// An error that names this method.
    pub(super) fn error(&self, message: &str) -> String {
        format!("{} {message}", self.method)
    }
}
