//! Reads a file in three ways that must agree, and makes archives.

use std::io::{Cursor, Read, Write};

use bson::Document;
use flate2::write::{DeflateEncoder, GzEncoder};
use interchange::{Column, Error, FileName, Problem, ReadOptions, Reader, Setting, Source};
use protocol::literal::{self, json};

/// All that a reader says about a file.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) description: String,
    pub(crate) columns: Vec<Column>,
    pub(crate) documents: Vec<Document>,
    pub(crate) rejected: Vec<(u64, Problem)>,
    pub(crate) warnings: Vec<Problem>,
}

impl Outcome {
    /// Checks the documents with their types and the order of their fields. `expected` is a list of literals.
    #[track_caller]
    pub(crate) fn has(&self, expected: &str) -> &Outcome {
        let expected = literal::parse(&format!("[{expected}]")).expect("literals");
        let text = |value| json::line(value, json::Form::Canonical);
        assert_eq!(text(&self.documents.clone().into()), text(&expected), "{self:#?}");
        self
    }

    #[track_caller]
    pub(crate) fn is_clean(&self) {
        assert!(self.rejected.is_empty() && self.warnings.is_empty(), "{self:#?}");
    }

    #[track_caller]
    pub(crate) fn warns(&self, words: &str, setting: Option<Setting>) {
        let fits = |it: &Problem| it.text.contains(words) && it.settings.first() == setting.as_ref();
        assert!(self.rejected.is_empty() && self.warnings.iter().any(fits), "{self:#?}");
    }

    #[track_caller]
    pub(crate) fn rejects(&self, expected: &[(u64, &str)]) {
        let fits = |((number, problem), (wanted, words)): (&(u64, Problem), &(u64, &str))| {
            number == wanted && problem.text.contains(words)
        };
        assert!(
            self.rejected.len() == expected.len() && self.rejected.iter().zip(expected).all(fits),
            "{self:#?}"
        );
    }
}

/// A pipe that returns few bytes at a time, so that every token meets the end of a window.
struct Trickle(Cursor<Vec<u8>>, usize);

impl Read for Trickle {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let length = buffer.len().min(self.1);
        self.0.read(&mut buffer[..length])
    }
}

pub(crate) fn open(name: &str, bytes: impl AsRef<[u8]>) -> Result<Reader, Error> {
    Reader::open(
        Source::from_bytes(bytes.as_ref().to_vec()),
        FileName::of(name.as_ref()),
        &ReadOptions::default(),
    )
}

pub(crate) fn read_source(source: Source, name: &str, options: &ReadOptions) -> Result<Outcome, Error> {
    let reader = Reader::open(source, FileName::of(name.as_ref()), options)?;
    let (description, columns) = (reader.description(), reader.columns());
    let (mut documents, mut rejected) = (Vec::new(), Vec::new());
    let warnings = reader.read(&mut |record| {
        match record.document {
            Ok(document) => documents.push(Document::try_from(document).expect("valid BSON")),
            Err(problem) => rejected.push((record.number, problem)),
        }
        true
    })?;
    Ok(Outcome { description, columns, documents, rejected, warnings })
}

/// Reads `bytes` as a file and from two slow pipes.
#[track_caller]
pub(crate) fn try_read(name: &str, bytes: &[u8], options: &ReadOptions) -> Result<Outcome, Error> {
    let outcome = read_source(Source::from_bytes(bytes.to_vec()), name, options);
    for step in [1, 7] {
        let pipe = Source::from_pipe(Box::new(Trickle(Cursor::new(bytes.to_vec()), step)));
        assert_eq!(format!("{:?}", read_source(pipe, name, options)), format!("{outcome:?}"), "step {step}");
    }
    outcome
}

#[track_caller]
pub(crate) fn read_with(name: &str, bytes: impl AsRef<[u8]>, options: ReadOptions) -> Outcome {
    try_read(name, bytes.as_ref(), &options).expect("readable")
}

