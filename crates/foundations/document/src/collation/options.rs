//! The options of a collation, as a document: `{locale: "de", strength: 2}`.
//!
//! Clients write them with omissions. Stored definitions and replies have the completed document, with the defaults of
//! the locale. Reference: "Collation" in the MongoDB manual.

use base::{Code, Error, Result};
use bson::{Document, doc};

use super::locale::Locale;
use crate::display::show_document;
use crate::number::{Number, Numeric};
use crate::value::{DocRef, Value};

/// The locale that stands for binary comparison.
const SIMPLE: &str = "simple";
/// The version that MongoDB 8.0 reports, and the only one that clients may request.
const VERSION: &str = "57.1";

/// The order of letters that differ only in case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CaseFirst {
    Upper,
    Lower,
    /// The locale's own order: lower case first.
    Off,
}

/// The completed options of a collation that is not simple.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Options {
    pub(super) locale: Locale,
    /// Whether case is compared even where `strength` excludes it.
    pub(super) case_level: bool,
    pub(super) case_first: CaseFirst,
    /// The levels that are compared: 1 for letters, 2 also for accents, 3 also for case, 4 and 5 for finer differences.
    pub(super) strength: u8,
    /// Whether digits compare as numbers.
    pub(super) numeric_ordering: bool,
    /// Whether spaces and punctuation are ignored up to level 3 (`alternate: "shifted"`).
    pub(super) shifted: bool,
    /// Whether only spaces are, and not punctuation (`maxVariable: "space"`).
    pub(super) spaces_only: bool,
    /// Strings are always compared by their normal forms, so this has no effect. It is kept for replies.
    pub(super) normalization: bool,
    /// Whether accents are compared from the end of the string.
    pub(super) backwards: bool,
}

impl Options {
    /// Parses a document. `None` for binary comparison. Errors are MongoDB's: 40414 without a locale, 40415 for an unknown
    /// field, `TypeMismatch` (14), `BadValue` (2), and `IncompatibleCollationVersion` (161).
    pub(super) fn parse(document: DocRef<'_>) -> Result<Option<Options>> {
        let locale = match find_locale(document) {
            Ok(Some(locale)) => locale,
            // The errors of the fields come first, also if they have no effect.
            other => {
                let any = Locale::find("en")?.ok_or_else(|| invalid_locale(document))?;
                Options::of(any).with(document)?;
                return other.map(|_| None);
            }
        };
        let options = Options::of(locale).with(document)?;
        options.check(document)?;
        Ok(Some(options))
    }

    /// The defaults of a locale.
    fn of(locale: Locale) -> Options {
        let case_first = if locale.is_upper_first() { CaseFirst::Upper } else { CaseFirst::Off };
        Options {
            locale,
            case_level: false,
            case_first,
            strength: 3,
            numeric_ordering: false,
            shifted: locale.is_shifted(),
            spaces_only: false,
            normalization: locale.is_normalized(),
            backwards: locale.is_backwards(),
        }
    }

    /// The same options with the fields that a document has.
    fn with(mut self, document: DocRef<'_>) -> Result<Options> {
        for (name, value) in document.iter() {
            // Null counts as absent, except here.
            if matches!(value, Value::Null | Value::Undefined) && name != "backwards" {
                continue;
            }
            match name {
                "locale" => {
                    text(name, &value)?;
                }
                "caseLevel" => self.case_level = flag(name, &value)?,
                "caseFirst" => {
                    self.case_first = match text(name, &value)? {
                        "upper" => CaseFirst::Upper,
                        "lower" => CaseFirst::Lower,
                        "off" => CaseFirst::Off,
                        other => return Err(not_an_option(name, other)),
                    }
                }
                "strength" => self.strength = strength(&value)?,
                "numericOrdering" => self.numeric_ordering = flag(name, &value)?,
                "alternate" => {
                    self.shifted = match text(name, &value)? {
                        "shifted" => true,
                        "non-ignorable" => false,
                        other => return Err(not_an_option(name, other)),
                    }
                }
                "maxVariable" => {
                    self.spaces_only = match text(name, &value)? {
                        "space" => true,
                        "punct" => false,
                        other => return Err(not_an_option(name, other)),
                    }
                }
                "normalization" => self.normalization = flag(name, &value)?,
                "backwards" => self.backwards = flag(name, &value)?,
                "version" => check_version(text(name, &value)?)?,
                _ => {
                    let message = format!("BSON field 'collation.{name}' is an unknown field.");
                    return Err(Error::new(Code::UNKNOWN_FIELD, message));
                }
            }
        }
        Ok(self)
    }

