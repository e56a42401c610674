//! Builds messages without the code under test. The tests of `client` and `wire` use it, too.

use bson::Document;

/// A message with a header and `payload`.
pub(crate) fn frame(request_id: i32, opcode: i32, payload: &[u8]) -> Vec<u8> {
    let length = i32::try_from(payload.len() + 16).expect("test messages are short");
    let mut message = Vec::new();
    for number in [length, request_id, 0, opcode] {
        message.extend_from_slice(&number.to_le_bytes());
    }
    message.extend_from_slice(payload);
    message
}

/// The payload of an OP_MSG: flags, a body, document sequences.
pub(crate) fn op_msg(flags: u32, body: &Document, sequences: &[(String, Vec<Document>)]) -> Vec<u8> {
    let mut payload = flags.to_le_bytes().to_vec();
    payload.push(0);
    payload.extend_from_slice(&encode(body));
    for (name, documents) in sequences {
        payload.extend_from_slice(&sequence(name, documents));
    }
    payload
}

/// A section with a document sequence.
pub(crate) fn sequence(name: &str, documents: &[Document]) -> Vec<u8> {
    let mut content = name.as_bytes().to_vec();
    content.push(0);
    documents.iter().for_each(|document| content.extend_from_slice(&encode(document)));
    let size = i32::try_from(content.len() + 4).expect("test messages are short");
    [&[1], size.to_le_bytes().as_slice(), &content].concat()
}

/// The payload of an OP_QUERY.
pub(crate) fn op_query(namespace: &str, query: &Document) -> Vec<u8> {
    let numbers = [0_i32.to_le_bytes(), (-1_i32).to_le_bytes()].concat();
    [&[0; 4], namespace.as_bytes(), &[0], &numbers, &encode(query)].concat()
}

/// Encodes a document.
pub(crate) fn encode(document: &Document) -> Vec<u8> {
    bson::serialize_to_vec(document).expect("test documents encode")
}
