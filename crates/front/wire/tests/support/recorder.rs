//! A router that records its calls and returns fixed results.

mod definitions;
mod history;
mod monitoring;

use std::fmt::Write as _;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use base::{Error, Namespace, Result, SessionId, Timestamp, UserId};
use bson::{Bson, Document};
use catalog::{
    Access, AccessChange, BalancerSettings, CappedLimits, CollectionOptions, IndexOptions, IndexSpec,
    SearchIndexRecord, SettingChange, Settings, TimeSeries, TimeSpacing,
};
use document::DocBuf;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use router::command::*;
use router::read_time::ReadAt;
use router::{
    AccessBackend, BackupBackend, ClusterBackend, CursorBackend, DefinitionBackend, ExecutionBackend,
    ReadBackend, ShardingBackend, TransactionBackend, WriteBackend,
};
use router::{NodeProgress, SearchIndexChange, ShardRequest, ShardSelector};

use super::values::{show, show_buf, show_bufs};

/// The recorded calls, and the results to return.
#[derive(Default)]
pub(crate) struct Recorder {
    pub(crate) calls: Mutex<Vec<String>>,
    /// The error of the next operation.
    pub(crate) failure: Mutex<Option<Error>>,
    /// The documents that cursors return.
    pub(crate) documents: Mutex<Vec<DocBuf>>,
    /// The collections whose placement keys may be chosen.
    pub(crate) key_candidates: Mutex<Vec<Arc<catalog::CollectionRecord>>>,
    /// The number of generated timestamps.
    times: AtomicU32,
    /// The users and roles.
    access: Mutex<Arc<Access>>,
    /// What the last cursor reads in addition to its own collection.
    inputs: Mutex<Option<Arc<Vec<Namespace>>>>,
    /// The settings of the cluster.
    settings: Mutex<Arc<Settings>>,
}

const CURSOR: CursorId = CursorId(42);
/// The session that scripts use.
const SESSION: SessionId = SessionId(0x0011_2233_4455_6677_8899_AABB_CCDD_EEFF_u128.to_be_bytes());

impl Recorder {
    fn record(&self, cx: &OperationContext, mut call: String) -> Result<()> {
        if let Some(session) = cx.session {
            write!(call, " session={session:?}").expect("writing to a string does not fail");
        }
        if let Some(number) = cx.txn_number {
            write!(call, " txn={number}").expect("writing to a string does not fail");
        }
        let reads = &cx.reads;
        if *reads != (ReadPreference { is_majority: reads.is_majority, ..ReadPreference::default() }) {
            write!(call, " reads={:?}", reads.mode).expect("writing to a string does not fail");
            write!(call, " tags={:?} stale={:?} causal={}", reads.tags, reads.staleness_max, reads.causal)
                .expect("writing to a string does not fail");
        }
        if reads.is_majority {
            call.push_str(" majority");
        }
        if let router::read_time::Cutoff::Wanted(time) = reads.cutoff {
            write!(call, " cutoff={time}").expect("writing to a string does not fail");
        }
        if let ReadAt::Snapshot(time) = &cx.at {
            write!(call, " snapshot={time:?}").expect("writing to a string does not fail");
        }
        if let ReadAt::Transaction(statement) = &cx.at {
            let starts = if statement.starts { "starts " } else { "" };
            write!(call, " {starts}transaction={}", statement.number)
                .expect("writing to a string does not fail");
        }
        if let Some(deadline) = cx.deadline {
            write!(call, " deadline={:?}", deadline.0).expect("writing to a string does not fail");
        }
        self.calls.lock().push(call);
        self.failure.lock().take().map_or(Ok(()), Err)
    }

    fn batch(&self, cx: &OperationContext, namespace: String, size: Option<u64>) -> CursorReply {
        let mut documents = self.documents.lock();
        let size = size.map_or(documents.len(), |size| usize::try_from(size).expect("a small size"));
        let end = size.min(documents.len());
        let batch: Vec<DocBuf> = documents.drain(..end).collect();
        let cursor = (!documents.is_empty()).then_some(CURSOR);
        CursorReply {
            cursor,
            namespace,
            batch,
            memory: Default::default(),
            read_time: read_time(cx),
            resume_token: None,
        }
    }
}

