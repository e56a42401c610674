//! Settings of the cluster that clients change while it runs: server parameters, the default read and write concern,
//! and the profiler.
//!
//! Every node has the same settings, and they survive restarts. A setting that is not stored has its default. To add a
//! server parameter, declare a constant and list it in [`PARAMETERS`]. `getParameter` and `setParameter` then know it,
//! and other code reads it with [`Settings::flag`] or [`Settings::number`].
//!
//! Always holds: the number of settings and the size of each are limited.

use std::collections::BTreeMap;
use std::ops::Bound;

use base::{Error, Result};
use bson::spec::BinarySubtype;
use bson::{Binary, Bson, Document, doc};
use document::DocBuf;
use serde::{Deserialize, Serialize};
use storage::Fault;

use crate::{CompressorName, SearchIndexRecord};

/// The first byte of a setting's key. Its name follows.
pub(crate) const SETTING_TAG: u8 = b'g';

/// The start of the names of query settings. The hash of a query shape follows.
pub const QUERY_SETTINGS: &str = "querySettings:";

/// A server parameter that is on or off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flag {
    /// Its name in `getParameter`.
    pub name: &'static str,
    /// Its value if nobody has set it.
    pub default: bool,
}

/// A server parameter that is a whole number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Number {
    /// Its name in `getParameter`.
    pub name: &'static str,
    /// Its value if nobody has set it.
    pub default: i32,
    /// Its smallest value.
    pub min: i32,
    /// Its largest value.
    pub max: i32,
}

/// A server parameter that `setParameter` changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parameter {
    /// On or off.
    Flag(Flag),
    /// A whole number.
    Number(Number),
    /// The name of the compressor of the collections that have chosen none.
    BlockCompressor,
}

/// How much nodes log: 0 for information, 1 to 5 for debugging.
pub const LOG_LEVEL: Number = Number { name: "logLevel", default: 0, min: 0, max: 5 };
/// Whether nodes log nothing about connections that clients open and close.
pub const QUIET: Flag = Flag { name: "quiet", default: false };

/// Whether expired documents are deleted.
pub const TTL_MONITOR_ENABLED: Flag = Flag { name: "ttlMonitorEnabled", default: true };
/// The number of seconds between two rounds in which expired documents are deleted.
pub const TTL_MONITOR_SLEEP_SECS: Number =
    Number { name: "ttlMonitorSleepSecs", default: 60, min: 1, max: i32::MAX };
/// A date in UTC as YYYYMMDD. A node whose wall clock has this date follows it at once, also after a jump.
pub const TRUSTED_DATE: Number = Number { name: "trustedDate", default: 0, min: 0, max: 20_991_231 };

/// Whether writes have events, unless the options of their collection say otherwise.
pub const CHANGE_LOG_ENABLED: Flag = Flag { name: "changeLogEnabled", default: true };
/// For how many seconds events are kept, if the limits on their size allow it.
pub const CHANGE_LOG_SECONDS: Number =
    Number { name: "changeLogRetentionSeconds", default: 24 * 60 * 60, min: 1, max: i32::MAX };
/// Most MiB of the events of one shard.
pub const CHANGE_LOG_SHARD_MIB: Number =
    Number { name: "changeLogShardMiB", default: 4_096, min: 1, max: i32::MAX };
/// Most MiB of the events on one node. With 0, it is a twentieth of the node's disk, and between 1 and 50 GiB.
pub const CHANGE_LOG_NODE_MIB: Number =
    Number { name: "changeLogNodeMiB", default: 0, min: 0, max: i32::MAX };

/// Whether events keep their statement and what they overwrite, and whether dropped collections are kept. New clusters set it.
pub const HISTORY_ENABLED: Flag = Flag { name: "historyEnabled", default: false };
/// A dropped collection is kept only if it has existed for so many seconds.
pub const HISTORY_DROP_MIN_SECONDS: Number =
    Number { name: "historyDropMinAgeSeconds", default: 60 * 60, min: 0, max: i32::MAX };

/// Whether vector indexes without the option `approximate` give approximate results.
pub const APPROXIMATE_VECTOR_SEARCH: Flag = Flag { name: "approximateVectorSearch", default: false };

/// Whether replicas derive columns for the paths that scans use.
pub const COLUMNS_ENABLED: Flag = Flag { name: "columnsEnabled", default: true };
/// A collection with fewer documents gets no columns.
pub const COLUMNS_MIN_DOCUMENTS: Number =
    Number { name: "columnsMinDocuments", default: 10_000, min: 1, max: i32::MAX };
