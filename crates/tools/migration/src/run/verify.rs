//! Compares the bytes of documents, while the source changes.
//!
//! A document that differs is a *suspect*. An event clears it, and replaces it too. One that is left when the stream has passed the
//! time of the comparison is really wrong.
//!
//! Without a collation, both sides have the same order of ids, and ranges are compared. The order of a collation depends on the version
//! of Unicode. So each side is then read in its own order, and its documents are looked up in the other one.

use std::collections::{BTreeMap, HashMap, HashSet};

use bson::doc;
use document::DocBuf;

use super::{Migrator, Turn};
use crate::definition::Kind;
use crate::error::differs;
use crate::id::{IDS_IN_GROUP, Id, between, groups};
use crate::server::Cursor;
use crate::source::SCAN_BATCH;
use crate::state::{CopyState, Entry, Phase};
use crate::target::TargetServer;
use crate::{Error, Result};

/// How often in a row the same document is repaired after its collection was verified.
const REPAIRS_MAX: u32 = 5;

impl Turn<'_> {
    pub(super) async fn verify(&self, entry: &mut Entry) -> Result<()> {
        if entry.place == CopyState::at(Phase::Verifying) {
            entry.place.watched = self.target.now().await?;
        }
        let (name, has_collation) = (&entry.definition.name.clone(), entry.definition.has_collation());
        let (after, is_in_target) = (entry.place.after.as_ref(), entry.place.is_in_target);
        let mut cursor = match is_in_target {
            true => {
                let scan =
                    doc! { "filter": between(after, None), "sort": { "_id": 1 }, "batchSize": SCAN_BATCH };
                self.target.find(name, scan).await?
            }
            false => self.source.after(name, after).await?,
        };
        while let Some(documents) = cursor.next().await? {
            let Some(last) = documents.last().map(Id::of).transpose()? else { continue };
            if has_collation {
                self.look_up(entry, &documents, is_in_target).await?;
            } else {
                let copies = self.target.between(name, entry.place.after.as_ref(), Some(&last)).await?;
                compare(entry, &documents, copies).await?;
            }
            entry.place.after = Some(last);
            if !is_in_target {
                entry.place.documents += documents.len() as u64;
                let bytes = documents.iter().map(|document| document.bytes().len() as u64).sum();
                self.progress.add(Phase::Verifying.name(), documents.len() as u64, bytes);
            }
            if (self.is_over)() {
                return Ok(());
            }
        }
        let last = entry.place.after.take();
        if !has_collation {
            compare(entry, &[], self.target.between(name, last.as_ref(), None).await?).await?;
        }
        entry.place.is_in_target = has_collation && !is_in_target;
        if !entry.place.is_in_target {
            entry.place.phase = Phase::Following;
        }
        Ok(())
    }

    /// Compares what the two sides have under these ids.
    pub(super) async fn verify_these(&self, entry: &mut Entry, ids: &[Id]) -> Result<()> {
        for group in groups(ids, IDS_IN_GROUP) {
            let mut absent = HashSet::<Id>::from_iter(group.iter().cloned());
            let mut cursor = self.source.these(&entry.definition.name, group).await?;
            while let Some(documents) = cursor.next().await? {
                for id in self.look_up(entry, &documents, false).await? {
                    absent.remove(&id);
                }
            }
            if !absent.is_empty() {
                // What the target finds may have an equal id with other bytes, such as 4.0 for 4.
                let mut copies = self.target.these(&entry.definition.name, &Vec::from_iter(absent)).await?;
                while let Some(documents) = copies.next().await? {
                    self.look_up(entry, &documents, true).await?;
                }
            }
        }
        Ok(())
    }

    /// Compares documents of one side with those that the other one has under their ids. Returns these ids.
    async fn look_up(
        &self,
        entry: &mut Entry,
        mut documents: &[DocBuf],
        are_copies: bool,
    ) -> Result<Vec<Id>> {
        let ids = documents.iter().map(Id::of).collect::<Result<Vec<_>>>()?;
        for group in groups(&ids, IDS_IN_GROUP) {
            let others = match are_copies {
                true => self.source.these(&entry.definition.name, group).await?,
                false => self.target.these(&entry.definition.name, group).await?,
            };
            compare(entry, documents.split_off(..group.len()).unwrap_or_default(), others).await?;
        }
        Ok(ids)
    }
}

