//! `bulkWrite`: inserts, updates and deletes documents of several collections.
//!
//! The operations are divided into ordinary writes, one for each run of operations on the same collection
//! ([`execute`]). Their results are the documents of a cursor. Always holds: an operation has the same statement id in
//! every attempt, so a retry executes only what was not executed.

mod execute;
mod operation;

use base::limits::BATCH_BYTES_MAX;
use base::{Error, Namespace, Result};
use bson::{Bson, Document, doc};
use document::{DocBuf, RawDoc, Value};
use protocol::reply::Reply;

use self::execute::{Executed, Outcome};
use self::operation::Operation;
pub(crate) use self::operation::{DELETE, INSERT, Kind, UPDATE, outline};
use super::batch::{check_batch_size, check_retryable};
use crate::call::{Audit, Call, Needs, OpCounter, Spec};
use crate::command::{audited, rules};
use crate::request::fields::{
    Accepts, BYPASS_EMPTY_TIMESTAMPS, BYPASS_VALIDATION, ENCRYPTION, Field, Fields, STATEMENT_IDS,
    TIME_SERIES, Unless, field, refused, required,
};
use monitoring::usage::LatencyKind;

const FIELDS: &[Field] = &[
    BYPASS_VALIDATION,
    BYPASS_EMPTY_TIMESTAMPS,
    field("cursor", Accepts::Object),
    field("errorsOnly", Accepts::Bool),
    field("let", Accepts::Object),
    required("nsInfo", Accepts::Array),
    required("ops", Accepts::Array),
    field("ordered", Accepts::Bool),
    STATEMENT_IDS,
];

const UUID: Field = refused("collectionUUID", Accepts::Any, Unless::Null, "use the name of the collection");

pub(crate) const NAMESPACE: &[Field] = &[UUID, ENCRYPTION, TIME_SERIES, required("ns", Accepts::String)];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    writes: true,
    retryable: true,
    api_v1: true,
    op_counter: OpCounter::ByStatement,
    latency: LatencyKind::Write,
    needs: Needs::Rule(rules::bulk_write),
    transactional: true,
    audit: Audit::Data(audited::bulk_write),
    ..Spec::asynchronous("bulkWrite", "Writes documents of several collections.", |call| Box::pin(run(call)))
};

/// The collection to which the cursor with the results belongs.
const CURSOR_COLLECTION: &str = "$cmd.bulkWrite";

async fn run(call: &Call<'_>) -> Result<Reply> {
    let namespaces = namespaces(call)?;
    let documents = call.documents("ops")?;
    check_batch_size(documents.len())?;
    let statement_ids = call.statement_ids(documents.len())?;
    let variables = call.variables()?;
    let operations: Vec<Operation> = documents
        .iter()
        .enumerate()
        .map(|(at, document)| Operation::parse(call, (at, document), namespaces.len(), &variables))
        .collect::<Result<_>>()?;
    check_retryable(call, operations.iter().any(Operation::is_multi), "multi=true")?;
    count(call, &operations);
    let (kinds, targets): (Vec<Kind>, Vec<_>) =
        operations.iter().map(|operation| (operation.kind, namespaces.get(operation.namespace))).unzip();
    let ordered = call.fields.bool("ordered").unwrap_or(true);
    let executed = execute::execute(call, &namespaces, operations, &statement_ids, ordered).await?;
    count_errors(call, &targets, &executed);
    reply(call, &kinds, &executed).await
}

/// The collections in `nsInfo`.
pub(crate) fn namespaces(call: &Call<'_>) -> Result<Vec<Namespace>> {
    let read = |document: &DocBuf| {
        let fields = Fields::read("bulkWrite.nsInfo", NAMESPACE, document.as_raw())?;
        Namespace::parse(fields.str("ns").unwrap_or_default())
    };
    call.documents("nsInfo")?.iter().map(read).collect()
}

/// The number and the bytes of the operations that are parsed. Documents to insert are not.
pub(crate) fn parsed_size(call: &Call<'_>) -> Result<(usize, usize)> {
    let operations = call.documents("ops")?;
    let is_parsed =
        |operation: &&DocBuf| operation.as_raw().iter().next().is_none_or(|(name, _)| name != "insert");
    Ok(operations
        .iter()
        .filter(is_parsed)
        .fold((0, 0), |(count, bytes), own| (count + 1, bytes + own.bytes().len())))
}

/// Adds the operations to `opcounters`.
fn count(call: &Call<'_>, operations: &[Operation]) {
    let counters = &call.state.metrics.operations;
    for (kind, counter) in
        [(Kind::Insert, &counters.insert), (Kind::Update, &counters.update), (Kind::Delete, &counters.delete)]
    {
        counter.add(operations.iter().filter(|operation| operation.kind == kind).count() as u64);
    }
}

/// Adds the failed operations to the statistics of errors, each under its own collection.
fn count_errors(call: &Call<'_>, targets: &[Option<&Namespace>], executed: &Executed) {
    for operation in targets.iter().zip(&executed.outcomes) {
        if let (Some(target), Some(Outcome::Failed(error))) = operation {
            let now = call.state.clock.monotonic();
            call.state.monitor.profiler.errors.record(
                now,
                call.spec.name,
                &target.full_name(),
                error.code,
                1,
            );
        }
    }
}

