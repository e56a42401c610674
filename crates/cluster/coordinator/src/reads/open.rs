//! Makes the tree of a query: of a command, or of a pipeline within a stage. This is the only place that puts the router's operators together.

use std::collections::VecDeque;
use std::sync::Arc;

use base::memory::FREE_BYTES;
use base::{Code, Error, Namespace, Result};
use bson::{Bson, Document, doc};
use catalog::{CollectionRecord, SearchIndexKind};
use cluster::command::buckets::is_buckets;
use cluster::command::{ReadSpec, ScanCommand};
use cluster::context::plan_statistics::PlanStage;
use cluster::peer::Operation;
use document::memory::decoded_bytes;
use document::pipeline::operator::{Apply, NextBatch, Operator, Tree, Values};
use document::pipeline::{
    Fusion, Pipeline, RouterStage, Row, SEARCH_META, SearchStage, Source, Stage, mentions_search_meta,
};
use document::{DocBuf, DocRef, Value, Variables};
use futures::FutureExt;
use futures::future::BoxFuture;
use query::execute::Steps;
use query::tree::{LogicalPlan, Merge, Summary, light_input_bytes};

use super::context::RouterContext;
use super::facet::Facets;
use super::gather::Gather;
use super::graph_lookup::GraphSearch;
use super::join::HashJoin;
use super::lookup::NestedLoopJoin;
use super::merge::MergeInto;
use super::out::Replace;
use super::relation::{Relation, resolve_view, rest_of, stages_of};
use super::scope::Scope;
use super::summary::{self, ShardSummary};
use super::trace::Trace;
use super::union::Union;
use super::{chunk_read, late_page, search, sources};
use crate::route::{Kind, Request};

/// The collection of a pipeline that has none.
const NO_COLLECTION: &str = "$cmd.aggregate";

/// What a command or a stage asks for.
#[derive(Clone)]
pub(super) struct Query {
    pub(super) namespace: Namespace,
    /// With a pipeline, it has only options.
    pub(super) read: Box<ReadSpec>,
    /// `None` for `find`, `count` and `distinct`.
    pub(super) pipeline: Option<Vec<Bson>>,
    pub(super) summary: Option<Summary>,
    /// Its number, if it is an input of a fusion.
    pub(super) fusion_input: Option<usize>,
    /// Whether the client takes only the first batch.
    pub(super) single_batch: bool,
    /// The projection of a find, if the router applies it (`plain::take_late_projection`).
    pub(super) late_projection: Option<DocBuf>,
    /// Set if it is executed for `explain`.
    pub(super) trace: Option<Arc<Trace>>,
}

impl Query {
    pub(super) fn of_read(namespace: Namespace, read: Box<ReadSpec>) -> Query {
        Query {
            namespace,
            read,
            pipeline: None,
            summary: None,
            fusion_input: None,
            single_batch: false,
            late_projection: None,
            trace: None,
        }
    }

    /// A pipeline within a stage. Without a collection, its first stage creates the rows.
    pub(super) fn of_stage(scope: &Scope, collection: Option<&str>, pipeline: Vec<Bson>) -> Query {
        let namespace = scope.collection(collection.unwrap_or(NO_COLLECTION));
        Query { pipeline: Some(pipeline), ..Query::of_read(namespace, Box::new(scope.read.clone())) }
    }

    /// Whether the router may run stages for it.
    pub(super) fn computes(&self, relation: &Relation) -> bool {
        self.pipeline.is_some()
            || self.late_projection.is_some()
            || matches!(relation, Relation::View | Relation::Catalog)
    }

    /// The bytes of rows that the router may take for it on a serving thread. `None` if it must not begin there.
    pub(super) fn quota_bytes(&self, relation: &Relation) -> Option<usize> {
        if !self.computes(relation) {
            return Some(usize::MAX);
        }
        self.pipeline.as_ref()?;
        let mut stages = self.given().iter().filter_map(Bson::as_document).peekable();
        // These run on the shards, which limit their steps.
        stages.next_if(|first| {
            first.contains_key("$match")
                || first
                    .get("$search")
                    .and_then(Bson::as_document)
                    .map(DocRef::Tree)
                    .is_some_and(fulltext::is_light_search)
        });
        light_input_bytes(stages.map(DocRef::Tree)).filter(|_| matches!(relation, Relation::Collection(_)))
    }

