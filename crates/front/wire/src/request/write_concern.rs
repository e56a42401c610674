//! Write concerns: on how many nodes a write must be before it is acknowledged.
//!
//! Every write is acknowledged after a majority of the shard's voters has made it durable, whatever `w` and `j` say. A
//! write concern with more nodes waits for the others, at most for `wtimeout`. So does a majority of two copies of which one votes.
//! Always holds: the write is executed even if its write concern is not satisfied. The reply then has a `writeConcernError`.

use std::time::Duration;

use base::{Code, Error, Result};
use bson::{Bson, Document, doc};
use document::{DocBuf, DocRef, RawDoc, Value};

use crate::request::fields::{Accepts, Field, Fields, field, ignored, integral, not_an_enumerator};

/// The largest number in `w`.
const NODES_MAX: i64 = 50;
/// The values of `provenance`.
const PROVENANCES: [&str; 5] =
    ["clientSupplied", "customDefault", "getLastErrorDefaults", "implicitDefault", "internalWriteDefault"];

/// A write concern.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct WriteConcern {
    /// `w`. `None` if it is not given, which means a majority.
    pub(crate) nodes: Option<Nodes>,
    /// `j`. It has no effect, because every write is durable before it is acknowledged.
    pub(crate) journal: Option<bool>,
    /// `wtimeout`. 0 for no limit.
    pub(crate) timeout_ms: i32,
}

/// The value of `w`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Nodes {
    /// A number of nodes.
    Number(usize),
    /// `"majority"`.
    Majority,
    /// The name of a custom write concern, which never exists.
    Named(String),
}

impl WriteConcern {
    /// Reads `{w, j, wtimeout}`.
    pub(crate) fn parse(document: RawDoc<'_>) -> Result<WriteConcern> {
        const FIELDS: &[Field] = &[
            ignored("fsync", Accepts::BoolOrNumber, "every write is durable before it is acknowledged"),
            ignored("getLastError", Accepts::Any, "legacy"),
            field("j", Accepts::BoolOrNumber),
            field("provenance", Accepts::String),
            field("w", Accepts::Any),
            ignored("wOpTime", Accepts::Any, "legacy"),
            ignored("wElectionId", Accepts::Any, "legacy"),
            field("wtimeout", Accepts::Any),
        ];
        let fields = Fields::read("writeConcern", FIELDS, document)?;
        check_provenance(&fields)?;
        Ok(WriteConcern {
            nodes: fields.value("w").map(|nodes| Nodes::parse(&nodes)).transpose()?,
            journal: fields.bool("j"),
            timeout_ms: fields.value("wtimeout").map_or(Ok(0), |timeout| milliseconds(&timeout))?,
        })
    }

    /// The write concern as MongoDB shows it.
    pub(crate) fn to_document(&self) -> Document {
        let mut document = doc! { "w": self.nodes.as_ref().map_or("majority".into(), Nodes::to_bson) };
        if let Some(journal) = self.journal {
            document.insert("j", journal);
        }
        document.insert("wtimeout", self.timeout_ms);
        document
    }

    /// Whether the client wants to know nothing about the result.
    pub(crate) fn is_unacknowledged(&self) -> bool {
        self.nodes == Some(Nodes::Number(0)) && self.journal != Some(true)
    }

    /// Fails if the cluster can never satisfy the write concern: with `UnsatisfiableWriteConcern` (100), or with
    /// `UnknownReplWriteConcern` (79). `copies_max` is the number of nodes that each document is on.
    pub(crate) fn check(&self, copies_max: usize) -> Result<()> {
        match &self.nodes {
            Some(Nodes::Number(wanted)) if *wanted > copies_max => {
                Err(Error::new(Code::UNSATISFIABLE_WRITE_CONCERN, "Not enough data-bearing nodes"))
            }
            Some(Nodes::Named(name)) => {
                let message =
                    format!("No write concern mode named '{name}' found in replica set configuration");
                Err(Error::new(Code::UNKNOWN_REPL_WRITE_CONCERN, message))
            }
            _ => Ok(()),
        }
    }

