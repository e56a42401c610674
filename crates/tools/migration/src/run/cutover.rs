//! Ends a migration: applies the last events, makes sure that they are the last, and compares the two sides.
//!
//! Always holds: users are created, and expiry is switched on, only after the source has been without writes, and the sides were compared.

use std::time::Duration;

use bson::Timestamp;
use futures::{StreamExt, TryStreamExt};
use tokio::time::{Instant, sleep_until};

use super::{Migrator, Turn, definitions};
use crate::access::Access;
use crate::definition::Kind;
use crate::error::differs;
use crate::state::{CopyState, Entry, Phase};
use crate::{Error, Result};

/// For how long the source must be without writes.
const QUIET: Duration = Duration::from_secs(1);
const COUNTS_AT_A_TIME: usize = 8;

impl Migrator<'_> {
    pub(crate) async fn cut_over(&mut self) -> Result<()> {
        let (began, last) = (Instant::now(), self.source.now().await?);
        self.is_cutover = true;
        self.prepare().await?;
        // If the stream takes many seconds to pass the present, it is awaited only once, after the quiet time.
        let mut quiet_until = None;
        if self.source.advance().await.is_err() {
            sleep_until(began + QUIET).await;
            quiet_until = Some(self.source.now().await?);
        }
        self.complete(quiet_until.unwrap_or(last), last).await?;
        self.compare_changes().await?;
        self.copy_time_series().await?;
        let access = if self.state.has_users { Some(Access::read(&self.source.server).await?) } else { None };
        sleep_until(began + QUIET).await;
        loop {
            let is_compared = self.compare_changes().await?;
            let miscounted = if is_compared { self.miscounted().await? } else { None };
            // A write to the source explains any difference, so it is reported first.
            let time = quiet_until.filter(|_| miscounted.is_none()).unwrap_or(self.source.now().await?);
            let has_worked = self.complete(time, last).await?;
            if has_worked || !is_compared {
                continue;
            }
            if let Some((name, found)) = miscounted {
                self.state
                    .entries
                    .entry(name)
                    .and_modify(|entry| entry.place = CopyState::at(Phase::Verifying));
                self.checkpoint().await?;
                return Err(differs(&found));
            }
            // This is last, because applying events takes the unique indexes of capped collections away again.
            self.update_definitions(true).await?;
            if self.is_complete() {
                break;
            }
        }
        for (collection, index) in self.source.unfinished_indexes.take() {
            self.progress.say(format!(
                "the source is still building the index {index} of {collection}, so it was not copied: create it in the target"
            ));
        }
        self.copy_search_indexes().await?;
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

    /// The name of a collection whose sides have different numbers of documents, and a sentence about it.
    async fn miscounted(&self) -> Result<Option<(String, String)>> {
        let collections = self
            .state
            .entries
            .values()
            .map(|entry| &entry.definition)
            .filter(|definition| definition.has_events());
        let counted = futures::stream::iter(collections).map(async |definition| {
            let name = &definition.name;
            let copies = self.target.server.count(name).await?;
            // Documents go on expiring in the source.
            let fits = |originals| originals == copies || definition.expires() && originals < copies;
            let mut originals = self.source.server.count(name).await?;
            if !fits(originals) {
                originals = self.source.count_exactly(name).await?;
            }
            let found = format!("{name} has {copies} documents in the target, but {originals} in the source");
            Ok::<_, Error>((!fits(originals)).then(|| (name.full_name(), found)))
        });
        Ok(counted.buffered(COUNTS_AT_A_TIME).try_collect::<Vec<_>>().await?.into_iter().flatten().next())
    }

    /// Applies all events up to `time`, and does the work that they cause. Returns whether anything was copied or verified.
    /// Fails if a client has written after `last`.
    async fn complete(&mut self, time: Timestamp, last: Timestamp) -> Result<bool> {
        let mut has_worked = false;
        loop {
            let is_current = self.catch_up(time).await?;
            if let Some(name) = self.written_after(last) {
                let message = format!(
                    "{name} is still being written in the source. Stop all writers, and repeat the cutover"
                );
                return Err(Error::Refused(message));
            }
            if self.take_turn().await? {
                has_worked = true;
            } else if is_current && self.is_complete() {
                return Ok(has_worked);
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
            let (found, copied) = (self.target.server.count(&name).await?, entry.place.documents);
            if found != copied {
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
