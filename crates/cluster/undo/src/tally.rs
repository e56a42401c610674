//! Adds events up by statement.
//!
//! Always holds: memory is bounded. If there are too many statements, the smaller half is forgotten, except those with the latest events.
//! A forgotten statement that has further events counts as a new statement.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Author, Stamp, StatementId, Timestamp};
use bson::Document;
use coordinator::changes::{PastEvent, Watched};
use query::change_log::{Change, Event, LoggedEvent};

use crate::shown::{Dates, long};

/// Most statements that are known at a time.
const STATEMENTS_MAX: usize = 20_000;
/// A statement that has one of so many latest events may still be running, and is not forgotten.
const RECENT_EVENTS: u64 = 2_000;
/// Most collections, and most shapes, that are known of a statement.
const PARTS_MAX: usize = 8;

/// Whether the statement of an event may have written to several collections.
pub(crate) fn may_be_wide(logged: &LoggedEvent) -> bool {
    let is_wide = |stamp: &Stamp| stamp.author.shape().starts_with("bulkWrite") || stamp.author.is_undo();
    logged.transaction.is_some() || logged.event.stamp.as_ref().is_some_and(is_wide)
}

/// The numbers of some events.
#[derive(Clone, Copy, Default)]
pub(crate) struct Counts {
    pub(crate) inserted: u64,
    pub(crate) updated: u64,
    pub(crate) deleted: u64,
}

impl Counts {
    pub(crate) fn add(&mut self, event: &Event) {
        *match event.change {
            Change::Insert(_) => &mut self.inserted,
            Change::Replace(_) | Change::Update { .. } => &mut self.updated,
            Change::Delete => &mut self.deleted,
        } += event.count();
    }

    /// What has changed or removed most ranks highest, then what has inserted most.
    pub(crate) fn rank(self) -> (u64, u64) {
        (self.updated + self.deleted, self.inserted)
    }

    pub(crate) fn total(self) -> u64 {
        self.inserted + self.updated + self.deleted
    }
}

/// What one statement has done, or one loop.
#[derive(Clone)]
pub(crate) struct Tally {
    pub(crate) stamp: Stamp,
    pub(crate) time: Timestamp,
    pub(crate) is_transaction: bool,
    pub(crate) counts: Counts,
    /// The number of its latest event among all events.
    latest: u64,
    pub(crate) collections: Vec<Arc<Watched>>,
    /// Those of the further commands of a transaction.
    authors: Vec<Author>,
}

/// The largest statements among some events.
#[derive(Default)]
pub(crate) struct Tallies {
    pub(crate) known: BTreeMap<StatementId, Tally>,
    events: u64,
    /// The number of statements.
    pub(crate) count: u64,
}

impl Tallies {
    /// Whether it has a statement. It may have forgotten a small one.
    pub(crate) fn has(&self, statement: StatementId) -> bool {
        self.known.contains_key(&statement)
    }

    /// Returns whether the event is the first one of its statement.
    pub(crate) fn add(&mut self, past: &PastEvent, stamp: &Stamp) -> bool {
        if self.known.len() >= STATEMENTS_MAX {
            let mut all = Vec::from_iter(std::mem::take(&mut self.known));
            all.sort_by_key(|(_, tally)| {
                Reverse((self.events - tally.latest < RECENT_EVENTS, tally.counts.total(), tally.time))
            });
            self.known.extend(all.into_iter().take(STATEMENTS_MAX / 2));
        }
        let tally = self.known.entry(stamp.statement).or_insert_with(|| Tally::new(past, stamp));
        let is_first = tally.counts.total() == 0;
        tally.counts.add(&past.logged.event);
        tally.add_part(&past.collection, &stamp.author);
        self.events += past.logged.event.count();
        tally.latest = self.events;
        self.count += u64::from(is_first);
        is_first
    }

    /// The statements that have changed or removed most, then those that have inserted most. Of equal ones, the newest.
    pub(crate) fn largest(&self, limit: usize, dates: Dates) -> Vec<Document> {
        let mut all = Vec::from_iter(self.known.values());
        all.sort_by_key(|Tally { counts, time, .. }| Reverse((counts.rank(), *time)));
        all.into_iter().take(limit).map(|tally| tally.describe(dates)).collect()
    }
}

impl Tally {
    /// A tally that begins with an event, and has not counted it yet.
    pub(crate) fn new(PastEvent { collection, logged }: &PastEvent, stamp: &Stamp) -> Tally {
        Tally {
            stamp: stamp.clone(),
            time: logged.statement_time(),
            is_transaction: logged.transaction.is_some(),
            counts: Counts::default(),
            latest: 0,
            collections: vec![Arc::clone(collection)],
            authors: Vec::new(),
        }
    }

    /// The authors of its commands, which differ in their shapes.
    pub(crate) fn authors(&self) -> impl Iterator<Item = &Author> {
        [&self.stamp.author].into_iter().chain(&self.authors)
    }

    fn add_part(&mut self, collection: &Arc<Watched>, author: &Author) {
        if self.collections.len() < PARTS_MAX
            && self.collections.iter().all(|known| known.id != collection.id)
        {
            self.collections.push(Arc::clone(collection));
        }
        if self.authors.len() < PARTS_MAX && self.authors().all(|known| known != author) {
            self.authors.push(author.clone());
        }
    }

    /// Adds a tally that has one author.
    pub(crate) fn absorb(&mut self, other: &Tally) {
        other.collections.iter().for_each(|collection| self.add_part(collection, &other.stamp.author));
        self.counts.inserted += other.counts.inserted;
        self.counts.updated += other.counts.updated;
        self.counts.deleted += other.counts.deleted;
    }

    pub(crate) fn describe(&self, dates: Dates) -> Document {
        let mut described = dates.statement(&self.stamp, self.time);
        let shapes = self.authors().map(Author::shape);
        described.extend(bson::doc! {
            "shape": Vec::from_iter(shapes).join("; "),
            "transaction": self.is_transaction,
            "collections": Vec::from_iter(self.collections.iter().map(|own| own.namespace.full_name())),
            "inserted": long(self.counts.inserted),
            "updated": long(self.counts.updated),
            "deleted": long(self.counts.deleted),
        });
        described
    }
}
