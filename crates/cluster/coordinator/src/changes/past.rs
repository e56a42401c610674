//! Reads the change logs for the history: from a time, or from where they begin, up to the present.
//!
//! Always holds: a reader gets the wanted events of all writes that were acknowledged before it was opened, in their order, or learns that
//! they are lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, CollectionId, Error, EventPosition, LogIndex, NodeId, Result, ShardId, Timestamp};
use catalog::log::EndedLog;
use catalog::log::LogRecord;
use catalog::{Catalog, CollectionRecord};
use cluster::OperationContext;
use cluster::command::Scope;
use cluster::peer::{ShardRead, ShardReads};
use query::change_log::{HistoryRead, LogId, LogRead, LoggedEvent};

use super::ChangeStreams;
use super::change::{Change, Watched, What};
use super::feed::Demand;
use super::merge::{HistoryMerge, Merge, READS_MAX, Step, ask};
use super::timeline::CatalogCopy;

/// How long a reader waits for a report before it looks again.
const PAUSE: Duration = Duration::from_millis(10);
/// How long it waits to hear that a shard without a log has had no writes.
const SILENCE_WAIT: Duration = Duration::from_secs(5);
/// How long a node may take to say where its logs begin.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// A reader of past events, which ends at the time when it was opened.
pub struct PastReader {
    streams: Arc<ChangeStreams>,
    merge: Merge,
    /// The present when it was opened.
    pub now: Timestamp,
    /// The cluster's log has lost what has happened up to this time.
    trimmed: Timestamp,
    /// Whether it also gets the events of writes that have changed nothing.
    pub has_unchanged: bool,
}

/// An event, and its collection with the name that it had then.
pub struct PastEvent {
    /// Its collection.
    pub collection: Arc<Watched>,
    /// The event, and its place in the log.
    pub logged: LoggedEvent,
}

/// What a reader may have missed.
#[derive(Default)]
pub struct Losses {
    /// Anything up to this time.
    pub all: Option<Timestamp>,
    /// Events of these collections, up to these times.
    pub collections: BTreeMap<CollectionId, (Arc<Watched>, Timestamp)>,
}

impl ChangeStreams {
    /// A time after all acknowledged writes to the databases of a scope.
    pub async fn present(&self, cx: &OperationContext, scope: &Scope) -> Result<Timestamp> {
        self.cluster.catalog.now().await?;
        // Unlike a collection, a database may have time series.
        let scope =
            if let Scope::Collection(name) = scope { &Scope::Database(name.database.clone()) } else { scope };
        let limit = Duration::from_millis(cx.time_left_ms(&self.cluster.clock));
        let prepared = tokio::time::timeout(limit, self.prepare_stream(cx, scope)).await;
        Ok(prepared.map_err(|_| unavailable())??.1)
    }

    /// A reader of some collections from a time up to `now`, which must be a [`ChangeStreams::present`].
    pub fn read_past(
        self: &Arc<Self>,
        (from, now): (Timestamp, Timestamp),
        read: HistoryRead,
        is_wanted: impl Fn(&Watched) -> bool + Send + Sync + 'static,
    ) -> PastReader {
        let trimmed = self.cluster.catalog.copy().log_head().map(|head| head.trimmed).unwrap_or_default();
        let from = EventPosition::first_at(from.min(now)).max(EventPosition::first_after(trimmed));
        let mut merge = Merge::new(Arc::clone(self), Scope::Everything, from);
        merge.history = Some(HistoryMerge { read, is_wanted: Box::new(is_wanted), lost: BTreeMap::new() });
        PastReader { streams: Arc::clone(self), merge, now, trimmed, has_unchanged: false }
    }

    /// The logs of the shards that have ended.
    pub async fn ended_logs(&self) -> Result<Vec<EndedLog>> {
        CatalogCopy::read(&self.cluster.catalog, &OperationContext::default()).await?.ended_logs()
    }

