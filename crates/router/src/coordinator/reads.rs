//! `find`, `count`, `distinct` and `explain`.
//!
//! If the collection has one shard and its primary is on this node, the shard service executes the read at once. Reads of several
//! shards are merged (`gather`). The rest of an aggregation runs here (`aggregate`).

use std::sync::Arc;

use base::{Code, Error, Namespace, Result};
use bson::{Bson, Document};
use catalog::CollectionRecord;
use document::filter::Filter;
use document::path::Path;
use document::pipeline::Stage;
use document::sort::SortSpec;
use document::{DocBuf, DocRef, EvalContext, Variables};
use futures::FutureExt;
use futures::future::BoxFuture;
use query::execute::Distinct;

use super::advice::Advisor;
use super::catalog_views::CatalogViews;
use super::changes::Finder;
use super::cursors::{Cursor, Cursors, scan_of};
use super::gather::{Gather, exceed_batch, first_batch};
use super::route::{Scatter, has_moved, route};
use super::statistics::Statistics;
use super::together;
use super::writes::Writes;
use crate::OperationContext;
use crate::cluster::Cluster;
use crate::cluster::collation::use_default;
use crate::cluster::resolve::{Place, places_of_read, sole_place};
use crate::command::buckets::is_buckets;
use crate::command::config_database::is_catalog_view;
use crate::command::{
    AggregateCommand, CountCommand, CursorReply, DistinctCommand, ExplainCommand, FindCommand, IndexRange,
    JointOutcome, JointWork, ReadMode, ReadSpec, ScanCommand, ScanReply, Tailable, Verbosity,
};
use crate::context::read_time::ReadAt;
use crate::controller::Definitions;
use crate::peer::{Operation, OperationReply};
use crate::shard_client::{ShardClient, unexpected};
use crate::shard_service::ShardService;

/// The result of the first step of a find.
pub(super) enum FindStart {
    /// All documents.
    Complete(Vec<DocBuf>),
    /// The shards to read from. Nothing was read.
    Divided(Arc<CollectionRecord>, Vec<Place>),
    /// The first batch of the only shard.
    Begun(Place, Box<ScanReply>),
    /// The read of a chunk. Nothing was read.
    Chunk(Box<Gather>),
    /// The name is that of a view. Nothing was read.
    View,
}

/// Executes the reads and aggregations of this node's clients.
pub(crate) struct Reads {
    pub(super) cluster: Arc<Cluster>,
    pub(super) shards: Arc<ShardService>,
    pub(super) client: Arc<ShardClient>,
    pub(super) definitions: Arc<Definitions>,
    pub(super) writes: Arc<Writes>,
    pub(super) statistics: Arc<Statistics>,
    pub(super) advisor: Arc<Advisor>,
    pub(super) catalog_views: Arc<CatalogViews>,
    pub(super) cursors: Arc<Cursors>,
}

