//! Which indexes a collection can have, depending on its options and on the collation of the index.
//!
//! The rules are MongoDB's. The catalog checks them when it adds an index, after it has filled in the collation.

use base::{Code, Error, Result};

use crate::{CollectionOptions, IndexSpec, TimeSeries};

/// Fails if a collection with these options cannot have the index: with `CannotCreateIndex` (67), `InvalidOptions` (72) or
/// `IndexOptionsConflict` (85).
pub(super) fn check(options: &CollectionOptions, index: &IndexSpec<()>) -> Result<()> {
    check_collation(index)?;
    options.time_series.as_ref().map_or(Ok(()), |series| check_in_series(series, index))
}

/// Fails if the index has a collation, but compares no strings.
fn check_collation(index: &IndexSpec<()>) -> Result<()> {
    match index.key.iter().find(|(_, kind)| !kind.properties().can_collate) {
        Some((_, kind)) if !index.options.collation().is_simple() => {
            let message = format!(
                "Index type {} does not support a collation. Create the index with the collation {{locale: \"simple\"}}",
                kind.to_bson()
            );
            Err(Error::new(Code::CANNOT_CREATE_INDEX, message))
        }
        _ => Ok(()),
    }
}

/// In MongoDB, the indexes of a time series have the least and the greatest value of each bucket, except for the time and
/// the source of the measurements.
fn check_in_series(series: &TimeSeries, index: &IndexSpec<()>) -> Result<()> {
    let options = &index.options;
    let refuse = |code: Code, message: &str| Err(Error::new(code, message));
    let is_source = |path: &str| {
        let below = series.meta_field.as_ref().and_then(|field| path.strip_prefix(field.as_str()));
        below.is_some_and(|below| below.is_empty() || below.starts_with('.'))
    };
    let is_measured = |path: &str| path != series.time_field && !is_source(path);
    if options.unique {
        return refuse(Code::INVALID_OPTIONS, "Unique indexes are not supported on time-series collections");
    }
    if let Some(properties) = index.properties().find(|properties| !properties.can_index_series) {
        let (initial, rest) = properties.name.split_at(1);
        let message =
            format!("{}{rest} indexes are not supported on time-series collections", initial.to_uppercase());
        return refuse(Code::INVALID_OPTIONS, &message);
    }
    if options.sparse && index.key.iter().any(|(path, _)| is_measured(path)) {
        return refuse(Code::INVALID_OPTIONS, "Sparse indexes are not supported on time-series measurements");
    }
    let filters_by_source = options
        .partial_filter
        .as_ref()
        .is_some_and(|filter| filter.paths().iter().all(|path| is_source(&path.to_string())));
    if options.expire_after_s.is_some() && !filters_by_source {
        let message =
            "TTL indexes on time-series collections require a partialFilterExpression on the metaField";
        return refuse(Code::INVALID_OPTIONS, message);
    }
    if options.expire_after_s.is_some() && index.key.iter().any(|(path, _)| *path != series.time_field) {
        let message = "TTL indexes on non-time fields are not supported on time-series collections";
        return refuse(Code::INVALID_OPTIONS, message);
    }
    if options.partial_filter.is_some() && !options.collation().is_simple() {
        let message =
            "On a time-series collection, partialFilterExpression and collation arguments are incompatible";
        return refuse(Code::INDEX_OPTIONS_CONFLICT, message);
    }
    let mut measured = index.key.iter().filter(|(path, _)| is_measured(path));
    measured.try_for_each(|field| field.1.properties().kind.check_measured(field))
}
