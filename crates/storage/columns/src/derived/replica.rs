//! The policy for the columns of one replica: when they are built, widened, refreshed and dropped.
//!
//! Writes only leave their keys in a journal. The next scan brings the columns up to date, unless that costs more than reading the
//! documents. Invariant: between two scans, writes cause about as much background work as one scan of the documents, at most.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::MonoTime;
use document::path::NeededPaths;
use futures::future::BoxFuture;
use minicbor::{Decode, Encode};
use segments::{Index, Lag, Segments};
use storage::KeyspaceName;

use super::definition::{Definition, path_names};
use super::usage::Usage;

/// A build costs about as much as this many scans. The number doubles with each setback.
const SCANS_MIN: u32 = 3;
const SETBACKS_MAX: u32 = 8;
/// So many served scans make up for all setbacks.
const SCANS_THAT_PAY: u64 = 16;
/// A new row for a changed document costs about as much as a scan of this many documents.
const DOCUMENTS_PER_CHANGE: u64 = 8;
/// So many are cheap in any shard.
const CHANGES_MIN: u64 = 256;
/// After so many refreshes in a row that have served no scan, the columns are dropped.
const VAIN_REFRESHES_MAX: u32 = 2;
/// How long stale columns wait for a scan.
const STALE_MAX: Duration = Duration::from_secs(600);
/// How often the work of scans is saved.
const SAVE_INTERVAL: Duration = Duration::from_secs(15);

/// Background work. It fails only with a fault of the store.
pub(super) type Work = BoxFuture<'static, storage::Result<()>>;

/// The most changed documents for which columns are cheaper than a scan of all.
pub(super) fn changes_max(documents: u64) -> u64 {
    (documents / DOCUMENTS_PER_CHANGE).max(CHANGES_MIN)
}

/// The columns of one or several shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ColumnStats {
    /// The greatest state of a shard.
    #[n(0)]
    pub state: ColumnState,
    /// The paths.
    #[n(1)]
    pub paths: BTreeSet<String>,
    /// Their size.
    #[n(2)]
    pub bytes: u64,
    /// The number of shards.
    #[n(3)]
    pub shards: u64,
    /// The most scans that a shard has served.
    #[n(4)]
    pub scans: u64,
}

/// Whether columns serve scans.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub enum ColumnState {
    /// All do.
    #[default]
    #[n(0)]
    Ready,
    /// Too many documents have changed. The next scan starts a refresh.
    #[n(1)]
    Stale,
    /// Some are being built or repaired.
    #[n(2)]
    Building,
}

impl ColumnStats {
    /// The sum with those of another shard.
    #[must_use]
    pub fn with(mut self, other: ColumnStats) -> ColumnStats {
        self.paths.extend(other.paths);
        ColumnStats {
            state: self.state.max(other.state),
            paths: self.paths,
            bytes: self.bytes + other.bytes,
            shards: self.shards + other.shards,
            scans: self.scans.max(other.scans),
        }
    }
}

/// The columns of one definition.
#[derive(Clone)]
pub(super) struct ColumnSet {
    pub(super) definition: Arc<Definition>,
    pub(super) index: Arc<Index>,
}

impl ColumnSet {
    fn refresh(&self) -> Option<Work> {
        self.index.refresh(self.definition.clone())
    }
}

#[derive(Default)]
pub(super) struct ReplicaColumns {
    usage: Usage,
    /// The older one serves until the newer one is built.
    pub(super) sets: Vec<ColumnSet>,
    /// Whether the paths of `usage` should become a new set.
    wants_build: bool,
    /// Whether paths have expired since the last scan.
    has_expired_paths: bool,
    /// How often the columns were dropped because they failed or did not pay.
    setbacks: u32,
    ledger: Ledger,
}

/// What the present columns have cost and saved.
#[derive(Default)]
struct Ledger {
    scans: u64,
    /// The changed documents that background work has taken in since the last served scan.
    unpaid_changes: u64,
    vain_refreshes: u32,
    /// Whether a scan could not use the columns that it needs.
    is_missed: bool,
    stale_since: Option<MonoTime>,
    saved: MonoTime,
}

impl ReplicaColumns {
    /// Takes over columns from before the node's start.
    pub(super) fn adopt(&mut self, set: ColumnSet, now: MonoTime) {
        for _ in 0..SCANS_MIN {
            self.usage.add(&set.definition.paths, now, SCANS_MIN);
        }
        self.sets.push(set);
        self.sets.sort_by_key(|set| set.definition.paths.iter().count());
    }

    /// The newest built set that has these paths.
    pub(super) fn covering(&self, paths: &NeededPaths) -> Option<&ColumnSet> {
        self.sets.iter().rfind(|set| set.definition.paths.covers(paths) && set.index.is_built())
    }

