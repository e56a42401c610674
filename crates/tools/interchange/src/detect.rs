//! Recognises formats by their first bytes: those that are read, and others in order to name them.

use std::io;

use crate::buffer::{Buffer, RECORD_BYTES_MAX};
use crate::json::{Layout, gap_length};
use crate::problem::{Error, Problem, Setting};
use crate::zip::Entry;

/// Number of bytes that hold every signature.
pub(crate) const HEAD_BYTES: usize = 512;
const CONVERT: &str = "save the data as CSV or JSON";
const UNPACK: &str = "unpack it first";

/// The position and the bytes of a signature, the name of its format, and what to do with such a file.
const SIGNATURES: &[(usize, &[u8], &str, &str)] = &[
    (0, b"PAR1\x15", "a Parquet file", CONVERT),
    (0, b"ARROW1\0", "an Arrow file", CONVERT),
    (0, b"Obj\x01", "an Avro file", CONVERT),
    (0, b"SQLite format 3\0", "an SQLite database", CONVERT),
    (0, b"PGDMP\x01", "a dump of PostgreSQL", CONVERT),
    (0, b"%PDF-", "a PDF file", CONVERT),
    (
        0,
        b"\xd0\xcf\x11\xe0",
        "an Excel 97-2003 file or a workbook with a password",
        "save it as CSV or .xlsx",
    ),
    (0, b"\x6d\xe2\x99\x81", "an archive of mongodump", "load it with mongorestore --archive"),
    (0, b"\xff\xfe\0\0", "text in UTF-32", "save it as UTF-8"),
    (0, b"\0\0\xfe\xff", "text in UTF-32", "save it as UTF-8"),
    (0, b"\xfd7zXZ\0", "compressed with xz", UNPACK),
    (0, b"\x04\x22\x4d\x18", "compressed with LZ4", UNPACK),
    (0, b"\x1f\x8b\x08", "compressed twice", UNPACK),
    (0, b"PK\x03\x04", "a compressed archive or workbook", UNPACK),
    (0, b"7z\xbc\xaf", "a 7-Zip archive", UNPACK),
    (0, b"Rar!\x1a", "a RAR archive", UNPACK),
    (4, b"1AY&SY", "compressed with bzip2", UNPACK),
    (257, b"ustar\0", "a tar archive", UNPACK),
    (257, b"ustar  \0", "a tar archive", UNPACK),
];

fn foreign(what: &str, advice: &str) -> Error {
    Error::content(format!("the input is {what}, which is not read; {advice}"))
}

/// Fails if `head` has the signature of a format that is not read.
pub(crate) fn refuse_signature(head: &[u8]) -> Result<(), Error> {
    let has = |at: usize, signature| head.get(at..).is_some_and(|rest| rest.starts_with(signature));
    match SIGNATURES.iter().find(|(at, signature, ..)| has(*at, signature)) {
        Some((_, _, what, advice)) => Err(foreign(what, advice)),
        None => Ok(()),
    }
}

/// Fails for text that is not JSON, if its start or its file's extension (`named`) says that it is no table either.
pub(crate) fn refuse_text(head: &[u8], named: Option<&str>) -> Result<(), Error> {
    let head = head.get(..HEAD_BYTES).unwrap_or(head);
    let start = head.trim_ascii_start().to_ascii_lowercase();
    if ["<?xml", "<!doctype", "<html", "<table", "<!--"].iter().any(|tag| start.starts_with(tag.as_bytes())) {
        return Err(foreign("XML or HTML", CONVERT));
    }
    // Text may have colours, form feeds, and zeros as padding.
    let controls = head.iter().filter(|byte| matches!(byte, 1..=8 | 0x0e..=0x19 | 0x1c..=0x1f)).count();
    let what = match named {
        Some(format) => format!("{format} by its name"),
        None if controls > 2 && controls * 25 > head.len() => "binary data of an unknown format".to_owned(),
        None => return Ok(()),
    };
    Err(Problem::new(format!("the input is {what}, which is not read; {CONVERT}"))
        .see(Setting::Format)
        .into())
}

/// The only file of an archive that is not an Excel workbook.
pub(crate) fn only_file(mut entries: Vec<Entry>) -> Result<Entry, Error> {
    for (part, what) in [
        ("content.xml", "an OpenDocument file"),
        ("xl/workbook.bin", "a binary Excel workbook"),
        ("Index/Document.iwa", "a Numbers file"),
        ("word/document.xml", "a Word document"),
    ] {
        if entries.iter().any(|entry| entry.name == part) {
            return Err(foreign(what, "save the table as CSV or .xlsx"));
        }
    }
    // Folders, and what macOS adds.
    entries.retain(|entry| {
        !entry.name.ends_with('/')
            && !entry.name.starts_with("__MACOSX/")
            && !entry.name.ends_with(".DS_Store")
    });
    match <[Entry; 1]>::try_from(entries) {
        Ok([entry]) => Ok(entry),
        Err(entries) => Err(foreign(&format!("a ZIP archive with {} files", entries.len()), UNPACK)),
    }
}

/// How text begins, after spaces and comments.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Opening {
    /// It has nothing else.
    Nothing,
    /// With a document, or with an array of them.
    Json(Layout),
    /// With a bracket that may also be a part of a header, as in `[Name],[Age]`.
    Bracket(Layout),
    Other,
}

pub(crate) fn opening(text: &mut Buffer<'_>) -> io::Result<Opening> {
    let Some((at, first)) = after_gap(text, 0)? else { return Ok(Opening::Nothing) };
    Ok(match (first, after_gap(text, at + 1)?.map(|(_, second)| second)) {
        (b'{', Some(b'"' | b'}')) => Opening::Json(Layout::Sequence),
        (b'{', _) => Opening::Bracket(Layout::Sequence),
        (b'[', Some(b'{' | b']') | None) => Opening::Json(Layout::Array),
        (b'[', _) => Opening::Bracket(Layout::Array),
        _ => Opening::Other,
    })
}

/// The first byte from `from` that is not in a gap between JSON records, with its position.
fn after_gap(text: &mut Buffer<'_>, from: usize) -> io::Result<Option<(usize, u8)>> {
    loop {
        let rest = text.window().get(from..).unwrap_or_default();
        match gap_length(rest, text.has_ended()) {
            Some(length) => return Ok(rest.get(length).map(|byte| (from + length, *byte))),
            None if text.has_ended() => return Ok(None),
            None if rest.len() > RECORD_BYTES_MAX => return Ok(Some((from, b' '))),
            None => text.grow()?,
        }
    }
}

/// Whether one of the first lines is a JSON document, as after the banner of a program.
pub(crate) fn has_json_line(text: &mut Buffer<'_>) -> io::Result<bool> {
    let mut lines = text.peek(8 * HEAD_BYTES)?.split(|byte| *byte == b'\n').take(10);
    Ok(lines.any(|line| line.starts_with(b"{\"") && line.trim_ascii_end().ends_with(b"}")))
}
