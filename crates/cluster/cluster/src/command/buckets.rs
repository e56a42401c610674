//! `system.buckets.NAME`: the collection in which MongoDB stores the time series `NAME`, and which its dump tools read and write.
//!
//! PSDB's own buckets have another format (`docs/decisions/031-time-series-in-buckets.md`). The coordinator reads
//! this name like a view, which shows each measurement as an uncompressed bucket. `wire` unpacks the buckets of an insert.
//!
//! Always holds: no collection has such a name, and no command treats it as an empty collection.

use base::{Code, Error, Namespace, Result};
use bson::{Bson, Document, doc};
use catalog::{Catalog, ResolvedView, TimeSeries, TimeSpacing};

pub use base::namespace::BUCKETS_PREFIX;

/// The time series whose buckets have this name. `None` for all other names.
pub fn series_of(buckets: &Namespace) -> Option<Namespace> {
    let collection = buckets.collection.strip_prefix(BUCKETS_PREFIX)?;
    Some(Namespace { database: buckets.database.clone(), collection: collection.to_owned() })
}

/// `NamespaceNotFound` (26) for the buckets of something that is not a time series.
pub fn no_series(series: &Namespace) -> Error {
    let message = format!(
        "{series} has no buckets, because it is not a time series: create it with 'timeseries' first"
    );
    Error::new(Code::NAMESPACE_NOT_FOUND, message)
}

/// Whether this is the name of buckets.
pub fn is_buckets(namespace: &Namespace) -> bool {
    namespace.collection.starts_with(BUCKETS_PREFIX)
}

/// Fails with `NotImplemented` (238) for the name of buckets.
pub fn check_not_buckets(namespace: &Namespace) -> Result<()> {
    let Some(series) = series_of(namespace) else { return Ok(()) };
    let message = format!(
        "PSDB does not store a time series in buckets of MongoDB's format, so {namespace} only supports the reads and inserts of dump tools: run \
         this command on {series}"
    );
    Err(Error::new(Code::NOT_IMPLEMENTED, message))
}

/// The view that shows the buckets of a time series. Fails with [`no_series`].
pub fn view(catalog: &Catalog, series: Namespace) -> Result<ResolvedView> {
    let fields = catalog.find(&series).and_then(|record| record.options.time_series.as_ref());
    let stage = doc! { "$replaceWith": bucket(fields.ok_or_else(|| no_series(&series))?) };
    Ok(ResolvedView { collection: series, pipeline: vec![stage.into()] })
}

/// The expression that converts a measurement to a bucket.
fn bucket(series: &TimeSeries) -> Document {
    let time_field = doc! { "$literal": &series.time_field };
    let mut bucket = doc! {
        "_id": bucket_id(),
        "control": {
            "version": 1,
            "min": { "$setField": { "field": &time_field, "input": "$$values", "value": { "$toDate": "$$start" } } },
            "max": "$$values",
        },
    };
    let mut values = Bson::from("$$ROOT");
    if let Some(name) = &series.meta_field {
        let meta = doc! { "field": { "$literal": name }, "input": "$$ROOT" };
        bucket.insert("meta", doc! { "$getField": &meta });
        values = doc! { "$unsetField": meta }.into();
    }
    let column = doc! { "k": "$$this.k", "v": { "0": "$$this.v" } };
    let columns = doc! { "$map": { "input": { "$objectToArray": "$$values" }, "in": column } };
    bucket.insert("data", doc! { "$arrayToObject": columns });
    let time = doc! { "$toLong": { "$getField": { "field": time_field, "input": "$$ROOT" } } };
    let start = rounded_down(&time, rounding_ms(series.spacing));
    doc! { "$let": { "vars": { "values": values, "start": start }, "in": bucket } }
}

/// MongoDB's queries rely on buckets that start at a multiple of this.
fn rounding_ms(spacing: TimeSpacing) -> i64 {
    1_000
        * match spacing {
            TimeSpacing::Seconds => 60,
            TimeSpacing::Minutes => 3_600,
            TimeSpacing::Hours => 86_400,
            TimeSpacing::Custom(seconds) => i64::from(seconds),
        }
}

/// The greatest multiple of `step` that is not above `number`, which may be negative.
fn rounded_down(number: &Document, step: i64) -> Document {
    doc! { "$subtract": [number, { "$mod": [{ "$add": [{ "$mod": [number, step] }, step] }, step] }] }
}

/// An object id with the seconds of `$$start`, and then 64 random bits. Measurements may be equal, and `mongorestore` skips a
/// bucket whose `_id` it has seen, so the id cannot follow from the measurement.
fn bucket_id() -> Document {
    let hexadecimal = |number: Document| {
        let bytes = doc! { "$convert": { "input": number, "to": "binData", "byteOrder": "big" } };
        doc! { "$convert": { "input": bytes, "to": "string", "format": "hex" } }
    };
    // The hash ignores the fractions of numbers.
    let random = || doc! { "$multiply": [{ "$rand": {} }, 1_i64 << 53] };
    let hash = hexadecimal(doc! { "$toHashedIndexKey": { "first": random(), "second": random() } });
    let seconds = hexadecimal(doc! { "$toLong": { "$divide": ["$$start", 1_000] } });
    doc! { "$toObjectId": { "$concat": [{ "$substrBytes": [seconds, 8, 8] }, hash] } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_time_series() {
        let check = |name| check_not_buckets(&Namespace::new("shop", name).expect("a valid name"));
        let refused = check("system.buckets.prices").expect_err("refused");
        assert_eq!(refused.code, Code::NOT_IMPLEMENTED);
        assert!(refused.message.ends_with("run this command on shop.prices"), "{}", refused.message);
        assert_eq!(check("prices"), Ok(()));
    }
}
