//! The layouts of JSON, Extended JSON, and the recovery after a broken record.

use bson::Document;
use interchange::{Encoding, Format, Source};
use protocol::literal::{self, json};

use crate::support::{is_refused, options, read, read_source, read_with};

#[test]
fn every_layout_is_read_under_every_name() {
    for text in [
        "{\"a\": 1}\n{\"a\": [2]}\n",
        "\u{feff}{\"a\": 1}\r\n\r\n{\"a\": [2]}",
        "{\"a\": 1}\r{\"a\": [2]}\r",
        "{\"a\": 1}{\"a\": [2]}",
        "{\"a\": 1},\n{\"a\": [2]},\n",
        "{\"a\": 1}\n{\n\t\"a\": [\n\t\t2\n\t]\n}\n",
        "[{\"a\":1},{\"a\":[2]}]",
        "// Ada's export\n[\n  {\"a\": 1}, /* } */\n  {\"a\": [2]},\n]\n",
        "```json\n[{\"a\": 1}, {\"a\": [2]}]\n```\n",
    ] {
        for name in ["-", "a.json", "A.JSONL", "a.txt", "a.csv"] {
            read(name, text).has("{a: 1}, {a: [2]}").is_clean();
        }
    }
    read_with("-", "{\n\"a\": 1}\n", options!(format: Some(Format::Jsonl)))
        .rejects(&[(1, "expected"), (2, "expected")]);
}

#[test]
fn a_broken_record_does_not_take_others_along() {
    for broken in
        ["{\"a\":", "{\"a\": \"cut", "{\"a\": [1,", "{broken", "banner", "5", "{\"a\": 1, \"a\": 2}", "[1]"]
    {
        let outcome = read("a.jsonl", format!("{{\"a\": 1}}\n{broken}\n{{\"a\": 3}}\n{{\"a\": 4}}\n"));
        outcome.has("{a: 1}, {a: 3}, {a: 4}").rejects(&[(2, "")]);
    }
    read("-", "connected\n{\"a\": 1}\n").has("{a: 1}").rejects(&[(1, "not a value")]);
    read("-", "{\n  \"a\": \"cut\n  \"b\": {\n  }\n}\n{\n  \"a\": 2\n}\n")
        .has("{a: 2}")
        .rejects(&[(1, "not closed")]);
    read("-", "{\"items\": [\n{\"a\": 1},\n{\"a\": 2}").has("").rejects(&[(1, "the end")]);
    read("-", "[{\"a\": 1}, \"x,]\", {\"a\": 3}")
        .has("{a: 1}, {a: 3}")
        .rejects(&[(2, "a string"), (4, "truncated")]);
    read_with(
        "-",
        b"{\"a\": \"\xc3\xa9\xc3\xa9\"}\n{\"a\": \"\xff\"}\n",
        options!(encoding: Some(Encoding::UTF_8)),
    )
    .has("{a: 'éé'}")
    .rejects(&[(2, "encoding")]);
}

