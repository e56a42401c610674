//! What the profiler records: read from the settings of the cluster, and written by the command `profile`.

use std::collections::BTreeMap;

use base::Result;
use bson::{Bson, Document, doc};
use catalog::{SettingChange, Settings};
use document::filter::{Filter, is_operator_document};
use document::{DocRef, Variables};

/// The setting with the limit for slow operations and the sample rate of all databases.
const GENERAL: &str = "profiler";
/// The start of the settings of databases. The name of the database follows.
const DATABASE: &str = "profile:";

/// The settings of the profiler.
#[derive(Debug)]
pub struct Config {
    /// `slowms`: an operation that takes longer is slow.
    pub slow_ms: i32,
    /// `sampleRate`: the part of the slow operations that is recorded and logged, from 0 to 1.
    pub sample_rate: f64,
    /// The level of databases without settings of their own. It is that of the process (`mongod --profile`), and is not stored.
    default_level: i32,
    /// The databases whose settings are not the default.
    databases: BTreeMap<String, DatabaseConfig>,
}

/// The settings of the profiler for a database.
#[derive(Clone, Debug)]
pub struct DatabaseConfig {
    /// The profiling level: 0 for no operations, 1 for slow ones, 2 for all.
    pub level: i32,
    /// Selects operations instead of the limit for slow ones.
    pub filter: Option<OperationFilter>,
}

/// A filter for the entries of `system.profile`.
#[derive(Clone, Debug)]
pub struct OperationFilter {
    /// As `profile` shows it: every comparison has an operator.
    pub shown: Document,
    /// As it is evaluated.
    pub parsed: Filter,
}

impl Default for Config {
    fn default() -> Config {
        Config { slow_ms: 100, sample_rate: 1.0, default_level: 0, databases: BTreeMap::new() }
    }
}

impl Config {
    /// Reads the settings of the cluster.
    pub fn read(settings: &Settings, default_level: i32) -> Config {
        let mut config = Config { default_level, ..Config::default() };
        if let Some(general) = settings.get(GENERAL).and_then(Bson::as_document) {
            config.slow_ms = general.get_i32("slowms").unwrap_or(config.slow_ms);
            config.sample_rate = general.get_f64("sampleRate").unwrap_or(config.sample_rate);
        }
        let databases = settings.with_prefix(DATABASE).filter_map(|(name, value)| {
            let value = value.as_document()?;
            let filter =
                value.get_document("filter").ok().and_then(|filter| OperationFilter::parse(filter).ok());
            Some((name.to_owned(), DatabaseConfig { level: value.get_i32("level").unwrap_or(0), filter }))
        });
        config.databases = databases.collect();
        config
    }

    /// The changes that give the cluster these settings for all databases, and `own` for one of them.
    pub fn changes(&self, database: &str, own: &DatabaseConfig) -> Result<Vec<SettingChange>> {
        let general = doc! { "slowms": self.slow_ms, "sampleRate": self.sample_rate };
        let name = format!("{DATABASE}{database}");
        let of_database = match own {
            DatabaseConfig { level, filter: None } if *level == self.default_level => {
                SettingChange::reset(name)
            }
            DatabaseConfig { level, filter } => {
                let mut value = doc! { "level": *level };
                value.extend(filter.iter().map(|filter| ("filter".to_owned(), filter.shown.clone().into())));
                SettingChange::set(name, value)?
            }
        };
        Ok(vec![SettingChange::set(GENERAL, general)?, of_database])
    }

    /// The settings of a database.
    pub fn database(&self, name: &str) -> DatabaseConfig {
        self.databases
            .get(name)
            .cloned()
            .unwrap_or(DatabaseConfig { level: self.default_level, filter: None })
    }

    /// From this duration on, an operation is slow.
    pub(super) fn slow_us(&self) -> u64 {
        u64::try_from(self.slow_ms).unwrap_or(0) * 1_000
    }

    /// Whether operations of any duration may be of interest.
    pub(super) fn concerns_all(&self) -> bool {
        self.default_level == 2
            || self.databases.values().any(|database| database.level == 2 || database.filter.is_some())
    }
}

impl OperationFilter {
    /// Fails like the filter of a query.
    pub fn parse(filter: &Document) -> Result<OperationFilter> {
        let parsed = Filter::parse(DocRef::Tree(filter), &Variables::default())?;
        Ok(OperationFilter { shown: with_operators(filter), parsed })
    }
}

/// A filter in which `{op: "query"}` is `{op: {$eq: "query"}}`.
fn with_operators(filter: &Document) -> Document {
    let converted = filter.iter().map(|(name, value)| {
        let value = match value {
            Bson::Array(parts) if name.starts_with('$') => {
                let part = |part: &Bson| {
                    part.as_document().map_or_else(|| part.clone(), |part| with_operators(part).into())
                };
                Bson::Array(parts.iter().map(part).collect())
            }
            value if name.starts_with('$') => value.clone(),
            Bson::Document(condition) if is_operator_document(DocRef::Tree(condition)) => value.clone(),
            value => doc! { "$eq": value.clone() }.into(),
        };
        (name.clone(), value)
    });
    converted.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_were_changed_are_read_again() {
        let mut settings = Settings::default();
        let config = Config { slow_ms: 7, sample_rate: 0.5, default_level: 0, databases: BTreeMap::new() };
        let filter =
            OperationFilter::parse(&doc! { "op": "query", "$or": [{ "ns": "a.b" }] }).expect("valid");
        let own = DatabaseConfig { level: 1, filter: Some(filter) };
        for change in config.changes("shop", &own).expect("encodes") {
            settings.apply(&change).expect("valid");
        }
        let read = Config::read(&settings, 0);
        assert_eq!((read.slow_us(), read.sample_rate, read.concerns_all()), (7_000, 0.5, true));
        let DatabaseConfig { level, filter } = read.database("shop");
        let expected = doc! { "op": { "$eq": "query" }, "$or": [{ "ns": { "$eq": "a.b" } }] };
        assert_eq!((level, filter.map(|filter| filter.shown)), (1, Some(expected)));
        assert_eq!(read.database("other").level, 0);
    }

    #[test]
    fn a_database_can_turn_off_the_level_of_the_process() {
        let mut settings = Settings::default();
        let off = DatabaseConfig { level: 0, filter: None };
        for change in Config::read(&settings, 2).changes("shop", &off).expect("encodes") {
            settings.apply(&change).expect("valid");
        }
        let read = Config::read(&settings, 2);
        assert_eq!(
            (read.database("shop").level, read.database("other").level, read.concerns_all()),
            (0, 2, true)
        );
    }
}
