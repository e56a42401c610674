//! Declares and checks the fields of commands: their names, their types, and how far each is supported.
//!
//! Every command declares all fields that it has in MongoDB 8.0. The declaration is used to check requests for unknown,
//! duplicate, missing, mistyped and unsupported fields, and to generate `docs/reference/COMPATIBILITY.md`.
//!
//! A field whose value would affect the result is either supported or refused, never ignored.

mod common;

use base::{Code, Error, Result};
use document::filter::has_regex;
use document::number::Numeric;
use document::value::RawElement;
use document::{Collation, Kind, RawDoc, Value};
use protocol::value::is_truthy;

pub(crate) use self::common::*;

/// Types that a field accepts. Null counts as absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Accepts {
    /// Anything.
    Any,
    /// A boolean.
    Bool,
    /// A boolean or a number.
    BoolOrNumber,
    /// Any number with an integral value.
    Integer,
    /// A 64-bit integer.
    Long,
    /// A string.
    String,
    /// Binary data.
    Binary,
    /// A document.
    Object,
    /// An array.
    Array,
    /// A string or a number.
    StringOrNumber,
    /// A string or a document.
    StringOrObject,
    /// A string or an array.
    StringOrArray,
    /// A string, a document or an array.
    StringObjectOrArray,
}

impl Accepts {
    fn kinds(self) -> &'static [i32] {
        match self {
            Accepts::Any => &[],
            Accepts::Bool => &[8],
            Accepts::BoolOrNumber => &[8, 18, 16, 19, 1],
            Accepts::Integer => &[18, 16, 19, 1],
            Accepts::Long => &[18],
            Accepts::String => &[2],
            Accepts::Binary => &[5],
            Accepts::Object => &[3],
            Accepts::Array => &[4],
            Accepts::StringOrNumber => &[2, 18, 16, 19, 1],
            Accepts::StringOrObject => &[2, 3],
            Accepts::StringOrArray => &[2, 4],
            Accepts::StringObjectOrArray => &[2, 3, 4],
        }
    }

    /// Whether the field accepts values of BSON type `tag`.
    pub(crate) fn allows(self, tag: u8) -> bool {
        let kinds = self.kinds();
        kinds.is_empty() || kinds.contains(&i32::from(tag))
    }
}

/// How far a field is supported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Support {
    /// It is fully supported.
    Full,
    /// It is accepted but has no effect, for the given reason.
    Ignored(&'static str),
    /// It is refused for the given reason, unless it has the value that has no effect.
    Refused(Unless, &'static str),
}

/// The value of a refused field that has no effect and is therefore accepted.
///
/// Each field declares its own, because the same value can have an effect on one field and none on another: `sparse:
/// false` is the default of an index, but `expireAfterSeconds: 0` would delete documents immediately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unless {
    /// Only null, which always counts as an absent field.
    Null,
    /// `false`, or the number 0.
    False,
    /// `true`, or a number other than 0.
    True,
    /// An empty document or array.
    Empty,
    /// The binary collation: `{locale: "simple"}` or `{}`.
    Simple,
}

impl Unless {
    /// Whether `value` has no effect. Fails if it is not valid.
    fn allows(self, value: &Value<'_>) -> Result<bool> {
        Ok(match (self, value) {
            (Unless::Null, _) => false,
            (Unless::False, value) => !is_truthy(value),
            (Unless::True, Value::Boolean(_)) => is_truthy(value),
            (Unless::True, value) => value.is_number() && is_truthy(value),
            (Unless::Empty, Value::Document(document)) => document.is_empty(),
            (Unless::Empty, Value::Array(array)) => array.is_empty(),
            (Unless::Simple, Value::Document(collation)) => {
                collation.is_empty() || Collation::parse(*collation)?.is_simple()
            }
            (Unless::Empty | Unless::Simple, _) => false,
        })
    }
}

/// One field of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Field {
    /// Its name.
    pub(crate) name: &'static str,
    /// Its types.
    pub(crate) accepts: Accepts,
    /// Whether it is required.
    pub(crate) required: bool,
    /// How far it is supported.
    pub(crate) support: Support,
}

