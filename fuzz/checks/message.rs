//! Properties of the decoding of messages that hold for arbitrary input. The tests of `protocol` run the same functions on
//! `fuzz/corpus`.
//!
//! The input is a message, which is an OP_COMPRESSED one for `decompression`.

use bytes::Bytes;
use protocol::compression;
use protocol::message::{Header, parse_op_msg, parse_op_query};

/// Runs the check of a fuzz target. Panics if a property is violated.
pub(crate) fn run(target: &str, data: &[u8]) {
    match target {
        "framing" => framing(data),
        "decompression" => decompression(data),
        _ => panic!("there is no fuzz target {target}"),
    }
}

/// The documents of a decoded message are disjoint slices of it.
fn framing(data: &[u8]) {
    let message = Bytes::copy_from_slice(data);
    if let Ok(header) = Header::parse(data) {
        assert!((16..=base::limits::MESSAGE_BYTES_MAX).contains(&header.length));
    }
    if let Ok(request) = parse_op_msg(&message) {
        let documents = request.sequences.iter().flat_map(|sequence| &sequence.documents);
        let total: usize = documents.map(|document| document.bytes().len()).sum();
        assert!(total + request.body.bytes().len() <= data.len(), "documents overlap");
    }
    if let Ok(query) = parse_op_query(&message) {
        assert!(query.query.bytes().len() <= data.len());
    }
}

/// A decompressed message has the declared size.
fn decompression(data: &[u8]) {
    if let Ok(decompressed) = compression::decompress_message(data) {
        let header = Header {
            length: decompressed.message.len(),
            ..Header::parse(data).expect("it was decompressed")
        };
        let declared = data.get(20..24).and_then(|bytes| bytes.first_chunk()).expect("it was decompressed");
        assert_eq!(header.length, 16 + usize::try_from(i32::from_le_bytes(*declared)).expect("not negative"));
    }
}
