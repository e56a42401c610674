//! Ends a migration: applies the last events, makes sure that they are the last, and compares the two sides.
//!
//! Always holds: users are created, and expiry is switched on, only after the source has been without writes, and the sides were compared.

use std::time::Duration;

use base::Namespace;
use bson::{Document, Timestamp};
use futures::{StreamExt, TryStreamExt};
use tokio::time::{Instant, sleep, sleep_until};

use super::{Migrator, Turn, definitions};
use crate::access::Access;
use crate::definition::Kind;
use crate::digest::Digest;
use crate::error::differs;
use crate::state::{CopyState, Entry, Phase};
use crate::{Error, Result};

/// For how long the source must be without writes.
const QUIET: Duration = Duration::from_secs(1);
/// By default, MongoDB has aborted a transaction after this time.
const TRANSACTION_LIFE: Duration = Duration::from_secs(90);
const TRANSACTION_POLL: Duration = Duration::from_millis(100);
const COUNTS_AT_A_TIME: usize = 8;

/// A collection whose sides have different numbers of documents.
struct Miscount {
    name: Namespace,
    copies: u64,
    originals: u64,
    /// Whether the source's documents may have expired between the two counts.
    may_be_expiry: bool,
}

impl Migrator<'_> {
    pub(crate) async fn cut_over(&mut self) -> Result<()> {
        let (began, last) = (Instant::now(), self.source.now().await?);
        self.quiet_since = Some(last);
        self.prepare().await?;
        self.await_transactions(began).await?;
        // If the stream takes many seconds to pass the present, it is awaited only once, after the quiet time.
        let mut quiet_until = None;
        if self.source.advance().await.is_err() {
            sleep_until(began + QUIET).await;
            quiet_until = Some(self.source.now().await?);
        }
        self.complete(quiet_until.unwrap_or(last)).await?;
        self.compare_changes().await?;
        if let Some(read_at) = self.copy_time_series().await? {
            sleep_until(read_at + QUIET).await;
            self.note_written_series().await?;
            quiet_until = None;
        }
        sleep_until(began + QUIET).await;
        // A writer may have begun its transaction again.
        if self.await_transactions(began).await? {
            quiet_until = None;
        }
        self.compare_last(quiet_until).await?;
        // They were created during the cutover.
        self.written.extend(self.series_without_digest());
        self.check_quiet()?;
        if let Some(problem) = crate::check::unmovable(self.source, &self.state.selection).await?.pop() {
            return Err(Error::Refused(format!("{problem} of the copy command, and repeat the cutover")));
        }
        if let Some((collection, index)) = self.source.unfinished_indexes.take().pop_first() {
            return Err(Error::Refused(format!(
                "the source is still building the index {index} of {collection}. Wait for it or drop it, and repeat the cutover"
            )));
        }
        let search_hash = self.copy_search_indexes().await?;
        let access_hash = if self.state.has_users { Some(self.copy_access().await?) } else { None };
        for entry in self.state.entries.values() {
            self.target.finish(&entry.definition).await?;
        }
        (self.state.cutover, self.state.search_hash, self.state.access_hash) =
            (Some(last), search_hash, access_hash);
        self.checkpoint().await
    }

    /// An open transaction has no events until it commits. Those of other databases cannot be told apart, so the wait has an end.
    /// Returns whether it has waited.
    async fn await_transactions(&self, began: Instant) -> Result<bool> {
        let mut is_told = false;
        loop {
            let open = match self.source.open_transactions().await? {
                Some(0) => return Ok(is_told),
                Some(open) if began.elapsed() < TRANSACTION_LIFE => open,
                _ => {
                    self.progress.say("the source may have open transactions. If one commits later, a repeated cutover reports its writes");
                    return Ok(is_told);
                }
            };
            if !std::mem::replace(&mut is_told, true) {
                self.progress.say(format!(
                    "waiting for the source's open transactions ({open}), for at most {} s",
                    TRANSACTION_LIFE.as_secs()
                ));
            }
            sleep(TRANSACTION_POLL).await;
        }
    }

    /// Applies events and compares the sides, until nothing is left of either.
    async fn compare_last(&mut self, quiet_until: Option<Timestamp>) -> Result<()> {
        loop {
            let is_compared = self.compare_changes().await?;
            let miscounts = if is_compared { self.miscounts().await? } else { Vec::new() };
            // A write to the source explains any difference, so it is reported first.
            let time = quiet_until.filter(|_| miscounts.is_empty()).unwrap_or(self.source.now().await?);
            let has_worked = self.complete(time).await?;
            if has_worked || !is_compared {
                continue;
            }
            for Miscount { name, copies, originals, may_be_expiry } in miscounts {
                if may_be_expiry && self.has_followed_expiry(&name, originals).await? {
                    continue;
                }
                let entry = self.state.entries.entry(name.full_name());
                entry.and_modify(|entry| entry.place = CopyState::at(Phase::Verifying));
                self.checkpoint().await?;
                return Err(differs(&format!(
                    "{name} has {copies} documents in the target, but {originals} in the source"
                )));
            }
            // This is last, because applying events takes the unique indexes of capped collections away again.
            self.update_definitions(true).await?;
            if self.is_complete() {
                return Ok(());
            }
        }
    }

    async fn miscounts(&self) -> Result<Vec<Miscount>> {
        let collections = self
            .state
            .entries
            .values()
            .map(|entry| &entry.definition)
            .filter(|definition| definition.has_events());
        let counted = futures::stream::iter(collections).map(async |definition| {
            let name = definition.name.clone();
            let copies = self.target.server.count(&name).await?;
            let may_be_expiry = |originals| definition.expires() && originals < copies;
            let mut originals = self.source.server.count(&name).await?;
            if originals != copies && !may_be_expiry(originals) {
                originals = self.source.count_exactly(&name).await?;
            }
            let may_be_expiry = may_be_expiry(originals);
            Ok::<_, Error>((originals != copies).then_some(Miscount {
                name,
                copies,
                originals,
                may_be_expiry,
            }))
        });
        Ok(counted.buffered(COUNTS_AT_A_TIME).try_collect::<Vec<_>>().await?.into_iter().flatten().collect())
    }

    /// Whether the events since a count of the source have left the target without surplus documents.
    async fn has_followed_expiry(&mut self, name: &Namespace, originals: u64) -> Result<bool> {
        if self.target.server.count(name).await? <= originals {
            return Ok(true);
        }
        // The source's stored number may be wrong.
        let originals = self.source.count_exactly(name).await?;
        self.complete(self.source.now().await?).await?;
        Ok(self.target.server.count(name).await? <= originals)
    }

    /// Applies all events up to `time`, and does the work that they cause. Returns whether anything was copied or verified.
    /// Fails if a client has written.
    async fn complete(&mut self, time: Timestamp) -> Result<bool> {
        let mut has_worked = false;
        loop {
            let is_current = self.catch_up(time).await?;
            self.check_quiet()?;
            if self.take_turn().await? {
                has_worked = true;
            } else if is_current && self.is_complete() {
                return Ok(has_worked);
            }
        }
    }

    fn check_quiet(&self) -> Result<()> {
        self.written.first().map_or(Ok(()), |name| {
            Err(Error::Refused(format!(
                "{name} is still being written in the source. Stop all writers, and repeat the cutover"
            )))
        })
    }

    /// Copies them, and reads them back. Returns when the last one was read in the source, if there are any.
    async fn copy_time_series(&mut self) -> Result<Option<Instant>> {
        let turn =
            Turn { source: self.source, target: self.target, progress: self.progress, is_over: &|| false };
        let is_series = |entry: &&mut Entry| entry.definition.kind() == Kind::TimeSeries;
        let mut read_at = None;
        for entry in self.state.entries.values_mut().filter(is_series) {
            let name = entry.definition.name.clone();
            self.progress.begin(Phase::Copying.name(), 0, "measurements");
            *entry = definitions::create(self.target, entry.definition.clone(), entry.since).await?;
            entry.digest = Some(Digest::default());
            turn.copy(entry).await?;
            read_at = Some(Instant::now());
            entry.place.phase = Phase::Following;
            definitions::update_indexes(self.target, entry, true).await?;
            let found = self.target.find(&name, Document::new()).await?.digest(&entry.definition).await?;
            if Some(&found) != entry.digest.as_ref() {
                return Err(Error::Mismatch(format!(
                    "the {} measurements of {name} in the target differ from the {} in the source. Repeat the cutover",
                    found.count(),
                    entry.place.documents
                )));
            }
        }
        Ok(read_at)
    }

    /// Returns the hash of the users and roles.
    async fn copy_access(&self) -> Result<i64> {
        let access = Access::read(&self.source.server).await?;
        if let Some(clash) = access.clashes(&self.target.server).await?.pop() {
            return Err(Error::Refused(clash));
        }
        let created = access.copy(&self.target.server, self.progress).await?;
        self.progress.say(format!("created {created} users and roles"));
        Ok(access.hash())
    }
}
