//! Names of databases and collections, with MongoDB's rules for valid names.

use std::fmt;

use minicbor::encode::Write;
use minicbor::{Decode, Decoder, Encode, Encoder};
use serde::{Deserialize, Serialize};

use crate::limits::{DATABASE_NAME_BYTES_MAX, NAMESPACE_BYTES_MAX};
use crate::{Code, Error, Result};

/// The database of users whose credentials are elsewhere: in a certificate.
pub const EXTERNAL_DATABASE: &str = "$external";
/// What precedes the name of a time series in the name of its buckets.
pub const BUCKETS_PREFIX: &str = "system.buckets.";
/// How the names of the collections begin that a restore fills before it gives them their own.
pub const RESTORE_PREFIX: &str = "tmp.restore.";
/// How the names of the collections begin that `$out` fills before it renames them.
pub const OUTPUT_PREFIX: &str = "tmp.agg_out.";

/// The full name of a collection: `database.collection`. [`Namespace::new`] checks that it is valid.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Namespace {
    /// The database: no dot, not empty.
    pub database: String,
    /// The collection: not empty; may contain dots.
    pub collection: String,
}

impl Namespace {
    /// The name of the cursors of a command in `admin`.
    pub fn of_command(command: &str) -> Namespace {
        Namespace { database: "admin".to_owned(), collection: format!("$cmd.{command}") }
    }

    /// Checks both names. Fails with `InvalidNamespace` (73).
    pub fn new(database: &str, collection: &str) -> Result<Namespace> {
        check_database(database)?;
        check_collection(database, collection)?;
        Ok(Namespace { database: database.to_owned(), collection: collection.to_owned() })
    }

    /// Splits `database.collection` at its first dot. Fails with `InvalidNamespace` (73).
    pub fn parse(text: &str) -> Result<Namespace> {
        let (database, collection) = text.split_once('.').ok_or_else(|| invalid(text))?;
        Namespace::new(database, collection)
    }

    /// Whether `$out` or a restore is filling the collection.
    pub fn is_temporary(&self) -> bool {
        [OUTPUT_PREFIX, RESTORE_PREFIX].iter().any(|prefix| self.collection.starts_with(prefix))
    }

    /// `database.collection`, as [`fmt::Display`] writes it but without the cost of formatting.
    pub fn full_name(&self) -> String {
        [&self.database, ".", &self.collection].concat()
    }
}

impl fmt::Display for Namespace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.database, self.collection)
    }
}

impl<C> Encode<C> for Namespace {
    /// As text.
    fn encode<W: Write>(
        &self,
        encoder: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), minicbor::encode::Error<W::Error>> {
        encoder.str(&self.to_string()).map(drop)
    }
}

impl<'b, C> Decode<'b, C> for Namespace {
    fn decode(decoder: &mut Decoder<'b>, _: &mut C) -> Result<Namespace, minicbor::decode::Error> {
        Namespace::parse(decoder.str()?).map_err(|error| minicbor::decode::Error::message(error.message))
    }
}

/// Checks a database name. Fails with `InvalidNamespace` (73).
pub fn check_database(name: &str) -> Result<()> {
    let forbidden = |c: char| matches!(c, '/' | '\\' | '.' | ' ' | '"' | '$' | '\0');
    if name.is_empty() || name.len() > DATABASE_NAME_BYTES_MAX || name.contains(forbidden) {
        return Err(Error::new(Code::INVALID_NAMESPACE, format!("Invalid database name: '{name}'")));
    }
    Ok(())
}

fn check_collection(database: &str, name: &str) -> Result<()> {
    let full_bytes = database.len() + 1 + name.len();
    let bad = name.is_empty()
        || name.starts_with('.')
        || name.contains(['\0', '$'])
        || full_bytes > NAMESPACE_BYTES_MAX;
    if bad { Err(invalid(&format!("{database}.{name}"))) } else { Ok(()) }
}

fn invalid(text: &str) -> Error {
    Error::new(Code::INVALID_NAMESPACE, format!("Invalid namespace specified '{text}'"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_is_split_at_its_first_dot() {
        let namespace = Namespace::parse("shop.orders.2026").expect("valid");
        assert_eq!((namespace.database.as_str(), namespace.collection.as_str()), ("shop", "orders.2026"));
    }

    #[test]
    fn names_that_mongodb_refuses_are_refused() {
        for text in ["", "shop", "shop.", ".orders", "a b.c", "a$.c", "a.$c", "a..c", "a/b.c"] {
            let error = Namespace::parse(text).expect_err(text);
            assert_eq!(error.code, Code::INVALID_NAMESPACE, "{text}");
        }
        assert!(Namespace::parse(&format!("a.{}", "b".repeat(300))).is_err());
    }
}