#[track_caller]
pub(crate) fn read(name: &str, bytes: impl AsRef<[u8]>) -> Outcome {
    read_with(name, bytes, ReadOptions::default())
}

#[track_caller]
pub(crate) fn csv(text: &str) -> Outcome {
    read("a.csv", text)
}

#[track_caller]
pub(crate) fn is_refused(name: &str, bytes: impl AsRef<[u8]>, options: ReadOptions, words: &str) {
    let error = try_read(name, bytes.as_ref(), &options).expect_err("refused");
    assert!(format!("{error:?}").contains(words), "{error:?}");
}

/// What each reading of an ambiguous file gives. The refusal must have `words`.
#[track_caller]
pub(crate) fn readings_with(
    name: &str,
    bytes: impl AsRef<[u8]>,
    options: ReadOptions,
    words: &str,
) -> Vec<Outcome> {
    let doubt = match try_read(name, bytes.as_ref(), &options) {
        Err(Error::Ambiguous(doubt)) if doubt.text.contains(words) => doubt,
        other => panic!("{:?} gives {other:#?}", String::from_utf8_lossy(bytes.as_ref())),
    };
    doubt.readings.into_iter().map(|reading| read_with(name, &bytes, reading.options)).collect()
}

#[track_caller]
pub(crate) fn readings(text: &str, words: &str) -> Vec<Outcome> {
    readings_with("a.csv", text, ReadOptions::default(), words)
}

/// Checks the documents of each reading.
#[track_caller]
pub(crate) fn are(readings: Vec<Outcome>, expected: &[&str]) {
    assert_eq!(readings.len(), expected.len(), "{readings:#?}");
    for (reading, expected) in readings.iter().zip(expected) {
        reading.has(expected);
    }
}

/// Options with one or more fields set.
macro_rules! options {
    ($($field:ident: $value:expr),*) => {
        interchange::ReadOptions { $($field: $value,)* ..Default::default() }
    };
}
pub(crate) use options;

pub(crate) fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).expect("compresses");
    encoder.finish().expect("compresses")
}

/// A ZIP archive. With `is_wide`, its sizes and offsets are in ZIP64 fields.
pub(crate) fn zip(files: &[(&str, &str)], is_wide: bool) -> Vec<u8> {
    let fields = |values: &[(usize, usize)]| -> Vec<u8> {
        values.iter().flat_map(|(value, width)| value.to_le_bytes().into_iter().take(*width)).collect()
    };
    let (mut archive, mut directory) = (Vec::new(), Vec::new());
    for (name, text) in files {
        let mut encoder = DeflateEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(text.as_bytes()).expect("compresses");
        let packed = encoder.finish().expect("compresses");
        let mut crc = flate2::Crc::new();
        crc.update(text.as_bytes());
        let narrow = |value| (if is_wide { 0xffff_ffff } else { value }, 4);
        let wide = fields(&[(1, 2), (24, 2), (text.len(), 8), (packed.len(), 8), (archive.len(), 8)]);
        let extra = if is_wide { &wide[..] } else { &[] };
        let shared = [
            fields(&[(45, 2), (0, 2), (8, 2), (0, 4), (crc.sum() as usize, 4)]),
            fields(&[narrow(packed.len()), narrow(text.len()), (name.len(), 2), (extra.len(), 2)]),
        ]
        .concat();
        let place = fields(&[(0, 6), (0, 4), narrow(archive.len())]);
        directory.extend([b"PK\x01\x02\x2d\0", &shared[..], &place, name.as_bytes(), extra].concat());
        archive.extend([b"PK\x03\x04", &shared[..], name.as_bytes(), extra, &packed].concat());
    }
    let end = fields(&[
        (0, 4),
        (files.len(), 2),
        (files.len(), 2),
        (directory.len(), 4),
        (archive.len(), 4),
        (0, 2),
    ]);
    [&archive[..], &directory, b"PK\x05\x06", &end].concat()
}
