//! A shard on an in-memory store. It is used like by its owner loop, but every entry is applied at once.

use std::sync::Arc;

use base::{
    CollectionId, Epoch, Generation, IndexId, LogIndex, Namespace, ReplicaId, ShardId, StepCounter, Timestamp,
};
use bson::{Bson, Document};
use bytes::Bytes;
use catalog::{IndexOptions, IndexSpec, KeyKind, PartialFilter};
use document::filter::Filter;
use document::text::{Language, StopList, TextFields};
use document::update::Update;
use document::{Collation, DocBuf, DocRef, Value, Variables};
use indexing::WildcardProjection;
use query::encoding;
use query::evaluate::{
    Candidates, ConfigChange, Evaluator, ReturnDocument, ShardCommand, ShardReply, Statement,
    StatementResult, WriteContext, WriteOp, WriteRequest,
};
use query::execute::{Counters, HashScope, Output, Progress, ShardRead, Slice, ValidationReport, validate};
use query::index::{ChangedDocuments, RunBuilder};
use query::plan::{Access, Plan, plan};
use query::position::Position;
use query::read::{Hint, IndexRange, ReadRequest, ReadSpec};
use query::state::ShardState;
use storage::memory::{MemoryDisk, MemoryStore};
use storage::{Direction, KeyspaceName, KvBatch, Store, View};

use crate::support::context;

pub(crate) const NAME: KeyspaceName =
    KeyspaceName { shard: ShardId(2), replica: ReplicaId(1), generation: Generation(1) };

/// A shard of the collection `db.coll`.
pub(crate) struct Shard {
    pub(crate) store: Arc<MemoryStore>,
    evaluator: Evaluator,
    applied: LogIndex,
    clock: u32,
    next_index: IndexId,
    pub(crate) cluster_version: base::versions::ClusterVersion,
}

/// The result of evaluating a command.
pub(crate) struct Evaluation {
    pub(crate) batch: KvBatch,
    pub(crate) reply: base::Result<ShardReply>,
}

/// The options of a read, without its filter.
#[derive(Default)]
pub(crate) struct Options {
    pub(crate) sort: Option<Document>,
    pub(crate) skip: u64,
    pub(crate) limit: Option<u64>,
    pub(crate) hint: Option<Bson>,
    pub(crate) index_range: IndexRange,
    pub(crate) collation: Collation,
    pub(crate) after: Position,
    pub(crate) scopes: Vec<HashScope>,
}

impl Options {
    /// What the filter of the read is parsed with.
    pub(crate) fn variables(&self) -> Variables {
        Variables::default().with_collation(self.collation.clone())
    }
}

impl Shard {
    pub(crate) fn new() -> Shard {
        Shard::with_state(ShardState::new(CollectionId(1), Epoch(1)))
    }

    pub(crate) fn with_state(state: ShardState) -> Shard {
        let (store, _) = MemoryDisk::new().open().expect("an empty disk opens");
        store.create_keyspace(NAME).expect("created");
        store.apply(NAME, &state.initial_batch(), LogIndex(1)).expect("applies");
        let evaluator =
            Evaluator::load(&store.view(NAME).expect("the keyspace exists")).expect("has a state");
        Shard {
            store: Arc::new(store.with_cold_keys(|key| {
                key.first() == Some(&query::encoding::TAG_DOCUMENT)
                    && key.windows(4).any(|part| part == b"cold")
            })),
            evaluator,
            applied: LogIndex(1),
            clock: 0,
            next_index: IndexId(1),
            cluster_version: base::versions::SUPPORTED.max,
        }
    }

    pub(crate) fn view(&self) -> Arc<dyn View> {
        self.store.view(NAME).expect("the keyspace exists")
    }

    /// Evaluates a command and applies its entry.
    pub(crate) fn run(&mut self, command: &ShardCommand) -> Evaluation {
        let (batch, mut replies) = self.run_together(std::slice::from_ref(command));
        Evaluation { batch, reply: replies.pop().expect("one command has one reply") }
    }

