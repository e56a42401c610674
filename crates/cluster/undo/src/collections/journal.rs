//! The journal: what statements have done to the names of collections and views, from the catalog's log.
//!
//! A collection under a temporary name counts as one without a name, so the result of `$out` appears with its documents.
//!
//! Always holds: the journal has every drop whose collection is kept, also if the log has lost that record or has no stamp for it. The last
//! move of an object agrees with the journal's catalog. The journal is smaller than the log, whose size has a limit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{CollectionId, EventPosition, Namespace, Result, Stamp, Timestamp};
use catalog::log::{Definition, DefinitionChange, LogRecord};
use catalog::{Catalog, CollectionState, KeptDrop, ViewRecord};
use coordinator::changes::ChangeStreams;
use query::change_log::Selection;

use crate::shown::events_from;
use crate::sight::Sight;

/// A collection or a view, whatever its name is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Object {
    Collection(CollectionId),
    View([u8; 16]),
}

impl Object {
    fn of_view(uuid: &bson::Binary) -> Object {
        Object::View(uuid.bytes.as_slice().try_into().unwrap_or_default())
    }

    pub(super) fn collection(self) -> Option<CollectionId> {
        if let Object::Collection(id) = self { Some(id) } else { None }
    }
}

/// A change of an object's name. It has none before its creation, and none after its drop.
#[derive(Clone, Debug)]
pub(super) struct Move {
    pub(super) object: Object,
    pub(super) from: Option<Namespace>,
    pub(super) to: Option<Namespace>,
    /// Whether the object is new and empty.
    pub(super) is_creation: bool,
    /// Whether it belongs to the statements that the undo takes back.
    pub(super) is_chosen: bool,
}

impl Move {
    pub(super) fn new(object: Object, from: Option<&Namespace>, to: Option<&Namespace>) -> Move {
        let [from, to] = [from, to].map(|name| name.filter(|name| !name.is_temporary()).cloned());
        Move { object, from, to, is_creation: false, is_chosen: false }
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &Namespace> {
        self.from.iter().chain(&self.to)
    }

    /// Whether it is more than a creation, and has a name in the client's sight.
    pub(super) fn is_seen(&self, sight: &Sight) -> bool {
        !self.is_creation && self.names().any(|name| sight.sees(name))
    }
}

/// A change of a definition that no undo takes back.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Alteration {
    /// `convertToCapped` has not kept the former shards.
    Capped,
    /// The collection's change log was off until now, when it was turned on or the collection was dropped.
    Unlogged,
    IndexDropped(String),
    Options,
    /// A view was changed, or dropped without a history.
    View,
}

/// What one command of the catalog has done.
#[derive(Clone, Debug, Default)]
pub(super) struct Entry {
    pub(super) time: Timestamp,
    pub(super) stamp: Option<Stamp>,
    pub(super) moves: Vec<Move>,
    pub(super) alterations: Vec<(Option<CollectionId>, Namespace, Alteration)>,
    /// Whether it is a `convertToCapped`.
    pub(super) is_conversion: bool,
    /// How many collections it has dropped, if a kept one says so.
    pub(super) together: usize,
}

impl Entry {
    /// Whether it has no stamp, and lies in a period that is selected. So it may be of any selected statement.
    pub(super) fn may_be_in(&self, selection: &Selection) -> bool {
        self.stamp.is_none()
            && selection.ids.is_empty()
            && (selection.since..=selection.until).contains(&self.time)
    }

    pub(super) fn is_undo(&self) -> bool {
        self.stamp.as_ref().is_some_and(|stamp| stamp.author.is_undo())
    }

    fn add_collection(
        &mut self,
        before: Option<&Definition>,
        after: Option<&Definition>,
        is_rewritten: bool,
    ) {
        let Some(Definition { id, namespace, .. }) = before.or(after) else { return };
        let [from, to] = [before, after].map(|definition| definition.map(|own| &own.namespace));
        let moved = Move {
            is_creation: before.is_none() && !is_rewritten,
            ..Move::new(Object::Collection(*id), from, to)
        };
        self.moves.extend((moved.from != moved.to).then_some(moved));
        self.is_conversion |= is_rewritten && before.is_some();
        if after.is_none()
            && before.is_some_and(|before| before.options.skips_change_log)
            && !namespace.is_temporary()
        {
            self.alterations.push((Some(*id), namespace.clone(), Alteration::Unlogged));
        }
        let Some((before, after)) = before.zip(after) else { return };
        let dropped = before.indexes.iter().filter(|old| after.indexes.iter().all(|new| new.id != old.id));
        let other = match () {
            () if is_rewritten => Some(Alteration::Capped),
            () if !before.is_logged && after.is_logged => Some(Alteration::Unlogged),
            () => (before.options != after.options).then_some(Alteration::Options),
        };
        let all = dropped.map(|index| Alteration::IndexDropped(index.name.clone())).chain(other);
        self.alterations.extend(all.map(|alteration| (Some(*id), namespace.clone(), alteration)));
    }
}

