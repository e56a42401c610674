//! The queries of this node's clients. `find`, `count`, `distinct` and `aggregate` take one route:
//!
//! 1. `relation` finds what the name stands for. A read of a view becomes a pipeline.
//! 2. `open` has the rules of `query::tree` rewrite the plan, and makes a tree of operators of it (`document::pipeline::operator`).
//! 3. `cursor` pulls batches from the root, for the first reply and for each `getMore`.
//!
//! The leaves exchange rows with the shards (`gather`, `summary`, `hits`), or create them (`sources`). Stages that need only their input have
//! the same operator as on a shard. The others read further collections (`join`, `lookup`, `graph_lookup`, `union`), run several pipelines
//! (`facet`), or write (`merge`, `out`). They open their own pipelines by the same route. Only a find by `_id` (`point`) and a tailable
//! cursor (`tail`) have no tree at the router. Most other finds leave out the second step (`plain`).
//!
//! Always holds: an operator that does not block holds one batch. What it holds beyond that is counted in the memory budget.

mod context;
mod scope;
mod relation;
mod trace;

// Leaves.
mod buffer;
mod part;
mod gather;
mod late_page;
mod chunk_read;
mod summary;
mod cluster_catalog;
mod hits;
mod search;
mod search_index_list;
mod sources;

// Operators with an input.
mod other_collection;
mod random;
mod unwind;
mod join;
mod lookup;
mod graph_lookup;
mod union;
mod facet;
mod merge;
mod out;

mod open;
mod whole_join;
mod cursor;
pub(crate) mod cursors;
mod point;
mod plain;
mod tail;
mod explain_search;
mod explain_stages;
mod explain;

use std::sync::Arc;

use base::{Namespace, Result};
use bson::{Bson, Document};
use document::Variables;
use document::pipeline::Row;
use document::pipeline::operator::{Tree, Values};
use futures::FutureExt;
use futures::future::BoxFuture;
use query::tree::Summary;

use self::context::{RouterContext, Rows};
use crate::dispatch::Dispatcher;

pub(crate) use self::cursor::QueryCursor;
use self::cursor::{Delivery, first_rows};
use self::open::Query;
use self::relation::Relation;
use self::scope::Scope;
pub(crate) use self::tail::Tail;
use self::whole_join::Join;
use crate::advice::Advisor;
use crate::catalog_views::CatalogViews;
use crate::changes::Finder;
use crate::reads::cursors::{Cursor, Cursors};
use crate::statistics::Statistics;
use crate::writes::Writes;
use cluster::Cluster;
use cluster::OperationContext;
use cluster::collation::check_views;
use cluster::command::config_database::is_catalog_view;
use cluster::command::{
    AggregateCommand, CountCommand, CursorReply, DistinctCommand, ExplainCommand, FindCommand, ReadSpec,
    ScanCommand, Tailable, Verbosity,
};
use controller::Definitions;

/// Executes the reads and aggregations of this node's clients.
pub struct Reads {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) definitions: Arc<Definitions>,
    pub(crate) writes: Arc<Writes>,
    pub(crate) statistics: Arc<Statistics>,
    pub(crate) advisor: Arc<Advisor>,
    pub(crate) catalog_views: Arc<CatalogViews>,
    pub(crate) cursors: Arc<Cursors>,
}