/// The time of a snapshot: the one that the client has named, or a fixed one.
fn read_time(cx: &OperationContext) -> Option<Timestamp> {
    match &cx.at {
        ReadAt::Snapshot(time) => Some(time.unwrap_or(Timestamp { seconds: 7, counter: 70 })),
        _ => None,
    }
}

/// The options of the collection with this name: `log` is capped, `weather` is a time series, and the others have none.
fn options_of(name: &str) -> CollectionOptions {
    let capped = CappedLimits { size_bytes: 4_096, documents_max: None };
    let time_series =
        TimeSeries { time_field: "at".to_owned(), meta_field: None, spacing: TimeSpacing::Seconds };
    CollectionOptions {
        capped: (name == "log").then_some(capped),
        time_series: (name == "weather").then_some(time_series),
        ..CollectionOptions::default()
    }
}

fn optional(name: &str, document: &Option<DocBuf>) -> String {
    document.as_ref().map(|document| format!(" {name}={}", show_buf(document))).unwrap_or_default()
}

fn hint(hint: &Option<Hint>) -> String {
    match hint {
        None => String::new(),
        Some(Hint::Name(name)) => format!(" hint={name}"),
        Some(Hint::Key(key)) => format!(" hint={}", show(key)),
        Some(Hint::Natural(direction)) => format!(" hint=$natural {direction:?}"),
    }
}

fn update_spec(update: &UpdateSpec) -> String {
    match update {
        UpdateSpec::Document(document) => show_buf(document),
        UpdateSpec::Pipeline(stages) => show_bufs(stages),
        UpdateSpec::Revert(edits) => format!("{edits:?}"),
    }
}

fn filters(filters: &[DocBuf]) -> String {
    if filters.is_empty() { String::new() } else { format!(" arrayFilters={}", show_bufs(filters)) }
}

fn ids(ids: &[i32]) -> String {
    if ids.is_empty() { String::new() } else { format!(" ids={ids:?}") }
}

fn flag(name: &str, set: bool) -> String {
    if set { format!(" {name}") } else { String::new() }
}

/// The options of a read; those without a value are left out.
fn describe_read(read: &ReadSpec) -> String {
    format!(
        "{}{}{}{}{}{}{}{}",
        optional("filter", &read.filter),
        optional("sort", &read.sort),
        optional("projection", &read.projection),
        if read.skip > 0 { format!(" skip={}", read.skip) } else { String::new() },
        read.limit.map(|limit| format!(" limit={limit}")).unwrap_or_default(),
        hint(&read.hint),
        optional("let", &read.variables),
        read.collation
            .as_ref()
            .map(|used| format!(" collation={}", show(&used.to_document())))
            .unwrap_or_default(),
    )
}

fn describe_find(command: &FindCommand) -> String {
    format!(
        "find {}{} batch={:?}{}",
        command.namespace,
        describe_read(&command.read),
        command.batch_size,
        flag("single", command.single_batch),
    )
}

fn describe_statement(statement: &WriteStatement) -> String {
    match statement {
        WriteStatement::Insert(document) => format!("insert {}", show_buf(document)),
        WriteStatement::Delete(target) => format!("delete{}", describe_read(target)),
        WriteStatement::Update(update) => format!(
            "update{} u={}{}{}{}",
            describe_read(&update.target),
            update_spec(&update.update),
            flag("upsert", update.upsert),
            filters(&update.array_filters),
            optional("c", &update.constants),
        ),
    }
}

fn describe_sharding(request: &ShardRequest) -> String {
    format!("{} by {} into {:?}", request.namespace, show(&request.key), request.shards)
}

fn describe_shard(shard: &ShardSelector) -> String {
    match shard {
        ShardSelector::Shard(id) => format!("{id}"),
        ShardSelector::Owner(values) => format!("the owner of {}", show(values)),
        ShardSelector::Hash(hash) => format!("the owner of hash {hash:#x}"),
        ShardSelector::Span(first, last) => format!("the owner of hashes {first:#x} to {last:#x}"),
        ShardSelector::Begin(hash) => format!("the shard that starts at hash {hash:#x}"),
        ShardSelector::End(hash) => format!("the shard that ends at hash {hash:#x}"),
    }
}

