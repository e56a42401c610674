//! The names of a backup's files (`docs/internals/formats/BACKUPS.md`). Within a folder, they sort by their numbers.

pub(crate) const HEAD: &str = "head";
pub(crate) const MANIFESTS: &str = "manifests";
pub(crate) const LOG: &str = "log";
pub(crate) const BASES: &str = "bases";
pub(crate) const NOTES: &str = "notes";

pub(crate) fn segment_name(number: u64) -> String {
    format!("{LOG}/{number:012}")
}

pub(crate) fn manifest_name(number: u64, copy: &str) -> String {
    format!("{MANIFESTS}/{number:012}-{copy}")
}

/// The number at the start of a file's name: that of a segment, a manifest or a generation.
pub(crate) fn number_in(name: &str) -> Option<u64> {
    name.split_once('/')?.1.split('-').next().filter(|digits| digits.len() == 12)?.parse().ok()
}

/// `None` unless the file is a segment.
pub(crate) fn segment_number(name: &str) -> Option<u64> {
    number_in(name).filter(|number| name == segment_name(*number))
}
