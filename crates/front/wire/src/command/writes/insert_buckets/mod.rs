//! `insert` into `system.buckets.NAME`, which `mongorestore` sends: inserts the measurements of each bucket into the time series.
//!
//! `n` and the indexes of write errors count buckets. A bucket that cannot be unpacked inserts nothing. A bucket with a refused
//! measurement has a write error, and its other measurements may be inserted.
//!
//! Always holds: the statement id of a measurement is its position among all that the command unpacks. It is the same in a retry,
//! which therefore inserts nothing twice.

mod column;
mod delta;
mod simple8b;
#[cfg(test)]
mod tests;
mod unpack;

use std::collections::BTreeMap;

use base::limits::{ENTRY_BYTES_MAX, MULTI_WRITE_BATCH};
use base::{Code, Error, Namespace, Reservation, Result};
use document::DocBuf;
use protocol::reply::Reply;
use router::OperationContext;
use router::buckets::{no_series, series_of};
use router::command::{WriteCommand, WriteReply, WriteStatement};

use self::column::Budget;
use super::batch::write_reply;
use crate::call::Call;

/// The most measurements that are written at a time.
const BATCH_MEASUREMENTS: usize = 10 * MULTI_WRITE_BATCH;

/// Continues an insert that has failed with `error`, if the router has refused it for being about buckets. This way, other
/// inserts pay nothing for the distinction.
pub(super) async fn after_error(call: &Call<'_>, error: Error) -> Result<Reply> {
    let is_refused = error.code == Code::NOT_IMPLEMENTED && !call.is_in_transaction();
    match series_of(&call.namespace()?) {
        Some(series) if is_refused => run(call, series).await,
        _ => Err(error),
    }
}

async fn run(call: &Call<'_>, namespace: Namespace) -> Result<Reply> {
    let buckets = call.documents("documents")?;
    if !call.statement_ids(buckets.len())?.is_empty() {
        let message =
            "an insert of buckets cannot have statement ids, because each measurement needs its own";
        return Err(Error::new(Code::INVALID_OPTIONS, message));
    }
    call.state.backend.offload(&call.context).await;
    let options = call.state.backend.collection_options(&namespace).await?;
    let series = options.and_then(|options| options.time_series).ok_or_else(|| no_series(&namespace))?;
    let mut writer = Writer::new(call, namespace);
    for (position, bucket) in buckets.iter().enumerate() {
        if writer.has_stopped() {
            break;
        }
        call.context.check(call.state.clock.monotonic())?;
        let mut budget = Budget::new(call.reservation());
        let checked = unpack::unpack(bucket.as_raw(), &series, &mut budget).and_then(|measurements| {
            measurements.iter().try_for_each(|measurement| {
                document::validate::check_inserted_nesting(measurement.as_raw())
            })?;
            Ok(measurements)
        });
        match checked {
            Ok(measurements) => writer.add(position, measurements).await?,
            // A retry may have enough memory, and the later measurements would then have other statement ids.
            Err(error) if error.code == Code::EXCEEDED_MEMORY_LIMIT => return Err(error),
            Err(error) => writer.refuse(position, error).await?,
        }
        // Unpacking does not wait for anything, and other commands share the thread.
        tokio::task::yield_now().await;
    }
    writer.flush().await?;
    Ok(write_reply(call, &writer.outcome(buckets.len()), false))
}

/// Writes measurements in batches, and collects the errors of their buckets.
struct Writer<'c, 'a> {
    call: &'c Call<'a>,
    namespace: Namespace,
    ordered: bool,
    /// The next batch: each measurement with the position of its bucket.
    batch: Vec<(usize, DocBuf)>,
    /// The bytes of the batch.
    memory: Reservation,
    next_statement_id: i32,
    /// The first error of each bucket that has one, by position.
    errors: BTreeMap<usize, Error>,
}

impl<'c, 'a> Writer<'c, 'a> {
    fn new(call: &'c Call<'a>, namespace: Namespace) -> Writer<'c, 'a> {
        Writer {
            call,
            namespace,
            ordered: call.fields.bool("ordered").unwrap_or(true),
            batch: Vec::new(),
            memory: call.reservation(),
            next_statement_id: 0,
            errors: BTreeMap::new(),
        }
    }

    fn has_stopped(&self) -> bool {
        self.ordered && !self.errors.is_empty()
    }

    async fn add(&mut self, position: usize, measurements: Vec<DocBuf>) -> Result<()> {
        for measurement in measurements {
            if self.batch.len() >= BATCH_MEASUREMENTS || self.memory.used() >= ENTRY_BYTES_MAX {
                self.flush().await?;
            }
            if self.has_stopped() {
                break;
            }
            self.memory.grow(measurement.bytes().len())?;
            self.batch.push((position, measurement));
        }
        Ok(())
    }

    /// Records the error of a bucket that cannot be unpacked, unless an ordered insert stops before it.
    async fn refuse(&mut self, position: usize, error: Error) -> Result<()> {
        self.flush().await?;
        if !self.has_stopped() {
            self.errors.insert(position, error);
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<()> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let (positions, statements): (Vec<usize>, Vec<WriteStatement>) = self
            .batch
            .drain(..)
            .map(|(position, document)| (position, WriteStatement::Insert(document)))
            .unzip();
        let first = self.next_statement_id;
        let end = i32::try_from(statements.len()).ok().and_then(|count| first.checked_add(count));
        self.next_statement_id = end.ok_or_else(|| {
            Error::bad_value("the buckets have too many measurements: insert fewer at a time")
        })?;
        let command = WriteCommand {
            ordered: self.ordered,
            statement_ids: (first..self.next_statement_id).collect(),
            ..WriteCommand::new(self.namespace.clone(), statements)
        };
        let context = OperationContext { keeps_sources: true, ..self.call.context.clone() };
        let reply = self.call.state.backend.write(&context, command).await?;
        for (index, error) in reply.write_errors {
            let position = positions.get(index).expect("an error is about a statement of the command");
            self.errors.entry(*position).or_insert_with(|| explained(error));
        }
        self.memory.set(0)
    }

    fn outcome(self, buckets: usize) -> WriteReply {
        let inserted = match self.errors.first_key_value() {
            Some((position, _)) if self.ordered => *position,
            _ => buckets - self.errors.len(),
        };
        WriteReply {
            n: inserted as u64,
            write_errors: self.errors.into_iter().collect(),
            ..WriteReply::default()
        }
    }
}

/// The error of a measurement as that of its bucket.
fn explained(mut error: Error) -> Error {
    let reason = match error.code == Code::DUPLICATE_KEY {
        true => ", because PSDB requires a different _id for each measurement",
        false => "",
    };
    error.message =
        format!("{}. At least one measurement of this bucket was not inserted{reason}", error.message);
    error
}
