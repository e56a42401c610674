//! Reads a sequence of BSON documents, which is how `mongodump` stores a collection. Documents keep their bytes.

use std::io;

use bson::RawDocumentBuf;

use crate::buffer::Buffer;
use crate::problem::{Error, Problem};
use crate::record::{Record, Take};

/// The length that a document with this start has, if it is possible.
fn length(start: &[u8]) -> Option<usize> {
    let length = u32::from_le_bytes(*start.first_chunk()?) as usize;
    (5..=base::limits::DOCUMENT_INTERNAL_BYTES_MAX).contains(&length).then_some(length)
}

/// Whether the input starts with a valid document.
pub(crate) fn is_dump(input: &mut Buffer<'_>) -> io::Result<bool> {
    let Some(length) = length(input.peek(4)?) else { return Ok(false) };
    Ok(input.peek(length)?.get(..length).is_some_and(|bytes| document::validate::validate(bytes).is_ok()))
}

pub(crate) fn read(mut input: Buffer<'_>, take: Take<'_>) -> Result<(), Error> {
    for number in 1.. {
        let start = input.peek(4)?;
        if start.is_empty() {
            break;
        }
        let Some(length) = length(start).or((start.len() < 4).then_some(4)) else {
            return Err(Error::content(format!(
                "record {number} does not start with the length of a BSON document"
            )));
        };
        let document = match input.peek(length)?.get(..length) {
            None => Err("the document is not complete: the input is truncated".to_owned()),
            Some(bytes) => document::validate::validate(bytes)
                .map_err(|error| error.to_string())
                .and_then(|()| RawDocumentBuf::from_bytes(bytes.to_vec()).map_err(|error| error.to_string())),
        };
        input.consume(length);
        if !take(Record { number, document: document.map_err(Problem::new) }) {
            break;
        }
    }
    Ok(())
}
