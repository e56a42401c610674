//! Batches with documents that are not valid BSON. MongoDB stores and returns text that is not UTF-8.
//!
//! Asking again would give the same reply. So it becomes an error that names the document, or a reply with a marker in the document's
//! place. The bytes are read only by their lengths, which are checked, and the result is validated like any reply.

use base::Code;
use bson::doc;
use document::validate::{into_document, validate};
use document::value::{DocWriter, RawElement};
use document::{DocBuf, RawDoc, Value};

/// The field of a marker that describes the problem. The document's valid fields follow it.
pub const INVALID_DOCUMENT: &str = "$psdbInvalid";
const STRING: u8 = 0x02;
/// The most characters of an id or a name in a message.
const SHOWN_MAX: usize = 200;

/// A valid reply in the place of `body`. `None` if the problem is not in a document of its batch.
pub(crate) fn replace(body: &[u8], marks: bool) -> Option<DocBuf> {
    let (mut reply, mut first) = (DocWriter::with_capacity(body.len()), None);
    let cursor = elements(body).find(|field| field.name == b"cursor" && field.is_document())?;
    let batch = elements(cursor.value).find(|field| field.name.ends_with(b"Batch") && field.is_array())?;
    if ![body, cursor.value, batch.value].into_iter().all(is_whole) {
        return None;
    }
    elements(body).filter(|field| field.name != cursor.name).for_each(|field| reply.element(&field));
    reply.nested(cursor.name, false, |reply| {
        elements(cursor.value)
            .filter(|field| field.name != batch.name)
            .for_each(|field| reply.element(&field));
        reply.nested(batch.name, true, |reply| {
            for document in elements(batch.value) {
                let Some(problem) = problem(document.value) else {
                    reply.element(&document);
                    continue;
                };
                reply.nested(document.name, false, |marker| {
                    marker.field(INVALID_DOCUMENT, &Value::String(&problem));
                    elements(document.value).filter(is_valid).for_each(|field| marker.element(&field));
                });
                first.get_or_insert(problem);
            }
        });
    });
    let error = doc! { "ok": 0, "code": Code::INVALID_BSON.0, "errmsg": first? };
    if marks { into_document(reply.finish()?.into_bytes()).ok() } else { DocBuf::encode(&error).ok() }
}

fn elements(document: &[u8]) -> impl Iterator<Item = RawElement<'_>> {
    let mut fields = RawDoc::new(document).iter();
    std::iter::from_fn(move || fields.next_element())
}

/// Whether its elements reach to its end, so that none is overlooked.
fn is_whole(document: &[u8]) -> bool {
    let mut fields = RawDoc::new(document).iter();
    while fields.next_element().is_some() {}
    fields.rest() == [0]
}

fn is_valid(field: &RawElement<'_>) -> bool {
    let mut alone = DocWriter::with_capacity(field.value.len());
    alone.element(field);
    alone.finish().is_some_and(|alone| validate(alone.bytes()).is_ok())
}

fn problem(document: &[u8]) -> Option<String> {
    let cause = validate(document).err()?.message;
    let id = match elements(document).find(|field| field.name == b"_id") {
        None => "without an _id".to_owned(),
        Some(id) if is_valid(&id) => id.decode()?.to_bson().to_string(),
        Some(RawElement { tag: STRING, value: [_, _, _, _, text @ .., 0], .. }) => {
            format!("\"{}\"", text.escape_ascii())
        }
        Some(id) => format!("whose _id has the bytes {}", id.value.escape_ascii()),
    };
    let field =
        elements(document).find(|field| !is_valid(field)).map(|field| field.name.escape_ascii().to_string());
    let place = field.map(|name| format!(" in its field {name:.SHOWN_MAX$}")).unwrap_or_default();
    Some(format!("the document {id:.SHOWN_MAX$} cannot be read{place}: {cause}"))
}