    fn parse(&self, variables: &Variables) -> Result<Pipeline> {
        let mut parsed = self
            .pipeline
            .as_ref()
            .map(|given| Pipeline::parse_continuation(given, variables))
            .transpose()?
            .unwrap_or_default();
        if let Some(input) = self.fusion_input {
            Fusion::rank(input, &mut parsed);
        }
        Ok(parsed)
    }

    pub(super) fn given(&self) -> &[Bson] {
        self.pipeline.as_deref().unwrap_or_default()
    }

    fn collection(&self) -> Option<&Namespace> {
        Some(&self.namespace).filter(|namespace| namespace.collection != NO_COLLECTION)
    }
}

/// The tree of a query. `relation` is what its name stands for, if the caller knows that. Fails like [`Pipeline::parse`], and if the first
/// stage cannot create its rows.
pub(super) fn open<'a>(
    cx: &'a mut RouterContext,
    scope: &'a Arc<Scope>,
    query: Query,
    relation: Option<Relation>,
) -> BoxFuture<'a, Result<Tree<RouterContext>>> {
    Box::pin(async move {
        // The caller has looked the name up for the present.
        let relation = if cx.switch_to_reserve() { None } else { relation };
        let variables = cx.for_parsing(scope.variables());
        let parsed = query.parse(&variables)?;
        let late = query.late_projection.clone().map(|projection| {
            ReadSpec { projection: Some(projection), ..ReadSpec::default() }.parse_projection(&variables)
        });
        let late = late.transpose()?.flatten();
        let mut tree = Opening { cx, scope, query, parsed, variables: &variables }.tree(relation).await?;
        if let Some(projection) = late {
            tree = Apply::tree(tree, &[Stage::Project(projection)]);
        }
        Ok(if variables.memory.used() > FREE_BYTES {
            Box::new(Reserved { tree, _variables: variables })
        } else {
            tree
        })
    })
}

/// A parsed query on its way to a tree.
struct Opening<'a> {
    cx: &'a mut RouterContext,
    scope: &'a Arc<Scope>,
    query: Query,
    parsed: Pipeline,
    variables: &'a Variables,
}

