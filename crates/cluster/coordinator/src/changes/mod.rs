//! Change streams (`docs/decisions/043-change-streams.md`).
//!
//! Every shard has a log of its events, and so has the catalog. The `feed` learns from all nodes up to which time each log is
//! closed. A `merge` reads the logs of a scope up to there, in the order of their positions, and its `timeline` follows the
//! collections through the catalog's log. A `window` keeps the latest changes of a merge for all streams that are as far. A
//! `stream` makes its client's events of them (`event`, `definitions`), with a `token` each. Its `sieve` passes over most changes
//! that its pipeline would refuse. The history reads a merge of its own, up to the present (`past`).
//!
//! Always holds: a stream has every event after its start once, or fails with `ChangeStreamHistoryLost` (286). It waits out
//! elections and reshards. No write ever waits for it.

mod change;
mod definitions;
mod event;
mod feed;
mod horizons;
mod lookup;
mod merge;
mod options;
mod past;
pub(crate) mod raw;
mod sieve;
mod signal;
mod stream;
mod timeline;
mod token;
mod window;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::{Code, Error, EventPosition, Result, ShardId, Timestamp};
use bson::{Document, doc};
use catalog::Catalog;
use catalog::log::LogHead;
use cluster::command::{AggregateCommand, ChangeMetrics, CursorId, ReadSpec, Scope, StreamStatus, Watch};
use cluster::context::read_time::ReadAt;
use cluster::{Cluster, OperationContext};
use document::DocBuf;
use document::pipeline::Pipeline;
use futures::FutureExt;
use query::change_log::history_lost;
use query::tree::LogicalPlan;
use replica::bugs::Bug;
use shard::ShardService;

use self::feed::{Demand, Feed};
use self::options::{Options, Start};
use self::stream::Patience;
use self::token::{Kind, StreamPlace};
use self::window::Windows;
use crate::batch_size::{BatchSize, first_batch};

pub use self::change::Watched;
pub use self::horizons::Horizons;
pub use self::lookup::Finder;
pub use self::options::is_change_stream;
pub use self::past::{Losses, PastEvent, PastReader};
pub(crate) use self::stream::Stream;

/// How long a `getMore` waits for events unless its client says so, as in MongoDB.
const WAIT_DEFAULT: Duration = Duration::from_secs(1);
/// How often an opening stream checks its deadline.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Opens the change streams of this node's clients, and has what they share.
pub struct ChangeStreams {
    cluster: Arc<Cluster>,
    shards: Arc<ShardService>,
    feed: Arc<Feed>,
    windows: Windows,
    events_sent: AtomicU64,
}

/// A new stream and its first events.
pub struct OpenedStream {
    pub(crate) namespace: String,
    pub(crate) scope: Scope,
    /// `None` if it has ended.
    pub(crate) rest: Option<Box<Stream>>,
    pub(crate) batch: Vec<DocBuf>,
    pub(crate) resume_token: DocBuf,
}

impl ChangeStreams {
    pub(crate) fn new(cluster: Arc<Cluster>, shards: Arc<ShardService>) -> ChangeStreams {
        let feed = Arc::new(Feed::new(Arc::clone(&cluster), Arc::clone(&shards)));
        ChangeStreams { cluster, shards, feed, windows: Windows::default(), events_sent: AtomicU64::new(0) }
    }

    /// `aggregate` with `$changeStream`. Without a start, the stream has no write that was acknowledged before the call, and every
    /// write that begins after it.
    pub async fn watch(
        self: &Arc<Self>,
        finder: &dyn Finder,
        cx: &OperationContext,
        command: AggregateCommand,
    ) -> Result<OpenedStream> {
        let arrival = self.start_at_arrival();
        self.cluster.threads.offload(cx).await;
        self.open_stream(finder, cx, self.parse_stream(cx, &command)?, &command, arrival).boxed().await
    }

    /// The present time, if a stream can start there. The clock of a single node is past all acknowledged writes without a question to
    /// anybody. Programs write right after `watch()` without waiting for its reply, and a later start would miss that write.
    fn start_at_arrival(&self) -> Option<Timestamp> {
        let catalog = self.cluster.catalog.copy();
        let is_possible = catalog.nodes().count() == 1
            && catalog.log_head().is_some()
            && !catalog.active().any(|record| catalog.logging().is_switching(record));
        is_possible.then(|| self.cluster.clock.tick())
    }

