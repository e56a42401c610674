//! What the reader of each format produces.

use bson::RawDocumentBuf;

use crate::problem::Problem;

/// One record of the input. Reading continues after an invalid one.
#[derive(Debug)]
pub struct Record {
    /// Its line in a sequence of JSON documents, and otherwise its position. Both start at 1.
    pub number: u64,
    /// The document, or why the record is invalid.
    pub document: Result<RawDocumentBuf, Problem>,
}

/// Gets each record, and returns whether to continue.
pub(crate) type Take<'t> = &'t mut dyn FnMut(Record) -> bool;
