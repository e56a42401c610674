//! Tests of collations: their keys have the order of their comparisons.

use bson::{Bson, bson, doc};

use super::*;
use crate::{Value, order};

fn collation(document: Document) -> Collation {
    Collation::parse(DocRef::Tree(&document)).expect("valid")
}

#[test]
fn the_document_is_completed_with_the_defaults_of_the_locale() {
    let thai = collation(doc! { "locale": "th", "numericOrdering": true }).to_document();
    let expected = doc! {
        "locale": "th", "caseLevel": false, "caseFirst": "off", "strength": 3, "numericOrdering": true,
        "alternate": "shifted", "maxVariable": "punct", "normalization": true, "backwards": false, "version": "57.1",
    };
    assert_eq!(thai, expected);
    assert_eq!(
        collation(doc! { "locale": "simple", "strength": 1 }).to_document(),
        doc! { "locale": "simple" }
    );
}

#[test]
fn a_collation_can_be_stored_and_sent() {
    for options in [doc! { "locale": "simple" }, doc! { "locale": "sv", "strength": 1 }] {
        let sent = collation(options);
        let bytes = base::cbor::encode(&sent).expect("encodes");
        assert_eq!(base::cbor::decode(&bytes), Ok(sent.clone()));
        let stored = crate::record::to_vec(&sent);
        assert_eq!(crate::record::from_slice(&stored), Ok(sent));
    }
}

#[test]
fn strings_compare_by_the_collation_in_documents_and_arrays_but_names_do_not() {
    let english = collation(doc! { "locale": "en", "strength": 2 });
    let equal = |a: &Bson, b: &Bson| english.equal(&Value::from(a), &Value::from(b));
    assert!(equal(&bson!({ "a": ["X", { "b": "Y" }] }), &bson!({ "a": ["x", { "b": "y" }] })));
    assert!(!equal(&bson!({ "a": 1 }), &bson!({ "A": 1 })));
    assert!(!equal(&bson!("a"), &bson!("b")));
}

/// Keys and sort values have the order of [`Collation::compare`], which computes no sort keys.
#[test]
fn keys_have_the_order_of_comparisons() {
    let texts = [
        "", "a", "A", "á", "ab", "a b", "a-b", "b", "B", "a2", "a10", "\u{301}", "\0", "\0a", "ß", "ss", "ñ",
        "n", "日", "~",
    ];
    let values: Vec<Bson> = texts
        .iter()
        .map(|text| Bson::from(*text))
        .chain([bson!(1), bson!(["a"]), bson!({ "a": "B" })])
        .collect();
    let key = |collation: &Collation, value: &Bson, descending: bool| {
        let mut out = Vec::new();
        match descending {
            false => collation.encode(&Value::from(value), &mut out),
            true => collation.encode_descending(&Value::from(value), &mut out),
        }
        out
    };
    for strength in 1..=5 {
        for locale in ["en", "es", "th", "da"] {
            let options = doc! { "locale": locale, "strength": strength, "caseLevel": true, "numericOrdering": strength == 4 };
            let collation = collation(options);
            for (a, b) in values.iter().flat_map(|a| values.iter().map(move |b| (a, b))) {
                let expected = collation.compare(&Value::from(a), &Value::from(b));
                let context = format!("{collation:?}: {a} and {b}");
                assert_eq!(key(&collation, a, false).cmp(&key(&collation, b, false)), expected, "{context}");
                assert_eq!(key(&collation, b, true).cmp(&key(&collation, a, true)), expected, "{context}");
                let (a, b) = (collation.sort_value(a), collation.sort_value(b));
                assert_eq!(order::compare(&Value::from(&a), &Value::from(&b)), expected, "{context}");
            }
        }
    }
}

/// A variant without data would silently have the standard rules of its locale.
#[test]
fn every_variant_has_rules_of_its_own() {
    let text = "Ää Öö Chll ñ 𠀋 中文字 語 ক্ষৎ ಕಂ ක්ෂ ඥ ơ đ ع ى";
    let is_standard = |locale: &str, variant: &str| {
        let other = collation(doc! { "locale": format!("{locale}@collation={variant}") });
        text.split(' ')
            .all(|text| other.sort_text(text) == collation(doc! { "locale": locale }).sort_text(text))
    };
    let all = locale::LOCALES
        .iter()
        .flat_map(|(locale, known)| known.iter().map(move |(variant, _)| (*locale, *variant)));
    let without_data: Vec<_> = all.filter(|(locale, variant)| is_standard(locale, variant)).collect();
    assert_eq!(without_data, []);
}