    /// See `router::BackupBackend::changes`.
    pub async fn watch_everything(
        self: &Arc<Self>,
        finder: &dyn Finder,
        cx: &OperationContext,
        after: Option<String>,
    ) -> Result<OpenedStream> {
        let start = after.as_deref().map(StreamPlace::parse).transpose()?;
        let start = start.map_or(Start::Now, |(place, history)| Start::After(place, history));
        let options = Options {
            scope: Scope::Everything,
            start,
            shown: Default::default(),
            stages: Vec::new(),
            splits: false,
        };
        let namespace = base::Namespace::of_command("psdbChanges");
        let command = AggregateCommand {
            namespace,
            pipeline: Vec::new(),
            read: ReadSpec::default(),
            batch_size: Some(0),
        };
        let context = self.cluster.contexts.for_read(cx, None, &command.read);
        self.open_stream(finder, cx, (options, Vec::new(), context), &command, None).boxed().await
    }

    async fn open_stream(
        self: &Arc<Self>,
        finder: &dyn Finder,
        cx: &OperationContext,
        (options, stages, context): (Options, Vec<document::pipeline::Stage>, document::EvalContext),
        command: &AggregateCommand,
        arrival: Option<Timestamp>,
    ) -> Result<OpenedStream> {
        let limit = Duration::from_millis(cx.time_left_ms(&self.cluster.clock));
        let prepared = tokio::time::timeout(limit, self.prepare_stream(cx, &options.scope)).await;
        let (head, now) = prepared.map_err(|_| self.not_available(cx, &options.scope))??;
        let reached = match options.start {
            Start::Now => {
                StreamPlace::new(EventPosition::first_at(arrival.unwrap_or(now)), Kind::HighWaterMark)
            }
            Start::At(time) => StreamPlace::new(EventPosition::first_at(time), Kind::HighWaterMark),
            Start::After(place, history) if history == head.history => place,
            Start::After(..) => {
                return Err(history_lost("the token is from another cluster, or from before a recovery"));
            }
        };
        let is_new = matches!(options.start, Start::Now);
        if !is_new {
            self.check_start(cx, &options.scope, reached).boxed().await?;
        }
        let mut stream = Box::new(Stream::new(self, options, &stages, context, (reached, head.history)));
        let (mut batch, mut more) = (Vec::new(), true);
        if !(is_new && self.cluster.host.has_bug(Bug::StartNotClosed)) {
            let (goal, until) = (EventPosition::first_after(now), self.cluster.clock.monotonic() + limit);
            // For an old start, the first step finds out whether the history is there.
            let first_step =
                if is_new { goal } else { EventPosition::first_after(reached.position.time).min(goal) };
            while !stream.await_closed(cx, first_step, CHECK_INTERVAL).await? {
                if self.cluster.clock.monotonic() >= until {
                    return Err(self.not_available(cx, &stream.watch.scope));
                }
            }
            let patience = Patience::AllBefore(goal, WAIT_DEFAULT.min(limit / 2));
            more = stream.fill(finder, cx, (&first_batch(command.batch_size), patience), &mut batch).await?;
        }
        let (namespace, resume_token) = (command.namespace.to_string(), stream.token());
        let scope = stream.watch.scope.clone();
        Ok(OpenedStream { namespace, scope, rest: more.then_some(stream), batch, resume_token })
    }

    fn parse_stream(
        &self,
        cx: &OperationContext,
        command: &AggregateCommand,
    ) -> Result<(Options, Vec<document::pipeline::Stage>, document::EvalContext)> {
        if !matches!(cx.at, ReadAt::Now) {
            let message = "Operation not permitted in transaction :: caused by :: Aggregation stage $changeStream cannot run within a \
                           multi-document transaction, nor with read concern 'snapshot'.";
            return Err(Error::new(Code::OPERATION_NOT_SUPPORTED_IN_TRANSACTION, message));
        }
        let options = Options::parse(&command.namespace, &command.pipeline)?;
        // The default collation of a collection does not apply to its events.
        let mut context = self.cluster.contexts.for_read(cx, None, &command.read);
        context.variables.scripts = document::script::Scripts::Forbidden;
        let pipeline = Pipeline::parse(&options.stages, &context.variables)?;
        if pipeline
            .stages
            .iter()
            .any(|stage| matches!(stage, document::pipeline::Stage::Match(filter) if filter.text().is_some()))
        {
            return Err(Error::new(
                Code::TEXT_MATCH_NOT_FIRST,
                "$match with $text is only allowed as the first pipeline stage",
            ));
        }
        let stages = LogicalPlan::new(None, &options.stages, pipeline, None)
            .optimized(&context.variables)?
            .into_stages();
        Ok((options, stages, context))
    }

    /// `explain` of a change stream.
    pub fn explain(&self, cx: &OperationContext, command: &AggregateCommand) -> Result<Document> {
        self.parse_stream(cx, command)?;
        Ok(doc! { "stages": command.pipeline.clone() })
    }

