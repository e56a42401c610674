//! Notices the writers of the source, during a cutover and after it.
//!
//! Most writes have events. A delete is taken for expiry only if the document had expired as it was copied. What has no events is read
//! again, and compared with what the cutover has copied: time series, users and roles, search indexes, and the definitions of old sources.
//!
//! Always holds: nothing here changes the target.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use base::words::listed;
use bson::{Timestamp, doc};

use super::Migrator;
use crate::access::Access;
use crate::definition::{Definition, Kind};
use crate::events::{Event, time_of};
use crate::expiry::{Expiry, end_ms};
use crate::id::{IDS_IN_GROUP, Id, groups};
use crate::{Error, Result, search_indexes};

impl Migrator<'_> {
    /// Adds the collections to `written` that clients have written to since `quiet_since`. The events must not be applied yet.
    pub(super) async fn note_writes(&mut self, events: &[Event]) -> Result<()> {
        let Some(since) = self.quiet_since else { return Ok(()) };
        let mut deletes = BTreeMap::<&String, HashMap<Id, Timestamp>>::new();
        for event in events.iter().filter(|event| event.time > since) {
            let Some(name) = event.names.iter().find(|name| self.state.selection.has(name)) else { continue };
            let expires = self.state.entries.get(name).is_some_and(|entry| entry.definition.expires());
            if let Some(id) = event.id.as_ref().filter(|_| expires && event.operation == "delete") {
                deletes.entry(name).or_default().insert(id.clone(), event.time);
            } else {
                self.written.insert(name.clone());
            }
        }
        for (name, deleted) in deletes {
            if let Some(entry) = self.state.entries.get(name).filter(|_| !self.written.contains(name))
                && self.has_early_delete(&entry.definition, &deleted).await?
            {
                self.written.insert(name.clone());
            }
        }
        Ok(())
    }

    /// Whether the target has one of these documents, although it had not expired when the source deleted it.
    async fn has_early_delete(
        &self,
        definition: &Definition,
        deleted: &HashMap<Id, Timestamp>,
    ) -> Result<bool> {
        let (expiry, ids) = (Expiry::of(definition), Vec::from_iter(deleted.keys().cloned()));
        let mut early = HashMap::new();
        for group in groups(&ids, IDS_IN_GROUP) {
            let mut copies = self.target.these(&definition.name, group).await?;
            while let Some(documents) = copies.next().await? {
                for copy in &documents {
                    let id = Id::of(copy)?;
                    let Some(deleted_ms) = deleted.get(&id).copied().map(end_ms) else { return Ok(true) };
                    if expiry.time_ms(copy) >= deleted_ms {
                        early.insert(id, deleted_ms);
                    }
                }
            }
        }
        Ok(!early.is_empty() && !self.had_expired_before_renewal(definition, &early).await?)
    }

    /// After the cutover, the application may have given copies later dates. Returns whether that explains all of `deleted_ms`: whether
    /// each document had expired by that time with the date that it had at the cutover.
    async fn had_expired_before_renewal(
        &self,
        definition: &Definition,
        deleted_ms: &HashMap<Id, i64>,
    ) -> Result<bool> {
        // Only after a true cutover are all events after the token the application's.
        let token =
            self.state.cutover.and(self.state.target_token.as_ref()).filter(|_| self.state.missing.is_none());
        let Some((token, cutover)) = token.zip(token.and_then(time_of)) else { return Ok(false) };
        let (name, expiry) = (&definition.name, Expiry::of(definition));
        let unknown = || {
            self.progress.say(format!(
                "the target's history does not go back to the cutover. So a document of {name} that has expired in the source counts \
                 as deleted if the application has renewed it in the target"
            ));
            Ok(false)
        };
        let mut filter = doc! { "ns.db": &name.database, "ns.coll": &name.collection };
        filter.extend(expiry.renewals());
        let mut first_changes = HashMap::new();
        let note_first = async |events: Vec<Event>| {
            for event in events {
                if let Some(id) = event.id.clone().filter(|id| deleted_ms.contains_key(id)) {
                    first_changes.entry(id).or_insert(event);
                }
            }
            Ok(())
        };
        if !self.target.read_log(doc! { "startAfter": token }, filter, note_first).await? {
            return unknown();
        }
        if first_changes.len() < deleted_ms.len() {
            return Ok(false);
        }
        // A copy that was deleted is gone on both sides, and the document with its id is a new one.
        for (id, renewal) in first_changes.iter().filter(|(_, event)| event.operation != "delete") {
            let Some(copy) = self.target.version_before(name, id, cutover, renewal.time).await? else {
                return unknown();
            };
            if deleted_ms.get(id).is_none_or(|deleted_ms| expiry.time_ms(&copy) >= *deleted_ms) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Adds the time series to `written` that the source no longer has as they were copied.
    pub(super) async fn note_written_series(&mut self) -> Result<()> {
        // Reads then have every write that was acknowledged so far.
        self.source.now().await?;
        for (name, entry) in &self.state.entries {
            let Some(copied) = &entry.digest else { continue };
            let digest = self.source.all(&entry.definition.name).await?.digest(&entry.definition).await?;
            if !digest.continues(copied, end_ms(self.source.now().await?)) {
                self.written.insert(name.clone());
            }
        }
        Ok(())
    }

    /// The time series that no cutover has summed up.
    pub(super) fn series_without_digest(&self) -> Vec<String> {
        let entries = self.state.entries.iter();
        let unknown = entries
            .filter(|(_, entry)| entry.definition.kind() == Kind::TimeSeries && entry.digest.is_none());
        unknown.map(|(name, _)| name.clone()).collect()
    }

    /// After the migration has ended: fails if the source has anything that the target did not get.
    pub(crate) async fn check_unwritten(&mut self, last: Timestamp) -> Result<()> {
        // Without a cutover, no event after the token is applied, whatever its time.
        self.quiet_since =
            Some(if self.state.missing.is_some() { Timestamp { time: 0, increment: 0 } } else { last });
        self.note_written_series().await?;
        self.note_changed_definitions().await?;
        let mut findings = self.changes_without_events().await?;
        let now = self.source.now().await?;
        while !self.has_passed(now) {
            drop(self.source.advance().await);
            let (events, token) = self.events.next().await?;
            self.note_writes(&events).await?;
            self.state.token = Some(token);
        }
        let written = Vec::from_iter(self.written.iter().map(String::as_str));
        if written.len() > 1 {
            written.iter().for_each(|name| self.progress.say(format!("written in the source: {name}")));
        }
        if !written.is_empty() {
            let verb = if written.len() == 1 { "was" } else { "were" };
            findings
                .insert(0, format!("{} {verb} written in the source after the cutover", listed(&written)));
        }
        findings.extend(self.state.missing.iter().flatten().cloned());
        if !findings.is_empty() {
            return Err(Error::Mismatch(format!(
                "the target differs from the source: {}",
                findings.join("; ")
            )));
        }
        match self.series_without_digest() {
            unknown if unknown.is_empty() => Ok(()),
            unknown => Err(Error::Refused(format!(
                "an earlier release has cut over, so writes to the time series {} cannot be noticed. Nothing else was written in the source",
                listed(&unknown)
            ))),
        }
    }

    async fn note_changed_definitions(&mut self) -> Result<()> {
        let (definitions, entries) =
            (self.source.definitions(&self.state.selection).await?, &self.state.entries);
        let is_kept = |name: &String| {
            definitions
                .get(name)
                .zip(entries.get(name))
                .is_some_and(|(now, entry)| now.is_same_as(&entry.definition))
        };
        let names = BTreeSet::from_iter(definitions.keys().chain(entries.keys()));
        self.written.extend(names.into_iter().filter(|name| !is_kept(name)).cloned());
        Ok(())
    }

    /// Sentences about the users, roles and search indexes.
    async fn changes_without_events(&self) -> Result<Vec<String>> {
        let mut findings = crate::check::unmovable(self.source, &self.state.selection).await?;
        if let Some(copied) = self.state.access_hash
            && Access::read(&self.source.server).await?.hash() != copied
        {
            findings.push("users or roles were changed in the source after the cutover".to_owned());
        }
        if let Some(copied) = self.state.search_hash {
            let (definitions, mut notes) =
                (self.state.entries.values().map(|entry| &entry.definition), Vec::new());
            let found = search_indexes::read(&self.source.server, definitions, &mut notes).await?;
            if let Some(failure) = notes.pop() {
                return Err(Error::Refused(failure));
            }
            if search_indexes::hash(&found) != copied {
                findings.push("search indexes were changed in the source after the cutover".to_owned());
            }
        }
        Ok(findings)
    }
}
