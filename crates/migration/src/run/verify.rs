//! Compares the bytes of all documents, while the source changes.
//!
//! A document that differs is a *suspect*. An event clears it, and replaces it too. One that is left when the stream has passed the
//! time of the comparison is really wrong.

use std::collections::{BTreeMap, HashMap};

use document::DocBuf;

use super::{Run, Turn};
use crate::definition::Kind;
use crate::id::Id;
use crate::state::{Entry, Phase, Place};
use crate::{Error, Result};

impl Turn<'_> {
    pub(super) async fn verify(&self, entry: &mut Entry) -> Result<()> {
        let mut cursor = self.source.after(&entry.definition.name, entry.place.after.as_ref()).await?;
        while let Some(documents) = cursor.next().await? {
            let Some(last) = documents.last().map(Id::of).transpose()? else { continue };
            self.compare(entry, &documents, Some(&last)).await?;
            entry.place.after = Some(last);
            entry.place.documents += documents.len() as u64;
            let bytes = documents.iter().map(|document| document.bytes().len() as u64).sum();
            self.progress.add(Phase::Verifying.name(), documents.len() as u64, bytes);
            if (self.is_over)() {
                return Ok(());
            }
        }
        self.compare(entry, &[], None).await?;
        (entry.place.phase, entry.place.after) = (Phase::Following, None);
        Ok(())
    }

    /// `documents` are all that the source has after the entry's place, `through` an id.
    async fn compare(&self, entry: &mut Entry, documents: &[DocBuf], through: Option<&Id>) -> Result<()> {
        let mut cursor =
            self.target.between(&entry.definition.name, entry.place.after.as_ref(), through).await?;
        // How many more the source has of each. Two shards may have equal documents.
        let mut surplus = HashMap::<DocBuf, i64>::with_capacity(documents.len());
        documents.iter().for_each(|document| *surplus.entry(document.clone()).or_default() += 1);
        while let Some(copies) = cursor.next().await? {
            for copy in copies {
                match surplus.get_mut(&copy) {
                    Some(count) => *count -= 1,
                    None => suspect(entry, &copy)?,
                }
            }
        }
        surplus
            .iter()
            .filter(|(_, count)| **count != 0)
            .try_for_each(|(document, _)| suspect(entry, document))
    }
}

fn suspect(entry: &mut Entry, document: &DocBuf) -> Result<()> {
    entry.suspects.extend(Some(Id::of(document)?).filter(|id| !entry.deferred.contains(id)));
    Ok(())
}

impl Run<'_> {
    /// Repairs the documents that are really wrong, and has their collections verified once more.
    pub(super) async fn settle_suspects(&mut self) -> Result<()> {
        let has_suspects = self.state.entries.values().any(|entry| !entry.suspects.is_empty());
        if has_suspects && self.verified_at.is_some_and(|time| !self.has_passed(time)) {
            return Ok(());
        }
        self.verified_at = None;
        let mut changes = BTreeMap::new();
        for (name, entry) in &mut self.state.entries {
            let suspects = std::mem::take(&mut entry.suspects);
            let Some(example) = suspects.iter().next() else { continue };
            let found = format!("{name} differs in {} documents, such as {example}", suspects.len());
            if entry.was_repaired {
                return Err(Error::Mismatch(format!(
                    "{found}, also after it was repaired. Do two shards of the source have that _id?"
                )));
            }
            self.progress.say(format!(
                "{found}. Does anything else write to the target? Repairing it, and verifying it again"
            ));
            entry.has_differed = true;
            if entry.definition.kind() == Kind::Capped {
                (entry.place, self.is_outdated) = (Place::at(Phase::Creating), true);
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
                (false, true, Place::at(Phase::Verifying));
        }
        self.replace(changes).await
    }
}
