//! Gives the target the collections, views, options and indexes that the source has now. Events only say when to look.

use std::collections::{BTreeMap, BTreeSet};

use base::Code;
use bson::{Document, Timestamp};
use tokio::time::Instant;

use super::Migrator;
use crate::check::{check_origin, taken, unlogged};
use crate::definition::{Definition, Kind, is_same, is_unique};
use crate::error::differs;
use crate::state::{CopyState, Entry, Phase};
use crate::target::TargetServer;
use crate::{Error, Result, search_indexes};

/// After so many builds have met duplicates, the collection is copied again into one that has the index already.
const BUILDS_MAX: u32 = 3;

impl Migrator<'_> {
    /// With `is_final`, the source has no writers, and the options and indexes of all collections are compared with those of the target.
    pub(super) async fn update_definitions(&mut self, is_final: bool) -> Result<()> {
        let (target, since) = (self.target, self.source.time()?);
        let definitions = self.source.definitions(&self.state.selection).await?;
        // Another deployment may have taken the address. What it lacks must not be dropped.
        check_origin(self.source, &self.state).await?;
        self.listed_at = Instant::now();
        self.claim(&definitions).await?;
        for (_, mut entry) in
            Vec::from_iter(self.state.entries.extract_if(.., |name, _| !definitions.contains_key(name)))
        {
            entry.discard(target).await?;
        }
        if is_final {
            let mut options = target.options(definitions.values()).await?;
            for (name, entry) in &mut self.state.entries {
                restore_options(target, entry, options.remove(name)).await?;
            }
        }
        for (name, definition) in definitions {
            let kept = self.state.entries.remove(&name);
            let was_repaired = kept.as_ref().is_some_and(|entry| entry.has_differed);
            let repaired = kept.as_ref().and_then(|entry| entry.repaired.clone());
            let mut entry = match kept.filter(|entry| {
                entry.place.phase != Phase::Creating && definition.continues(&entry.definition)
            }) {
                Some(entry) => change(target, entry, definition).await?,
                None => Entry { was_repaired, repaired, ..create(target, definition, since).await? },
            };
            self.is_outdated |= !update_indexes(target, &mut entry, is_final).await?;
            self.state.entries.insert(name, entry);
        }
        self.reserve(self.state.entries.keys().cloned().collect()).await
    }

    /// Reserves the names that are new. Fails if the target has one of them, or if a collection cannot be followed.
    async fn claim(&mut self, definitions: &BTreeMap<String, Definition>) -> Result<()> {
        let mut problem =
            unlogged(definitions).chain(taken(self.target, &self.state, definitions).await?).next();
        if problem.is_none() {
            self.reserve(self.state.entries.keys().chain(definitions.keys()).cloned().collect()).await?;
            // A client may have created one just before that.
            problem = taken(self.target, &self.state, definitions).await?.pop();
        }
        let Some(problem) = problem else { return Ok(()) };
        self.reserve(self.state.entries.keys().cloned().collect()).await?;
        Err(Error::Refused(problem))
    }

    async fn reserve(&mut self, names: BTreeSet<String>) -> Result<()> {
        if self.reserved.as_ref() != Some(&names) {
            self.target.reserve(&names).await?;
            self.reserved = Some(names);
        }
        Ok(())
    }

    /// Gives the target the search indexes that the source has now, and names those that it refuses. Returns their hash, if the source has
    /// listed all.
    pub(super) async fn copy_search_indexes(&self) -> Result<Option<i64>> {
        let (definitions, mut notes) =
            (self.state.entries.values().map(|entry| &entry.definition), Vec::new());
        let found = search_indexes::read(&self.source.server, definitions, &mut notes).await?;
        let hash = notes.is_empty().then(|| search_indexes::hash(&found));
        for (definition, indexes) in found {
            notes.extend(
                search_indexes::write(&self.target.server, &definition.name, definition, &indexes).await?,
            );
        }
        for note in notes {
            self.progress.say(note);
        }
        Ok(hash)
    }
}

/// `since` is a time before the definition was read.
pub(super) async fn create(target: &TargetServer, definition: Definition, since: Timestamp) -> Result<Entry> {
    let mut entry = Entry::new(definition, since);
    entry.save(&target.server).await?;
    target.create(&entry.definition).await?;
    entry.place =
        CopyState::at(if entry.definition.has_events() { Phase::Waiting } else { Phase::Following });
    Ok(entry)
}

async fn change(target: &TargetServer, mut entry: Entry, definition: Definition) -> Result<Entry> {
    let (change, is_same) =
        (definition.change_from(&entry.definition), definition.is_same_as(&entry.definition));
    entry.definition = definition;
    if let Some(change) = change {
        target.server.run(&entry.definition.name.database, change).await?;
    }
    if !is_same {
        entry.save(&target.server).await?;
    }
    Ok(entry)
}

/// Undoes what others have done to the options of a copy, or to a view. Fails if the collection must be copied again for that.
async fn restore_options(target: &TargetServer, entry: &mut Entry, options: Option<Document>) -> Result<()> {
    let definition = &entry.definition;
    let copy = options.map(|options| Definition { options, ..definition.clone() });
    match copy.filter(|copy| definition.is_origin_of(copy)) {
        Some(copy) => match definition.change_from(&copy) {
            Some(change) => target.server.run(&definition.name.database, change).await.map(drop),
            None => Ok(()),
        },
        None if definition.kind() == Kind::View => target.create(definition).await,
        None => {
            entry.place = CopyState::at(Phase::Creating);
            entry.save_place(&target.server).await?;
            Err(differs(&format!("{} was dropped or replaced in the target", entry.definition.name)))
        }
    }
}

/// Gives a collection the indexes that its phase needs. Returns false if that must be tried again after further events.
///
/// Unique indexes are there before the copy: outdated documents may have the same key, which would keep them from being built later.
/// Those of a capped collection wait for the cutover, because a document that is deferred would lose its place.
pub(super) async fn update_indexes(target: &TargetServer, entry: &mut Entry, is_final: bool) -> Result<bool> {
    let (kind, is_copied) = (entry.definition.kind(), entry.place.phase > Phase::Indexing);
    let is_due = |index: &&Document| match is_unique(index) {
        true => kind != Kind::Capped || is_final && is_copied,
        false => is_copied || entry.built.contains(index),
    };
    let wanted = Vec::from_iter(entry.definition.indexes.iter().filter(is_due).cloned());
    let is_built =
        wanted.len() == entry.built.len() && wanted.iter().zip(&entry.built).all(|(a, b)| is_same(a, b));
    if kind == Kind::View || is_built && !is_final {
        return Ok(true);
    }
    match target.set_indexes(&entry.definition, &entry.built, &wanted).await {
        Err(error) if error.code() == Some(Code::DUPLICATE_KEY) && !is_final => {
            entry.failed_builds += 1;
            if entry.failed_builds >= BUILDS_MAX {
                entry.place = CopyState::at(Phase::Creating);
            }
            return Ok(false);
        }
        // Somebody else has dropped it.
        Err(error) if error.code() == Some(Code::NAMESPACE_NOT_FOUND) => {
            entry.place = CopyState::at(Phase::Creating);
            return Ok(false);
        }
        other => other?,
    }
    (entry.built, entry.failed_builds) = (wanted, 0);
    if !is_built {
        entry.save(&target.server).await?;
    }
    Ok(true)
}
