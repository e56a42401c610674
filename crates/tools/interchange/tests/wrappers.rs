//! Records that are wrapped in a JSON document.

use std::io::Read;

use interchange::{Error, Format, ReadOptions, Setting, Source};

use crate::support::{is_refused, options, read, read_source, read_with, readings_with};

fn at(path: &str) -> ReadOptions {
    options!(records: Some(path.to_owned()))
}

#[test]
fn a_long_pipe_repairs_nothing_after_its_checked_start() {
    let start = format!("{{\"u\": {{\"a\": {{\"text\": \"{}\"}}}}}}\n", "x".repeat(1 << 20)).repeat(6);
    let piped = |last: &[u8], path| {
        let pipe = std::io::Cursor::new([start.as_bytes(), last].concat());
        read_source(Source::from_pipe(Box::new(pipe)), "-", &at(path))
            .map(|it| (it.documents.len(), it.rejected.len()))
    };
    for path in [".", "u.*"] {
        assert_eq!(piped(b"{\"u\": {\"b\": {\"name\": \"Ay\xfee\"}}}", path).ok(), Some((6, 1)));
    }
    for last in [&b"{\"u\": {\"Ay\xfee\": {}}}"[..], br#"{"u": {"\u12": {}}}"#] {
        assert!(matches!(piped(last, "u.*"), Err(Error::Content(_))));
    }
}

#[test]
fn a_wrapper_is_refused_with_the_path_of_its_records() {
    for (text, path) in [
        (r#"{"info": {"total": 2}, "data": [{"a": 1}, {"a": 2}]}"#, "data"),
        (
            "{\n  \"x\": {\n    \"y\": {\"people\": [\n {\"a\": 1},\n {\"a\": 2}\n ]}},\n  \"n\": 2\n}\n",
            "x.y.people",
        ),
        (
            r#"{"s": "]\"}", "t": [[1], {"data": 5}], "odata.value": [{"a": 1}, {"a": 2}], "u": null}"#,
            "odata.value",
        ),
        (r#"[{"p\u00e4ge": [{"a": 1}, {"a": 2}]}]"#, "päge"),
        ("{\"next\": 2, \"items\": [{\"a\": 1}]}\n{\"next\": null, \"items\": [{\"a\": 2}]}\n", "items"),
        ("{ok: true, users: [{a: 1}]}\n{ok: true, users: [{a: 2}]}\n", "users"),
        ("{url: 'u', has_more: true, data: [{a: 1}]}\n{url: 'u', has_more: false, data: [{a: 2}]}\n", "data"),
        ("{at: ISODate('2024-03-05T10:00:00Z'), r: /a,]/, /* c */ rows: [{a: 1}, {a: 2},]}", "rows"),
    ] {
        readings_with("-", text, options!(), path)[0].has("{a: 1}, {a: 2}").is_clean();
        read_with("-", text, at(path)).has("{a: 1}, {a: 2}").is_clean();
        read_with("-", text, at(".")).is_clean();
    }
    readings_with("-", r#"{"items": [{"a":1}]}"#, options!(), "items")[1].has("{items: [{a: 1}]}");
    let groups = r#"{"g": [{"i": [{"a": 1}]}, {"j": 1}, {"i": {"a": 2}}]}"#;
    read_with("-", groups, at("g.i")).has("{a: 1}, {a: 2}").is_clean();
    read_with("-", groups, ReadOptions { format: Some(Format::Jsonl), ..at("*.i") }).has("{a: 1}, {a: 2}");
}

#[test]
fn a_feature_collection_gives_its_features() {
    let feature = r#"{"type": "Feature", "geometry": {"type": "Point", "coordinates": [13.4, 52.5]}, "properties": {}}"#;
    let text = format!(r#"{{"features": [{feature}], "type": "FeatureCollection"}}"#);
    readings_with("a.geojson", &text, options!(), "features")[0].has(feature);
    read_with("a.geojson", &text, at("features")).has(feature).is_clean();
    read("a.geojson", feature).is_clean();
}

#[test]
fn records_under_their_keys_get_these_as_ids() {
    let text = r#"{"users": {"u1": {"a": 1}, "u2": {"a": 2, "_id": 7}}}"#;
    is_refused("-", text, options!(), "users.*");
    read_with("-", text, at("users.*")).has("{_id: 'u1', a: 1}, {a: 2, _id: 7}").is_clean();
    let many: String = ('a'..='h').map(|name| format!("{name}: {{{name}: 1}}, ")).collect();
    for unlike in ["u1: {a: 1}, u2: {b: 2}", &many] {
        is_refused("-", format!("{{{unlike}}}"), options!(), "*");
    }
}

#[test]
fn ordinary_documents_with_arrays_need_no_option() {
    for text in [
        r#"{"_id": 1, "items": [{"sku": "a"}, {"sku": "b"}]}"#,
        "{\"account\": 1, \"total\": 5, \"items\": [{\"sku\": \"a\"}]}\n{\"account\": 2, \"items\": []}\n",
        r#"{"name": "Ada Lovelace", "city": "London", "pets": [{"k": "cat"}]}"#,
        r#"{"billing": {"city": "Bonn"}, "shipping": {"city": "Ulm"}}"#,
        r#"{"data": [1, 2], "seen": [{"$date": "2024-03-05T10:00:00Z"}]}"#,
    ] {
        read("-", text).is_clean();
    }
}

#[test]
fn a_wrong_path_and_a_broken_wrapper_are_errors() {
    is_refused("-", r#"{"a": {"items": []}}"#, at("a.item"), "a.items");
    for cut in [r#"{"data": [{"a": 1}"#, r#"{"data": [{"a": 1}]"#, r#"{"data": [], "b": [[1]"#] {
        is_refused("-", cut, at("data"), "truncated");
    }
    is_refused("-", r#"{"a" 1, "data": []}"#, at("data"), "a colon");
    is_refused("-", "[".repeat(100_000), at("data"), "nested too deeply");
    read_with("-", r#"{"data": [5, {"a": 1}, null]}"#, at("data")).has("{a: 1}").rejects(&[(1, ""), (3, "")]);
    read_with("a.csv", "a,b\n1,2\n", at("data")).warns("not JSON", None);
}

#[test]
fn a_page_without_the_path_gets_a_warning() {
    let pages = "{data: [{a: 1}]}\n{error: 'too many requests'}\n{data: []}\n";
    read_with("-", pages, at("data")).has("{a: 1}").warns("\"data\" in line 2", None);
}

#[test]
fn a_wrapper_may_be_larger_than_any_record() {
    let records = format!("{{\"text\": \"{}\"}},\n", "x".repeat(1 << 20)).repeat(50);
    let source = || {
        let text = b"{\"data\": [".chain(std::io::Cursor::new(records.clone())).chain(&b"]}"[..]);
        Source::from_pipe(Box::new(text))
    };
    let Err(Error::Content(problem)) = read_source(source(), "-", &options!()) else {
        panic!("it is too long")
    };
    assert_eq!(problem.settings, [Setting::Records("data".to_owned())]);
    assert_eq!(read_source(source(), "-", &at("data")).expect("readable").documents.len(), 50);
}
