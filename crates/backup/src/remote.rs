//! A real cluster as a [`Source`], through the wire protocol.

use base::{Code, Timestamp};
use bson::doc;
use client::{Client, DocumentCursor};
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::source::{Batch, Cursor, Read, Report, Source};
use crate::{Error, Result};

impl Source for Client {
    fn open(&self, read: Read) -> BoxFuture<'_, Result<Box<dyn Cursor>>> {
        let command = match read {
            Read::Definitions { is_whole } => doc! { "psdbDefinitions": 1, "whole": is_whole },
            Read::Scan { collection, after } => {
                doc! { "psdbScan": collection.get().cast_signed(), "after": after.map(|after| after.to_document()) }
            }
            Read::Changes { after } => doc! { "psdbChanges": 1, "after": after },
        };
        let opened = self.open_cursor("admin", command);
        opened.map(|opened| Ok(Box::new(opened.map_err(explained)?) as Box<dyn Cursor>)).boxed()
    }

    fn hold(&self, Report { id, location, held, restorable, follows }: Report) -> BoxFuture<'_, Result<i64>> {
        let time = |time: Timestamp| bson::Timestamp { time: time.seconds, increment: time.counter };
        let command = doc! {
            "psdbHold": 1, "id": id, "location": location, "held": time(held), "restorable": restorable.map(time), "follows": follows,
        };
        self.run_command("admin", command)
            .map(|reply| Ok(reply.map_err(explained)?.get_i64("version").unwrap_or_default()))
            .boxed()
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
        Some(Code::COMMAND_NOT_FOUND) => "The server is no PSDB, or a release without backups",
        Some(Code::UNAUTHORIZED) => "A backup needs a user with the role 'backup'",
        _ => return error.into(),
    };
    Error::Cluster {
        code: error.code().unwrap_or(Code::UNKNOWN_ERROR),
        message: format!("{error}. {advice}"),
    }
}
