//! Tests of diffs: they give the new version byte for byte, and describe it as MongoDB does.

use bson::{Bson, Document, bson, doc};
use proptest::prelude::*;

use super::*;
use crate::update::Update;
use crate::{EvalContext, Variables, edit};

/// The description of an update, after a check that its diff gives the new version.
fn described(old: &Document, update: &Bson) -> Document {
    let update = Update::parse(update.into(), &[], &Variables::default()).expect("valid");
    let cx = EvalContext::new(bson::DateTime::from_millis(0), base::Timestamp::default());
    let old = DocBuf::encode(old).expect("encodes");
    let new = update.apply(old.as_doc(), None, &cx).expect("applies").expect("changes");
    let diff = between(old.as_raw(), new.as_raw(), &update.reach());
    assert_eq!(apply(old.as_raw(), diff.as_raw()), Some(new));
    describe(diff.as_raw(), true).expect("small").to_document()
}

#[test]
fn a_description_has_the_paths_that_the_update_wrote() {
    let old = doc! { "_id": 1, "a": { "b": 1, "c": 2 }, "list": [1, 2], "none": [] };
    for (update, updated, removed) in [
        (bson!({ "$set": { "a.b": 5 } }), doc! { "a.b": 5 }, bson!([])),
        (bson!({ "$set": { "a": { "b": 5, "c": 2 } } }), doc! { "a": { "b": 5, "c": 2 } }, bson!([])),
        (bson!({ "$set": { "x.y": 1 } }), doc! { "x": { "y": 1 } }, bson!([])),
        (bson!({ "$rename": { "a.b": "z" } }), doc! { "z": 1 }, bson!(["a.b"])),
        (bson!({ "$push": { "list": 3, "none": 3 } }), doc! { "list.2": 3, "none": [3] }, bson!([])),
        (bson!({ "$pop": { "list": 1 } }), doc! { "list": [1] }, bson!([])),
        (bson!({ "$inc": { "list.1": 1 } }), doc! { "list.1": 3 }, bson!([])),
    ] {
        let wanted = doc! {
            "updatedFields": updated, "removedFields": removed, "truncatedArrays": [], "disambiguatedPaths": {},
        };
        assert_eq!(described(&old, &update), wanted, "{update}");
    }
}

#[test]
fn a_pipeline_truncates_arrays_and_ambiguous_paths_are_listed() {
    let long = "x".repeat(100);
    let old = doc! { "_id": 1, "list": [&long, 2, 3], "a": [{ "0": 1 }] };
    let cut = described(&old, &bson!([{ "$set": { "list": [&long, 2] } }]));
    assert_eq!(cut.get("truncatedArrays"), Some(&bson!([{ "field": "list", "newSize": 2 }])));
    let numbered = described(&old, &bson!({ "$set": { "a.0.0": 2 } }));
    assert_eq!(numbered.get("disambiguatedPaths"), Some(&bson!({ "a.0.0": ["a", 0, "0"] })));
}

#[test]
fn a_description_that_repeats_a_long_name_too_often_is_refused() {
    let version = |value: i32| {
        let fields: Document = (0..100).map(|number| (format!("f{number}"), value.into())).collect();
        let inner = doc! { "kept": "x".repeat(1_000), "changed": fields };
        DocBuf::encode(&doc! { "n".repeat(1 << 20): inner }).expect("encodes")
    };
    let all: Document =
        (0..100).map(|number| (format!("{}.changed.f{number}", "n".repeat(1 << 20)), 2.into())).collect();
    let update = Update::parse((&bson!({ "$set": all })).into(), &[], &Variables::default()).expect("valid");
    let diff = between(version(1).as_raw(), version(2).as_raw(), &update.reach());
    assert_eq!(
        describe(diff.as_raw(), false).expect_err("too large").code,
        base::Code::BSON_OBJECT_TOO_LARGE
    );
}

