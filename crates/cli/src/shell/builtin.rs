//! What JavaScript has built in, as far as statements need it: properties and methods of values, `Math`, `Date`, `JSON` and `Object`.
//!
//! Nothing here changes a value or asks a server.

use bson::{Bson, DateTime, Document, doc};
use protocol::literal::{construct, from_extended_json};
use serde::Serialize;
use serde_json::ser::PrettyFormatter;

use super::arithmetic::{
    Operator, describe, double, from_count, from_double, from_integer, is_nothing, is_number, signed, text,
};
use super::dates;
use crate::literal::{self, CONSTRUCTORS, DEPTH_MAX, json};

/// The names of the global objects.
pub(super) const OBJECTS: [&str; 9] =
    ["Date", "EJSON", "JSON", "Math", "Object", "console", "process", "rs", "sh"];
/// The names of the functions that are no constructors of BSON values.
pub(super) const FUNCTIONS: [&str; 11] = [
    "Error",
    "Number",
    "String",
    "exit",
    "parseInt",
    "passwordPrompt",
    "print",
    "printjson",
    "quit",
    "sleep",
    "use",
];
/// The names of the methods of values, apart from those that begin with `get`.
const METHODS: [&str; 21] = [
    "at",
    "endsWith",
    "equals",
    "hasOwnProperty",
    "includes",
    "indexOf",
    "join",
    "pretty",
    "slice",
    "split",
    "startsWith",
    "toArray",
    "toFixed",
    "toHexString",
    "toISOString",
    "toLowerCase",
    "toNumber",
    "toString",
    "toUpperCase",
    "trim",
    "valueOf",
];

pub(super) fn is_constructor(name: &str) -> bool {
    CONSTRUCTORS.iter().any(|(known, _)| *known == name)
}

/// Whether any kind of value may have this method.
pub(super) fn may_be_method(name: &str) -> bool {
    METHODS.contains(&name) || name.starts_with("get")
}

/// The value of a constructor, or of a function that converts.
pub(super) fn call(name: &str, arguments: Vec<Bson>) -> Result<Bson, String> {
    match (name, arguments.as_slice()) {
        ("Date", [_, _, ..]) => dates::from_parts(&arguments, true).map(Bson::DateTime),
        ("Date" | "ISODate", [same @ Bson::DateTime(_)]) | ("ObjectId", [same @ Bson::ObjectId(_)]) => {
            Ok(same.clone())
        }
        ("Date", [Bson::Double(ms)]) if ms.is_finite() => Ok(DateTime::from_millis(*ms as i64).into()),
        ("NumberInt" | "Int32" | "NumberLong" | "Long", [Bson::Double(number)]) => {
            construct(name, Some(vec![from_double(*number)]))
        }
        ("Error", [message]) => Ok(doc! { "name": "Error", "message": text(message) }.into()),
        ("String", [value]) => Ok(text(value).into()),
        ("Number", [value]) => signed(value, false),
        ("parseInt", [value] | [value, Bson::Int32(10)]) => Ok(leading_integer(text(value).trim())),
        ("Error" | "String" | "Number" | "parseInt", _) => Err(format!("{name} takes one argument")),
        _ => construct(name, Some(arguments)),
    }
}

fn leading_integer(text: &str) -> Bson {
    let is_part = |(index, c): &(usize, char)| c.is_ascii_digit() || (*index == 0 && matches!(c, '-' | '+'));
    let digits: String = text.char_indices().take_while(is_part).map(|(_, c)| c).collect();
    digits.parse().map_or(Bson::Double(f64::NAN), from_integer)
}

/// A document or an array with computed contents. It may be Extended JSON, like a literal.
pub(super) fn container(value: Bson) -> Result<Bson, String> {
    match value {
        _ if is_deeper(&value, DEPTH_MAX) => Err(format!("nested more than {DEPTH_MAX} levels deep")),
        Bson::Document(document) => from_extended_json(document),
        other => Ok(other),
    }
}

fn is_deeper(value: &Bson, levels: usize) -> bool {
    match value {
        Bson::Document(fields) => levels == 0 || fields.values().any(|value| is_deeper(value, levels - 1)),
        Bson::Array(values) => levels == 0 || values.iter().any(|value| is_deeper(value, levels - 1)),
        Bson::JavaScriptCodeWithScope(code) => {
            levels == 0 || code.scope.values().any(|value| is_deeper(value, levels - 1))
        }
        _ => false,
    }
}