/// A fully supported field.
pub(crate) const fn field(name: &'static str, accepts: Accepts) -> Field {
    Field { name, accepts, required: false, support: Support::Full }
}

/// A required field.
pub(crate) const fn required(name: &'static str, accepts: Accepts) -> Field {
    Field { name, accepts, required: true, support: Support::Full }
}

/// A field that is accepted but has no effect, for the given reason.
pub(crate) const fn ignored(name: &'static str, accepts: Accepts, reason: &'static str) -> Field {
    Field { name, accepts, required: false, support: Support::Ignored(reason) }
}

/// A field that is refused for the given reason, unless it has the value that has no effect.
pub(crate) const fn refused(
    name: &'static str,
    accepts: Accepts,
    unless: Unless,
    reason: &'static str,
) -> Field {
    Field { name, accepts, required: false, support: Support::Refused(unless, reason) }
}

/// `Location40415` for an unknown field of `owner`.
pub(crate) fn unknown_field(owner: &str, name: &str) -> Error {
    Error::new(Code::UNKNOWN_FIELD, format!("BSON field '{owner}.{name}' is an unknown field."))
}

/// `Location40414` for a missing field of `owner`.
pub(crate) fn missing_field(owner: &str, name: &str) -> Error {
    let message = format!("BSON field '{owner}.{name}' is missing but a required field");
    Error::new(Code::MISSING_FIELD, message)
}

/// `Location40413` for a duplicate field.
pub(crate) fn duplicate_field(owner: &str, name: &str) -> Error {
    Error::new(Code::DUPLICATE_FIELD, format!("BSON field '{owner}.{name}' is a duplicate field"))
}

/// `TypeMismatch` (14) for a field with the wrong type.
pub(crate) fn wrong_type(owner: &str, name: &str, actual: Kind, accepts: Accepts) -> Error {
    let kinds = accepts.kinds();
    let names: Vec<&str> = kinds.iter().map(|kind| Kind(*kind).name()).collect();
    let expected = match names.as_slice() {
        [single] => format!("type '{single}'"),
        several => format!("types '[{}]'", several.join(", ")),
    };
    Error::type_mismatch(format!(
        "BSON field '{owner}.{name}' is the wrong type '{}', expected {expected}",
        actual.name()
    ))
}

/// `NotImplemented` (238) for a refused field.
fn refused_field(owner: &str, name: &str, reason: &str) -> Error {
    Error::new(Code::NOT_IMPLEMENTED, format!("BSON field '{owner}.{name}' is not supported: {reason}"))
}

/// The fields of a document, checked against a declaration.
#[derive(Clone, Debug)]
pub(crate) struct Fields<'a> {
    /// The command, or `command.field` for a document in it. For error messages.
    pub(crate) owner: &'static str,
    declared: &'static [Field],
    /// The present fields. There are few, so they are searched faster than the declared ones. With room for more, a `Call`
    /// would be too large for the allocator's cache.
    present: smallvec::SmallVec<[(&'static Field, RawElement<'a>); 4]>,
    /// The union of their [`name_bit`]s. Commands ask for dozens of absent fields, and most answers need only this.
    name_bits: u64,
}

/// One of 64 bits. The compiler computes it for a literal name.
#[inline]
fn name_bit(name: &str) -> u64 {
    1 << ((name.bytes().next().map_or(0, usize::from) + 7 * name.len()) % 64)
}

/// Whether a field has this name. Most names differ in their length or their first byte, which is cheaper to compare.
#[inline]
fn is_same(name: &str, other: &[u8]) -> bool {
    let name = name.as_bytes();
    name.len() == other.len() && name.first() == other.first() && name == other
}

