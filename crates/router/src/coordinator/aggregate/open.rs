//! Starts a pipeline: of a command, or of a stage that has pipelines of its own.

use std::collections::VecDeque;
use std::sync::Arc;

use base::limits::BATCH_BYTES_MAX;
use base::versions::{ClusterVersion, Feature};
use base::{Namespace, Result};
use bson::Bson;
use document::pipeline::{Pipeline, RouterStage, Row, Runner, Stage};
use document::{EvalContext, Variables};
use futures::FutureExt;
use futures::future::BoxFuture;
use query::tree::{Merge, PlanTree};

use super::facet::FacetStream;
use super::graph_lookup::GraphLookupStream;
use super::join::JoinStream;
use super::lookup::LookupStream;
use super::merge::MergeStream;
use super::out::OutStream;
use super::search::vector_search;
use super::stream::{RowStream, SLICE_ROWS};
use super::union_with::UnionStream;
use crate::OperationContext;
use crate::command::config_database::is_catalog_view;
use crate::command::{AggregateCommand, ReadSpec, ScanCommand, ScanSize};
use crate::context::plan_statistics::PlanStage;
use crate::coordinator::gather::Gather;
use crate::coordinator::reads::Reads;
use crate::shard_service::divide::divide;

/// The collection of a pipeline on a whole database.
const NO_COLLECTION: &str = "$cmd.aggregate";

/// What the pipelines of an aggregation have in common.
#[derive(Clone, Debug)]
pub(super) struct PipelineScope {
    /// The database of collections that are named without one.
    pub(super) database: String,
    /// The options of the command that apply to all of its reads, and the values of the variables.
    read: ReadSpec,
    /// The variables of the command and of the stages around the pipeline.
    variables: Variables,
    /// Whether the shards can be sent their parts of a plan.
    sends_parts: bool,
}

impl PipelineScope {
    /// The scope of a command's pipeline in a cluster of this version.
    pub(super) fn of_command(command: &AggregateCommand, version: ClusterVersion) -> PipelineScope {
        let mut variables = command.read.parse_variables();
        variables.keeps_order = !version.has(Feature::EarlyFilters);
        PipelineScope {
            database: command.namespace.database.clone(),
            read: ReadSpec { hint: None, ..command.read.clone() },
            variables,
            sends_parts: version.has(Feature::ShardParts),
        }
    }

    /// A copy of the variables, to add those of a stage.
    pub(super) fn variables(&self) -> Variables {
        self.variables.clone()
    }

    /// The scope of a pipeline within a stage that defines variables.
    pub(super) fn with_variables(&self, variables: Variables) -> Result<PipelineScope> {
        let read = ReadSpec { variables: variables.clone().encode()?, ..self.read.clone() };
        Ok(PipelineScope { database: self.database.clone(), read, variables, sends_parts: self.sends_parts })
    }

    /// The scope of a view's pipeline, which may use system variables that the command does not mention.
    fn for_view(&self, cx: &OperationContext, context: &EvalContext) -> Result<PipelineScope> {
        let mut variables = self.variables();
        variables.define_system(context, cx.role_names());
        self.with_variables(variables)
    }

    /// A collection that a stage names. Any name is valid: if no collection can have it, there are no documents.
    pub(super) fn collection(&self, name: &str) -> Namespace {
        Namespace { database: self.database.clone(), collection: name.to_owned() }
    }
}

/// The input of a pipeline.
#[derive(Clone, Debug)]
pub(super) struct PipelineInput {
    /// `None` if the first stage creates the rows.
    pub(super) collection: Option<Namespace>,
    /// The command's read. Its hint is for this collection only.
    read: Option<ReadSpec>,
}

impl PipelineInput {
    pub(super) fn of_command(command: &AggregateCommand) -> PipelineInput {
        let collection = Some(&command.namespace).filter(|namespace| namespace.collection != NO_COLLECTION);
        PipelineInput { collection: collection.cloned(), read: Some(command.read.clone()) }
    }

    pub(super) fn of_stage(collection: Option<Namespace>) -> PipelineInput {
        PipelineInput { collection, read: None }
    }
}

