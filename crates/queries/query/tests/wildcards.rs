//! Which paths a wildcard index has, and which of them a read scans.

use base::IndexId;
use bson::{Document, doc};
use document::filter::Filter;
use document::{DocBuf, DocRef, Variables};
use indexing::bounds::Bounds;
use indexing::conditions::Conditions;
use indexing::{IndexSpec, Layout, WildcardProjection, key_pattern};

fn index(key: &str, projection: Option<Document>) -> IndexSpec {
    let key = key_pattern(DocRef::Tree(&doc! { key: 1 })).expect("valid");
    let source = doc! { "wildcardProjection": projection };
    IndexSpec::parse("paths", &key, DocRef::Tree(&source)).expect("valid").with_id(IndexId(1))
}

/// Which of some paths a wildcard index with this projection has.
fn indexed(key: &str, projection: Option<Document>) -> Vec<&'static str> {
    let index = index(key, projection);
    ["_id", "_id.x", "a", "a.b", "a.b.c", "ab", "z"]
        .into_iter()
        .filter(|path| index.kind().has_path(&index, path))
        .collect()
}

/// The bounds of the paths that are scanned to find the documents with a value at `path`.
fn scanned(index: &IndexSpec, path: &str) -> Option<Bounds> {
    let filter = doc! { path: { "$exists": true } };
    let filter = Filter::parse(DocRef::Tree(&filter), &Variables::default()).expect("valid");
    let full = |layout: &Layout| vec![Bounds::full(); layout.key.len()];
    Some(index.kind().resolve(index, &[Vec::new()], &Conditions::of(&filter), &full)?.bounds.remove(0))
}

#[test]
fn a_number_is_a_field_or_a_position() {
    let variants = |path: &str| {
        let bounds = scanned(&index("$**", None), path)?;
        let paths = ["0.b", "a", "a.0.b", "a.b", "b"].into_iter();
        Some(paths.filter(|path| bounds.include(&(*path).into())).collect::<Vec<_>>())
    };
    assert_eq!(variants("a.b"), Some(vec!["a.b"]));
    assert_eq!(variants("0.b"), Some(vec!["0.b"]));
    assert_eq!(variants("a.0.b"), Some(vec!["a", "a.0.b", "a.b"]));
    assert_eq!(variants("a.0.1.2.3.4"), None);
}

#[test]
fn the_id_is_indexed_only_on_request() {
    assert_eq!(indexed("$**", None), ["a", "a.b", "a.b.c", "ab", "z"]);
    assert_eq!(indexed("$**", Some(doc! { "_id": 1 })), ["_id", "_id.x"]);
    assert_eq!(indexed("$**", Some(doc! { "_id": 1, "a": 0 })), ["_id", "_id.x", "ab", "z"]);
    assert_eq!(indexed("$**", Some(doc! { "_id": 0, "a": 1 })), ["a", "a.b", "a.b.c"]);
    assert_eq!(indexed("_id.$**", None), ["_id", "_id.x"]);
}

#[test]
fn a_projection_selects_whole_subtrees() {
    assert_eq!(indexed("a.$**", None), ["a", "a.b", "a.b.c"]);
    assert_eq!(indexed("$**", Some(doc! { "a": { "b": 1 } })), ["a.b", "a.b.c"]);
    assert_eq!(indexed("$**", Some(doc! { "a.b": 0 })), ["a", "ab", "z"]);
    let index = index("$**", Some(doc! { "a.b": 0 }));
    assert!(scanned(&index, "a").is_none() && scanned(&index, "z").is_some());
}

#[test]
fn invalid_projections_have_mongodb_codes() {
    let code = |source: Document| {
        WildcardProjection::new(DocBuf::encode(&source).expect("encodes")).expect_err("invalid").code.0
    };
    assert_eq!(code(doc! {}), 9);
    assert_eq!(code(doc! { "a": "yes" }), 51271);
    assert_eq!(code(doc! { "a": 1, "b": 0 }), 31254);
    assert_eq!(code(doc! { "a": 1, "a.b": 0 }), 31249);
}

#[test]
fn the_error_of_a_hashed_field_precedes_that_of_a_wildcard() {
    let key = key_pattern(DocRef::Tree(&doc! { "a": "hashed", "b.$**": 1 })).expect("valid");
    assert_eq!(IndexSpec::new(key, true).check(DocRef::Tree(&doc! {})).expect_err("unique").code.0, 16764);
}