impl ExecutionBackend for Recorder {
    fn scripts(&self, _: &OperationContext) -> document::script::Scripts {
        document::script::Scripts::Disabled
    }

    fn spawn_query(&self, task: futures::future::BoxFuture<'static, ()>) {
        tokio::spawn(task);
    }

    fn offload<'a>(&'a self, _: &'a OperationContext) -> BoxFuture<'a, ()> {
        Box::pin(async move {})
    }

    fn operation_time(&self) -> base::Timestamp {
        base::Timestamp { seconds: 1_700_000_000, counter: self.times.fetch_add(1, Ordering::Relaxed) + 1 }
    }

    fn new_object_id(&self) -> bson::oid::ObjectId {
        bson::oid::ObjectId::from_bytes([1; 12])
    }

    fn observe_cluster_time(&self, _: base::Timestamp) {}

    fn end_sessions(&self, ended: &dyn Fn(SessionId, Option<UserId>) -> bool) {
        let of = |session| if ended(session, None) { "ends" } else { "stays" };
        let (known, unknown) = (of(SESSION), of(SessionId([0; 16])));
        self.calls.lock().push(format!("session {SESSION:?} {known}, any other {unknown}"));
    }

    fn end_connection(&self, connection: u64) {
        self.calls.lock().push(format!("connection {connection} ends"));
    }
}

impl ReadBackend for Recorder {
    fn find<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: FindCommand,
    ) -> BoxFuture<'a, Result<CursorReply>> {
        let recorded = self.record(cx, describe_find(&command));
        let reply = recorded.map(|()| self.batch(cx, command.namespace.to_string(), command.batch_size));
        Box::pin(ready(reply))
    }

    fn count<'a>(&'a self, cx: &'a OperationContext, command: CountCommand) -> BoxFuture<'a, Result<u64>> {
        Box::pin(async move {
            self.record(cx, format!("count {}{}", command.namespace, describe_read(&command.read)))?;
            Ok(3)
        })
    }

    fn distinct<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: DistinctCommand,
    ) -> BoxFuture<'a, Result<DistinctReply>> {
        Box::pin(async move {
            let read = describe_read(&command.read);
            self.record(cx, format!("distinct {} {}{read}", command.namespace, command.key))?;
            let values = vec![Bson::Int32(1), Bson::String("two".to_owned())];
            Ok(DistinctReply { values, read_time: read_time(cx) })
        })
    }

    fn aggregate<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: AggregateCommand,
    ) -> BoxFuture<'a, Result<CursorReply>> {
        Box::pin(async move {
            let stages = super::values::json::show(&Bson::Array(command.pipeline));
            let read = describe_read(&command.read);
            let bypass = if cx.bypasses_validator { " without validation" } else { "" };
            let (namespace, batch_size) = (&command.namespace, command.batch_size);
            let text = format!("aggregate {namespace} {stages}{read} batch={batch_size:?}{bypass}");
            self.record(cx, text)?;
            self.inputs.lock().clone_from(&cx.inputs);
            Ok(self.batch(cx, command.namespace.to_string(), command.batch_size))
        })
    }

    fn explain<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: ExplainCommand,
        verbosity: Verbosity,
    ) -> BoxFuture<'a, Result<Document>> {
        Box::pin(async move {
            let what = match command {
                ExplainCommand::Read { namespace, read } => {
                    format!("read {namespace}{}", describe_read(&read))
                }
                ExplainCommand::Aggregate(command) => format!("aggregate {}", command.namespace),
                ExplainCommand::Count(command) => {
                    format!("count {}{}", command.namespace, describe_read(&command.read))
                }
                ExplainCommand::Write { namespace, statement } => {
                    format!("write {namespace} {{{}}}", describe_statement(&statement))
                }
            };
            self.record(cx, format!("explain {verbosity:?} {what}"))?;
            Ok(bson::doc! { "queryPlanner": {} })
        })
    }
}

