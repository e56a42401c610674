//! What is written is read back.

use bson::{Document, doc};
use interchange::{FileName, Format, Problem, Setting, WriteOptions, Writer, Written};
use protocol::literal;

use crate::support::{Outcome, options, read, read_with};

fn write(name: &str, verbatim: bool, documents: &[Document]) -> Vec<u8> {
    let (name, file) = (FileName::of(name.as_ref()), tempfile::NamedTempFile::new().expect("a file"));
    let format = name.format.unwrap_or(Format::Jsonl);
    let options = WriteOptions {
        format,
        compression: name.compression,
        canonical: true,
        columns: Vec::new(),
        flat: false,
        verbatim,
    };
    let mut writer = Writer::new(Box::new(file.reopen().expect("opens")), options).expect("a writer");
    documents.iter().for_each(|document| writer.write(document.clone()).expect("writes"));
    writer.finish().expect("writes");
    std::fs::read(file.path()).expect("reads")
}

#[test]
fn each_name_gives_its_format_and_the_same_document() {
    let text = "{_id: ObjectId('507f1f77bcf86cd799439011'), s: '123', t: 'true', e: '', n: -5, x: 1e21, a: [1, 'b'], \
        d: {at: ISODate('1969-12-31T23:59:59.5Z'), price: Decimal128('1.50')}}";
    let document = literal::parse_document(text).expect("a literal");
    for (name, found) in [
        ("out.CSV", "\",\" between"),
        ("out.tsv", "a tab between"),
        ("out.csv.gz", "gzip"),
        ("out.jsonl.gz", "JSON documents, gzip"),
        ("out.json.zst", "a JSON array, zstd"),
        ("out.bson", "BSON"),
    ] {
        let outcome = read("-", write(name, false, std::slice::from_ref(&document)));
        outcome.has(text).is_clean();
        assert!(outcome.description.contains(found), "{name}: {}", outcome.description);
    }
}

#[test]
fn text_comes_back_unchanged() {
    let formulas =
        ["=1+1", "@SUM(1,1)", "-5", "+1", "'=1", "''-", "\t=1", " =1", "'", "'a", "\r", "='a'", "'@home'"];
    let others = [
        "NA",
        " x ",
        "a\"b",
        "\"",
        "a\r\nb",
        "a;b|c\td",
        "007",
        "1.10",
        "[1]",
        "2024-03-05T10:00:00Z",
        "a\\",
        "```",
    ];
    for name in ["a.csv", "a.tsv"] {
        for text in formulas.iter().chain(&others) {
            let documents = [doc! { "_id": 1, "=v": *text }];
            assert_eq!(read(name, write(name, false, &documents)).documents, documents, "{name}");
        }
    }
}

#[test]
fn a_spreadsheet_runs_no_text_unless_that_is_asked_for() {
    let documents = [doc! { "v": "=1+1" }, doc! { "v": "@SUM(1,1)" }, doc! { "v": -5 }];
    assert_eq!(write("a.csv", false, &documents), b"v\n'=1+1\n\"'@SUM(1,1)\"\n-5\n");
    assert_eq!(write("a.csv", true, &documents), b"v\n=1+1\n\"@SUM(1,1)\"\n-5\n");
}