    /// `wtimeout`, if it is given.
    pub(crate) fn timeout(&self) -> Option<Duration> {
        u64::try_from(self.timeout_ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis)
    }

    /// `WriteConcernFailed` (64), for a write that has waited in vain. `advice` is that for the second copy of a pair.
    pub(crate) fn timed_out(&self, advice: Option<&str>) -> Error {
        let advice = advice.map(|advice| format!(". {advice}. The write concern w: 1 settles for one disk"));
        let message = format!("waiting for replication timed out{}", advice.unwrap_or_default());
        let error = Error::new(Code::WRITE_CONCERN_FAILED, message);
        let details = doc! { "errInfo": { "wtimeout": true, "writeConcern": self.to_document() } };
        match DocBuf::encode(&details) {
            Ok(details) => error.with_details(details.bytes().to_vec()),
            Err(_) => error,
        }
    }
}

/// Fails with `BadValue` (2) if the `provenance` of a read or write concern is none that MongoDB knows.
pub(crate) fn check_provenance(concern: &Fields<'_>) -> Result<()> {
    let Some(other) = concern.str("provenance").filter(|name| !PROVENANCES.contains(name)) else {
        return Ok(());
    };
    Err(not_an_enumerator(other, &format!("{}.provenance", concern.owner)))
}

impl Nodes {
    fn parse(value: &Value<'_>) -> Result<Nodes> {
        match value {
            Value::Null | Value::Undefined => Ok(Nodes::Named(String::new())),
            Value::String("majority") => Ok(Nodes::Majority),
            Value::String(name) => Ok(Nodes::Named((*name).to_owned())),
            Value::Document(tags) => Err(refused_tags(*tags)),
            Value::Double(number) if number.is_nan() => Err(Error::failed_to_parse("w cannot be NaN")),
            Value::Decimal128(number) if number.to_string().ends_with("NaN") => {
                Err(Error::failed_to_parse("w cannot be NaN"))
            }
            number if number.is_number() => {
                let given = integral("writeConcern", "w", number).ok();
                let count =
                    given.filter(|given| *given <= NODES_MAX).and_then(|given| usize::try_from(given).ok());
                let shown = number.to_bson();
                count.map(Nodes::Number).ok_or_else(|| {
                    Error::failed_to_parse(format!(
                        "w has to be a non-negative number and not greater than {NODES_MAX}; found: {shown}"
                    ))
                })
            }
            _ => Err(Error::failed_to_parse("w has to be a number, string, or object")),
        }
    }

    fn to_bson(&self) -> Bson {
        match self {
            Nodes::Number(count) => Bson::Int32(i32::try_from(*count).unwrap_or(i32::MAX)),
            Nodes::Majority => "majority".into(),
            Nodes::Named(name) => name.as_str().into(),
        }
    }
}

/// `{zone: 2}` means two values of the tag `zone`.
fn refused_tags(tags: DocRef<'_>) -> Error {
    match tags.is_empty() || tags.iter().any(|(_, count)| !count.is_number()) {
        true => {
            Error::failed_to_parse("tagged write concern requires a number for each tag, and at least one")
        }
        false => {
            let message = "writeConcern.w does not support tag sets: use a number or \"majority\"";
            Error::new(Code::NOT_IMPLEMENTED, message)
        }
    }
}

/// Reads `wtimeout`. Like MongoDB, takes everything that is not a positive number as 0.
fn milliseconds(value: &Value<'_>) -> Result<i32> {
    if !value.is_number() || matches!(value, Value::Double(number) if number.is_nan()) {
        return Ok(0);
    }
    let given = integral("writeConcern", "wtimeout", value)?.max(0);
    i32::try_from(given).map_err(|_| Error::failed_to_parse("wtimeout must be a 32-bit integer"))
}
