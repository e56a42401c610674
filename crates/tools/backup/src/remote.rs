//! A real cluster as a [`Source`], through the wire protocol.

use base::{Code, Timestamp};
use bson::doc;
use client::{Client, DocumentCursor};
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::source::{Batch, Cursor, Read, Report, Source};
use crate::{Error, Result};

/// About the size of a scan's batches. A batch stays in memory for as long as one of its documents, and the server would send 16 MiB.
const SCAN_BATCH_BYTES: usize = 1 << 20;

/// A cursor that chooses the size of each batch by the documents of the one before.
struct ScanCursor(DocumentCursor);

impl Source for Client {
    fn open(&self, read: Read) -> BoxFuture<'_, Result<Box<dyn Cursor>>> {
        let is_scan = matches!(read, Read::Scan { .. });
        let command = match read {
            // The value 2 says that this tool begins no backup of an encrypted cluster in clear text unasked.
            Read::Definitions { is_whole } => doc! { "psdbDefinitions": 2, "whole": is_whole },
            Read::Scan { collection, after } => {
                doc! { "psdbScan": collection.get().cast_signed(), "after": after.map(|after| after.to_document()) }
            }
            Read::Changes { after } => doc! { "psdbChanges": 1, "after": after },
        };
        let wrap = move |cursor| -> Box<dyn Cursor> {
            if is_scan { Box::new(ScanCursor(cursor)) } else { Box::new(cursor) }
        };
        self.open_cursor("admin", command).map(move |opened| opened.map(wrap).map_err(explained)).boxed()
    }

    fn hold(&self, report: Report) -> BoxFuture<'_, Result<i64>> {
        let Report { id, location, held, restorable, follows, verified_ms, damage, is_encrypted } = report;
        let time = |time: Timestamp| bson::Timestamp { time: time.seconds, increment: time.counter };
        let (damaged, damage) = damage.map(|(found, what)| (time(found), format!("{what:.1000}"))).unzip();
        let command = doc! {
            "psdbHold": 1, "id": id, "location": location, "held": time(held), "restorable": restorable.map(time), "follows": follows,
            "verified": verified_ms.map(bson::DateTime::from_millis), "damaged": damaged, "damage": damage, "encrypted": is_encrypted,
        };
        let reply = self.run_command("admin", command);
        reply.map(|reply| Ok(reply.map_err(explained)?.get_i64("version").unwrap_or_default())).boxed()
    }
}

impl Cursor for DocumentCursor {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Batch>>> {
        async move {
            let Some(documents) = self.next_batch().await? else { return Ok(None) };
            let token = self.resume_token().and_then(|token| token.get_str("_data").ok()).map(str::to_owned);
            Ok(Some(Batch { documents, token, time: self.read_time() }))
        }
        .boxed()
    }
}

impl Cursor for ScanCursor {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Batch>>> {
        async move {
            let batch = Cursor::next(&mut self.0).await?;
            let documents = batch.as_ref().map_or(&[][..], |batch| &batch.documents);
            let bytes: usize = documents.iter().map(|document| document.bytes().len()).sum();
            if let Some(mean) = bytes.checked_div(documents.len()) {
                self.0.set_batch_size(SCAN_BATCH_BYTES.div_ceil(mean));
            }
            Ok(batch)
        }
        .boxed()
    }
}

/// Makes a cluster forget the backups in a location. It no longer keeps its log for them, or warns about them.
pub async fn forget(client: &Client, location: &str) -> Result<()> {
    client
        .run_command("admin", doc! { "psdbHold": 1, "location": location, "forget": true })
        .await
        .map(drop)
        .map_err(explained)
}

fn explained(error: client::ClientError) -> Error {
    let advice = match error.code() {
        Some(Code::COMMAND_NOT_FOUND) => "The server is no PSDB",
        Some(Code::UNAUTHORIZED) => "A backup needs a user with the role 'backup'",
        _ => return error.into(),
    };
    Error::Cluster {
        code: error.code().unwrap_or(Code::UNKNOWN_ERROR),
        message: format!("{error}. {advice}"),
    }
}
