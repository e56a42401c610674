//! Documents in shell syntax. The tests of `wire` use it, too.

#[path = "../../../document/tests/support/json.rs"]
pub(crate) mod json;

use std::error::Error;

use bson::{Bson, Document};
use document::DocBuf;

/// Parses a document in shell syntax.
pub(crate) fn tree(text: &str) -> Result<Document, Box<dyn Error>> {
    match json::parse(text)? {
        Bson::Document(document) => Ok(document),
        other => Err(format!("not a document: {other}").into()),
    }
}

/// Parses an array of documents in shell syntax.
pub(crate) fn trees(text: &str) -> Result<Vec<Document>, Box<dyn Error>> {
    let Bson::Array(items) = json::parse(text)? else { return Err("not an array".into()) };
    let document = |item| match item {
        Bson::Document(document) => Ok(document),
        other => Err(format!("not a document: {other}").into()),
    };
    items.into_iter().map(document).collect()
}

/// Formats a document in shell syntax.
pub(crate) fn show(document: &Document) -> String {
    json::show(&Bson::Document(document.clone()))
}

/// Formats an encoded document in shell syntax.
pub(crate) fn show_buf(document: &DocBuf) -> String {
    show(&document.to_document())
}

/// Formats encoded documents in shell syntax.
pub(crate) fn show_bufs(documents: &[DocBuf]) -> String {
    format!("[{}]", documents.iter().map(show_buf).collect::<Vec<_>>().join(", "))
}