impl<'a> Fields<'a> {
    /// An empty set of fields.
    pub(crate) fn empty(owner: &'static str, declared: &'static [Field]) -> Fields<'a> {
        Fields { owner, declared, present: smallvec::SmallVec::new(), name_bits: 0 }
    }

    /// Reads a document. Fails on undeclared fields, and like [`Fields::add`] and [`Fields::check_required`].
    pub(crate) fn read(
        owner: &'static str,
        declared: &'static [Field],
        document: RawDoc<'a>,
    ) -> Result<Fields<'a>> {
        Fields::read_with(owner, declared, document, |name| Err(unknown_field(owner, name)))
    }

    /// Like [`Fields::read`], but calls `unknown` for each undeclared field.
    pub(crate) fn read_with(
        owner: &'static str,
        declared: &'static [Field],
        document: RawDoc<'a>,
        unknown: impl Fn(&str) -> Result<()>,
    ) -> Result<Fields<'a>> {
        let mut fields = Fields::empty(owner, declared);
        let mut elements = document.iter();
        while let Some(element) = elements.next_element() {
            if !fields.add(element)? {
                unknown(name_of(&element))?;
            }
        }
        fields.check_required(|_| false)?;
        Ok(fields)
    }

    /// Adds an element if its name is declared, and returns whether it is. Fails if the field is a duplicate, has the
    /// wrong type, or is refused.
    pub(crate) fn add(&mut self, element: RawElement<'a>) -> Result<bool> {
        let Some(field) = self.declared.iter().find(|field| is_same(field.name, element.name)) else {
            return Ok(false);
        };
        if self.present.iter().any(|(present, _)| std::ptr::eq(*present, field)) {
            return Err(duplicate_field(self.owner, field.name));
        }
        check(self.owner, field, &element)?;
        self.present.push((field, element));
        self.name_bits |= name_bit(field.name);
        Ok(true)
    }

    /// Fails if a required field is absent and `elsewhere` returns false for it.
    pub(crate) fn check_required(&self, elsewhere: impl Fn(&str) -> bool) -> Result<()> {
        for field in self.declared.iter().filter(|field| field.required) {
            let absent = self.find(field.name).is_none_or(|(_, element)| is_null(element.tag));
            if absent && !elsewhere(field.name) {
                return Err(missing_field(self.owner, field.name));
            }
        }
        Ok(())
    }

    /// Whether a field is declared.
    pub(crate) fn declares(&self, name: &str) -> bool {
        self.declared.iter().any(|field| field.name == name)
    }

    /// False for most absent fields. Callers leave the rest to functions of their own, so that this test is inlined.
    #[inline]
    fn may_have(&self, name: &str) -> bool {
        self.name_bits & name_bit(name) != 0
    }

    #[inline]
    fn find(&self, name: &str) -> Option<(&'static Field, RawElement<'a>)> {
        self.present.iter().find(|(field, _)| is_same(field.name, name.as_bytes())).copied()
    }

    /// Whether a field that is a document or an array contains a regular expression.
    pub(crate) fn has_regex(&self) -> bool {
        let mut nested = self.present.iter().filter(|(_, element)| matches!(element.tag, 0x03 | 0x04));
        nested.any(|(_, element)| has_regex(RawDoc::new(element.value)))
    }

    /// The first field that is null, except for those named in `allowed`.
    pub(crate) fn first_null(&self, allowed: &[&str]) -> Option<&'static str> {
        let mut nulls = self.present.iter().filter(|(_, element)| is_null(element.tag));
        nulls.find(|(field, _)| !allowed.contains(&field.name)).map(|(field, _)| field.name)
    }

    /// The element of a field. Null counts as absent, except for fields that accept any type.
    #[inline]
    pub(crate) fn element(&self, name: &str) -> Option<RawElement<'a>> {
        if self.may_have(name) { self.find_element(name) } else { None }
    }

    #[inline(never)]
    fn find_element(&self, name: &str) -> Option<RawElement<'a>> {
        let (field, element) = self.find(name)?;
        (field.accepts == Accepts::Any || !is_null(element.tag)).then_some(element)
    }

    /// The value of a field.
    #[inline]
    pub(crate) fn value(&self, name: &str) -> Option<Value<'a>> {
        if self.may_have(name) { self.find_value(name) } else { None }
    }

    #[inline(never)]
    fn find_value(&self, name: &str) -> Option<Value<'a>> {
        self.find_element(name)?.decode()
    }

    /// The value of a field that is a string.
    #[inline]
    pub(crate) fn str(&self, name: &str) -> Option<&'a str> {
        self.value(name).and_then(|value| value.as_str())
    }

    /// The value of a field as a boolean. See [`is_truthy`].
    #[inline]
    pub(crate) fn bool(&self, name: &str) -> Option<bool> {
        self.value(name).map(|value| is_truthy(&value))
    }

    /// The value of a field as an integer. Fails like [`integral`].
    #[inline]
    pub(crate) fn integer(&self, name: &str) -> Result<Option<i64>> {
        self.value(name).map(|value| integral(self.owner, name, &value)).transpose()
    }

    /// The value of a field as an integer that is not negative. Fails with `BadValue` (2) if it is negative.
    #[inline]
    pub(crate) fn non_negative(&self, name: &str) -> Result<Option<u64>> {
        let Some(number) = self.integer(name)? else { return Ok(None) };
        u64::try_from(number).map(Some).map_err(|_| {
            let message = format!("BSON field '{name}' value must be >= 0, actual value '{number}'");
            Error::bad_value(message)
        })
    }
}