    /// Evaluates commands that share an entry, and applies it. No command sees the changes of the others.
    pub(crate) fn run_together(
        &mut self,
        commands: &[ShardCommand],
    ) -> (KvBatch, Vec<base::Result<ShardReply>>) {
        self.clock += 1;
        let now_ms = 1_700_000_000_000 + i64::from(self.clock);
        let cx = WriteContext {
            shard: NAME.shard,
            now: bson::DateTime::from_millis(now_ms),
            commit_timestamp: Timestamp::from_millis(now_ms),
            command_timestamp: Timestamp { seconds: 1_700_000_000, counter: self.clock },
            bug: None,
            interrupt: None,
            moves_documents: false,
            apart_on: None,
            cluster_version: self.cluster_version,
        };
        let view = self.view();
        let (mut entry, mut replies) = (KvBatch::default(), Vec::new());
        for command in commands {
            let (batch, reply) = self.evaluator.evaluate(&cx, &view, command).expect("no fault");
            entry.append(batch);
            replies.push(reply);
        }
        self.evaluator.complete(&mut entry);
        if !entry.is_empty() {
            self.apply(&entry);
        }
        let stored = ShardState::load(|key| self.view().get(key)).expect("intact");
        assert_eq!(&stored, self.state(), "the evaluator's state is the stored one");
        (entry, replies)
    }

    /// Leaves the wildcard indexes only the marks that releases before cluster version 24 have stored.
    pub(crate) fn age_wildcards(&mut self) {
        let mut state = self.state().clone();
        for index in Arc::make_mut(&mut state.indexes).iter_mut().filter(|index| index.marks_names) {
            index.marks_names = false;
            let wildcards = index
                .spec
                .key
                .iter()
                .zip(&mut index.multikey)
                .filter(|((_, kind), _)| kind.properties().has_many_paths);
            wildcards
                .filter(|(_, marks)| !marks.is_empty())
                .for_each(|(_, marks)| *marks = vec![indexing::ARRAYS_ANYWHERE]);
        }
        let mut batch = state.initial_batch();
        batch.ops.retain(|op| op.key()[..] == *query::encoding::STATE_KEY);
        self.apply(&batch);
        self.forget();
    }

    /// Loads a new evaluator from the store, like a new leader.
    pub(crate) fn forget(&mut self) {
        self.evaluator = Evaluator::load(&self.view()).expect("has a state");
    }

    /// The shard's state.
    pub(crate) fn state(&self) -> &ShardState {
        self.evaluator.state()
    }

    /// Applies a batch that is not from an evaluation.
    pub(crate) fn apply(&mut self, batch: &storage::KvBatch) {
        self.applied = self.applied.next();
        self.store.apply(NAME, batch, self.applied).expect("applies");
    }

    /// Evaluates a request and returns its results.
    pub(crate) fn write(&mut self, request: WriteRequest) -> Vec<StatementResult> {
        match self.run(&ShardCommand::Write(request)).reply.expect("the request is not refused") {
            ShardReply::Write(results) => results,
            other => panic!("not a reply to a write: {other:?}"),
        }
    }

    /// Builds an index, unique or not, with the defaults of all other options.
    pub(crate) fn create_index(&mut self, key: &Document, unique: bool) -> base::Result<()> {
        self.build_index(key, IndexOptions::unique(unique))
    }

    /// Builds an index in the same steps as the cluster: it is maintained, backfilled, and then ready.
    pub(crate) fn build_index(&mut self, key: &Document, options: IndexOptions) -> base::Result<()> {
        let spec = index_spec(self.next_index, key, options);
        let id = spec.id;
        self.next_index = id.next();
        self.run(&ShardCommand::Configure(ConfigChange::AddIndex(spec)));
        let document_keys = self.keys(encoding::document_range());
        let fill = ShardCommand::Backfill { namespace: namespace(), index: id, document_keys };
        if let Err(error) = self.run(&fill).reply {
            self.drop_index(id);
            return Err(error);
        }
        self.run(&ShardCommand::Configure(ConfigChange::MarkReady(id)));
        Ok(())
    }

