//! What the name of a file says about its content, in any letter case.

use std::path::Path;

use crate::options::Format;

/// Extensions of formats that are neither read nor written, with the names of these formats.
const FOREIGN: &[(&str, &str)] = &[
    ("7z", "7-Zip"),
    ("arrow", "Arrow"),
    ("avro", "Avro"),
    ("bz2", "bzip2"),
    ("feather", "Arrow"),
    ("htm", "HTML"),
    ("html", "HTML"),
    ("lz4", "LZ4"),
    ("numbers", "Numbers"),
    ("ods", "OpenDocument"),
    ("orc", "ORC"),
    ("parquet", "Parquet"),
    ("pdf", "PDF"),
    ("sql", "SQL"),
    ("sqlite", "SQLite"),
    ("tar", "tar"),
    ("tgz", "tar"),
    ("toml", "TOML"),
    ("xls", "Excel 97-2003"),
    ("xlsb", "binary Excel"),
    ("xml", "XML"),
    ("xz", "xz"),
    ("yaml", "YAML"),
    ("yml", "YAML"),
    ("zip", "ZIP"),
];

/// A compression of a whole file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// `.gz`
    Gzip,
    /// `.zst`
    Zstd,
}

/// The meaning of a file's extensions. The default is that of a pipe: none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileName {
    /// The compression that the last extension names.
    pub compression: Option<Compression>,
    /// The format that the extension before it names.
    pub format: Option<Format>,
    /// The name of the format, if it is a well-known one that is not a [`Format`].
    pub foreign: Option<&'static str>,
}

impl FileName {
    /// Reads the extensions of `path`.
    pub fn of(path: &Path) -> FileName {
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
        let (rest, compression) = match name.rsplit_once('.') {
            Some((rest, "gz" | "gzip")) => (rest, Some(Compression::Gzip)),
            Some((rest, "zst" | "zstd")) => (rest, Some(Compression::Zstd)),
            _ => (name.as_str(), None),
        };
        let extension = match rest.rsplit_once('.').map_or("", |(_, extension)| extension) {
            "ndjson" => "jsonl",
            "tab" => "tsv",
            "xlsm" => "xlsx",
            other => other,
        };
        FileName {
            compression,
            format: Format::NAMES.iter().find(|(known, _)| *known == extension).map(|(_, format)| *format),
            foreign: FOREIGN.iter().find(|(known, _)| *known == extension).map(|(_, format)| *format),
        }
    }
}