fn check(owner: &str, field: &Field, element: &RawElement<'_>) -> Result<()> {
    if is_null(element.tag) {
        return Ok(());
    }
    if !field.accepts.allows(element.tag) {
        let kind = element.decode().map_or(Kind(0), |value| value.kind());
        return Err(wrong_type(owner, field.name, kind, field.accepts));
    }
    if let Support::Refused(unless, reason) = field.support
        && !element.decode().map_or(Ok(false), |value| unless.allows(&value))?
    {
        return Err(refused_field(owner, field.name, reason));
    }
    Ok(())
}

fn is_null(tag: u8) -> bool {
    matches!(tag, 0x06 | 0x0A)
}

fn name_of<'a>(element: &RawElement<'a>) -> &'a str {
    std::str::from_utf8(element.name).unwrap_or_default()
}

/// The `collation` among these fields. An empty document counts as absent. Fails if it is invalid.
pub(crate) fn collation_of(fields: &Fields<'_>) -> Result<Option<Collation>> {
    match fields.value("collation") {
        Some(Value::Document(document)) if !document.is_empty() => Collation::parse(document).map(Some),
        _ => Ok(None),
    }
}

/// Converts a number to an integer as MongoDB does ([`Numeric::to_integer`]). Fails if the value is not a number.
pub(crate) fn integral(owner: &str, name: &str, value: &Value<'_>) -> Result<i64> {
    let number = Numeric::of(value).map(Numeric::to_integer);
    number.ok_or_else(|| wrong_type(owner, name, value.kind(), Accepts::Integer))
}

/// A number as an integer ([`Numeric::to_integer`]). Any other value is 0.
pub(crate) fn saturating(value: &Value<'_>) -> i64 {
    Numeric::of(value).map_or(0, Numeric::to_integer)
}

/// `BadValue` (2) for a string that is not a value of an enumeration.
pub(crate) fn not_an_enumerator(value: &str, field: &str) -> Error {
    Error::bad_value(format!("Enumeration value '{value}' for field '{field}' is not a valid value."))
}

#[cfg(test)]
mod tests {
    use bson::{Bson, bson, doc};
    use document::DocBuf;

    use super::*;

    #[test]
    fn a_refused_field_accepts_only_the_value_without_effect() {
        let neutral: &[(Unless, &[Bson])] = &[
            (Unless::Null, &[]),
            (Unless::False, &[bson!(false), bson!(0), bson!(0.0)]),
            (Unless::True, &[bson!(true), bson!(1)]),
            (Unless::Empty, &[bson!({}), bson!([])]),
            (Unless::Simple, &[bson!({}), bson!({ "locale": "simple" })]),
        ];
        let given = [
            bson!(false),
            bson!(0),
            bson!(0.0),
            bson!(true),
            bson!(1),
            bson!(""),
            bson!({}),
            bson!([]),
            bson!({ "enabled": false }),
            bson!({ "enabled": true }),
            bson!({ "locale": "simple" }),
            bson!({ "locale": "de" }),
        ];
        for (unless, accepted) in neutral {
            for value in &given {
                let message = DocBuf::encode(&doc! { "value": value.clone() }).expect("valid document");
                let read = message.as_doc().get("value").expect("it was inserted");
                // An invalid collation is an error.
                let allowed = unless.allows(&read).unwrap_or(false);
                assert_eq!(allowed, accepted.contains(value), "{unless:?}: {value}");
            }
        }
    }
}