/// Whatever only one of the two has becomes a suspect.
async fn compare(entry: &mut Entry, documents: &[DocBuf], mut others: Cursor) -> Result<()> {
    // Two shards may have equal documents.
    let mut surplus = HashMap::<DocBuf, i64>::with_capacity(documents.len());
    documents.iter().for_each(|document| *surplus.entry(document.clone()).or_default() += 1);
    while let Some(batch) = others.next().await? {
        for other in batch {
            match surplus.get_mut(&other) {
                Some(count) => *count -= 1,
                None => suspect(entry, &other)?,
            }
        }
    }
    surplus.iter().filter(|(_, count)| **count != 0).try_for_each(|(document, _)| suspect(entry, document))
}

fn suspect(entry: &mut Entry, document: &DocBuf) -> Result<()> {
    entry.suspects.extend(Some(Id::of(document)?).filter(|id| !entry.deferred.contains_key(id)));
    Ok(())
}

/// Why a repair of these documents may not have helped.
async fn lasting_cause(target: &TargetServer, entry: &Entry, suspects: &HashSet<Id>) -> Result<String> {
    for id in suspects.iter().take(if entry.definition.has_collation() { IDS_IN_GROUP } else { 0 }) {
        let found = target.these(&entry.definition.name, std::slice::from_ref(id)).await?.ids().await?;
        if let Some(other) = found.iter().find(|other| *other != id) {
            return Ok(format!(
                "The target's collation takes the ids {id} and {other} for equal; change one of them in the source"
            ));
        }
    }
    Ok("Does anything else write to the target, or do two shards of the source have that _id?".to_owned())
}

impl Migrator<'_> {
    /// Repairs the documents that are really wrong, and repeats the verification that has found them.
    pub(super) async fn settle_suspects(&mut self) -> Result<()> {
        let has_suspects = self.state.entries.values().any(|entry| !entry.suspects.is_empty());
        if has_suspects && self.verified_at.is_some_and(|time| !self.has_passed(time)) {
            return Ok(());
        }
        self.verified_at = None;
        let (mut changes, is_cutover) = (BTreeMap::new(), self.is_cutover());
        for (name, entry) in &mut self.state.entries {
            let suspects = std::mem::take(&mut entry.suspects);
            let again = entry.repaired.clone().filter(|(id, _)| suspects.contains(id));
            let Some((example, repairs)) = again.or_else(|| Some((suspects.iter().next()?.clone(), 0)))
            else {
                continue;
            };
            let found = format!("{name} differs in {} documents, such as {example}", suspects.len());
            let is_verified = entry.stored.phase == Phase::Following && entry.place.watched.is_some();
            if is_cutover {
                // No change of the target may lead the next run to it.
                if !is_verified {
                    entry.place = CopyState::at(Phase::Verifying);
                    entry.save_place(&self.target.server).await?;
                }
                return Err(differs(&found));
            }
            if entry.was_repaired && !is_verified || repairs >= REPAIRS_MAX {
                let cause = lasting_cause(self.target, entry, &suspects).await?;
                return Err(Error::Mismatch(format!("{found}, also after it was repaired. {cause}")));
            }
            self.progress.say(format!(
                "{found}. Does anything else write to the target? Repairing it, and verifying it again"
            ));
            entry.has_differed |= !is_verified;
            entry.repaired = Some((example, repairs + 1));
            if entry.definition.kind() == Kind::Capped {
                (entry.place, self.is_outdated) = (CopyState::at(Phase::Creating), true);
            } else {
                changes.insert(name.clone(), suspects.into_iter().map(|id| (id, None)).collect());
            }
        }
        for entry in self
            .state
            .entries
            .values_mut()
            .filter(|entry| entry.has_differed && entry.place.phase == Phase::Following)
        {
            (entry.has_differed, entry.was_repaired, entry.place) =
                (false, true, CopyState::at(Phase::Verifying));
        }
        self.replace(changes).await
    }
}
