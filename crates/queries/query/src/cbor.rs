//! The encoding of keys of a shard's keyspace in messages between nodes. Decoding validates them.
//!
//! The functions are named in attributes of fields, here and in `cluster`.

use base::limits::KEY_BYTES_MAX;
use base::{Error, Result};
use bytes::Bytes;
use minicbor::Decoder;

use crate::encoding::{
    TAG_DOCUMENT, TAG_INDEX, TAG_LOOSE, TAG_META, TAG_RETRY, check_value, parse_retry_key,
};
use crate::place;

/// Checks that this is the key of a document.
fn check_document_key(key: &Bytes) -> Result<()> {
    match key.first() {
        Some(&TAG_DOCUMENT) if place::document_key(key).len() <= KEY_BYTES_MAX => Ok(()),
        _ => Err(Error::failed_to_parse(format!("{} bytes are not the key of a document", key.len()))),
    }
}

/// Checks that this is the key of a document, of a retry record, of a mark, or of what a placement key needs. No other keys of a shard are copied.
pub(crate) fn check_copied_key(key: &Bytes) -> Result<()> {
    match key.first() {
        Some(&TAG_RETRY) if parse_retry_key(key).is_ok() => Ok(()),
        Some(&TAG_RETRY) => {
            Err(Error::failed_to_parse(format!("{} bytes are not the key of a retry record", key.len())))
        }
        _ if crate::placement_key::is_key(key) || crate::encoding::MARKS.contains(&&key[..]) => Ok(()),
        _ => check_document_key(key),
    }
}

/// Decodes the optional key of a document.
pub fn decode_document_key<C>(
    decoder: &mut Decoder<'_>,
    context: &mut C,
) -> Result<Option<Bytes>, minicbor::decode::Error> {
    let key: Option<Bytes> = base::cbor::bytes::decode(decoder, context)?;
    key.iter().try_for_each(check_document_key).map_err(invalid)?;
    Ok(key)
}

/// Decodes keys of documents.
pub fn decode_document_keys<C>(
    decoder: &mut Decoder<'_>,
    context: &mut C,
) -> Result<Vec<Bytes>, minicbor::decode::Error> {
    let keys: Vec<Bytes> = base::cbor::bytes::decode(decoder, context)?;
    keys.iter().try_for_each(check_document_key).map_err(invalid)?;
    Ok(keys)
}

/// Decodes the key of a document that is always there.
pub fn decode_one_document_key<C>(
    decoder: &mut Decoder<'_>,
    context: &mut C,
) -> Result<Bytes, minicbor::decode::Error> {
    decode_document_key(decoder, context)?.ok_or_else(|| minicbor::decode::Error::message("a key is missing"))
}

/// Decodes keys of index entries, or their beginnings.
pub fn decode_index_keys<C>(
    decoder: &mut Decoder<'_>,
    context: &mut C,
) -> Result<Vec<Bytes>, minicbor::decode::Error> {
    let keys: Vec<Bytes> = base::cbor::bytes::decode(decoder, context)?;
    match keys.iter().all(|key| key.first() == Some(&TAG_INDEX) && key.len() <= storage::KEY_BYTES_MAX) {
        true => Ok(keys),
        false => Err(minicbor::decode::Error::message("a key does not belong to an index")),
    }
}

/// Decodes an optional pair of a document's sort key and its key.
pub fn decode_ranked_key<C>(
    decoder: &mut Decoder<'_>,
    context: &mut C,
) -> Result<Option<(Bytes, Bytes)>, minicbor::decode::Error> {
    let found: Option<(Bytes, Bytes)> = base::cbor::bytes::decode(decoder, context)?;
    found.iter().try_for_each(|(_, key)| check_document_key(key)).map_err(invalid)?;
    Ok(found)
}

/// Decodes the last key of a scan, which is empty before the first.
pub fn decode_scanned_key<C>(
    decoder: &mut Decoder<'_>,
    context: &mut C,
) -> Result<Bytes, minicbor::decode::Error> {
    let key: Bytes = base::cbor::bytes::decode(decoder, context)?;
    let is_place = key.first() == Some(&TAG_LOOSE) && key.len() <= storage::KEY_BYTES_MAX;
    if !key.is_empty() && !is_place {
        check_copied_key(&key).map_err(invalid)?;
    }
    Ok(key)
}

/// Decodes keys with their stored values. The values have checksums of their own.
pub(crate) fn decode_copied_pairs<C>(
    decoder: &mut Decoder<'_>,
    context: &mut C,
) -> Result<Vec<(Bytes, Option<Bytes>)>, minicbor::decode::Error> {
    let pairs: Vec<(Bytes, Option<Bytes>)> = base::cbor::bytes::decode(decoder, context)?;
    pairs.iter().try_for_each(|(key, _)| check_copied_key(key)).map_err(invalid)?;
    Ok(pairs)
}

/// Decodes what a transaction has written: keys of a shard with their values.
pub fn decode_written_pairs<C>(
    decoder: &mut Decoder<'_>,
    context: &mut C,
) -> Result<Vec<(Bytes, Option<Bytes>)>, minicbor::decode::Error> {
    let pairs: Vec<(Bytes, Option<Bytes>)> = base::cbor::bytes::decode(decoder, context)?;
    for (key, value) in &pairs {
        if !matches!(key.first(), Some(&(TAG_DOCUMENT | TAG_INDEX | TAG_META)))
            || key.len() > storage::KEY_BYTES_MAX
        {
            let message = format!("{} bytes are not a key that a transaction writes", key.len());
            return Err(minicbor::decode::Error::message(message));
        }
        if let Some(value) = value {
            check_value(key, value).map_err(|fault| minicbor::decode::Error::message(fault.to_string()))?;
        }
    }
    Ok(pairs)
}

fn invalid(error: Error) -> minicbor::decode::Error {
    minicbor::decode::Error::message(error.message)
}