impl Reads {
    /// Starts a pipeline. Fails like [`Pipeline::parse`], and if the first stage cannot create its rows.
    pub(super) fn open<'a>(
        &'a self,
        cx: &'a OperationContext,
        context: &'a EvalContext,
        scope: &'a Arc<PipelineScope>,
        input: PipelineInput,
        pipeline: Vec<Bson>,
    ) -> BoxFuture<'a, Result<RowStream>> {
        async move {
            let variables = self.cluster.parse_context(cx, scope.variables());
            let parsed = Pipeline::parse_in_order(&pipeline, &variables)?;
            let rows = self.open_parsed(cx, context, scope, input, pipeline, (parsed, &variables)).await?;
            Ok(rows.with_parsed(variables))
        }
        .boxed()
    }

    /// Starts a pipeline that was parsed in order. Stages that only the router executes may have been added to the parsed ones.
    pub(super) async fn open_parsed(
        &self,
        cx: &OperationContext,
        context: &EvalContext,
        scope: &Arc<PipelineScope>,
        input: PipelineInput,
        mut pipeline: Vec<Bson>,
        (mut parsed, variables): (Pipeline, &Variables),
    ) -> Result<RowStream> {
        let after =
            |rows, parsed: Pipeline| self.through_stages(scope, rows, parsed.arranged(variables).stages);
        if let Some(Stage::Router(RouterStage::RankFusion(fusion))) = parsed.stages.first() {
            let rows = self.open_fusion(cx, context, scope, input, fusion).await?;
            parsed.stages.remove(0);
            return after(rows, parsed);
        }
        let PipelineInput { collection, read } = input;
        if let Some(Stage::Router(RouterStage::Source(source))) = parsed.stages.first() {
            let rows = self.source_rows(cx, context, (&scope.database, collection.as_ref()), source).await?;
            parsed.stages.remove(0);
            return after(RowStream::Rows(rows.into()), parsed);
        }
        let Some(namespace) = collection else {
            return after(RowStream::Rows(VecDeque::new()), parsed);
        };
        if is_catalog_view(&namespace) {
            let hint = read.and_then(|read| read.hint);
            let rows =
                self.catalog_views.scan(cx, &namespace, hint).await?.into_iter().map(Row::Tree).collect();
            return after(RowStream::Rows(rows), parsed);
        }
        let Some(record) = self.cluster.collection_for(cx, &namespace).await? else {
            if let Some(view) = self.resolve_view(cx, &namespace)? {
                let scope = &Arc::new(scope.for_view(cx, context)?);
                let read = read.map(|read| ReadSpec { variables: scope.read.variables.clone(), ..read });
                let input = PipelineInput { collection: Some(view.collection), read };
                let pipeline = [view.pipeline, pipeline].concat();
                return self.open(cx, context, scope, input, pipeline).await;
            }
            let divided = divide(parsed.arranged(variables));
            divided.check_without_collection(&namespace)?;
            return self.through_stages(scope, RowStream::Rows(VecDeque::new()), divided.router);
        };
        if let Some(search) = vector_search(&parsed) {
            match (self.resolve_search(&record, search).await?, pipeline.first_mut()) {
                (Some(resolved), Some(first)) => *first = resolved,
                _ => {
                    let rows = RowStream::Rows(VecDeque::new());
                    return self.through_stages(scope, rows, divide(parsed.arranged(variables)).router);
                }
            }
        }
        let mut scan = pipeline_scan(namespace, read.unwrap_or_else(|| scope.read.clone()));
        let (filter, merge, router) = if scope.sends_parts {
            let tree = PlanTree::new(&pipeline, parsed, *scan.read, variables)?;
            (scan.read, scan.stages, scan.annotated) =
                (Box::new(tree.read), Some(tree.shard), tree.is_annotated);
            (tree.filter, tree.merge, tree.router)
        } else {
            let divided = divide(parsed.arranged(variables));
            (scan.pipeline, scan.rearranged) = (before_router_stages(pipeline), !variables.keeps_order);
            scan.annotated = divided.is_annotated();
            let merge = if divided.sort.is_some() { Merge::Sorted } else { Merge::Any };
            (divided.filter, if divided.groups { Merge::Complete } else { merge }, divided.router)
        };
        if router.iter().any(|stage| matches!(stage, Stage::Sort { .. })) {
            cx.offload.record(|plans| plans.add_stage(PlanStage::Sort));
        }
        let gather = Gather::of_pipeline(&self.client, cx, &record, (&filter, merge), scan);
        self.through_stages(scope, RowStream::Shards(Box::new(gather)), router)
    }

    /// Passes rows through stages that the router executes.
    pub(super) fn through_stages(
        &self,
        scope: &Arc<PipelineScope>,
        mut rows: RowStream,
        stages: Vec<Stage>,
    ) -> Result<RowStream> {
        let mut run = Vec::new();
        let mut stages = VecDeque::from(stages);
        while let Some(stage) = stages.pop_front() {
            let Stage::Router(stage) = stage else {
                run.push(stage);
                continue;
            };
            rows = through_run(rows, &mut run);
            let scope = Arc::clone(scope);
            rows = match stage {
                // It has created its rows already, or it is in a pipeline that no longer parses.
                RouterStage::Source(_) | RouterStage::RankFusion(_) => rows,
                RouterStage::Lookup(lookup) => {
                    let as_field = lookup.as_field.clone();
                    let is_fused =
                        |next: &mut Stage| matches!(next, Stage::Unwind(unwind) if unwind.path == as_field);
                    let unwind = match stages.pop_front_if(is_fused) {
                        Some(Stage::Unwind(unwind)) => Some(unwind),
                        _ => None,
                    };
                    match JoinStream::fields_of(&lookup) {
                        Some(fields) => {
                            RowStream::Join(Box::new(JoinStream::new(rows, scope, (*lookup, unwind), fields)))
                        }
                        None => RowStream::Lookup(Box::new(LookupStream::new(rows, scope, *lookup, unwind))),
                    }
                }
                RouterStage::GraphLookup(lookup) => {
                    RowStream::GraphLookup(Box::new(GraphLookupStream::new(rows, scope, *lookup)))
                }
                RouterStage::UnionWith(union) => {
                    RowStream::Union(Box::new(UnionStream::new(rows, scope, union)))
                }
                RouterStage::Facet(facet) => RowStream::Facet(Box::new(FacetStream::new(rows, scope, facet))),
                RouterStage::Merge(merge) => {
                    let into = merge.into.namespace(&scope.database)?;
                    RowStream::Merge(Box::new(MergeStream::new(rows, scope, *merge, into)))
                }
                RouterStage::Out(output) => {
                    RowStream::Out(Box::new(OutStream::new(rows, &scope.database, &output)?))
                }
            };
        }
        Ok(through_run(rows, &mut run))
    }
}