impl Opening<'_> {
    async fn tree(self, relation: Option<Relation>) -> Result<Tree<RouterContext>> {
        if let Some(Stage::Router(RouterStage::Source(_) | RouterStage::Fusion(_))) =
            self.parsed.stages.first()
            && text_search(&self.parsed).is_none()
        {
            self.parsed.check_metadata()?;
            return self.on_first_stage().boxed().await;
        }
        let relation = match (relation, self.query.collection()) {
            (Some(relation), _) => relation,
            (None, Some(namespace)) => {
                Relation::named(&self.cx.reads.cluster, &self.cx.operation, namespace).boxed().await?
            }
            (None, None) => Relation::Missing,
        };
        // The stages of a view may give it.
        if !matches!(relation, Relation::View) {
            self.parsed.check_metadata()?;
        }
        if matches!(relation, Relation::View | Relation::Catalog) {
            self.cx.reads.cluster.threads.offload(&self.cx.operation).await;
        }
        match relation {
            Relation::Collection(record)
                if matches!(self.parsed.stages.first(), Some(Stage::VectorSearch(_))) =>
            {
                self.on_vector_index(record).boxed().await
            }
            Relation::Collection(record) if text_search(&self.parsed).is_some() => {
                self.on_text_index(record).boxed().await
            }
            Relation::Catalog if text_search(&self.parsed).is_some() => self.on_nothing().boxed().await,
            Relation::Collection(record) => self.on_collection(&record).await,
            Relation::View => self.on_view().boxed().await,
            Relation::Catalog => self.on_catalog().boxed().await,
            Relation::Missing => self.on_nothing().boxed().await,
        }
    }

    async fn on_collection(self, record: &Arc<CollectionRecord>) -> Result<Tree<RouterContext>> {
        let Query { namespace, read, pipeline, summary, single_batch, late_projection, trace, .. } =
            self.query;
        let (reads, cx) = (&self.cx.reads, &self.cx.operation);

        let given = pipeline.as_deref().unwrap_or_default();
        let mut plan = LogicalPlan::new(Some(read), given, self.parsed, summary).optimized(self.variables)?;
        let mut exchange = plan.exchange.take().expect("the plan has a read");
        match &trace {
            Some(trace) => trace.note_exchange(&exchange),
            None => reads.cluster.work.count(record, Some(&exchange.read), 1),
        }
        if let Some(summary) = exchange.summary {
            return Ok(ShardSummary::tree(record, namespace, *exchange.read, summary));
        }
        reads.dispatcher.order_ties([&mut *exchange.read], record);
        let chunk = chunk_read::take_hashes(record, &mut exchange.read)?;
        let kind = if pipeline.is_some() { Kind::Aggregate } else { Kind::Find };
        if kind == Kind::Find && !single_batch && chunk.is_none() && shard::is_export(&exchange.read) {
            reads.dispatcher.prepare_export(cx, record).boxed().await;
        }
        let mut request = Request::of_read(kind, record, &exchange.read, exchange.filter.as_deref())?;
        // A chunk has only some of the documents with a key.
        request.keys.take_if(|_| chunk.is_some());
        let keep = !single_batch || pipeline.is_some() || late_projection.is_some();
        let scan = ScanCommand {
            keep,
            stages: pipeline.is_some().then_some(exchange.stages),
            annotated: exchange.is_annotated,
            ..ScanCommand::new(namespace, exchange.read)
        };

        if plan.stages().any(|stage| matches!(stage, Stage::Sort { .. })) {
            cx.offload.record(|plans| plans.add_stage(PlanStage::Sort));
        }
        if late_page::is_late(&scan.read)
            && exchange.merge != Merge::Complete
            && chunk.is_none()
            && let Some(rows) = late_page::rows(&reads.dispatcher, cx, &request, &scan).boxed().await?
        {
            let row = move |row| if exchange.is_annotated { Row::from_message(&row) } else { Row::Raw(row) };
            return compile(self.scope, Values::tree(rows.into_iter().map(row)), plan, trace.as_deref());
        }
        let routed = reads.dispatcher.route(cx, request).await;
        let gather = Gather::new(&reads.dispatcher, cx, routed, scan, exchange.merge);
        compile(
            self.scope,
            Box::new(chunk.into_iter().fold(gather, Gather::of_hashes)),
            plan,
            trace.as_deref(),
        )
    }

    fn on_rows(self, rows: Tree<RouterContext>) -> Result<Tree<RouterContext>> {
        let plan = LogicalPlan::new(None, self.query.given(), self.parsed, self.query.summary.clone());
        compile(self.scope, rows, plan.optimized(self.variables)?, self.query.trace.as_deref())
    }

    /// The first stage creates the rows.
    async fn on_first_stage(mut self) -> Result<Tree<RouterContext>> {
        let RouterContext { reads, operation, eval, .. } = &*self.cx;
        let rows = match self.parsed.remove_first() {
            Some(Stage::Router(RouterStage::Source(source))) => Values::tree(
                sources::source_rows(
                    reads,
                    operation,
                    eval,
                    (&self.scope.database, self.query.collection()),
                    &source,
                )
                .await?,
            ),
            Some(Stage::Router(RouterStage::Fusion(fusion))) => {
                search::fuse(self.cx, self.scope, &self.query, &fusion).await?
            }
            other => unreachable!("{other:?} creates no rows"),
        };
        self.on_rows(rows)
    }

    /// As in MongoDB, a search in an index that does not exist finds nothing.
    async fn on_vector_index(mut self, record: Arc<CollectionRecord>) -> Result<Tree<RouterContext>> {
        while let Some(Stage::VectorSearch(stage)) = self.parsed.stages.first()
            && let Some(index) =
                search::find_index(&self.cx.reads, &record, stage.index(), SearchIndexKind::Vector).await?
        {
            let resolved = stage.resolve(&index.vectors()?)?;
            let rows = match search::vector_rows(self.cx, &self.query, (&record, &index), (stage, &resolved))
                .await
            {
                Err(error) if search::is_outdated(&self.cx.reads, &record, &index, &error).await? => continue,
                rows => rows?,
            };
            if let Some(rows) = rows {
                self.parsed.remove_first();
                return self.on_rows(rows);
            }
            if let Some([first, ..]) = self.query.pipeline.as_deref_mut() {
                self.cx.eval.hold(decoded_bytes(&Value::Document(resolved.as_doc())))?;
                *first = resolved.to_document().into();
            }
            return self.on_collection(&record).await;
        }
        self.on_nothing().await
    }

    async fn on_text_index(self, record: Arc<CollectionRecord>) -> Result<Tree<RouterContext>> {
        let wants_meta = mentions_search_meta(self.query.given());
        while let Some(stage) = text_search(&self.parsed)
            && let Some(index) =
                search::find_index(&self.cx.reads, &record, &stage.index, SearchIndexKind::Text).await?
        {
            let (rows, meta) = match search::text_rows(
                self.cx,
                self.scope,
                (&record, &index),
                (stage, &self.parsed.stages[1..]),
                wants_meta,
            )
            .await
            {
                Err(error) if search::is_outdated(&self.cx.reads, &record, &index, &error).await? => continue,
                found => found?,
            };
            return self.on_hits(rows, meta);
        }
        self.on_nothing().await
    }

    /// The values of variables become constants, so stages that use `$$SEARCH_META` are parsed again.
    fn on_hits(mut self, rows: Tree<RouterContext>, meta: Option<Document>) -> Result<Tree<RouterContext>> {
        if !mentions_search_meta(self.query.given()) {
            self.parsed.remove_first();
            return self.on_rows(rows);
        }
        let mut variables = self.variables.clone();
        variables.insert(SEARCH_META, meta.map_or(Bson::Undefined, Bson::Document));
        let mut parsed = self.query.parse(&variables)?;
        parsed.remove_first();
        let scope = &Arc::new(self.scope.with_variables(variables.clone())?);
        Opening { cx: self.cx, scope, query: self.query, parsed, variables: &variables }.on_rows(rows)
    }

    async fn on_view(self) -> Result<Tree<RouterContext>> {
        let Some(mut view) = resolve_view(&self.cx.reads.cluster, &self.cx.operation, &self.query.namespace)?
        else {
            return self.on_nothing().await;
        };
        if let Some(name @ ("$search" | "$searchMeta" | "$vectorSearch")) =
            self.parsed.stages.first().map(Stage::name)
            && !view.pipeline.is_empty()
        {
            let message = format!(
                "{name} cannot follow the stages of the view {}: search {} instead",
                self.query.namespace, view.collection
            );
            return Err(Error::new(Code::STAGE_NOT_FIRST, message));
        }
        let (scope, mut query) = (Arc::new(self.scope.for_view(self.cx)?), self.query);
        let mut stages = query.pipeline.take().unwrap_or_else(|| stages_of(&query.read));
        // As a stage, a count can be shared with the shards after any others.
        if query.summary.take_if(|summary| *summary == Summary::Count).is_some() {
            if stages.is_empty() && is_buckets(&query.namespace) {
                // Each measurement is one bucket, which need not be built to be counted.
                view.pipeline.clear();
            }
            stages.push(doc! { "$count": summary::FIELD }.into());
        }
        view.pipeline.append(&mut stages);
        let read = Box::new(ReadSpec { variables: scope.read.variables.clone(), ..rest_of(*query.read) });
        open(
            self.cx,
            &scope,
            Query { namespace: view.collection, read, pipeline: Some(view.pipeline), ..query },
            None,
        )
        .await
    }

    async fn on_catalog(mut self) -> Result<Tree<RouterContext>> {
        let (read, stages) = (&self.query.read, &mut self.parsed.stages);
        let (sort, hint) = read.parse_order()?;
        if self.query.pipeline.is_none() {
            stages.push(Stage::Match(read.parse_filter(self.variables)?));
            stages.extend(sort.map(|sort| Stage::sort(Arc::unwrap_or_clone(sort))));
            stages.push(Stage::Skip(read.skip));
            stages.extend(read.limit.map(Stage::Limit));
            stages.extend(read.parse_projection(self.variables)?.map(Stage::Project));
        }
        let documents =
            self.cx.reads.catalog_views.scan(&self.cx.operation, &self.query.namespace, hint).await?;
        self.on_rows(Values::tree(documents.into_iter().map(Row::Tree)))
    }

    /// An invalid command fails whether or not there are documents.
    async fn on_nothing(mut self) -> Result<Tree<RouterContext>> {
        let Query { namespace, read, pipeline, .. } = &self.query;
        match self.parsed.stages.first() {
            Some(Stage::GeoNear(_)) => {
                let message = format!("$geoNear requires a geospatial index, but {namespace} does not exist");
                return Err(Error::new(Code::NAMESPACE_NOT_FOUND, message));
            }
            Some(Stage::Router(RouterStage::Source(Source::Search(_)))) => {
                return self.on_hits(Values::tree([]), None);
            }
            Some(first) if first.is_leaf() => drop(self.parsed.remove_first()),
            None if pipeline.is_none() => {
                let scan = Operation::Scan(ScanCommand::new(namespace.clone(), read.clone()));
                self.cx.reads.dispatcher.local().execute(&self.cx.operation, None, None, scan).await?;
            }
            _ => {}
        }
        self.on_rows(Values::tree([]))
    }
}

