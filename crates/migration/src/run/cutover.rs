//! Ends a migration: applies the last events, and makes sure that they are the last.
//!
//! Always holds: users are created, and expiry is switched on, only after the source has been without writes for all earlier steps.

use std::time::Duration;

use bson::{Timestamp, doc};
use tokio::time::{Instant, sleep_until};

use super::{Run, Turn, definitions};
use crate::access::Access;
use crate::definition::Kind;
use crate::state::{Entry, Phase};
use crate::{Error, Result};

/// For how long the source must be without writes.
const QUIET: Duration = Duration::from_secs(1);

impl Run<'_> {
    pub(crate) async fn cut_over(&mut self) -> Result<()> {
        let (began, last) = (Instant::now(), self.source.now().await?);
        self.complete(last, last).await?;
        self.copy_time_series().await?;
        let access = if self.state.has_users { Some(Access::read(&self.source.0).await?) } else { None };
        sleep_until(began + QUIET).await;
        loop {
            self.complete(self.source.now().await?, last).await?;
            self.update_definitions(true).await?;
            if self.is_complete() {
                break;
            }
        }
        if let Some(access) = access {
            let created = access.copy(&self.target.server, self.progress).await?;
            self.progress.say(format!("created {created} users and roles"));
        }
        for entry in self.state.entries.values() {
            self.target.finish(&entry.definition).await?;
        }
        self.state.cutover = Some(last);
        self.checkpoint().await
    }

    /// Applies all events up to `time`, and does the work that they cause. Fails if a client has written after `last`.
    async fn complete(&mut self, time: Timestamp, last: Timestamp) -> Result<()> {
        loop {
            let is_current = self.catch_up(time).await?;
            if let Some(name) = self.written_after(last) {
                let message = format!(
                    "{name} is still being written in the source. Stop all writers, and repeat the cutover"
                );
                return Err(Error::Refused(message));
            }
            if !self.take_turn().await? && is_current && self.is_complete() {
                return Ok(());
            }
        }
    }

    fn written_after(&self, time: Timestamp) -> Option<&str> {
        self.last_write.as_ref().filter(|(written, _)| *written > time).map(|(_, name)| name.as_str())
    }

    /// The two servers return the fields of a measurement in different orders, so only their numbers are compared.
    async fn copy_time_series(&mut self) -> Result<()> {
        let turn =
            Turn { source: self.source, target: self.target, progress: self.progress, is_over: &|| false };
        let is_series = |entry: &&mut Entry| entry.definition.kind() == Kind::TimeSeries;
        for entry in self.state.entries.values_mut().filter(is_series) {
            let name = entry.definition.name.clone();
            self.progress.begin(Phase::Copying.name(), 0, "measurements");
            *entry = definitions::create(self.target, entry.definition.clone(), entry.since).await?;
            turn.copy(entry).await?;
            entry.place.phase = Phase::Following;
            definitions::update_indexes(self.target, entry, true).await?;
            let count = doc! { "count": &name.collection };
            let (found, copied) =
                (self.target.server.run(&name.database, count).await?, entry.place.documents);
            let found = found.get_i64("n").or_else(|_| found.get_i32("n").map(i64::from)).unwrap_or(0);
            if found.unsigned_abs() != copied {
                return Err(Error::Mismatch(format!(
                    "{name} has {found} measurements in the target, but {copied} in the source"
                )));
            }
        }
        Ok(())
    }

    /// After the cutover: fails if a client has written to the source since. It changes nothing.
    pub(crate) async fn check_abandoned(&mut self, last: Timestamp) -> Result<()> {
        let now = self.source.now().await?;
        while !self.has_passed(now) {
            drop(self.source.advance().await);
            let (events, token) = self.events.next().await?;
            events.iter().for_each(|event| self.note_write(event));
            self.state.token = Some(token);
            if let Some(name) = self.written_after(last) {
                let message = format!(
                    "{name} was written in the source after the cutover. The target does not have that write"
                );
                return Err(Error::Mismatch(message));
            }
        }
        Ok(())
    }
}
