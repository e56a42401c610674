//! `splitVector`: keys that cut a collection into ranges of equal size, for connectors that read them in parallel. It changes nothing.
//!
//! It reads the keys of an index in order, and takes every n-th. As in MongoDB, a range has half of the maximum size. Always holds:
//! the keys ascend, and none is the first of the collection.

use access::action;
use base::limits::DOCUMENT_BYTES_MAX;
use base::{Code, Error, Namespace, Result};
use bson::{Bson, Document};
use catalog::{IndexSpec, KeyKind};
use document::{DocBuf, DocRef, Value};
use protocol::reply::Reply;
use router::command::{CursorReply, FindCommand, GetMoreCommand, Hint, IndexRange, ReadSpec};

use crate::call::{Audit, Call, Needs, Spec};
use crate::command::audited;
use crate::command::cluster::full_namespace::full_namespace;
use crate::request::fields::{Accepts, Field, field, required};

const FIELDS: &[Field] = &[
    field("force", Accepts::BoolOrNumber),
    required("keyPattern", Accepts::Object),
    field("max", Accepts::Object),
    field("maxChunkObjects", Accepts::Integer),
    field("maxChunkSize", Accepts::Integer),
    field("maxChunkSizeBytes", Accepts::Integer),
    field("maxSplitPoints", Accepts::Integer),
    field("min", Accepts::Object),
];

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    fields: FIELDS,
    needs: Needs::FullNamespace(action("splitVector")),
    audit: Audit::Data(audited::read_by_full_name),
    ..Spec::asynchronous("splitVector", "Keys that cut a collection into ranges of equal size.", |call| {
        Box::pin(run(call))
    })
};

const MIB: u64 = 1 << 20;
/// Most documents of a range, unless the client says otherwise.
const DOCUMENTS_DEFAULT: u64 = 250_000;
/// Bytes that an element of the reply takes in addition to its key.
const ELEMENT_BYTES: usize = 10;

async fn run(call: &Call<'_>) -> Result<Reply> {
    let namespace = full_namespace(call)?;
    let is_forced = call.fields.bool("force") == Some(true);
    let size = if is_forced { None } else { Some(chunk_bytes(call)?) };
    let keys = Keys::new(call, namespace.clone()).await?;
    let points = call.fields.non_negative("maxSplitPoints")?.filter(|points| *points > 0);
    let found = match size {
        Some(size) => {
            let stats = call.state.backend.collection_stats(&call.context, namespace).await?;
            let documents = call.fields.non_negative("maxChunkObjects")?.filter(|count| *count > 0);
            let mean = stats.data_bytes.checked_div(stats.documents).unwrap_or(0).max(1);
            let step = (size / (2 * mean)).min(documents.unwrap_or(DOCUMENTS_DEFAULT));
            match stats.data_bytes < size {
                true => Vec::new(),
                false => keys.cut(step, points.unwrap_or(u64::MAX)).await?.found,
            }
        }
        None => keys.cut(keys.cut(u64::MAX, 1).await?.passed / 2, 1).await?.found,
    };
    let mut reply = Reply::new();
    reply.documents("splitKeys", &found);
    Ok(reply.ok())
}

fn chunk_bytes(call: &Call<'_>) -> Result<u64> {
    let megabytes = call.fields.integer("maxChunkSize")?.map(|size| size.saturating_mul(MIB.cast_signed()));
    let Some(bytes) = megabytes.or(call.fields.integer("maxChunkSizeBytes")?) else {
        return Err(Error::new(
            Code::INVALID_OPTIONS,
            "splitVector needs maxChunkSize, maxChunkSizeBytes or force",
        ));
    };
    let outside =
        || Error::new(Code::INVALID_OPTIONS, "maxChunkSize must lie within the range [1MB, 1024MB]");
    u64::try_from(bytes).ok().filter(|bytes| (MIB..=1024 * MIB).contains(bytes)).ok_or_else(outside)
}

/// The read of an index that begins with the fields of the pattern.
struct Keys<'c, 'a> {
    call: &'c Call<'a>,
    find: FindCommand,
    /// The number of fields of the pattern.
    fields: usize,
}

/// The progress of a cut.
#[derive(Default)]
struct Cut {
    found: Vec<DocBuf>,
    bytes: usize,
    /// The key with which the current range begins, and the number of its documents so far.
    start: Option<Document>,
    passed: u64,
}

