//! The definitions at a moment: those that a generation began with, and the changes in its segments.

use std::collections::{BTreeMap, BTreeSet};

use base::{CollectionId, EventPosition};
use bytes::Bytes;
use document::DocBuf;
use futures::{StreamExt, TryStreamExt};
use job::Selection;

use crate::layouts::{Layout, Layouts};
use crate::manifest::{Base, Generation};
use crate::placements::{Placements, Recorded};
use crate::record::{self, Collection, Record, SearchIndex};
use crate::{Error, Moment, Repository, Result};

/// How many segments are read at a time.
const AT_A_TIME: usize = 8;

/// What the selected part of a cluster had at a moment, besides its documents.
pub struct Contents<'r> {
    pub(crate) generation: &'r Generation,
    pub(crate) moment: EventPosition,
    /// By their ids.
    pub collections: Vec<Stored<'r>>,
    /// The names of the collections without a log, which the backup has skipped.
    pub(crate) skipped: Vec<String>,
    all_names: Vec<String>,
    pub(crate) views: BTreeMap<String, DocBuf>,
    pub(crate) users: Vec<Bytes>,
    pub(crate) roles: Vec<Bytes>,
    placements: Placements,
}

/// A collection at that moment.
pub struct Stored<'r> {
    /// Its id in the cluster that it is from.
    pub id: CollectionId,
    pub(crate) definition: Collection,
    /// `None` if it has always had one shard, or if an earlier release has made the backup.
    pub(crate) layout: Option<Layout>,
    pub(crate) search_indexes: Vec<SearchIndex>,
    /// The fields that its shard keys have had.
    pub(crate) key_fields: BTreeSet<String>,
    /// `None` if the log has all its documents.
    pub(crate) base: Option<&'r Base>,
}

#[derive(Default)]
struct Definitions {
    collections: BTreeMap<CollectionId, (Collection, BTreeSet<String>)>,
    views: BTreeMap<String, DocBuf>,
    users: Vec<Bytes>,
    roles: Vec<Bytes>,
    search_indexes: Vec<(CollectionId, SearchIndex)>,
    placements: Placements,
    layouts: Layouts,
    /// Whether the users, roles and search indexes that follow are from after the moment.
    is_later: bool,
}

impl Stored<'_> {
    /// The number of its shards, if the backup knows it.
    pub(crate) fn shards(&self) -> Option<i64> {
        self.layout.as_ref().map(|layout| layout.shards).or(self.definition.shards)
    }

    /// Its full name.
    pub fn name(&self) -> &str {
        &self.definition.name
    }
}

impl Contents<'_> {
    /// Reads the contents at a moment that the repository has chosen for this selection.
    pub async fn read<'r>(
        repository: &'r Repository,
        moment: Moment,
        selection: &Selection,
    ) -> Result<Contents<'r>> {
        let generation =
            repository.manifest.generations.iter().find(|generation| generation.number == moment.generation);
        let generation = generation.ok_or_else(|| Error::Refused("the moment was pruned".to_owned()))?;
        let (files, moment, mut all) = (&repository.files, moment.position, Definitions::default());
        let name = &generation.definitions.name;
        for record in record::documents(name, files.read_stored(&generation.definitions).await?) {
            all.apply(Record::parse(name, &record?)?, moment);
        }
        let numbers = futures::stream::iter(generation.definition_segments.clone());
        let mut segments = numbers.map(|number| files.read_segment(number)).buffered(AT_A_TIME);
        loop {
            let segment = match segments.try_next().await {
                Ok(Some(segment)) => segment,
                // It may be after the moment. If it is not, the replay of the events fails on it.
                Err(error) if !error.is_damage() => return Err(error),
                _ => break,
            };
            segment.definitions()?.into_iter().for_each(|record| all.apply(record, moment));
            if segment.end.until >= moment {
                break;
            }
        }
        let Definitions { collections, mut views, users, roles, search_indexes, placements, layouts, .. } =
            all;
        let all_names = collections.values().map(|(now, _)| &now.name).chain(views.keys()).cloned().collect();
        views.retain(|name, _| selection.has(name));
        let mut contents = Contents {
            generation,
            moment,
            collections: Vec::new(),
            skipped: Vec::new(),
            all_names,
            views,
            users,
            roles,
            placements,
        };
        for (id, (definition, key_fields)) in
            collections.into_iter().filter(|(_, (now, _))| selection.has(&now.name))
        {
            let base = generation.base_at(id, moment);
            if base.is_some_and(|base| base.is_skipped) {
                contents.skipped.push(definition.name);
                continue;
            }
            if base.is_some_and(|base| !base.is_complete || base.until > Some(moment))
                || !definition.is_logged
            {
                return Err(Error::Refused(format!(
                    "{} was not copied yet at that moment; --exclude leaves it out",
                    definition.name
                )));
            }
            let own = search_indexes.iter().filter(|(of, _)| *of == id).map(|(_, index)| index.clone());
            contents.collections.push(Stored {
                id,
                definition,
                layout: layouts.of(id).cloned(),
                search_indexes: own.collect(),
                key_fields,
                base,
            });
        }
        Ok(contents)
    }

    /// Adopts the layouts that held at the moment, but were recorded after it.
    pub(crate) async fn add_later_layouts(&mut self, repository: &Repository) -> Result<()> {
        let Some((_, later)) = self.next_record(repository).await? else { return Ok(()) };
        let later = later.begun_by(self.moment.time.millis());
        for stored in &mut self.collections {
            stored.layout = later.of(stored.id).cloned().or(stored.layout.take());
        }
        Ok(())
    }

    /// The placements around the moment, and the newest ones.
    pub(crate) async fn placements(&self, repository: &Repository) -> Result<Recorded> {
        let (files, generation, mut newest) = (&repository.files, repository.manifest.newest(), None);
        let numbers = futures::stream::iter(generation.definition_segments.clone().into_iter().rev());
        let mut segments = numbers.map(|number| files.read_segment(number)).buffered(AT_A_TIME);
        while newest.is_none()
            && let Some(segment) = segments.next().await
        {
            let records = unless_damaged(segment.and_then(|segment| segment.definitions()))?;
            newest = records.into_iter().rev().find_map(placements_in);
        }
        if newest.is_none() {
            newest = first_placements(repository, generation).await?;
        }
        let (after, _) = self.next_record(repository).await?.unwrap_or_default();
        Ok(Recorded { before: self.placements.clone(), after, newest: newest.unwrap_or_default().0 })
    }

    /// The first placements and layouts with a date after the moment. A run that catches up stores them among earlier events.
    async fn next_record(&self, repository: &Repository) -> Result<Option<(Placements, Layouts)>> {
        let numbers = futures::stream::iter(self.generation.definition_segments.clone());
        let mut segments = numbers.map(|number| repository.files.read_segment(number)).buffered(AT_A_TIME);
        while let Some(segment) = segments.next().await {
            for record in unless_damaged(segment.and_then(|segment| segment.definitions()))? {
                if let Record::Unlogged(at, Some(placements), layouts) = record
                    && at > self.moment
                {
                    return Ok(Some((placements, layouts)));
                }
            }
        }
        let next = repository
            .manifest
            .generations
            .iter()
            .find(|later| later.from > self.moment && later.number > self.generation.number);
        match next {
            Some(next) => first_placements(repository, next).await,
            None => Ok(None),
        }
    }

    /// The names of the selected collections and views.
    pub(crate) fn names(&self) -> Vec<&str> {
        self.collections.iter().map(Stored::name).chain(self.views.keys().map(String::as_str)).collect()
    }

    /// Those of all, also of the ones that are not selected.
    pub(crate) fn all_names(&self) -> Vec<&str> {
        self.all_names.iter().map(String::as_str).collect()
    }

    /// Fails if a view cannot be restored.
    pub(crate) fn check_views(&self) -> Result<()> {
        match self.views.iter().find(|(_, options)| options.as_raw().get("pipeline").is_none()) {
            None => Ok(()),
            Some((name, _)) => Err(Error::Mismatch(format!(
                "the pipeline of the view {name} was too large for the log; --exclude leaves it out"
            ))),
        }
    }
}

