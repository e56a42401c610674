//! Adds events up by statement.
//!
//! Always holds: memory is bounded. If there are too many statements, the smaller half is forgotten. One of those that has further events
//! counts as a new statement.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Author, Stamp, StatementId, Timestamp};
use bson::Document;
use query::change_log::{Change, Event};

use super::shown::{Dates, long};
use crate::changes::{PastEvent, Watched};

/// Most statements that are known at a time.
const STATEMENTS_MAX: usize = 20_000;
/// Most collections, and most shapes, that are known of a statement.
const PARTS_MAX: usize = 8;

/// The numbers of some events.
#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    pub(super) inserted: u64,
    pub(super) updated: u64,
    pub(super) deleted: u64,
}

impl Counts {
    pub(super) fn add(&mut self, event: &Event) {
        *match event.change {
            Change::Insert(_) => &mut self.inserted,
            Change::Replace(_) | Change::Update { .. } => &mut self.updated,
            Change::Delete => &mut self.deleted,
        } += event.count();
    }

    pub(super) fn total(self) -> u64 {
        self.inserted + self.updated + self.deleted
    }
}

/// What one statement has done.
struct Tally {
    stamp: Stamp,
    time: Timestamp,
    is_transaction: bool,
    counts: Counts,
    collections: Vec<Arc<Watched>>,
    /// Those of the further commands of a transaction.
    authors: Vec<Author>,
}

/// See the module's comment.
#[derive(Default)]
pub(super) struct Tallies {
    known: BTreeMap<StatementId, Tally>,
    /// The number of statements.
    pub(super) count: u64,
}

impl Tallies {
    /// Returns whether the event is the first one of its statement.
    pub(super) fn add(&mut self, PastEvent { collection, logged }: &PastEvent, stamp: &Stamp) -> bool {
        if self.known.len() >= STATEMENTS_MAX {
            let mut all = Vec::from_iter(std::mem::take(&mut self.known));
            all.sort_by_key(|(_, tally)| Reverse((tally.counts.total(), tally.time)));
            self.known.extend(all.into_iter().take(STATEMENTS_MAX / 2));
        }
        let tally = self.known.entry(stamp.statement).or_insert_with(|| Tally {
            stamp: stamp.clone(),
            time: logged.statement_time(),
            is_transaction: logged.transaction.is_some(),
            counts: Counts::default(),
            collections: Vec::new(),
            authors: Vec::new(),
        });
        let is_first = tally.counts.total() == 0;
        tally.counts.add(&logged.event);
        if tally.collections.len() < PARTS_MAX
            && tally.collections.iter().all(|known| known.id != collection.id)
        {
            tally.collections.push(Arc::clone(collection));
        }
        if stamp.author != tally.stamp.author
            && tally.authors.len() < PARTS_MAX
            && !tally.authors.contains(&stamp.author)
        {
            tally.authors.push(stamp.author.clone());
        }
        self.count += u64::from(is_first);
        is_first
    }

    /// The statements that have changed or removed most, then those that have inserted most. Of equal ones, the newest.
    pub(super) fn largest(&self, limit: usize, dates: Dates) -> Vec<Document> {
        let mut all = Vec::from_iter(self.known.values());
        all.sort_by_key(|Tally { counts, time, .. }| {
            Reverse((counts.updated + counts.deleted, counts.inserted, *time))
        });
        all.into_iter().take(limit).map(|tally| tally.describe(dates)).collect()
    }
}

impl Tally {
    fn describe(&self, dates: Dates) -> Document {
        let mut described = dates.statement(&self.stamp, self.time);
        let shapes = [&self.stamp.author].into_iter().chain(&self.authors).map(Author::shape);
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