impl WriteBackend for Recorder {
    fn write<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: WriteCommand,
    ) -> BoxFuture<'a, Result<WriteReply>> {
        Box::pin(async move {
            let statements: Vec<String> = command.statements.iter().map(describe_statement).collect();
            let text = format!(
                "write {} {{{}}}{}{}",
                command.namespace,
                statements.join("} {"),
                flag("unordered", !command.ordered),
                ids(&command.statement_ids)
            );
            self.record(cx, text)?;
            let count = |(at, statement): (usize, &WriteStatement)| StatementCount {
                at,
                n: 1,
                n_modified: u64::from(matches!(statement, WriteStatement::Update(_))),
            };
            let counts = command.statements.iter().enumerate().map(count).filter(|_| command.counts);
            let upserts = |statement: &WriteStatement| matches!(statement, WriteStatement::Update(update) if update.upsert);
            let upserted = command.statements.iter().position(upserts);
            Ok(WriteReply {
                n: command.statements.len() as u64,
                upserted: upserted.map(|index| (index, Bson::Int32(9))).into_iter().collect(),
                counts: counts.collect(),
                ..WriteReply::default()
            })
        })
    }

    fn find_and_modify<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: FindAndModifyCommand,
    ) -> BoxFuture<'a, Result<FindAndModifyReply>> {
        Box::pin(async move {
            let statement = describe_statement(&command.statement);
            let text =
                format!("findAndModify {} {statement}{}", command.namespace, flag("new", command.return_new));
            self.record(cx, text)?;
            Ok(FindAndModifyReply { n: 1, updated_existing: Some(true), ..FindAndModifyReply::default() })
        })
    }

    fn await_copies<'a>(
        &'a self,
        cx: &'a OperationContext,
        namespace: &'a Namespace,
        copies: usize,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { self.record(cx, format!("await {copies} copies of {namespace}")) })
    }

    fn has_pairs(&self) -> bool {
        false
    }

    fn await_second_disk<'a>(
        &'a self,
        _: &'a OperationContext,
        _: &'a router::Changed,
        _: Option<std::time::Duration>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async { Ok(()) })
    }

    fn has_witness(&self, namespace: Option<&Namespace>) -> bool {
        namespace.is_some_and(|namespace| namespace.full_name().ends_with(".witnessed"))
    }

    fn copies_max(&self) -> usize {
        3
    }

    fn await_listed_nodes<'a>(&'a self, _: &'a OperationContext, _: usize, _: usize) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }
}

impl CursorBackend for Recorder {
    fn get_more<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: GetMoreCommand,
    ) -> BoxFuture<'a, Result<CursorReply>> {
        Box::pin(async move {
            let text =
                format!("getMore {} {} batch={:?}", command.cursor.0, command.namespace, command.batch_size);
            self.record(cx, text)?;
            Ok(self.batch(cx, command.namespace, command.batch_size))
        })
    }

    fn cursor_inputs(&self, _: CursorId) -> Option<Arc<Vec<Namespace>>> {
        self.inputs.lock().clone()
    }

    fn cursor_watch(&self, _: CursorId) -> Option<Arc<router::command::Watch>> {
        None
    }

    fn idle_cursors(&self) -> Vec<(u64, base::MonoTime)> {
        Vec::new()
    }

    fn kill_cursors<'a>(
        &'a self,
        cx: &'a OperationContext,
        cursors: &'a [CursorId],
        _: &'a (dyn for<'n> Fn(&'n str) -> bool + Send + Sync),
    ) -> BoxFuture<'a, Result<Vec<CursorId>>> {
        Box::pin(async move {
            self.record(cx, "killCursors".to_owned())?;
            Ok(cursors.iter().copied().filter(|cursor| *cursor == CURSOR).collect())
        })
    }

    fn cursor_over<'a>(
        &'a self,
        cx: &'a OperationContext,
        namespace: Namespace,
        documents: Vec<Document>,
        batch_size: Option<u64>,
    ) -> BoxFuture<'a, Result<CursorReply>> {
        Box::pin(async move {
            self.record(cx, format!("cursor over {} documents batch={batch_size:?}", documents.len()))?;
            let encoded = documents.iter().map(|document| DocBuf::encode(document).expect("encodes"));
            *self.documents.lock() = encoded.collect();
            Ok(self.batch(cx, namespace.to_string(), batch_size))
        })
    }
}