impl Reads {
    /// `find`. A collection that does not exist has no documents. The future is on the heap and belongs to one kind of find, so
    /// that the common one stays small.
    pub(crate) fn find<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: FindCommand,
    ) -> BoxFuture<'a, Result<CursorReply>> {
        if is_catalog_view(&command.namespace) {
            return Box::pin(self.find_config(cx, command));
        }
        if let Some(Tailable { waits }) = command.tailable {
            return Box::pin(self.find_tailable(cx, command, waits));
        }
        let (size, batch_size) = (first_batch(command.batch_size), command.batch_size);
        let (mut scan, single_batch) = scan_of(command, &size);
        Box::pin(async move {
            let start = self.begin_find(cx, &mut scan).await?;
            let full_name = scan.namespace.full_name();
            let mut gather = match start {
                FindStart::Complete(batch) => return self.cursors.reply(cx, full_name, None, batch),
                FindStart::Divided(record, places) => {
                    Box::new(Gather::new(&self.client, cx, &record, places, scan))
                }
                FindStart::Begun(place, reply) => {
                    Box::new(Gather::after_first_batch(&self.client, cx, place, scan, *reply))
                }
                FindStart::Chunk(gather) => gather,
                FindStart::View => {
                    let ScanCommand { namespace, read, .. } = scan;
                    let command = FindCommand { namespace, read, batch_size, single_batch, tailable: None };
                    return self.find_in_view(cx, command).boxed().await;
                }
            };
            let mut batch = Vec::new();
            let more = gather.fill(cx, &size, &mut batch).boxed().await?;
            let cursor = (more && !single_batch).then_some(Cursor::Find(gather));
            self.cursors.reply(cx, full_name, cursor, batch)
        })
    }

    /// Finds the shards that may have matching documents. If there is only one and it is led here, reads its first
    /// batch. Gives the scan the collection's default collation.
    async fn begin_find(&self, cx: &OperationContext, scan: &mut ScanCommand) -> Result<FindStart> {
        let Some(record) = self.cluster.collection_for(cx, &scan.namespace).await? else {
            if self.cluster.catalog_for(cx).view(&scan.namespace).is_some() || is_buckets(&scan.namespace) {
                return Ok(FindStart::View);
            }
            // An invalid command fails whether or not the collection exists.
            self.shards.scan_here(cx, None, scan).boxed().await?;
            return Ok(FindStart::Complete(Vec::new()));
        };
        use_default(&mut scan.read, &record);
        let IndexRange { min, max } = &scan.read.index_range;
        if (min.is_some() || max.is_some())
            && let Some(chunk) = self.begin_chunk(cx, &record, scan)?
        {
            return Ok(chunk);
        }
        let place = match sole_place(&record) {
            Some(place) => place,
            None => {
                let mut places = places_of_read(&record, &scan.read)?;
                match places.len() {
                    1 => places.remove(0),
                    _ => return Ok(FindStart::Divided(record, places)),
                }
            }
        };
        if cx.reads.mode == ReadMode::Primary && self.cluster.leads(&place) {
            let outcome = self.shards.scan_here(cx, Some(&place), scan).await;
            if !has_moved(&outcome) {
                let reply = outcome?;
                return Ok(match reply.is_done && !exceed_batch(&reply.documents) {
                    true => FindStart::Complete(reply.documents),
                    false => FindStart::Begun(place, Box::new(reply)),
                });
            }
        }
        Ok(FindStart::Divided(record, vec![place]))
    }

    /// `count`. Without a filter, it reads one key for each shard, however large the collection is.
    pub(crate) async fn count(&self, cx: &OperationContext, mut command: CountCommand) -> Result<u64> {
        if is_catalog_view(&command.namespace) {
            return self.count_config(cx, &command).await;
        }
        if let Some(place) = self.led_for_read(cx, &command.namespace) {
            use_default(&mut command.read, &place.record);
            let outcome = self.shards.count_here(cx, Some(&place), &command).await;
            if !has_moved(&outcome) {
                return outcome;
            }
        }
        let namespace = command.namespace.clone();
        match route(&self.client, cx, &namespace, Operation::Count(command.clone()), self).await {
            Ok(OperationReply::Count(reply)) => Ok(reply),
            Ok(other) => Err(unexpected(&other)),
            Err(error) if is_view(&error) || is_buckets(&namespace) => {
                self.count_in_view(cx, command).boxed().await
            }
            Err(error) => Err(error),
        }
    }

    /// `distinct`, in BSON order. Fails with 17217 if the values exceed the size of a document.
    pub(crate) async fn distinct(
        &self,
        cx: &OperationContext,
        mut command: DistinctCommand,
    ) -> Result<Vec<Bson>> {
        if is_catalog_view(&command.namespace) {
            return self.distinct_config(cx, &command).await;
        }
        if let Some(place) = self.led_for_read(cx, &command.namespace) {
            use_default(&mut command.read, &place.record);
            let outcome = self.shards.distinct_here(cx, Some(&place), &command).await;
            if !has_moved(&outcome) {
                return outcome;
            }
        }
        let namespace = command.namespace.clone();
        match route(&self.client, cx, &namespace, Operation::Distinct(command.clone()), self).await {
            Ok(OperationReply::Values(reply)) => Ok(reply),
            Ok(other) => Err(unexpected(&other)),
            Err(error) if is_view(&error) || is_buckets(&namespace) => {
                self.distinct_in_view(cx, command).boxed().await
            }
            Err(error) => Err(error),
        }
    }

    /// `explain`. The reply does not contain the command itself, which the caller adds.
    pub(crate) async fn explain(
        &self,
        cx: &OperationContext,
        command: ExplainCommand,
        verbosity: Verbosity,
    ) -> Result<Document> {
        if let ExplainCommand::Aggregate(aggregate) = &command
            && let Some(explained) = self.explain_without_shards(aggregate).boxed().await?
        {
            return Ok(explained);
        }
        let namespace = command.namespace().clone();
        let command = command.for_version(self.cluster.version());
        let operation = Operation::Explain(command.clone(), verbosity);
        match route(&self.client, cx, &namespace, operation, self).await {
            Err(error) if is_view(&error) => self.explain_view(cx, command, verbosity).await,
            Ok(OperationReply::Document(mut explanation)) => {
                if let Some(index) = self.advisor.suggest_index(cx, &command, &explanation).await {
                    explanation.insert("suggestedIndex", index);
                }
                Ok(explanation)
            }
            Ok(other) => Err(unexpected(&other)),
            Err(error) => Err(error),
        }
    }

    /// Like `Cluster::led`, but only for reads of the current state that must go to the primary.
    fn led_for_read(&self, cx: &OperationContext, namespace: &Namespace) -> Option<Place> {
        let is_current = matches!(cx.at, ReadAt::Now);
        (is_current && cx.reads.mode == ReadMode::Primary).then(|| self.cluster.led(namespace)).flatten()
    }

    /// See [`crate::CursorBackend::cursor_over`].
    pub(crate) async fn cursor_over(
        &self,
        cx: &OperationContext,
        namespace: Namespace,
        documents: Vec<Document>,
        batch_size: Option<u64>,
    ) -> Result<CursorReply> {
        let context = self.cluster.eval_context(cx, Variables::default());
        let command = AggregateCommand {
            namespace,
            pipeline: Vec::new(),
            read: ReadSpec::default(),
            batch_size: Some(batch_size.unwrap_or(u64::MAX)),
        };
        self.aggregate_rows(cx, &command, documents, Vec::new(), context).await
    }

    async fn spread_count(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        command: CountCommand,
    ) -> Result<OperationReply> {
        let places = places_of_read(record, &command.read)?;
        let (skip, limit) = (command.read.skip, command.read.limit);
        let read = ReadSpec { skip: 0, limit: limit.map(|limit| limit.saturating_add(skip)), ..command.read };
        let part = CountCommand { read, ..command };
        let mut total = 0_u64;
        for reply in self.ask_readers(cx, places, Operation::Count(part)).await? {
            match reply {
                OperationReply::Count(count) => total += count,
                other => return Err(unexpected(&other)),
            }
        }
        let rest = total.saturating_sub(skip);
        Ok(OperationReply::Count(limit.map_or(rest, |limit| rest.min(limit))))
    }

    async fn spread_distinct(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        command: DistinctCommand,
    ) -> Result<OperationReply> {
        let places = places_of_read(record, &command.read)?;
        let mut distinct = Distinct::new(Path::parse_bounded(&command.key)?);
        let context = self.cluster.eval_context(cx, command.read.parse_variables());
        let memory = self.cluster.memory.reservation();
        for reply in self.ask_readers(cx, places, Operation::Distinct(command)).await? {
            let OperationReply::Values(found) = reply else { return Err(unexpected(&reply)) };
            found.iter().try_for_each(|value| distinct.add_value(value, &context))?;
            memory.set(distinct.memory_bytes())?;
        }
        Ok(OperationReply::Values(distinct.into_values()))
    }

    /// Executes the parts of a `count` or `distinct`. The shards that a node leads reply as one, if they can.
    async fn ask_readers(
        &self,
        cx: &OperationContext,
        places: Vec<Place>,
        operation: Operation,
    ) -> Result<Vec<OperationReply>> {
        let is_joint =
            together::has_joint_commands(&self.client) && together::is_possible(&self.client, cx, &places);
        let work = match operation {
            Operation::Count(command) if is_joint => JointWork::Count(command),
            Operation::Distinct(command) if is_joint => JointWork::Distinct(command),
            operation => return self.client.ask_all(cx, places, &operation).await,
        };
        let reply = |(_, outcome)| match outcome {
            JointOutcome::Count(count) => Ok(OperationReply::Count(count)),
            JointOutcome::Values(values) => Ok(OperationReply::Values(values)),
            other => Err(unexpected(&other)),
        };
        together::ask_groups(&self.client, cx, &places, &work).await?.into_iter().map(reply).collect()
    }

    /// `find` in a collection that shows the catalog.
    async fn find_config(&self, cx: &OperationContext, command: FindCommand) -> Result<CursorReply> {
        self.cluster.offload(cx).await;
        let context = self.cluster.eval_context(cx, command.read.parse_variables());
        let (sort, hint) = command.read.parse_order()?;
        let stages = find_stages(&command.read, sort.as_deref(), &context.variables)?;
        let rows = self.catalog_views.scan(cx, &command.namespace, hint).await?;
        let single_batch = command.single_batch;
        let over = AggregateCommand {
            namespace: command.namespace,
            pipeline: Vec::new(),
            read: ReadSpec::default(),
            batch_size: command.batch_size,
        };
        let mut reply = self.aggregate_rows(cx, &over, rows, stages, context).await?;
        if single_batch && let Some(cursor) = reply.cursor.take() {
            self.cursors.registry().kill(cursor);
        }
        Ok(reply)
    }

    /// `count` in a collection that shows the catalog.
    async fn count_config(&self, cx: &OperationContext, command: &CountCommand) -> Result<u64> {
        let found = self.config_matches(cx, &command.namespace, &command.read).await?;
        let rest = (found.len() as u64).saturating_sub(command.read.skip);
        Ok(command.read.limit.map_or(rest, |limit| rest.min(limit)))
    }

    /// `distinct` in a collection that shows the catalog.
    async fn distinct_config(&self, cx: &OperationContext, command: &DistinctCommand) -> Result<Vec<Bson>> {
        let mut distinct = Distinct::new(Path::parse_bounded(&command.key)?);
        let found = self.config_matches(cx, &command.namespace, &command.read).await?;
        let context = self.cluster.eval_context(cx, command.read.parse_variables());
        found.iter().try_for_each(|document| distinct.add(DocRef::Tree(document), &context))?;
        Ok(distinct.into_values())
    }

    async fn config_matches(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        read: &ReadSpec,
    ) -> Result<Vec<Document>> {
        self.cluster.offload(cx).await;
        let context = self.cluster.eval_context(cx, read.parse_variables());
        let filter = read.parse_filter(&context.variables)?;
        let mut documents = self.catalog_views.documents(cx, namespace).await?;
        keep_matches(&filter, &mut documents, &context)?;
        Ok(documents)
    }
}

