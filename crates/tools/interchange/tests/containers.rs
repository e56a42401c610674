//! Encodings, compression, BSON dumps, other formats, and the check before a collection is replaced.

use bson::doc;
use interchange::{Encoding, Error, Source, decode_text};

use crate::support::{gzip, is_refused, open, options, read, read_source, read_with, readings_with, zip};

const CITIES: &str = "name\tcity\r\nAda\tBonn\r\nZoë\tKöln\r\n";
const DOCUMENTS: &str = "{name: 'Ada', city: 'Bonn'}, {name: 'Zoë', city: 'Köln'}";

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

#[test]
fn utf16_needs_its_mark_or_its_name() {
    for (position, order) in [u16::to_le_bytes, u16::to_be_bytes].into_iter().enumerate() {
        for (text, documents) in [(CITIES, DOCUMENTS), ("[{\"a\":\"😀\"}]\r\n", "{a: '😀'}")] {
            let marked = utf16(&format!("\u{feff}{text}"), order);
            read("a.txt", &marked).has(documents).is_clean();
            assert_eq!(decode_text(&marked).expect("decodes"), text);
            let Err(Error::Ambiguous(doubt)) = open("a.txt", utf16(text, order)) else {
                panic!("it has no mark")
            };
            let named = Encoding::named(["utf-16le", "utf-16be"][position]);
            assert!(doubt.readings.iter().any(|reading| reading.options.encoding == named), "{doubt:?}");
            read_with("a.txt", utf16(text, order), options!(encoding: named)).has(documents).is_clean();
        }
    }
    let mut cut = utf16("\u{feff}a,b\n1,2\n3,4", u16::to_le_bytes);
    cut.pop();
    read("a.csv", cut).has("{a: 1, b: 2}").rejects(&[(2, "encoding")]);
}

#[test]
fn a_legacy_encoding_is_never_guessed() {
    let western = encoding_rs::WINDOWS_1252.encode(CITIES).0;
    readings_with("a.csv", &western, options!(), "line 3")[0].has(DOCUMENTS).is_clean();
    assert!(decode_text(&western).is_err());
    read_with("a.csv", &western, options!(encoding: Encoding::named("latin-1"))).has(DOCUMENTS).is_clean();
    read_with("a.csv", &western, options!(encoding: Some(Encoding::UTF_8))).rejects(&[(2, "line 3")]);
    for (encoding, text) in [
        (encoding_rs::WINDOWS_1251, "Москва и Санкт-Петербург"),
        (encoding_rs::SHIFT_JIS, "東京都のソフトウェア表"),
    ] {
        for file in [format!("a,b\n1,{text}\n"), format!("{{\"a\": 1, \"b\": \"{text}\"}}\n")] {
            let bytes = encoding.encode(&file).0;
            is_refused("-", &bytes, options!(), "not UTF-8");
            read_with("-", &bytes, options!(encoding: Encoding::named(encoding.name())))
                .has(&format!("{{a: 1, b: '{text}'}}"))
                .is_clean();
        }
    }
}

#[test]
fn a_late_byte_that_is_not_utf8_keeps_all_json_from_being_read() {
    let lines = "{\"name\": \"Zoë 😀\"}\r\n".repeat(250_000);
    assert!(open("a.jsonl", &lines).is_ok());
    let late = open("a.jsonl", [lines.as_bytes(), b"{\"name\": \"Ay\xfee\"}"].concat());
    let Err(Error::Ambiguous(doubt)) = late else { panic!("it is not UTF-8") };
    assert!(doubt.readings.iter().any(|reading| reading.meaning == "line 250001 has \"Ayşe\""), "{doubt:?}");
}

#[test]
fn compression_is_found_by_the_content() {
    let (first, second) = CITIES.as_bytes().split_at(9);
    let files = [("__MACOSX/._a.tsv", ""), ("data/", ""), ("data/a.tsv", CITIES)];
    let zstd = zstd::encode_all(CITIES.as_bytes(), 1).expect("compresses");
    for bytes in [[gzip(first), gzip(second)].concat(), zstd, zip(&files, false), zip(&files, true)] {
        read("-", &bytes).has(DOCUMENTS).is_clean();
        is_refused("-", &bytes[..bytes.len() - 6], options!(), "truncated");
    }
    is_refused("a.zip", zip(&[("a.csv", CITIES), ("b.csv", CITIES)], false), options!(), "2 files");
}