/// `value.name` or `value[name]`. It is undefined if the value has no such property.
pub(super) fn property(value: Bson, name: &str) -> Result<Bson, String> {
    let found = match (value, name, name.parse::<usize>()) {
        (value, ..) if is_nothing(&value) => {
            return Err(format!("cannot read {name} of {}", describe(&value)));
        }
        (Bson::Document(mut fields), ..) => fields.remove(name),
        (Bson::Array(values), "length", _) => Some(from_count(values.len())),
        (Bson::Array(values), _, Ok(index)) => values.into_iter().nth(index),
        (Bson::String(text), "length", _) => Some(from_count(text.encode_utf16().count())),
        (Bson::String(text), _, Ok(index)) => {
            text.encode_utf16().nth(index).map(|unit| String::from_utf16_lossy(&[unit]).into())
        }
        (Bson::Timestamp(time), "t", _) => Some(from_integer(time.time.into())),
        (Bson::Timestamp(time), "i", _) => Some(from_integer(time.increment.into())),
        _ => None,
    };
    Ok(found.unwrap_or(Bson::Undefined))
}

/// `value.name(arguments)`. `None` if the value has no such method with these arguments.
pub(super) fn method(value: &Bson, name: &str, arguments: &[Bson]) -> Option<Result<Bson, String>> {
    Some(Ok(match (value, name, arguments) {
        (_, "pretty", []) | (Bson::Array(_), "toArray", []) => value.clone(),
        (Bson::Null | Bson::Undefined, ..) => {
            return Some(Err(format!("cannot call {name} of {}", describe(value))));
        }
        (_, "equals", [other]) => is_same(value, other).into(),
        (_, "toString", [])
        | (Bson::ObjectId(_), "toHexString", [])
        | (Bson::DateTime(_), "toISOString", []) => text(value).into(),
        (Bson::ObjectId(id), "getTimestamp", []) => id.timestamp().into(),
        (Bson::DateTime(date), "getTime" | "valueOf", []) => from_integer(date.timestamp_millis()),
        (Bson::DateTime(date), _, []) => return dates::part(*date, name),
        (Bson::Document(fields), "hasOwnProperty", [name]) => fields.contains_key(text(name)).into(),
        (Bson::Array(values), ..) => array_method(values, name, arguments)?,
        (Bson::String(text), ..) => string_method(text, name, arguments)?,
        (_, "toNumber" | "valueOf", []) if is_number(value) => value.clone(),
        (_, "toFixed", [] | [Bson::Int32(0..=100)]) if is_number(value) => {
            let digits = arguments.first().and_then(Bson::as_i32).unwrap_or(0);
            fixed(double(value).ok()?, digits).into()
        }
        _ => return None,
    }))
}

fn is_same(left: &Bson, right: &Bson) -> bool {
    left == right || Operator::Equal { strictly: true }.apply(left, right) == Ok(Bson::Boolean(true))
}

/// JavaScript rounds an exact half away from zero, and Rust to an even digit.
fn fixed(number: f64, digits: i32) -> String {
    let is_half = (number * 2_f64.powi(digits)).fract().abs() == 0.5;
    let number = if is_half { number.abs().next_up().copysign(number) } else { number };
    format!("{number:.*}", digits.unsigned_abs() as usize)
}

fn array_method(values: &[Bson], name: &str, arguments: &[Bson]) -> Option<Bson> {
    let position = |wanted| values.iter().position(|value| is_same(value, wanted));
    Some(match (name, arguments) {
        ("includes", [wanted]) => position(wanted).is_some().into(),
        ("indexOf", [wanted]) => position(wanted).map_or(Bson::Int32(-1), from_count),
        ("join", [] | [Bson::String(_)]) => {
            let separator = arguments.first().and_then(Bson::as_str).unwrap_or(",");
            Vec::from_iter(values.iter().map(text)).join(separator).into()
        }
        ("at", [Bson::Int32(index)]) => {
            let distance = index.unsigned_abs() as usize;
            let index = if *index < 0 { values.len().checked_sub(distance) } else { Some(distance) };
            index.and_then(|index| values.get(index)).cloned().unwrap_or(Bson::Undefined)
        }
        ("slice", _) => values.get(range(values.len(), arguments)?).unwrap_or_default().to_vec().into(),
        _ => return None,
    })
}

fn string_method(text: &str, name: &str, arguments: &[Bson]) -> Option<Bson> {
    Some(match (name, arguments) {
        ("toLowerCase", []) => text.to_lowercase().into(),
        ("toUpperCase", []) => text.to_uppercase().into(),
        ("trim", []) => text.trim().into(),
        ("includes", [Bson::String(part)]) => text.contains(part).into(),
        ("startsWith", [Bson::String(part)]) => text.starts_with(part).into(),
        ("endsWith", [Bson::String(part)]) => text.ends_with(part).into(),
        ("indexOf", [Bson::String(part)]) => match text.split_once(part) {
            Some((before, _)) => from_count(before.encode_utf16().count()),
            None => Bson::Int32(-1),
        },
        ("split", [Bson::String(at)]) if !at.is_empty() => Vec::from_iter(text.split(at)).into(),
        ("slice", _) => {
            let units = Vec::from_iter(text.encode_utf16());
            String::from_utf16_lossy(units.get(range(units.len(), arguments)?).unwrap_or_default()).into()
        }
        _ => return None,
    })
}

