//! `insert`: inserts documents.
//!
//! Makes `_id` the first field of each document, generates it if it is missing, and replaces empty timestamps. Each
//! document that is not valid for storage results in a write error.

use base::limits::DOCUMENT_BYTES_MAX;
use base::{Code, Error, Result};
use bytes::{BufMut, BytesMut};
use document::DocBuf;
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;
use router::command::{WriteCommand, WriteReply, WriteStatement};

use super::batch::{check_batch_size, write_reply};
use super::empty_timestamps::{fill_in_inserts, is_empty_timestamp};
use super::insert_buckets;
use crate::call::{Audit, Call, Needs, OpCounter, Spec};
use crate::command::{audited, rules};
use crate::request::fields::{
    Accepts, BYPASS_EMPTY_TIMESTAMPS, BYPASS_VALIDATION, COLLECTION_UUID, ENCRYPTION, Field,
    ORIGINAL_COLLATION, ORIGINAL_QUERY, STATEMENT_IDS, TIME_SERIES, field, required,
};

const FIELDS: &[Field] = &[
    ORIGINAL_COLLATION,
    ORIGINAL_QUERY,
    BYPASS_VALIDATION,
    BYPASS_EMPTY_TIMESTAMPS,
    COLLECTION_UUID,
    required("documents", Accepts::Array),
    ENCRYPTION,
    TIME_SERIES,
    field("ordered", Accepts::Bool),
    field("psdbSortedSources", Accepts::Bool),
    STATEMENT_IDS,
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    writes: true,
    retryable: true,
    api_v1: true,
    op_counter: OpCounter::ByStatement,
    latency: LatencyKind::Write,
    needs: Needs::Rule(rules::insert),
    transactional: true,
    audit: Audit::Data(audited::write),
    ..Spec::asynchronous("insert", "Inserts documents into a collection.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let prepared = prepare(call)?;
    call.state.metrics.operations.insert.add(prepared.command.statements.len() as u64);
    let Prepared { mut command, positions, refusals, has_empty_timestamps, _copies } = prepared;
    if has_empty_timestamps {
        Box::pin(fill_in_inserts(call, &mut command)).await?;
    }
    let ordered = command.ordered;
    let outcome = if command.statements.is_empty() {
        WriteReply::default()
    } else {
        match call.state.backend.write(&call.context, command).await {
            Ok(outcome) => outcome,
            Err(error) => return Box::pin(insert_buckets::after_error(call, error)).await,
        }
    };
    Ok(write_reply(call, &merge(outcome, ordered, &positions, refusals), false))
}

/// An insert without the documents that were refused.
struct Prepared {
    command: WriteCommand,
    /// The position of each remaining document in the request. Empty if no document was refused.
    positions: Vec<usize>,
    /// The positions of the refused documents in the request, with their errors.
    refusals: Vec<(usize, Error)>,
    has_empty_timestamps: bool,
    /// Counts the documents that no longer share the memory of the request, because their `_id` was added or moved.
    _copies: base::Reservation,
}

fn prepare(call: &Call<'_>) -> Result<Prepared> {
    let namespace = call.namespace()?;
    let documents = call.documents("documents")?;
    check_batch_size(documents.len())?;
    let statement_ids = call.statement_ids(documents.len())?;
    let ordered = call.fields.bool("ordered").unwrap_or(true);
    let mut kept = Vec::with_capacity(documents.len());
    let (mut positions, mut generated_ids) = (Vec::new(), Vec::new());
    let (mut refusals, mut has_empty_timestamps) = (Vec::new(), false);
    let copies = call.reservation();
    for (position, document) in documents.into_iter().enumerate() {
        match prepare_document(call, document) {
            Ok((document, summary)) => {
                if !summary.id_first {
                    copies.grow(document.bytes().len())?;
                }
                has_empty_timestamps |= summary.empty_timestamps;
                if summary.id_differs_in_retry(call) {
                    generated_ids.push(kept.len());
                }
                if !refusals.is_empty() {
                    positions.push(position);
                }
                kept.push(WriteStatement::Insert(document));
            }
            Err(error) => {
                if refusals.is_empty() {
                    positions = (0..position).collect();
                }
                refusals.push((position, error));
                if ordered {
                    break;
                }
            }
        }
    }
    let statement_ids = match refusals.is_empty() {
        true => statement_ids,
        false => positions.iter().map(|position| statement_id(&statement_ids, *position)).collect(),
    };
    let command =
        WriteCommand { ordered, statement_ids, generated_ids, ..WriteCommand::new(namespace, kept) };
    Ok(Prepared { command, positions, refusals, has_empty_timestamps, _copies: copies })
}

/// The id of a statement, which defaults to its position in the request.
fn statement_id(ids: &[i32], position: usize) -> i32 {
    let default = i32::try_from(position).expect("batches are far below 2^31");
    ids.get(position).copied().unwrap_or(default)
}

/// Merges the write errors of the router and the refused documents, in the order of the request.
fn merge(
    mut outcome: WriteReply,
    ordered: bool,
    positions: &[usize],
    refusals: Vec<(usize, Error)>,
) -> WriteReply {
    if refusals.is_empty() {
        return outcome;
    }
    for (index, _) in &mut outcome.write_errors {
        *index = positions.get(*index).copied().unwrap_or(*index);
    }
    // An ordered insert that has failed in the router has stopped before the refused document.
    if !ordered || outcome.write_errors.is_empty() {
        outcome.write_errors.extend(refusals);
        outcome.write_errors.sort_by_key(|(index, _)| *index);
    }
    outcome
}

/// Converts a document to the form in which it is stored, except for its empty timestamps. Fails with MongoDB's errors if it is not valid for storage.
pub(super) fn prepare_document(call: &Call<'_>, document: DocBuf) -> Result<(DocBuf, FieldSummary)> {
    let bytes_len = document.bytes().len();
    if bytes_len > DOCUMENT_BYTES_MAX {
        return Err(too_large(bytes_len));
    }
    document::validate::check_inserted_nesting(document.as_raw())?;
    let summary = FieldSummary::of(&document)?;
    let id = document.as_raw().get("_id");
    let id_document = match id {
        Some(_) if summary.id_first => None,
        Some(id) => Some(bson::doc! { "_id": id.to_bson() }),
        None => Some(bson::doc! { "_id": call.state.backend.new_object_id() }),
    };
    let document = match id_document {
        Some(id) => with_id_first(&DocBuf::encode(&id)?, &document)?,
        None => document,
    };
    Ok((document, summary))
}

fn too_large(bytes: usize) -> Error {
    let message =
        format!("object to insert too large. size in bytes: {bytes}, max size: {DOCUMENT_BYTES_MAX}");
    Error::new(Code::BSON_OBJECT_TOO_LARGE, message)
}

/// The properties of a document that decide whether it is stored unchanged.
pub(super) struct FieldSummary {
    has_id: bool,
    /// Whether its first field is `_id`.
    id_first: bool,
    /// Whether a field other than `_id` is an empty timestamp.
    empty_timestamps: bool,
}

impl FieldSummary {
    /// Fails if the document has more than one `_id`, because queries and storage might use different ones.
    fn of(document: &DocBuf) -> Result<FieldSummary> {
        let mut summary = FieldSummary { has_id: false, id_first: false, empty_timestamps: false };
        let mut elements = document.as_raw().iter();
        let mut ids = 0;
        for position in 0.. {
            let Some(element) = elements.next_element() else { break };
            if element.name == b"_id" {
                ids += 1;
                summary.id_first |= position == 0;
            }
            summary.empty_timestamps |= is_empty_timestamp(&element);
        }
        if ids > 1 {
            return Err(Error::bad_value("can't have multiple _id fields in one document"));
        }
        Ok(FieldSummary { has_id: ids == 1, ..summary })
    }

    /// Whether the client may send the document again, which would then get another `_id`.
    pub(super) fn id_differs_in_retry(&self, call: &Call<'_>) -> bool {
        !self.has_id && call.context.txn_number.is_some()
    }
}

/// Puts the only field of `id_document` before the other fields of `document`.
fn with_id_first(id_document: &DocBuf, document: &DocBuf) -> Result<DocBuf> {
    let mut out = BytesMut::with_capacity(document.bytes().len() + id_document.bytes().len());
    out.put_i32_le(0);
    let id_end = id_document.bytes().len().saturating_sub(1);
    out.extend_from_slice(id_document.bytes().get(4..id_end).unwrap_or_default());
    let mut elements = document.as_raw().iter();
    while let Some(element) = elements.next_element() {
        if element.name != b"_id" {
            out.put_u8(element.tag);
            out.extend_from_slice(element.name);
            out.put_u8(0);
            out.extend_from_slice(element.value);
        }
    }
    out.put_u8(0);
    let len = i32::try_from(out.len()).map_err(|_| Error::bad_value("object to insert too large"))?;
    let prefix = out.first_chunk_mut::<4>().expect("the length was written first");
    *prefix = len.to_le_bytes();
    if out.len() > DOCUMENT_BYTES_MAX {
        return Err(too_large(out.len()));
    }
    Ok(DocBuf::from_validated(out.freeze()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_with_more_than_one_id_is_refused() {
        let field: &[u8] = b"\x10_id\0\x01\0\0\0";
        for (copies, allowed) in [(1, true), (2, false)] {
            let mut bytes = BytesMut::new();
            bytes.put_i32_le(5 + (copies * field.len()) as i32);
            bytes.extend_from_slice(&field.repeat(copies));
            bytes.put_u8(0);
            let document = DocBuf::from_validated(bytes.freeze());
            assert_eq!(FieldSummary::of(&document).is_ok(), allowed, "{copies} fields _id");
        }
    }
}
