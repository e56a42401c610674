//! Records in the catalog how far an undo of several steps is (`catalog::RunningUndo`), and lists these records.
//!
//! The record keeps the events that a second run would need. It also lets that run wait for the first one. Two runs at once would lose
//! nothing, but each would report the other's writes as conflicts.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use access::Authority;
use base::{Code, CollectionId, Error, Result, StatementId, Timestamp};
use bson::spec::BinarySubtype;
use bson::{Binary, Document, doc};
use catalog::RunningUndo;
use cluster::OperationContext;
use cluster::command::Scope;
use document::DocBuf;

use crate::documents::Goal;
use crate::history::History;
use crate::shown::{Dates, events_from, long};

/// How often a record is renewed.
const INTERVAL: Duration = Duration::from_secs(1);
/// A run whose record stays the same for so long was interrupted.
const SILENCE: Duration = Duration::from_secs(5);
/// How often a second run looks at the record of the first.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// Most collections that a record lists.
const COLLECTIONS_MAX: usize = 1_000;

impl History {
    /// Runs the work of an undo under its record. `passed` is how far that is. The record stays if the work fails.
    /// It also covers `further` collections, whose events are needed `since` a time.
    pub(crate) async fn with_progress<T>(
        &self,
        cx: &OperationContext,
        (goal, command): (&Goal, &DocBuf),
        (further, since): (Vec<CollectionId>, Option<Timestamp>),
        passed: &AtomicU64,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        self.await_other_run(cx, goal.id).await?;
        let is_listed = goal.collections.len() + further.len() <= COLLECTIONS_MAX;
        let record = RunningUndo {
            id: goal.id,
            runner: self.cluster.entropy.next_u64().cast_signed(),
            command: Binary { subtype: BinarySubtype::Generic, bytes: command.bytes().to_vec() },
            collections: goal.collections.iter().copied().chain(further).filter(|_| is_listed).collect(),
            since: events_from(since.map_or(goal.first, |since| since.min(goal.first))),
            renewed: self.cluster.clock.now(),
            done: 0,
            total: long(goal.counts.total()),
        };
        self.store(&record).await?;
        let done = tokio::select! {
            biased;
            done = work => done?,
            displaced = self.keep_renewed(record, passed) => return Err(displaced),
        };
        // Otherwise it ends with its lifetime.
        let _ = self.abandon(vec![goal.id]).await;
        Ok(done)
    }

    pub(crate) fn record_of(&self, id: StatementId) -> Option<RunningUndo> {
        self.cluster
            .catalog
            .copy()
            .undos()
            .running(self.cluster.clock.state().events_ms)
            .find(|undo| undo.id == id)
    }

    /// Waits until none of the unfinished undos with these ids runs any more, and returns them.
    pub(crate) async fn await_undos(
        &self,
        cx: &OperationContext,
        ids: &[(StatementId, StatementId)],
    ) -> Result<Vec<StatementId>> {
        let catalog = self.cluster.catalog.now().await?;
        let all = catalog.undos().running(self.cluster.clock.state().events_ms).map(|undo| undo.id);
        let chosen =
            Vec::from_iter(all.filter(|id| ids.iter().any(|(first, last)| (first..=last).contains(&id))));
        for id in &chosen {
            self.await_other_run(cx, *id).await?;
        }
        Ok(chosen)
    }

    /// Removes the records of undos, so that nobody resumes them.
    pub(crate) async fn abandon(&self, ids: Vec<StatementId>) -> Result<()> {
        self.cluster.catalog.change_settings(ids.into_iter().map(RunningUndo::removal).collect()).await
    }

    async fn await_other_run(&self, cx: &OperationContext, id: StatementId) -> Result<()> {
        self.cluster.catalog.now().await?;
        let (clock, mut seen) = (&self.cluster.clock, None);
        while let Some(other) = self.record_of(id).filter(|other| self.is_running(other)) {
            // The cluster's clock stands still while it is ahead of the wall clock.
            match seen.filter(|(renewed, _)| *renewed == other.renewed) {
                Some((_, since)) if clock.monotonic().since(since) >= SILENCE => break,
                Some(_) => {}
                None => seen = Some((other.renewed, clock.monotonic())),
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
            cx.check(clock.monotonic())?;
        }
        Ok(())
    }

    fn is_running(&self, undo: &RunningUndo) -> bool {
        u128::try_from(self.cluster.clock.now().millis() - undo.renewed.millis()).unwrap_or(0)
            < SILENCE.as_millis()
    }

    async fn store(&self, record: &RunningUndo) -> Result<()> {
        self.cluster.catalog.change_settings(self.cluster.catalog.copy().undos().renew(record)?).await
    }

    /// Ends only when another run has taken the record.
    async fn keep_renewed(&self, mut record: RunningUndo, passed: &AtomicU64) -> Error {
        loop {
            tokio::time::sleep(INTERVAL).await;
            if self.record_of(record.id).is_some_and(|current| current.runner != record.runner) {
                return Error::new(
                    Code::CONFLICTING_OPERATION_IN_PROGRESS,
                    "Another command has taken this undo over",
                );
            }
            (record.renewed, record.done) = (self.cluster.clock.tick(), long(passed.load(Ordering::Relaxed)));
            // The writes need no catalog, and the next round tries again.
            let _ = self.store(&record).await;
        }
    }

    pub(crate) async fn list_unfinished(
        &self,
        cx: &OperationContext,
        authority: Option<Arc<Authority>>,
    ) -> Result<Document> {
        let (catalog, dates) = (self.cluster.catalog.now().await?, Dates::of(&self.cluster));
        let sight = self.sight(cx, &Scope::Everything, authority).await?;
        let is_visible = |undo: &RunningUndo| {
            let mut records = catalog
                .collections()
                .filter(|record| undo.concerns(record.id) && !record.is_archive())
                .peekable();
            records.peek().is_some()
                && records.all(|record| {
                    sight.may_see(&record.namespace) && !sight.is_former(&record.namespace, undo.since)
                })
        };
        let describe = |undo: RunningUndo| {
            doc! {
                "undo": undo.id.to_string(),
                "running": self.is_running(&undo),
                "renewed": dates.date(undo.renewed),
                "done": undo.done,
                "total": undo.total,
                "command": Document::from_reader(&undo.command.bytes[..]).unwrap_or_default(),
            }
        };
        let undos = catalog.undos().running(self.cluster.clock.state().events_ms).filter(is_visible);
        Ok(doc! { "unfinished": Vec::from_iter(undos.map(describe)) })
    }
}