    /// Builds all indexes again from one scan, and checks that they get the entries that writes have given them.
    pub(crate) fn check_runs(&mut self) {
        crate::targets::check_entries(self);
        let (indexes, before, changed) =
            (self.state().indexes.clone(), self.view(), Arc::<ChangedDocuments>::default());
        let specs = indexes.iter().map(|index| index.spec.clone()).collect();
        let mut builder = RunBuilder::new(specs, true, self.view(), encoding::document_range(), u64::MAX);
        while builder.add_slice().expect("reads").is_some() {}
        self.run(&ShardCommand::Watch(changed.clone()));
        for (index, run) in indexes.iter().zip(builder.finish().runs) {
            self.drop_index(run.index);
            self.run(&ShardCommand::Configure(ConfigChange::AddIndex(index.spec.clone())));
            for piece in run.pieces(&changed) {
                assert_eq!(
                    self.run(&ShardCommand::AddEntries(piece.into())).reply,
                    Ok(ShardReply::LeftOut(Vec::new()))
                );
            }
            self.run(&ShardCommand::Backfill {
                namespace: namespace(),
                index: run.index,
                document_keys: run.left_out,
            });
            self.run(&ShardCommand::Configure(ConfigChange::MarkReady(run.index)));
            let entries = |view: &dyn View| {
                Vec::from_iter(
                    view.scan(encoding::index_range(run.index), Direction::Forward)
                        .map(|pair| pair.expect("reads")),
                )
            };
            assert_eq!(entries(self.view().as_ref()), entries(before.as_ref()), "{index:?}");
            assert_eq!(self.state().index(run.index), Some(index));
        }
    }

    fn drop_index(&mut self, id: IndexId) {
        self.run(&ShardCommand::Configure(ConfigChange::DropIndex(id)));
        self.run(&ShardCommand::PurgeIndex(id));
        assert!(self.state().index(id).is_none(), "an index without entries is gone");
    }

    pub(crate) fn drop_index_by_name(&mut self, name: &str) {
        let id = self.state().indexes.iter().find(|index| index.spec.name == name).map(|index| index.spec.id);
        self.drop_index(id.expect("the index exists"));
    }

    pub(crate) fn keys(&self, range: storage::KeyRange) -> Vec<Bytes> {
        let pairs = self.view().scan(range, Direction::Forward);
        pairs.map(|pair| pair.expect("readable").0).collect()
    }

    /// The read that `filter` and `options` describe.
    pub(crate) fn request(filter: Arc<Filter>, options: &Options) -> base::Result<ReadRequest> {
        let encode = |document: &Document| DocBuf::encode(document).expect("encodes");
        let hint = options.hint.as_ref().map(|hint| Hint::parse(&Value::from(hint))).transpose()?.flatten();
        let spec = ReadSpec {
            sort: options.sort.as_ref().map(encode),
            skip: options.skip,
            limit: options.limit,
            hint,
            index_range: options.index_range.clone(),
            ..ReadSpec::default()
        };
        let (after, scopes) = (options.after.clone(), options.scopes.clone());
        let context = context().with_variables(options.variables());
        Ok(ReadRequest { after, scopes, ..spec.parse_with(filter, context)? })
    }

    pub(crate) fn plan(&self, filter: &Arc<Filter>, options: &Options) -> base::Result<Plan> {
        let request = Shard::request(Arc::clone(filter), options)?;
        match plan(self.state(), &self.view(), &request) {
            Ok(plan) => Ok(plan),
            Err(query::Failure::Error(error)) => Err(error),
            Err(query::Failure::Fault(fault)) => panic!("{fault}"),
        }
    }

    /// Starts the execution of a plan.
    pub(crate) fn start(
        &self,
        plan: Plan,
        filter: Arc<Filter>,
        options: &Options,
        output: Output,
    ) -> Box<ShardRead> {
        ShardRead::new(plan, Box::new(Shard::request(filter, options).expect("valid")), output, self.view())
    }

    /// Executes a plan in small slices, and releases the view between them. Every second slice also pauses in the
    /// middle of a document.
    pub(crate) fn execute(
        &self,
        plan: Plan,
        filter: Arc<Filter>,
        options: &Options,
    ) -> (Vec<DocBuf>, Counters) {
        let mut executor = self.start(plan, filter, options, Output::default());
        let slice = Slice { documents_max: 2, bytes_max: 1_000, examined_max: 3 };
        let (mut documents, mut pauses) = (Vec::new(), false);
        while pull(&mut executor, &slice, &mut documents).expect("runs") != Progress::Done {
            pauses = !pauses;
            if pauses {
                executor.pause_after(Some(10));
            }
            executor.release_view();
            if !executor.is_ready() {
                executor.resume(self.view());
            }
        }
        (documents.into_iter().map(|found| found.document).collect(), executor.counters())
    }