fn text_search(pipeline: &Pipeline) -> Option<&SearchStage> {
    match pipeline.stages.first()? {
        Stage::Router(RouterStage::Source(Source::Search(stage))) => Some(stage),
        _ => None,
    }
}

/// Puts the operators for the router's part of a plan on top of its leaf. Fails if a stage is left that only a leaf could serve.
pub(super) fn compile(
    scope: &Arc<Scope>,
    mut tree: Tree<RouterContext>,
    mut plan: LogicalPlan<'_>,
    trace: Option<&Trace>,
) -> Result<Tree<RouterContext>> {
    plan.stages().try_for_each(Stage::check_not_leaf)?;
    let scope = &match plan.stages().filter(|stage| matches!(stage, Stage::Router(_))).count() {
        0 => Arc::clone(scope),
        stages => Arc::new(scope.below(stages)?),
    };
    let mut steps = Steps::new(trace.map(|trace| trace.observer_of(&plan)));
    tree = steps.add(tree);
    let (summary, mut stages) = (plan.summary.take(), VecDeque::from(plan.into_stages()));
    loop {
        let simple = stages.iter().take_while(|stage| !matches!(stage, Stage::Router(_))).count();
        tree = steps.apply(tree, &Vec::from_iter(stages.drain(..simple)));
        let waiting = stages.len();
        let Some(Stage::Router(stage)) = stages.pop_front() else { break };
        tree = match stage {
            RouterStage::Source(_) | RouterStage::Fusion(_) => unreachable!("the plan has no leaf"),
            RouterStage::Lookup(lookup) => {
                // The array that this would unwind is never built.
                let unwind = match stages.pop_front_if(
                    |next| matches!(next, Stage::Unwind(unwind) if unwind.path == lookup.as_field),
                ) {
                    Some(Stage::Unwind(unwind)) => Some(unwind),
                    _ => None,
                };
                match HashJoin::fields_of(&lookup) {
                    Some(fields) => HashJoin::tree(tree, scope, (*lookup, unwind), fields),
                    None => NestedLoopJoin::tree(tree, scope, *lookup, unwind),
                }
            }
            RouterStage::GraphLookup(lookup) => GraphSearch::tree(tree, scope, *lookup),
            RouterStage::UnionWith(union) => Union::tree(
                tree,
                scope,
                [Query::of_stage(scope, union.from.as_deref(), union.pipeline.stages)].into(),
            ),
            RouterStage::Facet(facet) => Facets::tree(tree, scope, facet),
            RouterStage::Merge(merge) => MergeInto::tree(tree, scope, *merge)?,
            RouterStage::Out(output) => Replace::tree(tree, &scope.database, &output)?,
        };
        // An operator may do the work of two stages.
        tree = (stages.len()..waiting).fold(tree, |tree, _| steps.add(tree));
    }
    summary.into_iter().try_fold(tree, summary::of_rows)
}

/// Keeps the memory of large parsed stages reserved while they run.
struct Reserved {
    tree: Tree<RouterContext>,
    _variables: Variables,
}

impl Operator<RouterContext> for Reserved {
    fn next<'a>(&'a mut self, cx: &'a mut RouterContext, wanted: usize) -> NextBatch<'a, RouterContext> {
        self.tree.next(cx, wanted)
    }

    fn suspend(&mut self) {
        self.tree.suspend();
    }
}