/// The range that the arguments of `slice` select. Negative ones count from the end.
fn range(length: usize, arguments: &[Bson]) -> Option<std::ops::Range<usize>> {
    let bound = |argument: Option<&Bson>, missing| match argument {
        None => Some(missing),
        Some(Bson::Int32(index @ ..0)) => Some(length.saturating_sub(index.unsigned_abs() as usize)),
        Some(index) => Some(length.min(index.as_i32()?.unsigned_abs() as usize)),
    };
    Some(bound(arguments.first(), 0)?..bound(arguments.get(1), length)?)
}

/// `object.name` of a global object.
pub(super) fn constant(object: &str, name: &str) -> Option<Bson> {
    match (object, name) {
        ("Math", "PI") => Some(std::f64::consts::PI.into()),
        ("Math", "E") => Some(std::f64::consts::E.into()),
        ("process", "env") => {
            let variables = std::env::vars_os();
            let readable = variables
                .filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_str()?.into())));
            Some(Document::from_iter(readable).into())
        }
        _ => None,
    }
}

/// `object.name(arguments)` of a global object. `None` if it has no such function with these arguments.
pub(super) fn function(object: &str, name: &str, arguments: &[Bson]) -> Option<Result<Bson, String>> {
    let milliseconds = |date: DateTime| from_integer(date.timestamp_millis());
    Some(match (object, name, arguments) {
        ("Math", ..) => match arguments.iter().map(double).collect::<Result<Vec<_>, _>>() {
            Ok(numbers) => Ok(from_double(math(name, &numbers)?)),
            Err(reason) => Err(reason),
        },
        ("Date", "now", []) => Ok(milliseconds(DateTime::now())),
        ("Date", "UTC", _) => dates::from_parts(arguments, false).map(milliseconds),
        ("Date", "parse", [Bson::String(_)]) => {
            call("Date", arguments.to_vec()).and_then(|date| signed(&date, false))
        }
        ("Object", "keys", [Bson::Document(fields)]) => Ok(Vec::from_iter(fields.keys().cloned()).into()),
        ("Object", "values", [Bson::Document(fields)]) => Ok(Vec::from_iter(fields.values().cloned()).into()),
        ("JSON" | "EJSON", "parse", [Bson::String(text)]) => {
            literal::parse(text).map_err(|error| error.to_string())
        }
        (
            "JSON" | "EJSON",
            "stringify",
            [value] | [value, Bson::Null | Bson::Undefined, Bson::Int32(0..=10)],
        ) => {
            let value = if object == "JSON" { plain(value) } else { value.clone() };
            let indent = arguments.get(2).and_then(Bson::as_i32).unwrap_or(0);
            indented(json::line(&value, json::Form::Relaxed), indent)
                .map(Bson::String)
                .map_err(|error| error.to_string())
        }
        _ => return None,
    })
}

fn math(name: &str, numbers: &[f64]) -> Option<f64> {
    Some(match (name, numbers) {
        ("abs", [number]) => number.abs(),
        ("ceil", [number]) => number.ceil(),
        ("floor", [number]) => number.floor(),
        // A half goes up, also below zero.
        ("round", [number]) if number.fract() == -0.5 => number.ceil(),
        ("round", [number]) => number.round(),
        ("trunc", [number]) => number.trunc(),
        ("sqrt", [number]) => number.sqrt(),
        ("pow", [base, exponent]) => base.powf(*exponent),
        ("min" | "max", _) if numbers.iter().any(|number| number.is_nan()) => f64::NAN,
        ("min", _) => numbers.iter().copied().fold(f64::INFINITY, f64::min),
        ("max", _) => numbers.iter().copied().fold(f64::NEG_INFINITY, f64::max),
        ("random", []) => rand::random(),
        _ => return None,
    })
}

/// The value as `JSON.stringify` sees it: ids and dates are strings.
fn plain(value: &Bson) -> Bson {
    match value {
        Bson::Document(fields) => {
            Document::from_iter(fields.iter().map(|(name, value)| (name.clone(), plain(value)))).into()
        }
        Bson::Array(values) => Vec::from_iter(values.iter().map(plain)).into(),
        Bson::Double(number) if number.is_finite() => from_double(*number),
        Bson::Double(_) | Bson::Undefined => Bson::Null,
        Bson::ObjectId(_) | Bson::DateTime(_) | Bson::Binary(_) => text(value).into(),
        other => other.clone(),
    }
}

fn indented(line: String, spaces: i32) -> serde_json::Result<String> {
    if spaces == 0 {
        return Ok(line);
    }
    let (indent, mut out) = (vec![b' '; spaces.unsigned_abs() as usize], Vec::new());
    let mut writer = serde_json::Serializer::with_formatter(&mut out, PrettyFormatter::with_indent(&indent));
    serde_json::from_str::<serde_json::Value>(&line)?.serialize(&mut writer)?;
    Ok(String::from_utf8_lossy(&out).into_owned())
}