    /// Fails if two options contradict each other.
    fn check(&self, document: DocRef<'_>) -> Result<()> {
        let refused = |what: &str| Err(Error::bad_value(format!("{what} in: {}", show_document(document))));
        if self.backwards && self.strength == 1 {
            return refused("'backwards' is invalid with 'strength' of 1");
        }
        if self.case_first != CaseFirst::Off && !self.case_level && self.strength < 3 {
            return refused(
                "'caseFirst' is invalid unless 'caseLevel' is on or 'strength' is greater than 2",
            );
        }
        Ok(())
    }

    /// The completed document.
    pub(super) fn to_document(self) -> Document {
        let case_first = match self.case_first {
            CaseFirst::Upper => "upper",
            CaseFirst::Lower => "lower",
            CaseFirst::Off => "off",
        };
        doc! {
            "locale": self.locale.name(),
            "caseLevel": self.case_level,
            "caseFirst": case_first,
            "strength": i32::from(self.strength),
            "numericOrdering": self.numeric_ordering,
            "alternate": if self.shifted { "shifted" } else { "non-ignorable" },
            "maxVariable": if self.spaces_only { "space" } else { "punct" },
            "normalization": self.normalization,
            "backwards": self.backwards,
            "version": VERSION,
        }
    }
}

/// The document for binary comparison.
pub(super) fn simple_document() -> Document {
    doc! { "locale": SIMPLE }
}

/// The locale that the document names. `None` for binary comparison.
fn find_locale(document: DocRef<'_>) -> Result<Option<Locale>> {
    let Some(value) = document.get("locale").filter(|value| !matches!(value, Value::Null)) else {
        let message = "BSON field 'collation.locale' is missing but a required field";
        return Err(Error::new(Code::MISSING_FIELD, message));
    };
    match text("locale", &value)? {
        SIMPLE => Ok(None),
        name => Locale::find(name)?.map(Some).ok_or_else(|| invalid_locale(document)),
    }
}

fn invalid_locale(document: DocRef<'_>) -> Error {
    Error::bad_value(format!("Field 'locale' is invalid in: {}", show_document(document)))
}

fn flag(name: &str, value: &Value<'_>) -> Result<bool> {
    match value {
        Value::Boolean(flag) => Ok(*flag),
        other => Err(wrong_type(name, other, "type 'bool'")),
    }
}

fn text<'a>(name: &str, value: &Value<'a>) -> Result<&'a str> {
    value.as_str().ok_or_else(|| wrong_type(name, value, "type 'string'"))
}

/// Converts the number as MongoDB does: doubles are truncated, and decimals are rounded.
fn strength(value: &Value<'_>) -> Result<u8> {
    let number = match Numeric::of(value) {
        Some(number) if number.is_decimal() => number.to_f64().round_ties_even(),
        Some(number) => number.to_f64().trunc(),
        None => return Err(wrong_type("strength", value, "types '[long, int, decimal, double]'")),
    };
    let strength = Number::Double(number).integer().and_then(|number| u8::try_from(number).ok());
    strength.filter(|strength| (1..=5).contains(strength)).ok_or_else(|| {
        let shown = crate::display::show_value(value);
        Error::bad_value(format!(
            "Enumeration value '{shown}' for field 'collation.strength' is not a valid value."
        ))
    })
}

fn check_version(version: &str) -> Result<()> {
    if version == VERSION {
        return Ok(());
    }
    let message = format!(
        "Requested collation version {version} but the only available collator version was {VERSION}"
    );
    Err(Error::new(Code::INCOMPATIBLE_COLLATION_VERSION, message))
}

fn wrong_type(name: &str, value: &Value<'_>, expected: &str) -> Error {
    let kind = value.kind().name();
    Error::type_mismatch(format!(
        "BSON field 'collation.{name}' is the wrong type '{kind}', expected {expected}"
    ))
}

fn not_an_option(name: &str, value: &str) -> Error {
    Error::bad_value(format!(
        "Enumeration value '{value}' for field 'collation.{name}' is not a valid value."
    ))
}