impl<'c, 'a> Keys<'c, 'a> {
    async fn new(call: &'c Call<'a>, namespace: Namespace) -> Result<Keys<'c, 'a>> {
        let pattern = call.document("keyPattern").map(|pattern| pattern.to_document()).unwrap_or_default();
        let indexes = call.state.backend.list_indexes(&call.context, namespace.clone()).await?;
        let Some(index) = indexes.iter().find(|index| begins_with(index, &pattern)) else {
            let message = format!(
                "couldn't find index over splitting key {}: it must begin with these fields in ascending order, and have all documents",
                document::display::show_document(DocRef::Tree(&pattern))
            );
            return Err(Error::new(Code::INDEX_NOT_FOUND, message));
        };
        let bound = |name| call.document(name).filter(|bound| !bound.as_doc().is_empty());
        let index_range = match (bound("min"), bound("max")) {
            (None, None) => IndexRange::default(),
            (Some(min), Some(max)) => {
                IndexRange { min: Some(extended(index, &min)?), max: Some(extended(index, &max)?) }
            }
            _ => return Err(Error::bad_value("either provide both min and max or leave both empty")),
        };
        let read = ReadSpec {
            sort: Some(DocBuf::encode(&pattern)?),
            hint: Some(Hint::Name(index.name.clone())),
            collation: Some(index.options.collation().clone()),
            index_range,
            return_key: true,
            ..ReadSpec::default()
        };
        Ok(Keys { call, find: FindCommand::new(namespace, read), fields: pattern.len() })
    }

    /// Begins a new range after `step` documents, at most `points` times.
    async fn cut(&self, step: u64, points: u64) -> Result<Cut> {
        let (backend, cx) = (&self.call.state.backend, &self.call.context);
        let mut cut = Cut::default();
        let mut reply = backend.find(cx, self.find.clone()).await?;
        loop {
            let CursorReply { batch, cursor, namespace, .. } = reply;
            let goes_on = self.take(&mut cut, &batch, step, points);
            let Some(cursor) = cursor else { return goes_on.map(|_| cut) };
            if !matches!(goes_on, Ok(true)) {
                backend.kill_cursors(cx, &[cursor], &|_| false).await?;
                return goes_on.map(|_| cut);
            }
            reply = backend.get_more(cx, GetMoreCommand { cursor, namespace, batch_size: None }).await?;
        }
    }

    /// Returns whether further keys are wanted.
    fn take(&self, cut: &mut Cut, batch: &[DocBuf], step: u64, points: u64) -> Result<bool> {
        let collation = self.find.read.collation.clone().unwrap_or_default();
        for entry in batch {
            let key = || -> Document { entry.to_document().into_iter().take(self.fields).collect() };
            let start = cut.start.get_or_insert_with(key);
            cut.passed += 1;
            if cut.passed <= step {
                continue;
            }
            let key = key();
            if collation.equal(&Value::Document(DocRef::Tree(&key)), &Value::Document(DocRef::Tree(start))) {
                continue;
            }
            let encoded = DocBuf::encode(&key)?;
            cut.bytes += encoded.bytes().len() + ELEMENT_BYTES;
            if cut.bytes > DOCUMENT_BYTES_MAX {
                return Ok(false);
            }
            cut.found.push(encoded);
            (cut.start, cut.passed) = (Some(key), 0);
            if cut.found.len() as u64 >= points {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Whether an index has every document, and is ordered by the pattern.
fn begins_with(index: &IndexSpec, pattern: &Document) -> bool {
    let options = &index.options;
    let leading: Vec<_> = index.key.iter().take(pattern.len()).cloned().collect();
    !pattern.is_empty()
        && Hint::Key(pattern.clone()).is_key(&catalog::key_document(&leading))
        && leading.iter().all(|(_, kind)| *kind == KeyKind::Ascending)
        && index.key.iter().all(|(_, kind)| kind.is_ordered())
        && !(options.sparse || options.hidden || options.partial_filter.is_some())
}

/// A bound with the further fields of the index, each with the value that comes first.
fn extended(index: &IndexSpec, bound: &DocBuf) -> Result<DocBuf> {
    let mut bound = bound.to_document();
    for (path, kind) in index.key.iter().skip(bound.len()) {
        bound.insert(path, if *kind == KeyKind::Descending { Bson::MaxKey } else { Bson::MinKey });
    }
    DocBuf::encode(&bound)
}
