//! Properties of the readers of imported files that hold for arbitrary input. The tests of `interchange` run the same functions on
//! `fuzz/corpus`.
//!
//! The input is a file. For `xlsx` it is the XML parts of a workbook, with a zero byte between them, and the check packs them with
//! the right checksums.

use std::io::{Cursor, Read};

use interchange::{Error, FileName, ReadOptions, Reader, Source};

const WORKBOOK_PARTS: [&str; 5] =
    ["xl/sheet.xml", "xl/strings.xml", "xl/styles.xml", "xl/workbook.xml", "xl/_rels/workbook.xml.rels"];

/// Runs the check of a fuzz target, and returns the number of documents. Panics if a property is violated.
pub(crate) fn run(target: &str, data: &[u8]) -> usize {
    match target {
        "csv" => file("a.csv", data),
        "json" => file("a.json", data),
        "zip" => file("a.zip", data),
        "xlsx" => file("a.xlsx", &pack(data)),
        _ => panic!("there is no fuzz target {target}"),
    }
}

/// A file has the same documents when it arrives through a pipe, a few bytes at a time.
fn file(name: &str, data: &[u8]) -> usize {
    let whole = documents(name, &|| Source::from_bytes(data.to_vec()));
    let pipe = || Source::from_pipe(Box::new(Pipe(Cursor::new(data.to_vec()))));
    let piped = documents(name, &pipe);
    assert_eq!(whole, piped);
    whole.map_or(0, |documents| documents.len())
}

/// The documents of a file in its first reading, which must be valid BSON. `None` if the file is refused.
fn documents(name: &str, source: &dyn Fn() -> Source) -> Option<Vec<Vec<u8>>> {
    let reader = match Reader::open(source(), FileName::of(name.as_ref()), &ReadOptions::default()) {
        Err(Error::Ambiguous(doubt)) if doubt.readings[0].is_complete => {
            Reader::open(source(), FileName::of(name.as_ref()), &doubt.readings[0].options)
                .expect("no doubt is left")
        }
        opened => opened.ok()?,
    };
    let mut documents = Vec::new();
    let read = reader.read(&mut |record| {
        if let Ok(found) = record.document {
            document::validate::validate(found.as_bytes()).expect("valid BSON");
            documents.push(found.into_bytes());
        }
        true
    });
    read.ok().map(|_| documents)
}

struct Pipe(Cursor<Vec<u8>>);

impl Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        (&mut self.0).take(13).read(buffer)
    }
}

/// A ZIP archive of the parts, without compression.
fn pack(parts: &[u8]) -> Vec<u8> {
    let length = |bytes: &[u8]| (bytes.len() as u32).to_le_bytes();
    let (mut files, mut directory) = (Vec::new(), Vec::new());
    for (name, content) in WORKBOOK_PARTS.map(str::as_bytes).into_iter().zip(parts.split(|byte| *byte == 0)) {
        let mut checksum = flate2::Crc::new();
        checksum.update(content);
        let facts = [checksum.sum().to_le_bytes(), length(content), length(content), length(name)].concat();
        directory.extend([&b"PK\x01\x02"[..], &[0; 12], &facts, &[0; 10], &length(&files), name].concat());
        files.extend([&b"PK\x03\x04"[..], &[0; 10], &facts, name, content].concat());
    }
    [&files[..], &directory, b"PK\x05\x06", &[0; 8], &length(&directory), &length(&files), &[0; 2]].concat()
}
