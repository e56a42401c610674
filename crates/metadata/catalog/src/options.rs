//! The options of a collection, as `create` and `collMod` set them.
//!
//! The catalog has them, and each shard has a copy in its replicated state (`query::state`), because they decide which
//! documents a shard writes and removes. A change of them is a revision of the collection ([`crate::Revision`]).

use base::{Code, Error, Result};
use bson::{Bson, Document, doc};
use document::{Collation, DocBuf};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::CompressorName;

/// The options of a collection. The default is that of a collection that was created without any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CollectionOptions {
    /// The limits of a capped collection, which keeps its documents in the order of their insertion.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub capped: Option<CappedLimits>,
    /// How documents are validated.
    #[serde(skip_serializing_if = "Validation::is_default")]
    pub validation: Validation,
    /// The name of the clustered index, if the client has requested one. Every collection is clustered by `_id`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clustered_index: Option<String>,
    /// How long after its time a document is deleted: that of a measurement, or the date in `_id`. Only for time series, and if
    /// the client has requested a clustered index.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expire_after_s: Option<u64>,
    /// The index filters as `planCacheListFilters` shows them, in a document `{filters: [...]}`. Each restricts reads of one
    /// shape to some indexes.
    #[serde(with = "serde_document", skip_serializing_if = "Option::is_none")]
    pub index_filters: Option<DocBuf>,
    /// Of a time series collection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_series: Option<TimeSeries>,
    /// Whether a time series sorts the fields of its sources (`psdbSortedSources`). The catalog fills it in for a new one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sorts_sources: Option<bool>,
    /// How strings compare, unless an operation or an index has a collation of its own.
    #[serde(skip_serializing_if = "Collation::is_simple")]
    pub collation: Collation,
    /// Whether events have the documents as they were before (`changeStreamPreAndPostImages`).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_images: bool,
    /// Whether writes have no events (`psdbChangeLog: false`).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub skips_change_log: bool,
    /// The compressor of its blocks, instead of the cluster's (`storageEngine`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compressor: Option<CompressorName>,
}

/// The limits of a capped collection. When an insert exceeds one, the oldest documents are removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cbor(map)]
pub struct CappedLimits {
    /// Maximum bytes of documents. A single document may exceed it.
    #[n(0)]
    pub size_bytes: u64,
    /// Maximum number of documents. `None` for no limit.
    #[n(1)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub documents_max: Option<u64>,
}

/// How the documents of a collection are validated. Levels and actions that no client has set are the defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Validation {
    /// The filter that documents must match, as the client wrote it. Never empty.
    #[serde(with = "serde_document", skip_serializing_if = "Option::is_none")]
    pub validator: Option<DocBuf>,
    /// Which writes are checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub level: Option<ValidationLevel>,
    /// What happens to a write of an invalid document.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<ValidationAction>,
}

/// Which writes a validator checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ValidationLevel {
    /// None.
    Off,
    /// All. This is the default.
    Strict,
    /// Inserts, and updates of documents that were valid before.
    Moderate,
}

/// What happens to a write of an invalid document.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ValidationAction {
    /// It fails. This is the default.
    Error,
    /// It succeeds, and the node logs a warning.
    Warn,
}

/// The fields of a time series collection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeSeries {
    /// The field with the time of a measurement.
    pub time_field: String,
    /// The field with the source of a measurement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meta_field: Option<String>,
    /// The interval between measurements of one source.
    pub spacing: TimeSpacing,
}

/// The interval between the measurements of one source. MongoDB divides measurements into buckets by it. Here it only
/// limits how long an expired measurement waits for the others of its bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TimeSpacing {
    /// `granularity: "seconds"`.
    Seconds,
    /// `granularity: "minutes"`.
    Minutes,
    /// `granularity: "hours"`.
    Hours,
    /// `bucketMaxSpanSeconds` and `bucketRoundingSeconds`, which are equal.
    Custom(u32),
}

impl Validation {
    fn is_default(&self) -> bool {
        *self == Validation::default()
    }

    /// The validator, unless it is switched off.
    pub fn active_validator(&self) -> Option<&DocBuf> {
        self.validator.as_ref().filter(|_| self.level != Some(ValidationLevel::Off))
    }
}

