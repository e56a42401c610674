//! `--authorities-file`: a public copy of the certificates of the cluster's authority, for clients.
//!
//! The data directory has them too, but beside all data and the authority's key. Invariant: the copy has no secret.

use std::path::Path;

use crate::Failure;
use crate::draft::Draft;

const READABLE_BY_ALL: u32 = 0o644;

/// Fails if the file could not be written. Leaves it as it is.
pub(crate) fn check(path: &Path) -> Result<(), Failure> {
    let wrong =
        |error| Failure::Options(format!("--authorities-file: cannot write {}: {error}", path.display()));
    Draft::write(path, "", READABLE_BY_ALL).map(drop).map_err(wrong)
}

/// Replaces the file. A failure is only logged, because the node itself does not need it.
pub(crate) fn write(path: &Path, certificates: &str) {
    if let Err(error) =
        storage::blocking(|| Draft::write(path, certificates, READABLE_BY_ALL).and_then(Draft::replace))
    {
        tracing::error!(%error, "cannot write {}; 'psdb node ca' prints what belongs there", path.display());
    }
}