    pub(crate) fn find(&self, filter: &Document, options: &Options) -> base::Result<Vec<Document>> {
        let filter = Arc::new(Filter::parse(DocRef::Tree(filter), &Variables::default())?);
        let plan = self.plan(&filter, options)?;
        let (documents, _) = self.execute(plan, filter, options);
        Ok(documents.iter().map(DocBuf::to_document).collect())
    }

    /// Counts in small slices, and releases the view between them.
    pub(crate) fn count(&self, plan: Plan, filter: Arc<Filter>, options: &Options) -> u64 {
        let mut executor = self.start(plan, filter, options, counted());
        loop {
            if executor.count(&Slice::examining(2)).expect("runs") == Progress::Done {
                return executor.counters().returned;
            }
            executor.release_view();
            executor.resume(self.view());
        }
    }

    /// The keys of the documents that match, from a collection scan.
    pub(crate) fn candidates(&self, filter: &Filter) -> Candidates {
        let documents = self.view().scan(encoding::document_range(), Direction::Forward);
        let keys = documents.map(|pair| pair.expect("readable")).filter(|(key, value)| {
            let stored = encoding::decode_document(key, value).expect("intact");
            filter.matches(stored.document.as_doc(), &context()).expect("matches")
        });
        Candidates { keys: keys.map(|(key, _)| key).collect(), exact: false, more: false }
    }

    pub(crate) fn documents(&self) -> Vec<Document> {
        let documents = self.view().scan(encoding::document_range(), Direction::Forward);
        let stored = documents.map(|pair| pair.expect("readable"));
        stored
            .map(|(key, value)| {
                encoding::decode_document(&key, &value).expect("intact").document.to_document()
            })
            .collect()
    }

    pub(crate) fn validate(&self) -> ValidationReport {
        validate(self.state(), self.view().as_ref(), &StepCounter::default()).expect("readable")
    }

    /// An update of the documents that match the filter now.
    pub(crate) fn update_op(
        &self,
        filter: &Document,
        update: &Document,
        multi: bool,
        upsert: Option<Bson>,
        return_document: ReturnDocument,
    ) -> base::Result<WriteOp> {
        let filter = Filter::parse(DocRef::Tree(filter), &Variables::default())?;
        let update = Update::parse(Value::Document(DocRef::Tree(update)), &[], &Variables::default())?;
        Ok(WriteOp::Update {
            candidates: self.candidates(&filter),
            filter: Arc::new(filter),
            update: Arc::new(update),
            upsert,
            multi,
            return_document,
        })
    }

    /// A delete of the documents that match the filter now.
    pub(crate) fn delete_op(
        &self,
        filter: &Document,
        multi: bool,
        return_document: ReturnDocument,
    ) -> base::Result<WriteOp> {
        let filter = Filter::parse(DocRef::Tree(filter), &Variables::default())?;
        let candidates = self.candidates(&filter);
        Ok(WriteOp::Delete { candidates, filter: Arc::new(filter), multi, return_document })
    }
}

pub(crate) fn namespace() -> Namespace {
    Namespace::new("db", "coll").expect("valid")
}

/// An index with the name that drivers would choose, such as `a_1_b_-1`.
pub(crate) fn index_spec(id: IndexId, key: &Document, options: IndexOptions) -> IndexSpec {
    let kind = |path: &str, order: &Bson| match (order, path.ends_with("$**")) {
        (Bson::String(name), _) if name == "2dsphere" => KeyKind::Sphere,
        (Bson::String(name), _) if name == "2d" => KeyKind::Plane,
        (Bson::String(name), _) if name == "text" => KeyKind::Text,
        (Bson::String(_), _) => KeyKind::Hashed,
        (Bson::Int32(-1), true) => KeyKind::WildcardDescending,
        (Bson::Int32(-1), false) => KeyKind::Descending,
        (_, true) => KeyKind::Wildcard,
        (_, false) => KeyKind::Ascending,
    };
    let fields = key.iter().map(|(path, order)| (path.clone(), kind(path, order)));
    let mut spec = IndexSpec { options, ..IndexSpec::new(fields, false).with_id(id) };
    // At most one text, whose field has another name in the index.
    if let Some((path, _)) = spec.key.iter_mut().find(|(_, kind)| *kind == KeyKind::Text) {
        let text = std::mem::replace(path, KeyKind::TEXT_PATH.to_owned());
        spec.options.text = Some(Arc::new(TextFields {
            weights: [(text, 1)].into(),
            default_language: Language::English,
            stop_list: StopList::MongoDb,
            language_override: "language".to_owned(),
        }));
    }
    spec
}