impl TransactionBackend for Recorder {
    fn commit_transaction<'a>(
        &'a self,
        cx: &'a OperationContext,
        token: Option<&'a Document>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { self.record(cx, format!("commit {token:?}")) })
    }

    fn abort_transaction<'a>(
        &'a self,
        cx: &'a OperationContext,
        token: Option<&'a Document>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { self.record(cx, format!("abort {token:?}")) })
    }

    fn fail_transaction(&self, _: &OperationContext) {}

    fn recovery_token(&self, _: &OperationContext) -> DocBuf {
        DocBuf::encode(&bson::doc! { "collection": 7_i64 }).expect("it is small")
    }

    fn is_transaction_open(&self, _: &OperationContext) -> bool {
        true
    }

    fn committed_namespaces(&self, _: &OperationContext) -> Result<Vec<Namespace>> {
        Ok(vec![Namespace::new("shop", "written")?])
    }
}

impl ClusterBackend for Recorder {
    fn balancer_settings(&self) -> BoxFuture<'_, Result<BalancerSettings>> {
        Box::pin(async move { Ok(BalancerSettings::default()) })
    }

    fn change_balancer_settings(&self, settings: BalancerSettings) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { self.record(&OperationContext::default(), format!("change {settings:?}")) })
    }

    fn set_balancer(&self, enabled: bool) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { self.record(&OperationContext::default(), format!("balancer {enabled}")) })
    }

    fn balancer_outlook(&self) -> BoxFuture<'_, Option<catalog::balance::Outlook>> {
        Box::pin(async { None })
    }

    fn key_questions(&self) -> Vec<(Arc<catalog::CollectionRecord>, catalog::balance::KeyQuestion)> {
        Vec::new()
    }

    fn answer_key_question(&self, _: catalog::balance::KeyQuestion, _: Option<catalog::balance::KeyAdvice>) {}

    fn explain_balancer(&self) -> BoxFuture<'_, Result<Vec<String>>> {
        Box::pin(
            async move { Ok(vec!["n2 has fewer replicas: shard 3 of a.b moves from n1 to n2".to_owned()]) },
        )
    }

    fn preview_shrink(&self, change: router::Shrink<String>) -> BoxFuture<'_, Result<Vec<String>>> {
        let harm = match change {
            router::Shrink::Drain(names) => format!("drain {}", names.join(" ")),
            router::Shrink::Remove(names) => format!("remove {}", names.join(" ")),
            router::Shrink::Factor(factor) => format!("factor {factor}"),
        };
        Box::pin(async move { Ok(vec![harm]) })
    }

    fn drain_nodes<'a>(&'a self, nodes: &'a [String]) -> BoxFuture<'a, Result<()>> {
        Box::pin(
            async move { self.record(&OperationContext::default(), format!("drain {}", nodes.join(", "))) },
        )
    }

    fn set_replication_factor(&self, factor: u32) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.record(&OperationContext::default(), format!("set the replication factor to {factor}"))
        })
    }

    fn placement(&self, request: router::PlacementRequest) -> BoxFuture<'_, Result<Document>> {
        Box::pin(async move {
            let router::PlacementRequest { database, policy, is_dry_run } = request;
            let policy = policy.map(|policy| policy.describe().to_string());
            let said = format!(
                "placement of {database:?}: {}, dry run: {is_dry_run}",
                policy.as_deref().unwrap_or("read")
            );
            self.record(&OperationContext::default(), said).map(|()| bson::doc! { "pending": 2 })
        })
    }

    fn replication_progress(&self) -> BoxFuture<'_, Result<router::ReplicationProgress>> {
        Box::pin(async move {
            Ok(router::ReplicationProgress {
                factor: 5,
                copies: 4,
                has_witness: false,
                shards: 9,
                pending: 2,
            })
        })
    }

    fn cancel_drain<'a>(&'a self, node: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(
            async move { self.record(&OperationContext::default(), format!("cancel the drain of {node}")) },
        )
    }

    fn remove_node<'a>(
        &'a self,
        cx: &'a OperationContext,
        node: &'a str,
        _: bool,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { self.record(cx, format!("remove {node}")) })
    }

    fn node_progress<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<NodeProgress>> {
        Box::pin(async move {
            let state = catalog::NodeState::Draining;
            Ok(NodeProgress { state, is_dead: false, replicas: 2, replicas_total: 5, votes_in_catalog: true })
        })
    }

    fn is_removed(&self) -> bool {
        false
    }

    fn members(&self) -> router::Members {
        let (own, term) = (router::FIRST_NODE, base::Term(1));
        router::Members {
            cluster: "test".to_owned(),
            own,
            nodes: Vec::new(),
            leader: Some(own),
            term,
            election: Some(1),
            source: (base::LogIndex(0), None),
        }
    }

    fn members_changed<'a>(&'a self, _: &'a router::Members) -> BoxFuture<'a, ()> {
        Box::pin(std::future::pending())
    }

    fn known_collections(&self) -> Vec<Arc<catalog::CollectionRecord>> {
        Vec::new()
    }

    fn known_view(&self, _: &Namespace) -> Option<Arc<catalog::ViewRecord>> {
        None
    }

    fn current_settings(&self) -> BoxFuture<'_, Arc<Settings>> {
        Box::pin(async move { self.settings() })
    }

    fn may_be_migrated(&self, database: &str, collection: &str) -> bool {
        self.settings().migrated().has(database, collection)
    }

    fn settings(&self) -> Arc<Settings> {
        self.settings.lock().clone()
    }

    fn change_settings(&self, changes: Vec<SettingChange>) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let mut settings = self.settings.lock();
            changes.iter().try_for_each(|change| Arc::make_mut(&mut settings).apply(change))
        })
    }
}