async fn reply(call: &Call<'_>, kinds: &[Kind], executed: &Executed) -> Result<Reply> {
    let errors_only = call.fields.bool("errorsOnly").unwrap_or(false);
    let outcomes = kinds.iter().zip(&executed.outcomes).enumerate();
    let outcomes = outcomes.filter_map(|(at, (kind, outcome))| Some((at, *kind, outcome.as_ref()?)));
    let mut totals = Totals::default();
    let mut rows = Vec::new();
    for (at, kind, outcome) in outcomes {
        totals.add(kind, outcome);
        if !errors_only || matches!(outcome, Outcome::Failed(_)) {
            rows.push(row(at, kind, outcome)?);
        }
    }
    let mut reply = cursor(call, rows).await?;
    totals.write(&mut reply);
    if !executed.retried_statement_ids.is_empty() {
        let ids: Vec<Bson> = executed.retried_statement_ids.iter().copied().map(Bson::Int32).collect();
        reply.values("retriedStmtIds", &ids);
    }
    Ok(reply.ok())
}

/// A reply with the first batch of results. The others are in a cursor.
async fn cursor(call: &Call<'_>, rows: Vec<Document>) -> Result<Reply> {
    let batch_size = call.cursor_batch_size()?;
    let encoded: Vec<DocBuf> = rows.iter().map(DocBuf::encode).collect::<Result<_>>()?;
    let bytes: usize = encoded.iter().map(|row| row.bytes().len()).sum();
    let namespace = Namespace { database: "admin".to_owned(), collection: CURSOR_COLLECTION.to_owned() };
    let mut reply = Reply::new();
    if bytes <= BATCH_BYTES_MAX && batch_size.is_none_or(|size| size >= encoded.len() as u64 && size > 0) {
        reply.memory = call.reservation();
        reply.memory.grow(bytes)?;
        reply.cursor(0, &namespace.to_string(), "firstBatch", &encoded, None, None);
        return Ok(reply);
    }
    drop(encoded);
    let outcome = call.state.backend.cursor_over(&call.context, namespace, rows, batch_size).await?;
    let id = outcome.cursor.map_or(0, |cursor| cursor.0);
    reply.cursor(id, &outcome.namespace, "firstBatch", &outcome.batch, None, None);
    reply.memory = outcome.memory;
    Ok(reply)
}

/// The result of one operation, as the cursor returns it.
fn row(at: usize, kind: Kind, outcome: &Outcome) -> Result<Document> {
    let at = i32::try_from(at).unwrap_or(i32::MAX);
    Ok(match outcome {
        Outcome::Done { n, n_modified, upserted } => {
            let mut row = doc! { "ok": 1.0, "idx": at, "n": number(*n) };
            if kind == Kind::Update {
                row.insert("nModified", number(*n_modified));
            }
            if let Some(id) = upserted {
                row.insert("upserted", doc! { "_id": id.clone() });
            }
            row
        }
        Outcome::Failed(error) => {
            let mut row = doc! {
                "ok": 0.0, "idx": at, "code": error.code.0, "errmsg": error.message.as_str(),
            };
            row.extend(details(error)?);
            row.insert("n", 0);
            if kind == Kind::Update {
                row.insert("nModified", 0);
            }
            row
        }
    })
}

/// The further fields of an error, such as `keyPattern`.
fn details(error: &Error) -> Result<Document> {
    let Some(details) = &error.details else { return Ok(Document::new()) };
    let fields = RawDoc::new(details).iter();
    Ok(fields.map(|(name, value): (&str, Value<'_>)| (name.to_owned(), value.to_bson())).collect())
}

/// A count as MongoDB encodes it: in 32 bits if it fits.
fn number(count: u64) -> Bson {
    i32::try_from(count).map_or_else(|_| Bson::Int64(i64::try_from(count).unwrap_or(i64::MAX)), Bson::Int32)
}

/// The counts of all operations.
#[derive(Default)]
struct Totals {
    errors: u64,
    first_error: Option<base::Code>,
    inserted: u64,
    matched: u64,
    modified: u64,
    upserted: u64,
    deleted: u64,
}

impl Totals {
    fn add(&mut self, kind: Kind, outcome: &Outcome) {
        match (kind, outcome) {
            (_, Outcome::Failed(error)) => {
                self.errors += 1;
                self.first_error.get_or_insert(error.code);
            }
            (Kind::Insert, Outcome::Done { n, .. }) => self.inserted += n,
            (Kind::Delete, Outcome::Done { n, .. }) => self.deleted += n,
            (Kind::Update, Outcome::Done { n, n_modified, upserted }) => {
                let upserted = u64::from(upserted.is_some());
                self.upserted += upserted;
                self.matched += n.saturating_sub(upserted);
                self.modified += n_modified;
            }
        }
    }

    fn write(&self, reply: &mut Reply) {
        // The rows of the cursor are results, not documents.
        reply.effects.returned = None;
        reply.effects.written = Some(self.inserted + self.matched + self.upserted + self.deleted);
        reply.effects.modified = Some(self.modified);
        reply.effects.write_error = self.first_error;
        let counts = [
            ("nErrors", self.errors),
            ("nInserted", self.inserted),
            ("nMatched", self.matched),
            ("nModified", self.modified),
            ("nUpserted", self.upserted),
            ("nDeleted", self.deleted),
        ];
        counts.into_iter().for_each(|(name, count)| reply.count(name, count));
    }
}