/// The options of an index as clients write them.
pub(crate) fn index_options(given: &Document) -> base::Result<IndexOptions> {
    let flag = |name: &str| given.get_bool(name).unwrap_or(false);
    let document = |name: &str| given.get_document(name).ok().map(DocBuf::encode).transpose();
    let collation = given.get_document("collation").ok().map(|given| Collation::parse(DocRef::Tree(given)));
    Ok(IndexOptions {
        unique: flag("unique"),
        sparse: flag("sparse"),
        hidden: flag("hidden"),
        prepare_unique: flag("prepareUnique"),
        partial_filter: document("partialFilterExpression")?.map(PartialFilter::new).transpose()?,
        wildcard_projection: document("wildcardProjection")?.map(WildcardProjection::new).transpose()?,
        expire_after_s: given.get_i32("expireAfterSeconds").ok(),
        collation: collation.transpose()?,
        ..IndexOptions::default()
    })
}

pub(crate) fn request(ops: Vec<WriteOp>) -> WriteRequest {
    let statements = ops.into_iter().zip(0..).map(|(op, stmt_id)| Statement { stmt_id, op }).collect();
    WriteRequest {
        namespace: namespace(),
        epoch: Epoch(1),
        session: None,
        statements,
        ordered: true,
        fence: None,
        placed: std::collections::BTreeMap::new(),
        followed: None,
        tentative: None,
        failed_move: None,
        variables: Variables::default(),
        prepared: None,
        bypasses_validator: false,
        stamp: None,
        lacks_space: false,
        breaks_locks: false,
    }
}

pub(crate) fn insert_op(document: &Document) -> WriteOp {
    WriteOp::Insert { document: DocBuf::encode(document).expect("encodes") }
}

/// A short description of a plan.
pub(crate) fn describe(plan: &Plan) -> String {
    let sort = if plan.sort_needed { "sort of " } else { "" };
    format!("{sort}{}", describe_access(&plan.access))
}

fn describe_access(access: &Access) -> String {
    match access {
        Access::Nothing => "nothing".to_owned(),
        Access::Document { .. } => "document by _id".to_owned(),
        Access::Collection { direction: Direction::Forward, .. } => "collection".to_owned(),
        Access::Collection { direction: Direction::Reverse, .. } => "collection backward".to_owned(),
        Access::Sample { keys, .. } => format!("sample of {}", keys.len()),
        Access::Index(access) => describe_index(access),
        Access::Union { accesses, .. } => {
            let parts: Vec<String> = accesses.iter().map(|access| describe_index(access)).collect();
            parts.join(" or ")
        }
    }
}

fn describe_index(access: &query::plan::IndexAccess) -> String {
    let fields = access.scanned().spec.key.iter().zip(&access.bounds).map(|((path, order), bounds)| {
        let texts = query::explain::bounds_text(bounds, order.direction(), access.direction);
        format!("{path}: {}", texts.join(" "))
    });
    let fields: Vec<String> = fields.collect();
    let direction = if access.direction == Direction::Reverse { " backward" } else { "" };
    format!("{}{direction} {{{}}}", access.index.spec.name, fields.join(", "))
}

/// A result of a read, with copies of its keys.
#[derive(Clone, Debug)]
pub(crate) struct Ranked {
    pub(crate) document: DocBuf,
    pub(crate) sort_key: Bytes,
    pub(crate) document_key: Bytes,
}

pub(crate) fn ranked() -> Output {
    Output { is_ranked: true, ..Output::default() }
}

pub(crate) fn counted() -> Output {
    Output { is_counted: true, ..Output::default() }
}

/// Adds the results of a slice to `out`.
pub(crate) fn pull(
    read: &mut ShardRead,
    slice: &Slice,
    out: &mut Vec<Ranked>,
) -> Result<Progress, query::Failure> {
    read.pull(slice, &mut |found| {
        let [sort_key, document_key] = [found.sort_key, found.document_key].map(Bytes::copy_from_slice);
        out.push(Ranked { document: found.document, sort_key, document_key });
        Ok(())
    })
}