impl Scatter for Reads {
    fn scatter<'a>(
        &'a self,
        cx: &'a OperationContext,
        record: &'a Arc<CollectionRecord>,
        operation: Operation,
    ) -> BoxFuture<'a, Result<OperationReply>> {
        match operation {
            Operation::Count(command) => self.spread_count(cx, record, command).boxed(),
            Operation::Distinct(command) => self.spread_distinct(cx, record, command).boxed(),
            Operation::Explain(command, verbosity) => {
                self.spread_explain(cx, record, command, verbosity).boxed()
            }
            other => unreachable!("{other:?} is not routed as a read"),
        }
    }
}

impl Finder for Reads {
    fn find<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: FindCommand,
    ) -> BoxFuture<'a, Result<CursorReply>> {
        Reads::find(self, cx, command)
    }
}

/// Whether an operation was refused because its collection is a view.
fn is_view(error: &Error) -> bool {
    error.code == Code::COMMAND_NOT_SUPPORTED_ON_VIEW
}

/// Converts a read to the equivalent stages.
fn find_stages(read: &ReadSpec, sort: Option<&SortSpec>, variables: &Variables) -> Result<Vec<Stage>> {
    let mut stages = vec![Stage::Match(read.parse_filter(variables)?)];
    stages.extend(sort.map(|sort| Stage::Sort { spec: sort.clone(), limit: None }));
    if read.skip > 0 {
        stages.push(Stage::Skip(read.skip));
    }
    stages.extend(read.limit.map(Stage::Limit));
    stages.extend(read.parse_projection(variables)?.map(Stage::Project));
    Ok(stages)
}

fn keep_matches(filter: &Filter, documents: &mut Vec<Document>, context: &EvalContext) -> Result<()> {
    let mut failure = Ok(());
    documents.retain(|document| match filter.matches(DocRef::Tree(document), context) {
        Ok(matches) => matches,
        Err(error) => {
            failure = Err(error);
            false
        }
    });
    failure
}
