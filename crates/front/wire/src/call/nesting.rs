//! The limits on nesting that depend on the cluster's version.
//!
//! A message is decoded with the limits of the newest version. Always holds: no command and no inserted document gets further that a
//! node of the cluster could not decode.

use base::versions::Nesting;
use base::{Code, Error, Result};
use document::DocBuf;
use document::validate::{check_inserted_nesting, is_deeper_than};
use protocol::message::Request;

use super::Call;

impl Call<'_> {
    /// Fails with `Overflow` (15) if the command nests deeper than the cluster's version allows.
    pub(super) fn check_nesting(&self, request: &Request) -> Result<()> {
        // Documents to insert fail one by one.
        let statements = request
            .sequences
            .iter()
            .filter(|sequence| sequence.name != "documents" || self.spec.name != "insert");
        let mut parts = statements.flat_map(|sequence| &sequence.documents).chain([&request.body]);
        let is_too_deep = |part: &DocBuf| {
            is_deeper_than(part.as_raw(), Nesting::FIRST.command)
                && is_deeper_than(part.as_raw(), self.state.backend.nesting().command)
        };
        if !parts.any(is_too_deep) {
            return Ok(());
        }
        let message = format!(
            "BSON nests deeper than {} levels, which needs all nodes to run this release: upgrade the others first",
            Nesting::FIRST.command
        );
        Err(Error::new(Code::OVERFLOW, message))
    }

    /// Fails with `Overflow` (15) if a document nests too deeply to be stored.
    #[inline]
    pub(crate) fn check_stored_nesting(&self, document: &DocBuf) -> Result<()> {
        match is_deeper_than(document.as_raw(), Nesting::FIRST.stored) {
            true => check_inserted_nesting(document.as_raw(), self.state.backend.nesting().stored),
            false => Ok(()),
        }
    }
}