impl AccessBackend for Recorder {
    fn access(&self) -> Arc<Access> {
        self.access.lock().clone()
    }

    fn current_access(&self) -> BoxFuture<'_, Result<Arc<Access>>> {
        Box::pin(async move { Ok(self.access()) })
    }

    fn change_access<'a>(
        &'a self,
        change: &'a (dyn Fn(&Access) -> Result<AccessChange> + Send + Sync),
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let mut access = self.access.lock();
            let AccessChange { users, removed_users, roles, removed_roles } = change(&access)?;
            let Access { version, users: all_users, roles: all_roles } = Arc::make_mut(&mut access);
            *version += 1;
            all_users.extend(users.into_iter().map(|user| (user.name.clone(), Arc::new(user))));
            all_roles.extend(roles.into_iter().map(|role| (role.name.clone(), Arc::new(role))));
            removed_users.iter().for_each(|name| drop(all_users.remove(name)));
            removed_roles.iter().for_each(|name| drop(all_roles.remove(name)));
            Ok(())
        })
    }

    fn current_trust(&self) -> BoxFuture<'_, Result<catalog::Trust>> {
        Box::pin(async move { Ok(catalog::Trust::default()) })
    }

    fn change_trust(&self, change: catalog::TrustChange) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { self.record(&OperationContext::default(), format!("change_trust {change:?}")) })
    }
}

impl BackupBackend for Recorder {
    fn admit_earlier_tool(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async { Ok(()) })
    }

    fn definitions<'a>(
        &'a self,
        cx: &'a OperationContext,
        is_whole: bool,
    ) -> BoxFuture<'a, Result<CursorReply>> {
        self.record_cursor(cx, format!("definitions {is_whole}"))
    }

    fn scan<'a>(
        &'a self,
        cx: &'a OperationContext,
        collection: base::CollectionId,
        after: Option<Bson>,
    ) -> BoxFuture<'a, Result<CursorReply>> {
        self.record_cursor(cx, format!("scan {collection} {after:?}"))
    }

    fn changes<'a>(
        &'a self,
        cx: &'a OperationContext,
        after: Option<String>,
    ) -> BoxFuture<'a, Result<CursorReply>> {
        self.record_cursor(cx, format!("changes {after:?}"))
    }

    fn hold(&self, hold: catalog::Hold) -> BoxFuture<'_, Result<i64>> {
        Box::pin(
            async move { self.record(&OperationContext::default(), format!("hold {hold:?}")).map(|()| 1) },
        )
    }

    fn forget_backups<'a>(&'a self, location: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(
            async move { self.record(&OperationContext::default(), format!("forget_backups {location}")) },
        )
    }
}

impl Recorder {
    fn record_cursor<'a>(
        &'a self,
        cx: &'a OperationContext,
        call: String,
    ) -> BoxFuture<'a, Result<CursorReply>> {
        Box::pin(async move {
            self.record(cx, call)?;
            self.cursor_over(cx, Namespace::of_command("backup"), Vec::new(), None).await
        })
    }
}
