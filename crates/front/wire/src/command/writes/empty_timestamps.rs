//! Empty timestamps: a `Timestamp(0, 0)` in a new document is replaced with the time of the write.
//!
//! Used by `insert`, and by `update` and `findAndModify` for replacement documents. The time is set before the router
//! gets the document, so that every retry of the write stores the same time. As in MongoDB, update operators and
//! pipelines store an empty timestamp unchanged, and so does a time series.

use base::{Code, Error, Result};
use bytes::BytesMut;
use document::value::RawElement;
use document::{DocBuf, ShardKey};
use router::command::{WriteCommand, WriteStatement};

use crate::call::Call;

/// Whether a field is an empty timestamp to be replaced. An empty timestamp in `_id` is stored unchanged.
pub(super) fn is_empty_timestamp(element: &RawElement<'_>) -> bool {
    element.tag == 0x11 && element.value == [0; 8] && element.name != b"_id"
}

/// Calls [`fill_in_time`] for the documents that a command inserts. The collection is looked up only if one needs it.
pub(super) async fn fill_in_inserts(call: &Call<'_>, command: &mut WriteCommand) -> Result<()> {
    let mut documents = command.statements.iter_mut().filter_map(|statement| match statement {
        WriteStatement::Insert(document) if has_empty_timestamp(document) => Some(document),
        _ => None,
    });
    let Some(first) = documents.next().filter(|_| !is_bypassed(call)) else { return Ok(()) };
    let shard_key = match call.state.backend.collection_record(&command.namespace).await {
        Ok(record) if record.options.time_series.is_some() => return Ok(()),
        Ok(record) => Some(ShardKey::of_names(&record.shard_key)),
        // The write creates the collection, or deals with a name that is not that of one.
        Err(Error {
            code: Code::NAMESPACE_NOT_FOUND | Code::COMMAND_NOT_SUPPORTED_ON_VIEW | Code::NOT_IMPLEMENTED,
            ..
        }) => None,
        Err(error) => return Err(error),
    };
    let is_retryable = call.context.txn_number.is_some();
    let shard_key = shard_key.filter(|key| is_retryable && !key.acts_as_id());
    for document in std::iter::once(first).chain(documents) {
        let filled = fill_in_time(call, document.clone());
        if shard_key
            .as_ref()
            .is_some_and(|key| key.hash(filled.as_doc()).ok() != key.hash(document.as_doc()).ok())
        {
            let message = "A retryable insert cannot have an empty timestamp in its shard key, because a retry would get another time, \
                           and be executed again in another shard. Give the field a value";
            return Err(Error::bad_value(message));
        }
        *document = filled;
    }
    Ok(())
}

fn is_bypassed(call: &Call<'_>) -> bool {
    call.fields.bool("bypassEmptyTsReplacement") == Some(true)
}

fn has_empty_timestamp(document: &DocBuf) -> bool {
    let mut elements = document.as_raw().iter();
    std::iter::from_fn(|| elements.next_element()).any(|element| is_empty_timestamp(&element))
}

/// Replaces the empty timestamps among the top-level fields, unless the command sets `bypassEmptyTsReplacement`, which
/// restore tools do.
pub(super) fn fill_in_time(call: &Call<'_>, document: DocBuf) -> DocBuf {
    if is_bypassed(call) {
        return document;
    }
    let mut filled: Option<BytesMut> = None;
    // The fields follow the document's length; each is a tag, a name that ends in NUL, and a value.
    let mut offset = 4;
    let mut elements = document.as_raw().iter();
    while let Some(element) = elements.next_element() {
        let value_offset = offset + 1 + element.name.len() + 1;
        offset = value_offset + element.value.len();
        if is_empty_timestamp(&element) {
            let bytes = filled.get_or_insert_with(|| BytesMut::from(document.bytes().as_ref()));
            let value = bytes.get_mut(value_offset..offset).expect("the copy is as long as the document");
            value.copy_from_slice(&call.state.new_timestamp().to_u64().to_le_bytes());
        }
    }
    filled.map_or(document, |bytes| DocBuf::from_validated(bytes.freeze()))
}
