//! Unpacks buckets that MongoDB 8.0 has written, damaged ones, and ones that expand without a limit.
//!
//! `recorded.bson` is a sequence of `{bucket, measurements}`, which `record.py` writes.

use base::{Code, MemoryBudget, Reservation, Result};
use bson::spec::BinarySubtype;
use bson::{Binary, Bson, DateTime, Document, doc, oid::ObjectId};
use catalog::{TimeSeries, TimeSpacing};
use document::DocBuf;
use proptest::prelude::*;
use proptest::sample::Index;

use super::column::Budget;
use super::unpack::unpack;

const RECORDED: &[u8] = include_bytes!("../../../../tests/buckets/recorded.bson");

fn recorded() -> Vec<Document> {
    let mut rest = RECORDED;
    std::iter::from_fn(|| (!rest.is_empty()).then(|| Document::from_reader(&mut rest).expect("BSON")))
        .collect()
}

fn unpacked_in(bucket: &Document, memory: Reservation) -> Result<Vec<DocBuf>> {
    let series =
        TimeSeries { time_field: "t".into(), meta_field: Some("m".into()), spacing: TimeSpacing::Hours };
    unpack(DocBuf::encode(bucket)?.as_raw(), &series, &mut Budget::new(memory))
}

fn unpacked(bucket: &Document) -> Result<Vec<DocBuf>> {
    unpacked_in(bucket, Reservation::default())
}

fn bucket_with(data: Document) -> Document {
    doc! { "_id": ObjectId::from_bytes([7; 12]), "control": { "version": 1 }, "meta": "a", "data": data }
}

fn compressed(bytes: Vec<u8>) -> Binary {
    Binary { subtype: BinarySubtype::Column, bytes }
}

#[test]
fn recorded_buckets_have_the_measurements_that_mongodb_returns() {
    let cases = recorded();
    assert!(cases.len() > 10);
    for (number, case) in cases.iter().enumerate() {
        let found = unpacked(case.get_document("bucket").expect("a bucket")).expect("it is valid");
        let expected = case.get_array("measurements").expect("an array");
        assert_eq!(found.len(), expected.len(), "bucket {number}");
        for (found, expected) in found.iter().zip(expected) {
            let expected = expected.as_document().expect("a document");
            let is_equal = found.bytes() == DocBuf::encode(expected).expect("it is small").bytes();
            assert!(is_equal, "bucket {number}: {} is not {expected}", found.to_document());
        }
    }
}

#[test]
fn uncompressed_columns_may_have_gaps_and_missing_ids_are_derived() {
    let at = DateTime::from_millis(5);
    let bucket =
        bucket_with(doc! { "t": { "0": at, "1": at, "2": at }, "v": { "1": 1.5 }, "_id": { "1": 9 } });
    let found: Vec<Document> =
        unpacked(&bucket).expect("it is valid").iter().map(DocBuf::to_document).collect();
    assert_eq!(found[1], doc! { "_id": 9, "t": at, "m": "a", "v": 1.5 });
    assert_ne!(
        found[0].get_object_id("_id").expect("derived"),
        found[2].get_object_id("_id").expect("derived")
    );
    assert_eq!(unpacked(&bucket).expect("it is valid")[0].to_document(), found[0]);
}

#[test]
fn a_bucket_whose_values_do_not_all_belong_to_a_measurement_is_refused() {
    let at = DateTime::from_millis(5);
    for data in [
        doc! {},
        doc! { "t": 1 },
        doc! { "t": { "0": 1 } },
        doc! { "t": { "1": at } },
        doc! { "t": { "1": at, "0": at } },
        doc! { "t": { "99999999999": at } },
        doc! { "t": { "0": at }, "v": { "1": 1 } },
        doc! { "t": { "0": at }, "m": { "0": 1 } },
    ] {
        assert_eq!(
            unpacked(&bucket_with(data.clone())).expect_err("refused").code,
            Code::BAD_VALUE,
            "{data}"
        );
    }
}

#[test]
fn runs_cannot_expand_without_a_limit() {
    let mut column = b"\x02\0\0\0\x01\0".to_vec();
    column.extend([b'x'; 0xFFFF]);
    column.extend(b"\0\x80\xFF\0\0\0\0\0\0\0\0");
    let bucket = bucket_with(doc! { "v": compressed(column) });
    assert_eq!(unpacked(&bucket).expect_err("refused").code, Code::BSON_OBJECT_TOO_LARGE);
    let short = unpacked_in(&bucket, MemoryBudget::new(8 << 20).reservation());
    assert_eq!(short.expect_err("refused").code, Code::EXCEEDED_MEMORY_LIMIT);
    let endless = bucket_with(doc! { "v": compressed(b"\xF1\x05\0\0\0\0\x80".to_vec()) });
    assert_eq!(unpacked(&endless).expect_err("refused").code, Code::INVALID_BSON);
}

proptest! {
    #[test]
    fn damaged_columns_are_refused_or_have_valid_measurements(
        (case, field, end) in any::<(Index, Index, Option<Index>)>(),
        changes in prop::collection::vec(any::<(Index, u8)>(), 1..5),
    ) {
        let mut bucket = case.get(&recorded()).get_document("bucket").expect("a bucket").clone();
        let data = bucket.get_document_mut("data").expect("columns");
        let field = field.index(data.len());
        if let Some((_, Bson::Binary(column))) = data.iter_mut().nth(field) {
            for (at, byte) in changes {
                *at.get_mut(&mut column.bytes) = byte;
            }
            let length = end.map_or(usize::MAX, |end| end.index(column.bytes.len()));
            column.bytes.truncate(length);
        }
        for measurement in unpacked(&bucket).unwrap_or_default() {
            prop_assert!(document::validate::validate(measurement.bytes()).is_ok());
        }
    }
}