#[test]
fn no_part_of_a_text_is_a_formula_at_any_delimiter() {
    let mut rng = fastrand::Rng::with_seed(1);
    let pieces = ["x", "=x", "-x", "+x", "@x", "'", "\"", " ", ";", ",", "\t", "\n", "\r\n"];
    for _ in 0..300 {
        let text: String = (0..rng.usize(1..7)).map(|_| pieces[rng.usize(..pieces.len())]).collect();
        // The second row shows that quotes enclose cells, which a lone cell with tabs and line ends leaves in doubt.
        let documents = [doc! { "_id": 1, "v": &text, "list": [&text, -2] }, doc! { "_id": 2, "v": "a;b" }];
        for (name, others) in [("a.csv", [';', '\t', '\r', '\n']), ("a.tsv", [';', ',', '\r', '\n'])] {
            let file = String::from_utf8(write(name, false, &documents)).expect("UTF-8");
            let mut cells = file.split(others).map(|cell| cell.trim_start_matches([' ', '"']));
            assert!(
                cells.all(|cell| !cell.starts_with(['=', '+', '-', '@']) || cell.starts_with("-2]")),
                "{file:?}"
            );
            assert_eq!(read(name, &file).documents, documents, "{file:?}");
        }
    }
    // No export writes these, so their apostrophes are text.
    read("a.csv", "id,note\n1,a;'-'\n2,\"a;'-';-b\"\n")
        .has(r#"{id: 1, note: "a;'-'"}, {id: 2, note: "a;'-';-b"}"#);
}

#[track_caller]
fn round_trip(documents: &str, header: &str) -> Outcome {
    let list = literal::parse(&format!("[{documents}]")).expect("literals");
    let list: Vec<_> =
        list.as_array().into_iter().flatten().filter_map(|it| it.as_document().cloned()).collect();
    let bytes = write("a.csv", false, &list);
    assert_eq!(String::from_utf8_lossy(&bytes).lines().next(), Some(header));
    read("a.csv", bytes)
}

#[test]
fn a_document_is_in_its_own_cell_or_in_those_of_its_fields() {
    let documents = [doc! { "_id": 1, "a": null }, doc! { "_id": 2, "a": { "city": "Bonn" } }];
    assert_eq!(write("a.csv", false, &documents), b"_id,a,a.city\n1,,\n2,,Bonn\n");
    for (documents, header) in [
        ("{_id: 1, a: 5}, {_id: 2, a: {b: {c: 1}}}, {_id: 3, a: {}}", "_id,a,a.b.c"),
        ("{size: {'w/h': 1}, a: {'x (kg)': 1}, sales: {'2024': {'1': 5}}}", "size,a,sales.2024"),
        ("{_id: 1, a: {'b.c': 1}, 'x (kg)': {y: 2}}, {_id: 2, a: {b: {c: 3}}}", "_id,a,x (kg),a.b.c"),
        ("{_id: 1, a: {w: 1}}, {_id: 2, a: {w: 2, 'w/h': 3}}", "_id,a.w,a"),
    ] {
        round_trip(documents, header).has(documents).is_clean();
    }
}

#[test]
fn a_table_has_the_fields_that_begin_late() {
    let mut documents = vec![doc! { "_id": 1, "a": { "b": 1 } }; 3000];
    documents.push(doc! { "_id": 2, "a": { "b": 1, "c": 2 }, "refund": 42 });
    for name in ["a.csv", "a.tsv", "a.xlsx"] {
        assert_eq!(read(name, write(name, false, &documents)).documents, documents, "{name}");
    }
}

#[test]
fn a_name_that_would_come_back_as_a_path_needs_a_flat_table() {
    for document in [
        doc! { "a.b": 1 },
        doc! { "a.b": 1, "a": { "b": 2 } },
        doc! { "a.b": { "c": 1 } },
        doc! { "t[0]": "a" },
        doc! { "t[1].n": 1, "t[0].n": 2 },
    ] {
        for format in [Format::Csv, Format::Xlsx] {
            let file = tempfile::NamedTempFile::new().expect("a file");
            let export = |flat| {
                let options = WriteOptions {
                    format,
                    compression: None,
                    canonical: false,
                    columns: Vec::new(),
                    flat,
                    verbatim: false,
                };
                let mut writer = Writer::new(Box::new(file.reopen()?), options)?;
                writer.write(document.clone())?;
                writer.finish()
            };
            assert!(export(false).expect_err("refused").to_string().contains("--flat"), "{document}");
            assert_eq!(std::fs::read(file.path()).expect("reads"), b"");
            export(true).expect("writes");
            let (name, bytes) = (
                if format == Format::Csv { "a.csv" } else { "a.xlsx" },
                std::fs::read(file.path()).expect("reads"),
            );
            assert_eq!(
                read_with(name, bytes, options!(flat: true)).documents,
                std::slice::from_ref(&document)
            );
        }
    }
    let plain = "{'No.': 1, 'PM2.5': 2, 'Area[1]': 3, a: {'b.c': 4, 't[0]': 5}}";
    round_trip(plain, "No.,PM2.5,Area[1],a").has(plain).is_clean();
    assert!(workbook([doc! { "": 1 }]).expect_err("refused").to_string().contains("empty name"));
}

#[test]
fn fractions_that_look_like_thousands_come_back() {
    let documents = [doc! { "_id": 1, "v": 1.125 }, doc! { "_id": 2, "v": -999.001 }];
    for name in ["a.csv", "a.tsv"] {
        assert_eq!(read(name, write(name, false, &documents)).documents, documents, "{name}");
    }
    assert_eq!(write("a.csv", true, &documents), b"_id,v\n1,1.125\n2,-999.001\n");
}

#[test]
fn text_that_begins_like_a_comment_comes_back() {
    let documents = "{'# of': 'a', n: 1}, {'# of': '# pending', n: 2}, {'# of': '//cdn', n: 3}";
    round_trip(documents, "\"# of\",n").has(documents).is_clean();
}

#[test]
fn strings_come_back_if_every_cell_has_quotes() {
    for (documents, header, first) in [
        ("{_id: '1', zip: '90210'}", "_id,zip", "_id"),
        ("{a: 'true', b: 'x;y', c: '', d: '1,5'}, {a: 'false', b: 'NA', c: '', d: '2'}", "a,b,c,d", "a"),
        ("{'a;b': '1', 'c,d': '2'}", r#""a;b","c,d""#, "a;b"),
    ] {
        let outcome = round_trip(documents, header);
        let names_types =
            |it: &Problem| matches!(it.settings.first(), Some(Setting::Type(name, _)) if name == first);
        assert!(outcome.has(documents).warnings.iter().any(names_types), "{outcome:?}");
    }
}

#[test]
fn a_workbook_keeps_text_and_types() {
    let text = "{_id: ObjectId('507f1f77bcf86cd799439011'), zip: '01234', code: '1E5', t: 'true', j: '[1]', n: -5, \
        big: 9007199254740993, x: 0.30000000000000004, ok: false, a: [1, 'b'], exact: Decimal128('0.12345678901234567890'), \
        d: {at: ISODate('2024-03-05T10:00:00.123Z'), born: ISODate('1815-12-10'), last: ISODate('9999-12-31T23:59:59.999Z')}}";
    let document = literal::parse_document(text).expect("a literal");
    read("-", write("a.xlsx", false, &[document])).has(text).is_clean();
    for text in [
        "=1+1",
        "'=1",
        "=\"1\"",
        " a\r\nb\t",
        "<&>",
        "\0\u{1}\u{ffff}",
        "_x0041_",
        "_x0041\u{1}",
        "NULL",
        "😀",
    ] {
        let documents = [doc! { "_id": 1, "=v": text }];
        let outcome = read_with("-", write("a.xlsx", false, &documents), options!(verbatim: true));
        outcome.is_clean();
        assert_eq!(outcome.documents, documents);
    }
    let wide: Document =
        (0..800).map(|number| (format!("name{number}"), bson::Bson::Int32(number))).collect();
    assert_eq!(read("-", write("a.xlsx", false, std::slice::from_ref(&wide))).documents, [wide]);
    read("-", write("a.xlsx", false, &[])).has("").is_clean();
}

fn workbook(documents: impl IntoIterator<Item = Document>) -> std::io::Result<Written> {
    workbook_to(Box::new(std::io::sink()), documents)
}

fn workbook_to(
    out: Box<dyn std::io::Write>,
    documents: impl IntoIterator<Item = Document>,
) -> std::io::Result<Written> {
    let options = WriteOptions {
        format: Format::Xlsx,
        compression: None,
        canonical: false,
        columns: Vec::new(),
        flat: false,
        verbatim: false,
    };
    let mut writer = Writer::new(out, options)?;
    documents.into_iter().try_for_each(|document| writer.write(document))?;
    writer.finish()
}

#[test]
fn a_full_disk_fails_a_workbook() {
    for rows in [1, 20_000] {
        let written =
            workbook_to(Box::new(std::io::Cursor::new([0; 100])), (0..rows).map(|n| doc! { "n": n }));
        assert_eq!(written.expect_err("no space").kind(), std::io::ErrorKind::WriteZero);
    }
}

#[test]
fn what_a_spreadsheet_cannot_hold_is_reported_or_refused() {
    let as_text = |value: &str| {
        let document = literal::parse_document(&format!("{{v: {value}}}")).expect("a literal");
        workbook([document]).expect("writes").as_text.concat()
    };
    for value in ["999999999999999", "1e300", "Decimal128('1.50')", "ISODate('1900-03-01')"] {
        assert_eq!(as_text(value), "");
    }
    for value in ["1000000000000001", "NaN", "5e-324", "Decimal128('1e-999')", "ISODate('1900-02-28')"] {
        assert!(as_text(value).contains("written as text: \"v: "), "{value}");
    }
    let refusal = |written: std::io::Result<Written>| written.expect_err("refused").to_string();
    assert!(workbook([doc! { "v": "é".repeat(32_767) }]).is_ok());
    assert!(refusal(workbook([doc! { "v": "😀".repeat(16_384) }])).contains("\"v\" in row 2"));
    let wide = (0..16_385).map(|number| (format!("c{number}"), bson::Bson::Null)).collect();
    assert!(refusal(workbook([wide])).contains("16384 columns"));
}

#[test]
fn a_double_that_may_be_an_id_keeps_its_digits() {
    for number in [4_111_111_111_111_111.0, -1_000_000_000_000_001.0, 1e15 + 0.5, 2.0_f64.powi(64)] {
        let documents = [doc! { "v": number }];
        assert_eq!(workbook(documents.clone()).expect("writes").as_text.len(), 1, "{number}");
        let back = &read("-", write("a.xlsx", false, &documents)).documents[0];
        assert_eq!(back.get_f64("v").or(back.get_i64("v").map(|it| it as f64)).ok(), Some(number));
    }
    for number in [999_999_999_999_999.0, 1e15, 1.5e18, 0.1 + 0.2, 1e30 / 3.0] {
        assert!(workbook([doc! { "v": number }]).expect("writes").as_text.is_empty(), "{number}");
    }
}

#[test]
fn too_many_columns_are_refused_at_the_document_that_adds_them() {
    let mut documents = (0..10)
        .map(|row| (0..6000).map(|key| (format!("u{row}_{key}"), bson::Bson::Null)).collect::<Document>());
    assert!(workbook(&mut documents).expect_err("refused").to_string().contains("\"u2_4384\""));
    assert_eq!(documents.len(), 7);
}

#[test]
fn a_given_column_is_filled_or_reported() {
    let document = doc! { "items": [{ "name": "tea" }], "m": [[1, 2]], "a.b": [3], "x[0]": 4, "d": { "0": 5 }, "n": null };
    for (path, cell, warning) in [
        ("items.0.name", "tea", ""),
        ("items[0].name", "tea", ""),
        ("m.0.1", "2", ""),
        ("m[0][1]", "2", ""),
        ("a.b.0", "3", ""),
        ("x[0]", "4", ""),
        ("d.0", "5", ""),
        ("n", "\"\"", ""),
        ("items.1.name", "\"\"", "no document has"),
        ("itmes", "\"\"", "no document has"),
        ("items.name", "\"\"", "such as \"items.0.name\""),
    ] {
        let (file, columns) = (tempfile::NamedTempFile::new().expect("a file"), vec![path.to_owned()]);
        let options = WriteOptions {
            format: Format::Csv,
            compression: None,
            canonical: false,
            columns,
            flat: false,
            verbatim: false,
        };
        let mut writer = Writer::new(Box::new(file.reopen().expect("opens")), options).expect("a writer");
        writer.write(document.clone()).and_then(|()| writer.write(doc! {})).expect("writes");
        let said = writer.finish().expect("writes").column_warnings.concat();
        assert!(said.contains(warning) && said.is_empty() == warning.is_empty(), "{path}: {said}");
        assert_eq!(std::fs::read_to_string(file.path()).expect("reads"), format!("{path}\n{cell}\n\"\"\n"));
    }
}