/// The entries from a time on, and the catalog after the last of them.
pub(crate) struct Journal {
    pub(super) entries: Vec<Entry>,
    pub(super) catalog: Arc<Catalog>,
    /// The dropped views that can come back.
    pub(super) kept_views: BTreeMap<Object, ViewRecord>,
    next: EventPosition,
}

impl Journal {
    /// The journal of the statements that began at a time or later. It lacks what a former owner has done in the client's databases.
    pub(crate) async fn read(changes: &ChangeStreams, sight: &Sight, since: Timestamp) -> Result<Journal> {
        Journal::read_with(changes, sight, since, &|_, _| false).await
    }

    /// The same with what former owners have done, where `is_wanted`. The caller must not show that.
    pub(super) async fn read_with(
        changes: &ChangeStreams,
        sight: &Sight,
        since: Timestamp,
        is_wanted: &(dyn Fn(Timestamp, Option<&Stamp>) -> bool + Sync),
    ) -> Result<Journal> {
        let (from, catalog) = (events_from(since), Arc::default());
        let mut journal = Journal {
            entries: Vec::new(),
            catalog,
            kept_views: BTreeMap::new(),
            next: EventPosition::first_at(from),
        };
        let mut drops = journal.follow(changes).await?;
        for record in journal.catalog.collections() {
            drops.extend(
                record.kept_drop.as_deref().map(|kept| (record.id, record.namespace.clone(), kept.clone())),
            );
        }
        for (id, name, kept) in drops.into_iter().filter(|(_, _, kept)| kept.time >= from) {
            journal.add_drop(Object::Collection(id), &name, kept);
        }
        for Entry { time, stamp, moves, alterations, .. } in &mut journal.entries {
            let is_former = |name: &Namespace| {
                !is_wanted(*time, stamp.as_ref()) && sight.is_former(name, *time) && sight.may_see(name)
            };
            moves.retain(|moved| !moved.names().any(is_former));
            alterations.retain(|(_, name, _)| !is_former(name));
        }
        Ok(journal)
    }

    /// The names that these collections have lost by a rename, each with the time of the last such rename.
    pub(crate) fn former_names(&self, ids: &[CollectionId]) -> BTreeMap<&Namespace, Timestamp> {
        let moves = self.entries.iter().flat_map(|entry| entry.moves.iter().map(|moved| (moved, entry.time)));
        let renames = moves.filter(|(moved, _)| {
            moved.to.is_some() && moved.object.collection().is_some_and(|id| ids.contains(&id))
        });
        renames.filter_map(|(moved, time)| Some((moved.from.as_ref()?, time))).collect()
    }

    /// The names under which collections were dropped, with the times.
    pub(crate) fn drops(&self) -> impl Iterator<Item = (CollectionId, &Namespace, Timestamp)> {
        let moves = self.entries.iter().flat_map(|entry| entry.moves.iter().map(|moved| (moved, entry.time)));
        moves
            .filter(|(moved, _)| moved.to.is_none())
            .filter_map(|(moved, time)| Some((moved.object.collection()?, moved.from.as_ref()?, time)))
    }

    /// Adds what has happened since the last read. Returns the drops that were undone in that time.
    pub(super) async fn follow(
        &mut self,
        changes: &ChangeStreams,
    ) -> Result<Vec<(CollectionId, Namespace, KeptDrop)>> {
        let (from, mut drops) = (self.next, Vec::new());
        let mut add = |position: EventPosition, mut record: LogRecord| {
            drops.append(&mut record.undone_drops);
            self.add(position.time, record);
            self.next = position.next();
        };
        self.catalog = changes.read_definitions(from, &mut add).await?;
        Ok(drops)
    }

