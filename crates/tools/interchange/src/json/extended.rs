//! Extended JSON: replaces an object such as `{"$oid": "..."}`, which was written as a document, with the value that it stands for.
//!
//! The frequent forms of version 2 are converted here, and [`protocol::literal`] converts the others. The two forms that only
//! version 1 has are for files alone, because `{$regex: ..., $options: ...}` is an operator in a query.

use bson::oid::ObjectId;
use bson::spec::ElementType;
use bson::{Bson, RawBsonRef, RawDocument};
use protocol::literal::{self, json::write_string};

use crate::date::WrittenDate;
use crate::raw::RawWriter;

/// The first names of the objects that [`protocol::literal`] converts.
const WRAPPERS: [&str; 15] = [
    "$oid",
    "$date",
    "$numberInt",
    "$numberLong",
    "$numberDouble",
    "$numberDecimal",
    "$uuid",
    "$binary",
    "$timestamp",
    "$regularExpression",
    "$symbol",
    "$code",
    "$undefined",
    "$minKey",
    "$maxKey",
];

/// `out` ends with the document that starts at `start`, and `text` is its source. Returns the type of what is there afterwards.
pub(super) fn interpret(out: &mut RawWriter, start: usize, text: &str) -> Result<ElementType, String> {
    let Some(value) = value(out.written(start..out.position()), text)? else {
        return Ok(ElementType::EmbeddedDocument);
    };
    out.truncate(start);
    Ok(match value {
        Bson::ObjectId(id) => out.object_id(id),
        Bson::DateTime(date) => out.date(date.timestamp_millis()),
        Bson::Int32(number) => out.int(number),
        Bson::Int64(number) => out.long(number),
        Bson::Double(number) => out.double(number),
        other => out.value(other).ok_or("a name has a NUL character")?,
    })
}

fn value(document: &[u8], text: &str) -> Result<Option<Bson>, String> {
    let mut fields = RawDocument::from_bytes(document).map_err(|error| error.to_string())?.iter().flatten();
    let mut next = || fields.next().map(|(name, value)| (name.as_str(), value));
    let (Some(first), second, third) = (next(), next(), next()) else { return Ok(None) };
    let parsed = match (first, second, third) {
        ((name, value), None, _) if let Some(value) = frequent(name, value) => return Ok(Some(value)),
        (first, Some(second), None)
            if let Some(text) = version_1(first, second).or_else(|| version_1(second, first)) =>
        {
            literal::parse(&text)
        }
        ((name, _), ..) if WRAPPERS.contains(&name) => literal::parse(text),
        _ => return Ok(None),
    };
    Ok(Some(parsed.map_err(|error| error.message)?).filter(|value| value.as_document().is_none()))
}

fn frequent(name: &str, value: RawBsonRef<'_>) -> Option<Bson> {
    let date = |milliseconds| Bson::DateTime(bson::DateTime::from_millis(milliseconds));
    match (name, value) {
        ("$oid", RawBsonRef::String(hex)) => ObjectId::parse_str(hex).ok().map(Bson::ObjectId),
        ("$date", RawBsonRef::String(text)) => WrittenDate::read_instant(text).map(|(time, _)| date(time)),
        ("$date", RawBsonRef::Int64(time)) => Some(date(time)),
        ("$numberInt", RawBsonRef::String(number)) => number.parse().ok().map(Bson::Int32),
        ("$numberLong", RawBsonRef::String(number)) => number.parse().ok().map(Bson::Int64),
        ("$numberDouble", RawBsonRef::String(number)) => number.parse().ok().map(Bson::Double),
        ("$numberDecimal", RawBsonRef::Decimal128(number)) => Some(Bson::Decimal128(number)),
        _ => None,
    }
}

/// The text in version 2 for two fields in version 1.
fn version_1(first: (&str, RawBsonRef<'_>), second: (&str, RawBsonRef<'_>)) -> Option<String> {
    let subtype;
    let (wrapper, fields) = match (first, second) {
        (("$binary", RawBsonRef::String(data)), ("$type", kind)) => {
            subtype = kind.as_str().map(str::to_owned).or_else(|| Some(format!("{:x}", kind.as_i32()?)))?;
            ("$binary", [("base64", data), ("subType", &subtype)])
        }
        (("$regex", RawBsonRef::String(pattern)), ("$options", RawBsonRef::String(options))) => {
            ("$regularExpression", [("pattern", pattern), ("options", options)])
        }
        _ => return None,
    };
    let mut text = format!("{{{wrapper}: {{");
    for (name, value) in fields {
        text.push_str(name);
        text.push(':');
        write_string(value, &mut text);
        text.push(',');
    }
    Some(text + "}}")
}