/// After so many seconds without a scan, a path loses its column. The default keeps those of a daily report.
pub const COLUMNS_UNUSED_SECONDS: Number =
    Number { name: "columnsUnusedSeconds", default: 25 * 60 * 60, min: 1, max: i32::MAX };

/// The percentage of a node's CPU time that background work gets even if clients want all of it.
pub const BACKGROUND_SHARE_PERCENT: Number =
    Number { name: "backgroundSharePercent", default: 20, min: 1, max: 100 };
/// Most MiB that the background work of a node copies or reads in a second. With 0, there is no ceiling.
pub const BACKGROUND_MIB_PER_SECOND: Number =
    Number { name: "backgroundMaxMiBPerSecond", default: 0, min: 0, max: i32::MAX };

/// All server parameters that `setParameter` changes.
pub const PARAMETERS: &[Parameter] = &[
    Parameter::Flag(APPROXIMATE_VECTOR_SEARCH),
    Parameter::Number(BACKGROUND_MIB_PER_SECOND),
    Parameter::Number(BACKGROUND_SHARE_PERCENT),
    Parameter::BlockCompressor,
    Parameter::Flag(CHANGE_LOG_ENABLED),
    Parameter::Number(CHANGE_LOG_NODE_MIB),
    Parameter::Number(CHANGE_LOG_SECONDS),
    Parameter::Number(CHANGE_LOG_SHARD_MIB),
    Parameter::Flag(COLUMNS_ENABLED),
    Parameter::Number(COLUMNS_MIN_DOCUMENTS),
    Parameter::Number(COLUMNS_UNUSED_SECONDS),
    Parameter::Number(HISTORY_DROP_MIN_SECONDS),
    Parameter::Flag(HISTORY_ENABLED),
    Parameter::Number(LOG_LEVEL),
    Parameter::Flag(QUIET),
    Parameter::Number(TRUSTED_DATE),
    Parameter::Flag(TTL_MONITOR_ENABLED),
    Parameter::Number(TTL_MONITOR_SLEEP_SECS),
];

impl Parameter {
    /// Its name in `getParameter`.
    pub fn name(&self) -> &'static str {
        match self {
            Parameter::Flag(flag) => flag.name,
            Parameter::Number(number) => number.name,
            Parameter::BlockCompressor => "blockCompressor",
        }
    }

    /// The parameter with this name.
    pub fn find(name: &str) -> Option<&'static Parameter> {
        PARAMETERS.iter().find(|parameter| parameter.name() == name)
    }
}

impl Number {
    /// Fails with `BadValue` (2) if the number is out of range.
    pub fn check(&self, value: i64) -> Result<i32> {
        let (name, min, max) = (self.name, self.min, self.max);
        let refused = |what: &str, limit: i32| {
            Error::bad_value(format!("Invalid value for parameter {name}: {value} is not {what} {limit}"))
        };
        if value < i64::from(min) {
            return Err(refused("greater than or equal to", min));
        }
        i32::try_from(value)
            .ok()
            .filter(|value| *value <= max)
            .ok_or_else(|| refused("less than or equal to", max))
    }
}

/// The settings that differ from their defaults, by name.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Settings {
    pub(crate) values: BTreeMap<String, Bson>,
}

impl Settings {
    /// A setting. `None` if it has its default.
    pub fn get(&self, name: &str) -> Option<&Bson> {
        self.values.get(name)
    }