/// Documents with few names, which may repeat, so that two of them have much in common.
fn documents() -> impl Strategy<Value = DocBuf> {
    let write = |fields: Vec<(u8, Bson)>| {
        let names = ["a", "b", "c", ""];
        DocWriter::of(fields.iter().map(|(name, value)| (names[usize::from(*name)], value.into())))
            .expect("encodes")
    };
    let leaf = prop_oneof![(0..2).prop_map(Bson::Int32), Just(Bson::String("x".repeat(40)))];
    let value = leaf.prop_recursive(3, 24, 4, |inner| {
        let fields = prop::collection::vec(("[ab]", inner.clone()), 0..3);
        prop_oneof![
            prop::collection::vec(inner, 0..4).prop_map(Bson::Array),
            fields.prop_map(|fields| Bson::Document(fields.into_iter().collect())),
        ]
    });
    prop::collection::vec((0..4u8, value), 0..5).prop_map(write)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn any_diff_gives_the_new_version_and_any_bytes_are_safe(old in documents(), new in documents()) {
        let diff = between(old.as_raw(), new.as_raw(), &Reach::Computed);
        prop_assert_eq!(apply(old.as_raw(), diff.as_raw()), Some(new.clone()));
        prop_assert!(describe(diff.as_raw(), true).is_ok());
        // Neither is a diff, and the diff is not one of the new version.
        for result in [apply(old.as_raw(), new.as_raw()), apply(new.as_raw(), diff.as_raw())].into_iter().flatten() {
            prop_assert!(crate::validate::validate(result.bytes()).is_ok());
        }
    }
}

proptest! {
    #[test]
    fn a_reverse_diff_and_its_edits_give_the_old_version(old in documents(), new in documents(), is_whole: bool) {
        let diff = between(old.as_raw(), new.as_raw(), if is_whole { &Reach::Whole } else { &Reach::Computed });
        let reversed = reverse(old.as_raw(), diff.as_raw()).expect("it fits");
        prop_assert_eq!(apply(new.as_raw(), reversed.as_raw()), Some(old.clone()));
        let has_unique_names = |version: &DocBuf| version.to_document().len() == version.as_raw().iter().count();
        if has_unique_names(&old) && has_unique_names(&new) {
            let edits = edits(diff.as_raw(), reversed.as_raw()).expect("they fit");
            let cx = EvalContext::new(bson::DateTime::from_millis(0), base::Timestamp::default());
            prop_assert_eq!(edit::revert(new.as_raw(), &edits, &cx), Ok(old));
        }
    }
}

#[test]
fn an_edit_is_taken_back_only_where_its_value_is() {
    let encoded = |document: Document| DocBuf::encode(&document).expect("encodes");
    let cx = EvalContext::new(bson::DateTime::from_millis(0), base::Timestamp::default());
    let long = "x".repeat(100);
    let old = encoded(doc! { "a": { "b": 1, "c": 1 }, "gone": 1, "list": [&long] });
    let new = encoded(doc! { "a": { "b": 2, "c": 1 }, "list": [&long, 2] });
    let diff = between(old.as_raw(), new.as_raw(), &Reach::Computed);
    let reversed = reverse(old.as_raw(), diff.as_raw()).expect("it fits");
    let edits = edits(diff.as_raw(), reversed.as_raw()).expect("they fit");
    let reverted = |now| edit::revert(encoded(now).as_raw(), &edits, &cx).map_err(|error| error.code);
    assert_eq!(
        reverted(doc! { "a": { "b": 2, "c": 7 }, "list": [&long, 2], "z": 1 }),
        Ok(encoded(doc! { "a": { "b": 1, "c": 7 }, "gone": 1, "list": [&long], "z": 1 }))
    );
    for written in [
        doc! { "a": { "b": 2.0, "c": 1 }, "list": [&long, 2] },
        doc! { "a": 1, "list": [&long, 2] },
        doc! { "a": { "b": 2, "c": 1 }, "list": [&long, 2], "gone": 1 },
        doc! { "a": { "b": 2, "c": 1 }, "list": [&long, 2, 3] },
    ] {
        assert_eq!(reverted(written.clone()), Err(edit::Edit::MISMATCH), "{written}");
    }
}