    fn add(&mut self, time: Timestamp, LogRecord { changes, stamp, views, .. }: LogRecord) {
        let mut entry = Entry { time, stamp, ..Entry::default() };
        for change in changes {
            match change {
                DefinitionChange::Collection { before, after, is_rewritten } => {
                    entry.add_collection(before.as_deref(), after.as_deref(), is_rewritten)
                }
                DefinitionChange::View { namespace, existed: true, .. } if views.is_empty() => {
                    entry.alterations.push((None, namespace, Alteration::View))
                }
                _ => {}
            }
        }
        for mark in views {
            let (object, name) = (Object::of_view(&mark.uuid), Some(&mark.namespace));
            self.kept_views.remove(&object);
            self.kept_views.extend(mark.kept().map(|view| (object, view)));
            entry.moves.push(match mark.is_dropped {
                true => Move::new(object, name, None),
                false => Move { is_creation: !entry.is_undo(), ..Move::new(object, None, name) },
            });
        }
        if !entry.moves.is_empty() || !entry.alterations.is_empty() {
            self.entries.push(entry);
        }
    }

    /// Gives the entry of a kept drop its stamp, or makes that entry.
    fn add_drop(&mut self, object: Object, name: &Namespace, kept: KeptDrop) {
        let has_drop =
            |entry: &Entry| entry.moves.iter().any(|moved| moved.object == object && moved.to.is_none());
        let first = self.entries.partition_point(|entry| entry.time < kept.time);
        let mut same_time = self.entries.iter().skip(first).take_while(|entry| entry.time == kept.time);
        let found = same_time.position(|entry| entry.stamp.as_ref() == Some(&kept.stamp) || has_drop(entry));
        if found.is_none() {
            self.entries.insert(first, Entry { time: kept.time, ..Entry::default() });
        }
        let Some(entry) = self.entries.get_mut(first + found.unwrap_or(0)) else { return };
        (entry.stamp, entry.together) = (Some(kept.stamp), kept.together as usize);
        if !has_drop(entry) {
            entry.moves.push(Move::new(object, Some(name), None));
            entry.moves.extend(kept.successor.map(|(id, former)| {
                Move::new(Object::Collection(id), Some(&former).filter(|former| *former != name), Some(name))
            }));
        }
    }

    /// Marks the moves that an undo takes back: those of the selected statements, for all objects that they have moved into, within or out of
    /// the client's sight. Returns these objects' collections.
    pub(crate) fn choose(
        &mut self,
        sight: &Sight,
        selection: &Selection,
        is_selected: &dyn Fn(&Stamp) -> bool,
    ) -> BTreeSet<CollectionId> {
        let is_selected = |entry: &Entry| entry.stamp.as_ref().is_some_and(is_selected);
        let mut followed = BTreeSet::new();
        for Entry { moves, .. } in self.entries.iter().filter(|entry| is_selected(entry)) {
            // A rename and the drop of its target go together.
            let names =
                BTreeSet::from_iter(moves.iter().filter(|moved| moved.is_seen(sight)).flat_map(Move::names));
            let joined = moves.iter().filter(|moved| moved.names().any(|name| names.contains(name)));
            followed.extend(joined.map(|moved| moved.object));
        }
        let has_any_author = selection.user.is_none() && selection.application.is_none();
        for entry in &mut self.entries {
            let (is_selected, is_implied) =
                (is_selected(entry), has_any_author && entry.may_be_in(selection));
            for moved in &mut entry.moves {
                moved.is_chosen = match moved.is_creation {
                    true => is_selected || is_implied,
                    false => is_selected && followed.contains(&moved.object),
                };
            }
        }
        followed.into_iter().filter_map(Object::collection).collect()
    }

    /// The object that has a name now.
    pub(super) fn holder(&self, name: &Namespace) -> Option<Object> {
        let view = || self.catalog.view(name).map(|view| Object::of_view(&view.uuid));
        self.catalog.find(name).map(|record| Object::Collection(record.id)).or_else(view)
    }

    /// The name of a collection, unless it is dropped.
    pub(super) fn name_of(&self, id: CollectionId) -> Option<&Namespace> {
        let record = self.catalog.collection(id).filter(|record| record.state == CollectionState::Active);
        record.map(|record| &record.namespace)
    }

    /// Whether an object is in use, or kept.
    pub(super) fn exists(&self, object: Object) -> bool {
        match object {
            Object::Collection(id) => {
                self.name_of(id).is_some()
                    || self.catalog.collection(id).is_some_and(|record| record.can_be_restored())
            }
            Object::View(_) => {
                self.kept_views.contains_key(&object)
                    || self.catalog.views().any(|view| Object::of_view(&view.uuid) == object)
            }
        }
    }
}