impl ValidationLevel {
    /// All levels with their names.
    pub const NAMES: [(&'static str, ValidationLevel); 3] = [
        ("off", ValidationLevel::Off),
        ("strict", ValidationLevel::Strict),
        ("moderate", ValidationLevel::Moderate),
    ];
}

impl ValidationAction {
    /// All actions with their names.
    pub const NAMES: [(&'static str, ValidationAction); 2] =
        [("error", ValidationAction::Error), ("warn", ValidationAction::Warn)];
}

impl TimeSpacing {
    /// The granularities with their names.
    pub const NAMES: [(&'static str, TimeSpacing); 3] =
        [("seconds", TimeSpacing::Seconds), ("minutes", TimeSpacing::Minutes), ("hours", TimeSpacing::Hours)];

    /// The longest span of a bucket: one year.
    const SPAN_SECONDS_MAX: i64 = 31_536_000;

    /// The granularity with this name, as `owner` has it. Fails with `BadValue`.
    pub fn named(owner: &str, name: &str) -> Result<TimeSpacing> {
        let found = TimeSpacing::NAMES.iter().find(|(known, _)| *known == name).map(|(_, spacing)| *spacing);
        found.ok_or_else(|| {
            let message =
                format!("Enumeration value '{name}' for field '{owner}.granularity' is not a valid value.");
            Error::bad_value(message)
        })
    }

    /// Checks the value of `bucketMaxSpanSeconds` or `bucketRoundingSeconds`. Fails with `BadValue`.
    pub fn seconds(name: &str, seconds: i64) -> Result<u32> {
        let max = TimeSpacing::SPAN_SECONDS_MAX;
        let within = u32::try_from(seconds).ok().filter(|_| (1..=max).contains(&seconds));
        within.ok_or_else(|| Error::bad_value(format!("'{name}' must be between 1 and {max}")))
    }

    /// The interval that a client has described. Fails with `InvalidOptions` if its parts do not fit together.
    pub fn choose(
        granularity: Option<TimeSpacing>,
        span_s: Option<u32>,
        rounding_s: Option<u32>,
    ) -> Result<TimeSpacing> {
        match (granularity, span_s, rounding_s) {
            (granularity, None, None) => Ok(granularity.unwrap_or(TimeSpacing::Seconds)),
            (Some(granularity), Some(span), None) if span == granularity.span_seconds() => Ok(granularity),
            (None, Some(span), Some(rounding)) if span == rounding => Ok(TimeSpacing::Custom(span)),
            _ => Err(Error::new(
                Code::INVALID_OPTIONS,
                "give either 'granularity', or 'bucketMaxSpanSeconds' and 'bucketRoundingSeconds' with the same value",
            )),
        }
    }

    /// MongoDB's maximum span of a bucket, in seconds.
    pub fn span_seconds(self) -> u32 {
        match self {
            TimeSpacing::Seconds => 3_600,
            TimeSpacing::Minutes => 86_400,
            TimeSpacing::Hours => 2_592_000,
            TimeSpacing::Custom(seconds) => seconds,
        }
    }
}

/// The name of a value in a list of names.
fn name_of<T: PartialEq>(names: &[(&'static str, T)], value: &T) -> &'static str {
    names.iter().find(|(_, named)| named == value).map_or("", |(name, _)| name)
}

impl CollectionOptions {
    /// Whether a client has set none.
    pub fn is_empty(&self) -> bool {
        *self == CollectionOptions::default()
    }

    /// The options in the format and the order of `listCollections`.
    pub fn to_document(&self) -> Document {
        let mut shown = Document::new();
        if let Some(CappedLimits { size_bytes, documents_max }) = self.capped {
            shown.insert("capped", true);
            shown.insert("size", number(size_bytes));
            shown.extend(documents_max.map(|max| ("max".to_owned(), number(max))));
        }
        if let Some(compressor) = self.compressor {
            shown.insert("storageEngine", compressor.to_document());
        }
        let Validation { validator, level, action } = &self.validation;
        shown.extend(validator.as_ref().map(|filter| ("validator".to_owned(), filter.to_document().into())));
        let level = level.as_ref().map(|level| name_of(&ValidationLevel::NAMES, level));
        shown.extend(level.map(|name| ("validationLevel".to_owned(), name.into())));
        let action = action.as_ref().map(|action| name_of(&ValidationAction::NAMES, action));
        shown.extend(action.map(|name| ("validationAction".to_owned(), name.into())));
        if let Some(name) = &self.clustered_index {
            shown
                .insert("clusteredIndex", doc! { "v": 2, "key": { "_id": 1 }, "name": name, "unique": true });
        }
        if let Some(seconds) = self.expire_after_s {
            shown.insert("expireAfterSeconds", i64::try_from(seconds).unwrap_or(i64::MAX));
        }
        if let Some(series) = &self.time_series {
            shown.insert("timeseries", series.to_document());
        }
        if !self.collation.is_simple() {
            shown.insert("collation", self.collation.to_document());
        }
        if self.keeps_images {
            shown.insert("changeStreamPreAndPostImages", doc! { "enabled": true });
        }
        if self.skips_change_log {
            shown.insert("psdbChangeLog", false);
        }
        shown
    }

    /// Whether one of them is about the change log.
    pub fn concern_change_log(&self) -> bool {
        self.keeps_images || self.skips_change_log
    }
}

impl TimeSeries {
    fn to_document(&self) -> Document {
        let mut shown = doc! { "timeField": &self.time_field };
        if let Some(field) = &self.meta_field {
            shown.insert("metaField", field);
        }
        let span = Bson::Int32(i32::try_from(self.spacing.span_seconds()).unwrap_or(i32::MAX));
        match &self.spacing {
            TimeSpacing::Custom(_) => shown.insert("bucketRoundingSeconds", span.clone()),
            named => shown.insert("granularity", name_of(&TimeSpacing::NAMES, named)),
        };
        shown.insert("bucketMaxSpanSeconds", span);
        shown
    }
}

/// A number as MongoDB encodes it: in 32 bits if it fits.
fn number(value: u64) -> Bson {
    i32::try_from(value).map_or_else(|_| Bson::Int64(i64::try_from(value).unwrap_or(i64::MAX)), Bson::Int32)
}

pub(crate) mod serde_document {
    //! A client's document as BSON binary. As a nested document, `serde` would convert a field named `$date` to a date.

    use bson::spec::BinarySubtype;
    use document::DocBuf;
    use document::validate::into_document;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<S: Serializer>(
        document: &Option<DocBuf>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let binary = |document: &DocBuf| bson::Binary {
            subtype: BinarySubtype::Generic,
            bytes: document.bytes().to_vec(),
        };
        document.as_ref().map(binary).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<DocBuf>, D::Error> {
        let binary = Option::<bson::Binary>::deserialize(deserializer)?;
        let document = binary.map(|binary| into_document(binary.bytes.into())).transpose();
        document.map_err(|error| serde::de::Error::custom(error.message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_stored_and_shown_as_the_client_wrote_them() {
        let validator = DocBuf::encode(&doc! { "at": { "$gt": { "$date": "x" } } }).expect("encodes");
        let options = CollectionOptions {
            capped: Some(CappedLimits { size_bytes: 4_096, documents_max: Some(1 << 40) }),
            validation: Validation {
                validator: Some(validator),
                level: Some(ValidationLevel::Moderate),
                action: Some(ValidationAction::Warn),
            },
            ..CollectionOptions::default()
        };
        let stored = document::record::to_vec(&options);
        assert_eq!(document::record::from_slice(&stored), Ok(options.clone()));
        let shown = doc! {
            "capped": true, "size": 4_096, "max": 1_i64 << 40, "validator": { "at": { "$gt": { "$date": "x" } } },
            "validationLevel": "moderate", "validationAction": "warn",
        };
        assert_eq!(options.to_document(), shown);
    }

    #[test]
    fn a_collection_without_options_has_an_empty_record() {
        let stored = document::record::to_vec(&CollectionOptions::default());
        assert_eq!(stored, document::record::to_vec(&Document::new()));
    }
}