    /// Waits until the scope can be watched. Returns the head of the catalog's log, and a time after all acknowledged writes.
    async fn prepare_stream(&self, cx: &OperationContext, scope: &Scope) -> Result<(LogHead, Timestamp)> {
        let ready = |catalog: &Catalog| match check_watchable(catalog, scope) {
            // When a log starts after an upgrade, all earlier history ends.
            Ok(()) if catalog.active().any(|record| catalog.logging().is_switching(record)) => None,
            Ok(()) => catalog.log_head().map(Ok),
            Err(error) => Some(Err(error)),
        };
        let head = self.cluster.catalog.wait_for(cx, ready).await??;
        let (feed, asked) = (&self.feed, self.cluster.clock.tick());
        let _running = feed.subscribe();
        loop {
            let (mut changes, catalog) = (feed.changes(), self.cluster.catalog.copy());
            let have_answered = {
                let reports = feed.reports();
                shards_of(&catalog, scope).into_iter().all(|shard| reports.has_answered(shard, asked))
            };
            if have_answered {
                return Ok((head, self.cluster.clock.tick()));
            }
            cx.check(self.cluster.clock.monotonic())?;
            feed.ask(Demand { asked, ..Demand::default() });
            let _ = tokio::time::timeout(CHECK_INTERVAL, changes.changed()).await;
        }
    }

    fn not_available(&self, cx: &OperationContext, scope: &Scope) -> Error {
        cx.check(self.cluster.clock.monotonic()).err().unwrap_or_else(|| {
            let message = format!(
                "A change stream on {scope} cannot be opened, because a shard has no primary. See psdb status"
            );
            Error::new(Code::HOST_UNREACHABLE, message)
        })
    }

    /// `getMore`. The client's time limit ends the wait, and not the operation. Returns whether there may be more events.
    pub(crate) async fn resume(
        &self,
        finder: &dyn Finder,
        cx: &OperationContext,
        stream: &mut Stream,
        size: &BatchSize,
        batch: &mut Vec<DocBuf>,
    ) -> Result<bool> {
        let wait =
            cx.deadline.map_or(WAIT_DEFAULT, |deadline| deadline.since(self.cluster.clock.monotonic()));
        let cx = &OperationContext { deadline: None, ..cx.clone() };
        stream.fill(finder, cx, (size, Patience::AnyEvent(wait)), batch).await
    }

    /// Adds these open streams to the metrics of the change logs.
    pub fn metrics(&self, open: Vec<(CursorId, Arc<Watch>)>, logs: ChangeMetrics) -> ChangeMetrics {
        let now_ms = self.cluster.clock.now().millis();
        let status = |(cursor, watch): (_, Arc<Watch>)| {
            let lag_ms = u64::try_from(now_ms - watch.reached().millis()).unwrap_or(0);
            StreamStatus { cursor, scope: watch.scope.clone(), lag_ms }
        };
        ChangeMetrics {
            events_sent: self.events_sent.load(Ordering::Relaxed),
            streams: open.into_iter().map(status).collect(),
            ..logs
        }
    }
}

/// Fails if a scope has no events.
fn check_watchable(catalog: &Catalog, scope: &Scope) -> Result<()> {
    let refuse = |message: String| Err(Error::new(Code::ILLEGAL_OPERATION, message));
    if catalog.cluster().is_read_only {
        return refuse("This node was started with --read-only, and has no change streams".to_owned());
    }
    if !catalog.logging().is_on() {
        return refuse(
            "The cluster keeps no change log. Switch it on: {setParameter: 1, changeLogEnabled: true}"
                .to_owned(),
        );
    }
    let Scope::Collection(namespace) = scope else { return Ok(()) };
    let options = catalog.find(namespace).map(|record| &record.options);
    if catalog.view(namespace).is_some() || options.is_some_and(|options| options.time_series.is_some()) {
        let message =
            format!("$changeStream is not supported on views and time series collections: {namespace}");
        return Err(Error::new(Code::COMMAND_NOT_SUPPORTED_ON_VIEW, message));
    }
    match options.is_some_and(|options| options.skips_change_log) {
        true => refuse(format!(
            "{namespace} keeps no change log. Switch it on with collMod and psdbChangeLog: true"
        )),
        false => Ok(()),
    }
}

/// The catalog, and the shards that serve a scope.
fn shards_of(catalog: &Catalog, scope: &Scope) -> Vec<ShardId> {
    let records: Vec<_> = match scope {
        Scope::Collection(namespace) => catalog.find(namespace).into_iter().collect(),
        _ => catalog.active().filter(|record| scope.includes(&record.namespace)).collect(),
    };
    let logged = records.into_iter().filter(|record| record.log.is_complete);
    logged
        .flat_map(|record| &record.shard_map.shards)
        .map(|placement| placement.shard)
        .chain([CATALOG_SHARD])
        .collect()
}
