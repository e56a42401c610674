//! Copies the documents of a collection. No cursor outlives a turn, because what it has read ahead would be outdated.

use super::Turn;
use crate::Result;
use crate::definition::Kind;
use crate::expiry::Expiry;
use crate::id::Id;
use crate::state::{CopyState, Entry, Phase};

impl Turn<'_> {
    pub(super) async fn copy(&self, entry: &mut Entry) -> Result<()> {
        // Other collections have no order in which a copy could continue, so they are copied in one turn.
        let can_continue = entry.definition.kind() == Kind::Plain;
        if entry.place.phase == Phase::Waiting {
            entry.since = self.source.time()?;
            entry.place = CopyState::at(Phase::Copying);
            entry.stored = CopyState::at(if can_continue { Phase::Copying } else { Phase::Creating });
            entry.save(&self.target.server).await?;
        }
        let (name, expiry) = (&entry.definition.name, Expiry::of(&entry.definition));
        let mut cursor = match can_continue {
            true => self.source.after(name, entry.place.after.as_ref()).await?,
            false => self.source.all(name).await?,
        };
        let mut batch = cursor.next().await?;
        while let Some(documents) = batch {
            let (refused, next) =
                futures::join!(self.target.insert(&entry.definition, &documents), cursor.next());
            entry.deferred.extend(refused?);
            if let Some(digest) = &mut entry.digest {
                digest.add(&documents, &expiry);
            }
            entry.place.documents += documents.len() as u64;
            let bytes = documents.iter().map(|document| document.bytes().len() as u64).sum();
            self.progress.add(Phase::Copying.name(), documents.len() as u64, bytes);
            batch = next?;
            if let Some(last) =
                documents.last().filter(|_| can_continue && batch.is_some() && (self.is_over)())
            {
                entry.place.after = Some(Id::of(last)?);
                return Ok(());
            }
        }
        entry.place.phase = Phase::Indexing;
        Ok(())
    }
}