    pub(super) fn count_served(&mut self, paths: &NeededPaths, now: MonoTime) {
        self.usage.add(paths, now, SCANS_MIN);
        self.ledger = Ledger { scans: self.ledger.scans + 1, saved: self.ledger.saved, ..Ledger::default() };
        if self.ledger.scans >= SCANS_THAT_PAY {
            self.setbacks = 0;
        }
        // Only now is it known that the other paths do not expire too.
        if let (true, Some(set)) = (std::mem::take(&mut self.has_expired_paths), self.sets.last()) {
            self.wants_build |=
                self.usage.paths().iter().count() * 4 <= set.definition.paths.iter().count() * 3;
        }
    }

    /// Counts a scan that has read the documents. Returns whether that makes work due.
    pub(super) fn count_missed(&mut self, paths: &NeededPaths, now: MonoTime) -> bool {
        let have_earned = self.usage.add(paths, now, SCANS_MIN << self.setbacks);
        let is_due = match self.sets.last().is_some_and(|set| set.definition.paths.covers(paths)) {
            true => &mut self.ledger.is_missed,
            false if have_earned => &mut self.wants_build,
            false => return false,
        };
        !std::mem::replace(is_due, true)
    }

    /// Forgets unused paths. Returns whether any is left.
    pub(super) fn expire(&mut self, now: MonoTime, unused: Duration) -> bool {
        self.has_expired_paths |= self.usage.expire(now, unused);
        !self.usage.is_empty()
    }

    /// Drops the columns, and makes the next ones harder to earn.
    pub(super) fn give_up(&mut self) {
        self.usage.reset();
        self.setbacks = SETBACKS_MAX.min(self.setbacks + u32::from(!self.sets.is_empty()));
        (self.sets, self.wants_build, self.ledger) = Default::default();
    }

    /// Drops the sets that have failed or are replaced, and begins the one that is wanted. Returns whether it has begun one.
    pub(super) fn replace_sets(&mut self, segments: &Segments, keyspace: KeyspaceName) -> bool {
        if self.sets.iter().any(|set| set.index.has_ended() || set.index.status().failure.is_some()) {
            self.give_up();
        }
        if self.sets.last().is_some_and(|set| !set.index.is_built()) {
            return false;
        }
        self.sets.drain(..self.sets.len().saturating_sub(1));
        if !std::mem::take(&mut self.wants_build) {
            return false;
        }
        // Paths with fewer scans come along, because most of a build's cost is its pass over the documents.
        let definition = Arc::new(Definition::new(self.usage.paths()));
        self.sets
            .push(ColumnSet { index: segments.optional_index(keyspace, definition.encode()), definition });
        self.ledger.stale_since = None;
        true
    }

    /// The work on the newest set that is due and pays.
    pub(super) fn next_work(&mut self, now: MonoTime) -> Option<Work> {
        let (set, ledger) = (self.sets.last()?, &mut self.ledger);
        let (is_missed, work) = (std::mem::take(&mut ledger.is_missed), set.refresh()?);
        let lag = set.index.lag();
        let changes = || set.index.changed_documents().unwrap_or(u64::MAX);
        let affordable = || changes_max(set.index.status().documents);
        if lag == Lag::Unbuilt {
            ledger.stale_since = None;
        } else if is_missed && (ledger.stale_since.is_some() || changes() > affordable()) {
            (ledger.stale_since, ledger.unpaid_changes) = (None, 0);
            ledger.vain_refreshes += 1;
        } else if ledger.stale_since.is_none() {
            if lag == Lag::Journaled || lag == Lag::Unsaved && now.since(ledger.saved) < SAVE_INTERVAL {
                return None;
            }
            ledger.unpaid_changes = ledger.unpaid_changes.saturating_add(changes());
            ledger.stale_since = (ledger.unpaid_changes > affordable()).then_some(now);
        }
        if ledger.vain_refreshes > VAIN_REFRESHES_MAX
            || ledger.stale_since.is_some_and(|since| now.since(since) >= STALE_MAX)
        {
            self.give_up();
            return None;
        }
        ledger.saved = now;
        ledger.stale_since.is_none().then_some(work)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.sets.iter().map(|set| set.index.status().bytes).sum()
    }

    /// `None` unless it has columns, or is about to.
    pub(super) fn stats(&self) -> Option<ColumnStats> {
        let (state, paths) = if self.wants_build {
            (ColumnState::Building, path_names(&self.usage.paths()))
        } else {
            let set = self.sets.last()?;
            let state = match set.index.lag() {
                Lag::Unbuilt => ColumnState::Building,
                lag if lag == Lag::Lost || self.ledger.stale_since.is_some() => ColumnState::Stale,
                _ => ColumnState::Ready,
            };
            (state, path_names(&set.definition.paths))
        };
        Some(ColumnStats { state, paths, bytes: self.bytes(), shards: 1, scans: self.ledger.scans })
    }
}