impl Definitions {
    fn apply(&mut self, record: Record, moment: EventPosition) {
        match record {
            Record::Collection { at, .. } | Record::View { at, .. } if at >= Some(moment) => {}
            Record::Collection { id, now: None, .. } => drop(self.collections.remove(&id)),
            Record::Collection { id, now: Some(mut now), .. } => {
                let (before, mut fields) = self
                    .collections
                    .remove(&id)
                    .map(|(before, fields)| (Some(before), fields))
                    .unwrap_or_default();
                now.shards = now.shards.or(before
                    .filter(|before| before.shard_key == now.shard_key)
                    .and_then(|before| before.shards));
                fields.extend(now.shard_key.keys().cloned());
                self.collections.insert(id, (*now, fields));
            }
            Record::View { name, options: None, .. } => drop(self.views.remove(&name)),
            Record::View { name, options: Some(options), .. } => drop(self.views.insert(name, options)),
            Record::Cluster(facts) => {
                (self.placements, self.layouts) = (facts.placements.unwrap_or_default(), facts.layouts)
            }
            Record::Unlogged(at, placements, layouts) => {
                self.is_later = at > moment;
                if let Some(placements) = placements.filter(|_| !self.is_later) {
                    self.placements = placements;
                }
                if !self.is_later {
                    self.layouts.update(layouts);
                    (self.users, self.roles, self.search_indexes) = Default::default();
                }
            }
            Record::User(user) if !self.is_later => self.users.push(user),
            Record::Role(role) if !self.is_later => self.roles.push(role),
            Record::SearchIndex(id, index) if !self.is_later => self.search_indexes.push((id, index)),
            _ => {}
        }
    }
}

fn placements_in(record: Record) -> Option<(Placements, Layouts)> {
    match record {
        Record::Cluster(facts) => Some((facts.placements?, facts.layouts)),
        Record::Unlogged(_, placements, layouts) => Some((placements?, layouts)),
        _ => None,
    }
}

/// The placements and layouts that a generation began with.
async fn first_placements(
    repository: &Repository,
    generation: &Generation,
) -> Result<Option<(Placements, Layouts)>> {
    let file = &generation.definitions;
    let first =
        record::documents(&file.name, unless_damaged(repository.files.read_stored(file).await)?).next();
    Ok(first.map(|first| Record::parse(&file.name, &first?)).transpose()?.and_then(placements_in))
}

/// A damaged file after a moment must not prevent its restore.
fn unless_damaged<T: Default>(read: Result<T>) -> Result<T> {
    read.or_else(|error| if error.is_damage() { Ok(T::default()) } else { Err(error) })
}