    /// For each of some logs on a node, the time of the newest event that it has lost, or zero. `None` if its replica does not answer. This
    /// reads no event, and wakes no shard.
    pub async fn trimmed_until(
        &self,
        cx: &OperationContext,
        node: NodeId,
        logs: &[(ShardId, LogId)],
    ) -> Vec<Option<Timestamp>> {
        let (from, mut times) = (EventPosition::first_at(Timestamp::default()), Vec::new());
        let read = |&(shard, log): &(ShardId, LogId)| ShardRead {
            shard,
            applied: Some(LogIndex(0)),
            read: LogRead {
                log,
                from,
                until: from,
                bytes_max: 0,
                takes_first: false,
                history: Some(HistoryRead::Everything),
            },
        };
        for chunk in logs.chunks(READS_MAX) {
            let pages = ask(self, cx, node, ShardReads(chunk.iter().map(read).collect()));
            let pages = tokio::time::timeout(PROBE_TIMEOUT, pages).await.unwrap_or_default();
            if pages.len() != chunk.len() {
                break;
            }
            times.extend(pages.into_iter().map(|page| Some(page.ok()?.lost.unwrap_or(from).time)));
        }
        times.resize(logs.len(), None);
        times
    }

    /// Reads the catalog's log in this node's copy, from a position on. Returns the catalog after its last record.
    pub async fn read_definitions(
        &self,
        from: EventPosition,
        visit: &mut (dyn FnMut(EventPosition, LogRecord) + Send),
    ) -> Result<Arc<Catalog>> {
        CatalogCopy::read(&self.cluster.catalog, &OperationContext::default()).await?.visit(from, visit)
    }

    /// Leaves out the collections whose shards are known to have no entry from the start of a period on. This needs no change log.
    pub async fn maybe_written<'c>(
        &self,
        mut records: Vec<&'c Arc<CollectionRecord>>,
        (since, until): (Timestamp, Timestamp),
    ) -> Vec<&'c Arc<CollectionRecord>> {
        let (_running, began) = (self.feed.subscribe(), self.cluster.clock.monotonic());
        let newest = |record: &CollectionRecord| {
            let reports = self.feed.reports();
            record.shard_map.shards.iter().try_fold(Timestamp::default(), |newest, placed| {
                Some(reports.closed(placed.shard).filter(|closed| closed.time >= until)?.newest.max(newest))
            })
        };
        while records.iter().any(|record| newest(record).is_none())
            && self.cluster.clock.monotonic().since(began) < SILENCE_WAIT
        {
            self.feed.ask(Demand { time: until, ..Demand::default() });
            tokio::time::sleep(PAUSE).await;
        }
        records.retain(|record| newest(record).is_none_or(|newest| newest >= since));
        records
    }
}

impl PastReader {
    /// The next events. `None` at the end.
    pub async fn next(&mut self, cx: &OperationContext) -> Result<Option<Vec<PastEvent>>> {
        let (ChangeStreams { cluster, feed, .. }, goal) =
            (&*self.streams, EventPosition::first_after(self.now));
        let (mut reached, mut since) = (self.merge.next, cluster.clock.monotonic());
        while self.merge.next < goal {
            cluster.threads.yield_and_check_deadline(cx).await?;
            let mut reports = feed.changes();
            let Step { changes, wait, .. } = self.merge.step(cx).await?;
            let events = changes.into_iter().filter(|change| change.position < goal).filter_map(into_event);
            let events =
                Vec::from_iter(events.filter(|past| self.has_unchanged || !past.logged.event.is_unchanged()));
            if !events.is_empty() {
                return Ok(Some(events));
            }
            if self.merge.next > reached {
                (reached, since) = (self.merge.next, cluster.clock.monotonic());
            } else if cluster.clock.monotonic().since(since)
                >= Duration::from_millis(cx.time_left_ms(&cluster.clock))
            {
                return Err(unavailable());
            }
            if let Some(wait) = wait.filter(|_| self.merge.next < goal) {
                feed.ask(Demand { time: wait.time.max(self.now), ..Demand::default() });
                let _ = tokio::time::timeout(PAUSE, reports.changed()).await;
            }
        }
        Ok(None)
    }

    /// What it has missed so far.
    pub fn into_losses(self) -> Losses {
        let collections = self.merge.history.map(|history| history.lost).unwrap_or_default();
        Losses { all: Some(self.trimmed).filter(|trimmed| *trimmed != Timestamp::default()), collections }
    }
}

fn into_event(change: Arc<Change>) -> Option<PastEvent> {
    let Change { position, wall_ms, what, .. } = Arc::into_inner(change)?;
    let What::Document { collection, event, transaction } = what else { return None };
    Some(PastEvent { collection, logged: LoggedEvent { position, wall_ms, event, transaction } })
}

fn unavailable() -> Error {
    Error::new(
        Code::HOST_UNREACHABLE,
        "The history cannot be read, because a shard has no primary. See psdb status",
    )
}