fn through_run(rows: RowStream, run: &mut Vec<Stage>) -> RowStream {
    if run.is_empty() {
        return rows;
    }
    let runner = Runner::new(run);
    run.clear();
    RowStream::stages(rows, runner)
}

/// The stages before the first one that needs the router. The shards of an older cluster divide them in the same way.
fn before_router_stages(mut pipeline: Vec<Bson>) -> Vec<Bson> {
    let needs_router = |stage: &Bson| {
        let name = stage.as_document().and_then(|stage| stage.keys().next());
        name.is_some_and(|name| RouterStage::has_name(name))
    };
    let for_shards = pipeline.iter().position(needs_router).unwrap_or(pipeline.len());
    pipeline.truncate(for_shards);
    pipeline
}

/// The scan of an aggregation, without its stages.
fn pipeline_scan(namespace: Namespace, read: ReadSpec) -> ScanCommand {
    ScanCommand {
        namespace,
        read: Box::new(read),
        pipeline: Vec::new(),
        ranked: false,
        after: None,
        scopes: Vec::new(),
        size: ScanSize { documents_max: SLICE_ROWS as u64, bytes_max: BATCH_BYTES_MAX as u64 },
        keep: true,
        tail_wait_ms: None,
        annotated: false,
        rearranged: false,
        stages: None,
        others: None,
    }
}