impl Reads {
    /// `find`. A collection that does not exist has no documents.
    pub fn find<'a>(
        self: &'a Arc<Self>,
        cx: &'a OperationContext,
        command: FindCommand,
    ) -> BoxFuture<'a, Result<CursorReply>> {
        if let Err(error) = self.cluster.contexts.check_filter_room(cx, &command.read) {
            return Box::pin(async { Err(error) });
        }
        if let Some(Tailable { waits }) = command.tailable.filter(|_| !is_catalog_view(&command.namespace)) {
            return Box::pin(tail::find_tailable(self, cx, command, waits));
        }
        let FindCommand { namespace, read, batch_size, single_batch, .. } = command;
        let mut scan = ScanCommand::new(namespace, read);
        Box::pin(async move {
            let relation = Relation::named(&self.cluster, cx, &scan.namespace).await?;
            if let Relation::Collection(record) = &relation
                && let Some(found) = point::find(self, cx, record, &mut scan, batch_size).await?
            {
                return self.cursors.reply(cx, scan.namespace.full_name(), None, found);
            }
            let late_projection = plain::take_late_projection(&relation, &mut scan.read);
            if let (Relation::Collection(record), None) = (&relation, &late_projection)
                && plain::accepts(&scan.read)
            {
                scan.keep = !single_batch;
                return plain::find(self, cx, record, scan, batch_size).boxed().await;
            }
            let query = Query { single_batch, late_projection, ..Query::of_read(scan.namespace, scan.read) };
            self.reply(cx, relation, query, batch_size).await
        })
    }

    /// `aggregate`. A collection that does not exist has no documents.
    pub async fn aggregate(
        self: &Arc<Self>,
        cx: &OperationContext,
        command: AggregateCommand,
    ) -> Result<CursorReply> {
        let AggregateCommand { namespace, pipeline, read, batch_size } = command;
        // A pipeline that writes has no results, and is executed whatever batch the client wants.
        let writes = whole_join::writes(&pipeline);
        let relation = Relation::named(&self.cluster, cx, &namespace).await?;
        let query = Query { pipeline: Some(pipeline), ..Query::of_read(namespace, Box::new(read)) };
        self.reply(cx, relation, query, batch_size.filter(|_| !writes)).await
    }

    /// `count`. Without a filter, it reads one key for each shard, however large the collection is.
    pub async fn count(self: &Arc<Self>, cx: &OperationContext, command: CountCommand) -> Result<u64> {
        Ok(match self.summarize(cx, command.namespace, command.read, Summary::Count).await? {
            Some(Bson::Int32(count)) => count.unsigned_abs().into(),
            Some(Bson::Int64(count)) => count.unsigned_abs(),
            _ => 0,
        })
    }

    /// `distinct`, in BSON order. Fails with 17217 if the values exceed the size of a document.
    pub async fn distinct(
        self: &Arc<Self>,
        cx: &OperationContext,
        command: DistinctCommand,
    ) -> Result<Vec<Bson>> {
        Ok(
            match self.summarize(cx, command.namespace, command.read, Summary::Distinct(command.key)).await? {
                Some(Bson::Array(values)) => values,
                _ => Vec::new(),
            },
        )
    }

    /// `explain`. The reply does not contain the command itself, which the caller adds.
    pub async fn explain(
        self: &Arc<Self>,
        cx: &OperationContext,
        command: ExplainCommand,
        verbosity: Verbosity,
    ) -> Result<Document> {
        explain::explain(self, cx, command, verbosity).await
    }

    /// See `router::CursorBackend::cursor_over`.
    pub async fn cursor_over(
        self: &Arc<Self>,
        cx: &OperationContext,
        namespace: Namespace,
        documents: Vec<Document>,
        batch_size: Option<u64>,
    ) -> Result<CursorReply> {
        let router =
            RouterContext::new(self, cx.clone(), self.cluster.contexts.for_eval(cx, Variables::default()));
        let delivery = Delivery {
            batch_size: batch_size.or(Some(u64::MAX)),
            single_batch: false,
            computes: true,
            began: self.cluster.clock.now(),
        };
        self.cluster.threads.offload(cx).await;
        let (batch, rest) =
            first_rows(router, Values::tree(documents.into_iter().map(Row::Tree)), delivery).await?;
        self.cursors.reply(cx, namespace.full_name(), rest.map(Cursor::Query), batch)
    }

    /// Runs a query up to its first batch. Boxed, so that the future of a point read stays small.
    fn reply<'a>(
        self: &'a Arc<Self>,
        cx: &'a OperationContext,
        relation: Relation,
        query: Query,
        batch_size: Option<u64>,
    ) -> BoxFuture<'a, Result<CursorReply>> {
        Box::pin(async move {
            let (namespace, computes) = (query.namespace.full_name(), query.computes(&relation));
            let delivery = Delivery {
                batch_size,
                single_batch: query.single_batch,
                computes,
                began: self.cluster.clock.now(),
            };
            let (batch, rest) =
                match Join::of(&self.dispatcher, cx, (&query.namespace, &relation), query.given()) {
                    Some(join) => {
                        let (relation, query) = (&relation, &query);
                        let run = |cx| {
                            async move {
                                let (cx, tree) = self.start_again(&cx, relation, query).await?;
                                let (batch, rest) = first_rows(cx, tree, delivery).await?;
                                let stays_open = rest.is_some();
                                Ok(((batch, rest), stays_open))
                            }
                            .boxed()
                        };
                        join.run(&run).boxed().await?
                    }
                    None => {
                        let (cx, tree) = self.start(cx, relation, query).await?;
                        first_rows(cx, tree, delivery).await?
                    }
                };
            self.cursors.reply(cx, namespace, rest.map(Cursor::Query), batch)
        })
    }

    /// Runs a query whose result is one value. `None` stands for that of no rows.
    async fn summarize(
        self: &Arc<Self>,
        cx: &OperationContext,
        namespace: Namespace,
        read: ReadSpec,
        summary: Summary,
    ) -> Result<Option<Bson>> {
        self.cluster.contexts.check_filter_room(cx, &read)?;
        let relation = Relation::named(&self.cluster, cx, &namespace).await?;
        let query = Query { summary: Some(summary), ..Query::of_read(namespace, Box::new(read)) };
        let only_row = |(mut cx, tree)| async move { Rows::new(tree).next(&mut cx).await };
        let row = match Join::of(&self.dispatcher, cx, (&query.namespace, &relation), &[]) {
            Some(join) => {
                let (relation, query) = (&relation, &query);
                let run = |cx| {
                    async move { Ok((only_row(self.start_again(&cx, relation, query).await?).await?, false)) }
                        .boxed()
                };
                join.run(&run).boxed().await?
            }
            None => only_row(self.start(cx, relation, query).boxed().await?).await?,
        };
        Ok(row.and_then(|row| row.into_tree().remove(summary::FIELD)))
    }

    /// [`Reads::start`] for an attempt at a join. In a snapshot, the name may stand for something else.
    async fn start_again(
        self: &Arc<Self>,
        cx: &OperationContext,
        relation: &Relation,
        query: &Query,
    ) -> Result<(RouterContext, Tree<RouterContext>)> {
        let relation = match cx.at.chosen() {
            Some(_) => Relation::named(&self.cluster, cx, &query.namespace).await?,
            None => relation.clone(),
        };
        self.start(cx, relation, query.clone()).await
    }

    /// The tree of a command, and its context.
    async fn start(
        self: &Arc<Self>,
        cx: &OperationContext,
        relation: Relation,
        mut query: Query,
    ) -> Result<(RouterContext, Tree<RouterContext>)> {
        let quota_bytes = query.quota_bytes(&relation);
        if quota_bytes.is_none() {
            self.cluster.threads.offload(cx).await;
        }
        // The collation of the input applies to all collections of the pipeline.
        relation.fill_in_collation(&self.cluster, cx, &query.namespace, &mut query.read)?;
        if let Some(pipeline) = &query.pipeline {
            check_views(
                &self.cluster.names.catalog_for(cx),
                &query.namespace.database,
                pipeline,
                &query.read,
            )?;
        }
        let scope = Arc::new(Scope::of_command(&query.namespace, &query.read));
        let mut cx =
            RouterContext::new(self, cx.clone(), self.cluster.contexts.for_read(cx, None, &query.read));
        cx.quota_bytes = quota_bytes.unwrap_or(0);
        let tree = open::open(&mut cx, &scope, query, Some(relation)).await?;
        Ok((cx, tree))
    }
}

impl Finder for Arc<Reads> {
    fn find<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: FindCommand,
    ) -> BoxFuture<'a, Result<CursorReply>> {
        Reads::find(self, cx, command)
    }
}