    /// The settings whose names start with `prefix`, with the rest of their names.
    pub fn with_prefix<'s>(&'s self, prefix: &'s str) -> impl Iterator<Item = (&'s str, &'s Bson)> {
        let from = self.values.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        from.map_while(move |(name, value)| Some((name.strip_prefix(prefix)?, value)))
    }

    /// Whether a server parameter is on.
    pub fn flag(&self, flag: Flag) -> bool {
        self.get(flag.name).and_then(Bson::as_bool).unwrap_or(flag.default)
    }

    /// The value of a server parameter.
    pub fn number(&self, number: Number) -> i32 {
        self.get(number.name).and_then(Bson::as_i32).unwrap_or(number.default)
    }

    /// The value of [`Parameter::BlockCompressor`].
    pub fn compressor(&self) -> CompressorName {
        let name = self.get(Parameter::BlockCompressor.name()).and_then(Bson::as_str);
        name.and_then(|name| CompressorName::parse(name).ok()).unwrap_or_default()
    }

    /// The value of a server parameter, as `getParameter` shows it.
    pub fn parameter(&self, parameter: &Parameter) -> Bson {
        match parameter {
            Parameter::Flag(flag) => Bson::Boolean(self.flag(*flag)),
            Parameter::Number(number) => Bson::Int32(self.number(*number)),
            Parameter::BlockCompressor => self.compressor().as_str().into(),
        }
    }

    /// Applies a change that the catalog has accepted. The tests of other crates use it, too.
    pub fn apply(&mut self, change: &SettingChange) -> Result<()> {
        match &change.value {
            Some(value) => {
                self.values.insert(change.name.clone(), read(&value.bytes).map_err(Error::bad_value)?)
            }
            None => self.values.remove(&change.name),
        };
        Ok(())
    }

    /// Whether searches of a vector index may miss some of the best documents.
    pub fn is_approximate(&self, index: &SearchIndexRecord) -> bool {
        let by_default = || self.flag(APPROXIMATE_VECTOR_SEARCH);
        index.kind.is_vector() && index.approximate().unwrap_or_else(by_default)
    }

    pub(crate) fn put(&mut self, name: &[u8], record: &SettingRecord) -> storage::Result<()> {
        let value = read(&record.value.bytes).map_err(Fault::corruption)?;
        self.values.insert(String::from_utf8_lossy(name).into_owned(), value);
        Ok(())
    }

    pub(crate) fn remove(&mut self, name: &[u8]) {
        if let Ok(name) = std::str::from_utf8(name) {
            self.values.remove(name);
        }
    }
}

/// A change of one setting.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SettingChange {
    /// Its name.
    pub name: String,
    /// The new value in an encoded document, because it may contain documents of users. `None` for the default.
    pub(crate) value: Option<Binary>,
}

impl SettingChange {
    /// Sets a value. Fails if BSON cannot represent it.
    pub fn set(name: impl Into<String>, value: impl Into<Bson>) -> Result<SettingChange> {
        let document = DocBuf::encode(&doc! { VALUE: value.into() })?;
        let value = Binary { subtype: BinarySubtype::Generic, bytes: document.bytes().to_vec() };
        Ok(SettingChange { name: name.into(), value: Some(value) })
    }

    /// Restores the default.
    pub fn reset(name: impl Into<String>) -> SettingChange {
        SettingChange { name: name.into(), value: None }
    }
}

/// The name of the only field in the document that contains a value.
const VALUE: &str = "v";

fn read(encoded: &[u8]) -> Result<Bson, String> {
    let mut document = Document::from_reader(encoded).map_err(|error| error.to_string())?;
    document.remove(VALUE).ok_or_else(|| "a setting has no value".to_owned())
}

/// A setting as stored.
#[derive(Serialize, Deserialize)]
pub(crate) struct SettingRecord {
    pub(crate) value: Binary,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_sorted_and_their_defaults_are_in_range() {
        assert!(PARAMETERS.is_sorted_by(|a, b| a.name() < b.name()));
        for parameter in PARAMETERS {
            if let Parameter::Number(number) = parameter {
                assert_eq!(number.check(i64::from(number.default)), Ok(number.default), "{}", number.name);
            }
        }
    }

    #[test]
    fn a_changed_setting_is_read_until_it_is_reset() {
        let mut settings = Settings::default();
        assert_eq!((settings.number(LOG_LEVEL), settings.flag(QUIET)), (0, false));
        let changes = [SettingChange::set("logLevel", 2), SettingChange::set("quiet", true)];
        changes.into_iter().try_for_each(|change| settings.apply(&change?)).expect("valid changes");
        assert_eq!((settings.number(LOG_LEVEL), settings.flag(QUIET)), (2, true));
        settings.apply(&SettingChange::reset("logLevel")).expect("valid change");
        assert_eq!(settings.number(LOG_LEVEL), 0);
    }

    #[test]
    fn settings_with_a_prefix_are_found_without_it() {
        let mut settings = Settings::default();
        for name in ["a", "profile:b", "profile:c", "profiler"] {
            settings.apply(&SettingChange::set(name, 1).expect("encodes")).expect("valid change");
        }
        let found: Vec<&str> = settings.with_prefix("profile:").map(|(name, _)| name).collect();
        assert_eq!(found, ["b", "c"]);
    }
}