#[test]
fn a_file_that_cannot_be_unpacked_is_refused() {
    let archive = zip(&[("a.tsv", CITIES)], false);
    let entry = memchr::memmem::find(&archive, b"PK\x01\x02").expect("a directory");
    // The flags, the method, the checksum, and the position of the file.
    for (field, words) in [(8, "encrypted"), (10, "Deflate"), (16, "damaged"), (42, "damaged")] {
        let mut bytes = archive.clone();
        bytes[entry + field] ^= 1;
        is_refused("-", bytes, options!(), words);
    }
}

#[test]
fn a_dump_is_read_under_any_name() {
    let one = doc! { "_id": 200 }.to_vec().expect("encodes");
    read("dump.bson", &one).has("{_id: 200}").is_clean();
    read("-", gzip(&one.repeat(2))).has("{_id: 200}, {_id: 200}").is_clean();
    for length in [2, 9] {
        read("-", [&one[..], &one[..length]].concat()).has("{_id: 200}").rejects(&[(2, "truncated")]);
    }
    is_refused("-", [&one[..], b"garbage"].concat(), options!(), "record 2");
    is_refused("dump.bson", &one[..9], options!(), "BSON");
}

#[test]
fn other_formats_are_named() {
    let noise: Vec<u8> = (0..600_u32).map(|n| (n * n * 31 + n * 7) as u8).collect();
    let files: [(&str, &[u8], &str); 9] = [
        ("a.csv", b"PAR1\x15\x04\x15", "Parquet"),
        ("a.xls", b"\xd0\xcf\x11\xe0\xa1\xb1", "Excel 97"),
        ("a.xls", b"<html><table>", "HTML"),
        ("a.yaml", b"- a: 1, 2\n- a: 3, 4\n", "YAML"),
        ("-", b"\x6d\xe2\x99\x81\x66", "mongorestore"),
        ("-", b"BZh91AY&SY", "bzip2"),
        ("a.ods", &zip(&[("mimetype", ""), ("content.xml", "")], false), "OpenDocument"),
        ("a.csv", &noise, "binary data"),
        (
            "a.zip",
            &[zip(&[("a.csv", "a\n1\n")], false), zip(&[("b.csv", "b\n2\n33\n")], false)].concat(),
            "joined",
        ),
    ];
    for (name, bytes, words) in files {
        is_refused(name, bytes, options!(), words);
    }
}

#[test]
fn only_a_complete_input_can_replace_other_data() {
    let verify = |name, text: &str, is_strict| {
        open(name, text).and_then(|mut reader| reader.verify(is_strict, Ok)).is_ok()
    };
    for (name, text) in [("-", "[]"), ("-", "{}\n{\n{}\n"), ("a.csv", "a,b\n1,2"), ("a.csv", "a,b\n1,2\n3\n")]
    {
        assert!(verify(name, text, false), "{text}");
    }
    assert!(!verify("-", "{}\n{\n{}\n", true));
    assert!(!verify("a.csv", "name,n\n\"Heroes,1\nLow,2\nLodger,3\n\"Stage\",4\nTonight,5\n", false));
    for text in ["", " \n", "[", "[{}", "{}\n{", "{}\nx\ny\nz\n{}", "a,b\n", "a,b\n1,2\n3", "a,b\n1,\"2"] {
        assert!(!verify("-", text, false) && !verify("a.csv", text, false), "{text}");
    }
}

#[test]
fn no_damage_causes_a_panic() {
    let table =
        "sep=;\nTitle\n\na.b;\"c\"\"\";d\n1.234,5;\"é\r\n\";2024-03-05T10:00:00Z\n'=1;[1];{$date:5}\n";
    let json = "/*c*/[{\"a\":\"\\u00e9é\",b:/x/,c:{$binary:'AQ==',$type:'0'}},\n1]";
    let dump = doc! { "a": ["x", 1.5], "b": { "c": true } }.to_vec().expect("encodes");
    let mut readable = 0;
    for original in [table.into(), json.into(), dump, zip(&[("a.csv", "a,b\n1,2\n")], true)] {
        for (at, byte) in (0..original.len()).flat_map(|at| [0, b'"', b'\n', 0xff].map(|byte| (at, byte))) {
            let mut bytes = original.clone();
            bytes[at] = byte;
            readable += usize::from(read_source(Source::from_bytes(bytes), "a.csv", &options!()).is_ok());
        }
    }
    assert!(readable > 500, "{readable}");
}
