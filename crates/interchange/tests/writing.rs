//! What is written is read back.

use bson::{Document, doc};
use interchange::{FileName, Format, WriteOptions, Writer};
use protocol::literal;

use crate::support::read;

fn write(name: &str, verbatim: bool, documents: &[Document]) -> Vec<u8> {
    let (name, file) = (FileName::of(name.as_ref()), tempfile::NamedTempFile::new().expect("a file"));
    let format = name.format.unwrap_or(Format::Jsonl);
    let options = WriteOptions {
        format,
        compression: name.compression,
        canonical: true,
        columns: Vec::new(),
        verbatim,
    };
    let mut writer = Writer::new(Box::new(file.reopen().expect("opens")), options).expect("a writer");
    documents.iter().for_each(|document| writer.write(document.clone()).expect("writes"));
    assert!(writer.finish().expect("writes").is_empty());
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
    let formulas = ["=1+1", "@SUM(1,1)", "-5", "+1", "'=1", "''-", "\t=1", " =1", "'", "'a", "\r"];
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