#[test]
fn old_extended_json_keeps_its_types() {
    for (old, value) in [
        (r#"{"$binary": "AQID", "$type": "00"}"#, "BinData(0, 'AQID')"),
        (r#"{"$type": "80", "$binary": "AQI="}"#, "BinData(128, 'AQI=')"),
        (r#"{"$regex": "^a\"", "$options": "mi"}"#, "/^a\"/im"),
        (r#"{"$date": 1709251200000}"#, "ISODate('2024-03-01')"),
        (r#"{"$date": "2024-03-01T01:00:00.000+0100"}"#, "ISODate('2024-03-01')"),
        (r#"{"$ref": "c", "$id": {"$numberLong": "5"}}"#, "{$ref: 'c', $id: Long(5)}"),
    ] {
        read("-", format!("{{\"v\": {old}}}")).has(&format!("{{v: {value}}}")).is_clean();
    }
    read("-", r#"{"v": {"$binary": "!", "$type": "00"}}"#).rejects(&[(1, "base64")]);
}

#[test]
fn no_digit_is_lost_silently() {
    read("-", "{\"id\": 9400111899223197428}\n{id: -9400111899223197429}\n")
        .has("{id: Decimal128('9400111899223197428')}, {id: Decimal128('-9400111899223197429')}")
        .is_clean();
    read("-", "{a: 0.30000000000000004, b: 0.10000000000000001, c: 9007199254740992.0, d: 5e-324}")
        .is_clean();
    for number in [
        "99999999999999.99",
        "9007199254740993.0",
        "3.14159265358979323846",
        "1e999",
        "1e-999",
        "1234567890123456789012345678901234567891",
    ] {
        read("-", format!("{{}}\n{{\"v\": {number}}}")).warns(&format!("{number}\" in line 2"), None);
    }
}

/// Every prefix of each text, and the text without each one of its characters.
#[test]
fn the_result_is_that_of_the_shells_parser() {
    let canonical = |document: &Document| json::document_line(document, json::Form::Canonical);
    for text in [
        r#"{"s": "a\"\\\/\b\f\n\r\t\u00e9\ud83d\ude00é\x41", "n": [0, -0, 1.5e3, -2147483649, 0x1F, +1, .5], "e": {}}"#,
        r#"{a: 'it\'s', 7: [true, false, null, NaN, -Infinity,], /* c */ é: /a"[/]/i, o: new Date(50), t: MinKey}"#,
        r#"{"o": {"$oid": "507f1f77bcf86cd799439011"}, "d": {"$date": {"$numberLong": "-5"}}, "x": {"$numberDouble": "-0.0"}}"#,
        r#"{"t": {"$timestamp": {"t": 1, "i": 2}}, "c": {"$code": "f", "$scope": {"i": {"$numberInt": "1"}}}, "q": {"$gt": 1}}"#,
    ] {
        assert!(literal::parse_document(text).is_ok(), "{text}");
        let prefixes = text.char_indices().skip(1).map(|(at, _)| text[..at].to_owned());
        let gaps = text.char_indices().map(|(at, c)| [&text[..at], &text[at + c.len_utf8()..]].concat());
        for text in prefixes.chain(gaps).chain([text.to_owned()]) {
            let source = Source::from_bytes(text.clone().into());
            let outcome = read_source(source, "-", &options!(format: Some(Format::Jsonl))).expect("readable");
            let expected = literal::parse_document(&text).ok();
            assert_eq!(outcome.documents.first().map(canonical), expected.as_ref().map(canonical), "{text}");
        }
    }
}

#[test]
fn records_beyond_the_limits_are_refused() {
    let once = |text: String| read_source(Source::from_bytes(text.into()), "-", &options!());
    once(format!("[{{\"a\": {}{}}}]", "[".repeat(300), "]".repeat(300)))
        .expect("readable")
        .rejects(&[(1, "nested")]);
    once(format!("{{\"a\": \"{}\"}}\n{{}}", "x".repeat(17 << 20)))
        .expect("readable")
        .has("{}")
        .rejects(&[(1, "limit")]);
    let endless = std::io::Read::chain(&b"{\"a\": \""[..], std::io::repeat(b'x'));
    let error = read_source(Source::from_pipe(Box::new(endless)), "-", &options!()).expect_err("refused");
    assert!(format!("{error:?}").contains("longer than"), "{error:?}");
    is_refused("a.json", "Not Found\n", options!(), "neither JSON");
}

#[test]
fn unclosed_comments_do_not_search_the_rest_of_the_input() {
    read("-", "{a: 1 /* in/*.json\n **/}").has("{a: 1}").is_clean();
    for line in ["{/*\n", "/*\n"] {
        let outcome = read("-", format!("{{}}\n{}*/\n{{a: 1}}\n", line.repeat(100)));
        assert!(outcome.has("{}, {a: 1}").rejected.len() > 60, "{outcome:?}");
    }
}
