//! Samples of all messages between nodes. Every field is set in at least one sample.

mod changes;
mod definitions;
mod directory;
mod joint;
mod search;
mod transactions;
mod transport;

use base::cbor::COUNTER_MAX;
use base::{
    BootId, Code, CollectionId, Epoch, Error, LogIndex, Namespace, NodeId, ReplicaId, RequestId, Result,
    SessionId, ShardId, Term, Timestamp,
};
use bson::{Bson, Document, doc};
use bytes::Bytes;
use catalog::CappedLimits;
use document::{Collation, DocBuf, DocRef, HashRange, ShardKey};
use query::encoding;
use query::evaluate::{Ballot, Batch, Fence};
use query::execute::HashScope;
use query::staged::{Layer, Owner};
use query::state::{Driver, Origin, Reached, Source};
use query::transaction::{Decision, RetriedOutcome, ShardAddress, TransactionId, TransactionStep};
use router::command::{
    AggregateCommand, Choice, Choices, CollectionStats, CountCommand, CursorId, DistinctCommand,
    ExplainCommand, FindAndModifyCommand, FindAndModifyReply, Found, Hint, IndexRange, IndexUse, ReadSpec,
    ScanCommand, ScanReply, ScanSize, SeekCommand, SeekReply, StatementCount, UpdateSpec, UpdateStatement,
    Verbosity, WriteCommand, WriteReply, WriteStatement,
};
use router::peer::{
    Behind, CopyReply, CopyRequest, DigestReport, Executed, GroupReport, Liveness, NodeReport, Operation,
    OperationReply, PeerFailure, PeerReply, PeerRequest, PrimaryReport, RemoteOperation,
};
use router::read_time::ReadTime;
use router::{ClientRequest, PlanStatistics, SessionSelection};
use storage::Direction;

use self::definitions::{access_change, collection_options, created, facts};
use self::transactions::written;
pub(super) use self::transport::{
    frames, greetings, join_answers, join_requests, pings, pongs, raft_messages, snapshot_answers,
    snapshot_parts,
};

/// A document with every type that BSON has.
pub(super) fn everything() -> Document {
    let cstr = |text: &str| bson::raw::CString::try_from(text).expect("no NUL");
    doc! {
        "double": f64::MIN_POSITIVE,
        "string": "naïve\0text",
        "document": { "deep": { "er": [1, { "est": Bson::Null }] } },
        "binary": Bson::Binary(bson::Binary { subtype: bson::spec::BinarySubtype::Uuid, bytes: vec![7; 16] }),
        "old binary": Bson::Binary(bson::Binary { subtype: bson::spec::BinarySubtype::BinaryOld, bytes: vec![1, 2] }),
        "undefined": Bson::Undefined,
        "id": bson::oid::ObjectId::from_bytes([9; 12]),
        "flag": true,
        "date": bson::DateTime::from_millis(-1),
        "regex": Bson::RegularExpression(bson::Regex { pattern: cstr("^a"), options: cstr("i") }),
        "code": Bson::JavaScriptCode("f()".to_owned()),
        "symbol": Bson::Symbol("s".to_owned()),
        "scope": Bson::JavaScriptCodeWithScope(bson::JavaScriptCodeWithScope { code: "g()".to_owned(), scope: doc! { "x": 1 } }),
        "int": i32::MIN,
        "timestamp": Bson::Timestamp(bson::Timestamp { time: u32::MAX, increment: 2 }),
        "long": i64::MIN,
        "decimal": Bson::Decimal128("1.50".parse().expect("a number")),
        "min": Bson::MinKey,
        "max": Bson::MaxKey,
        "$numberLong": "not a number",
    }
}

pub(super) fn document() -> DocBuf {
    DocBuf::encode(&doc! { "_id": 1, "$date": "text" }).expect("encodes")
}

pub(super) fn namespace() -> Namespace {
    Namespace::new("shop", "orders.2026").expect("valid")
}

/// A read with all of its fields.
fn read() -> ReadSpec {
    ReadSpec {
        filter: Some(document()),
        sort: Some(document()),
        projection: Some(document()),
        skip: u64::MAX,
        limit: Some(0),
        hint: Some(Hint::Name(String::new())),
        variables: Some(document()),
        collation: Some(collation()),
        index_range: IndexRange { min: Some(document()), max: Some(document()) },
        return_key: true,
        show_record_id: true,
        memory_only: true,
        allowed_indexes: vec![Hint::Name("a_1".to_owned())],
        demand: Some(query::demand::Demand::FirstOfEach("a.b".to_owned())),
        placed: Some(vec![0, u64::MAX]),
        explained: Some(u64::MAX),
        ties: Some(query::ties::TieSpec { further: Some(document()), is_reversed: true }),
    }
}

fn collation() -> Collation {
    Collation::parse(DocRef::Tree(&doc! { "locale": "de", "strength": 1 })).expect("valid")
}

/// Reads with every kind of hint.
fn reads() -> Vec<ReadSpec> {
    let hints = [
        Hint::Name("a_1".to_owned()),
        Hint::Key(everything()),
        Hint::Natural(Direction::Forward),
        Hint::Natural(Direction::Reverse),
    ];
    let hinted = hints.into_iter().map(|hint| ReadSpec { hint: Some(hint), ..ReadSpec::default() });
    hinted.chain([ReadSpec::default(), read()]).collect()
}

fn updates() -> Vec<WriteStatement> {
    let specs = [
        UpdateSpec::Document(document()),
        UpdateSpec::Pipeline(vec![document(), document()]),
        changes::revert(),
    ];
    let statement = |(update, target): (UpdateSpec, ReadSpec)| UpdateStatement {
        upsert: target.limit.is_some(),
        array_filters: vec![document()],
        constants: target.limit.map(|_| document()),
        failed_move: None,
        new_id: None,
        target,
        update,
    };
    let statements = specs.into_iter().cycle().zip(reads()).map(statement);
    statements.map(|update| WriteStatement::Update(Box::new(update))).collect()
}

fn writes() -> Vec<WriteCommand> {
    let inserts = vec![WriteStatement::Insert(document()), WriteStatement::Insert(document())];
    let deletes = reads().into_iter().map(|target| WriteStatement::Delete(Box::new(target))).collect();
    vec![
        WriteCommand { statement_ids: vec![i32::MIN, 0, 7], ..WriteCommand::new(namespace(), inserts) },
        WriteCommand::new(namespace(), updates()),
        WriteCommand { ordered: false, counts: true, ..WriteCommand::new(namespace(), deletes) },
    ]
}

fn aggregate() -> AggregateCommand {
    AggregateCommand {
        namespace: namespace(),
        pipeline: vec![Bson::Document(everything()), Bson::Int32(1)],
        read: ReadSpec::default(),
        batch_size: Some(0),
    }
}

fn size() -> ScanSize {
    ScanSize { documents_max: u64::MAX, bytes_max: 0 }
}

/// One shard's part of a find, with all of its fields.
pub(super) fn scan() -> ScanCommand {
    ScanCommand {
        namespace: namespace(),
        read: Box::new(read()),
        pipeline: Vec::new(),
        ranked: true,
        after: Some(Bytes::from_static(b"\x00behind")),
        scopes: vec![
            HashScope {
                key: ShardKey::new(["a.b", "_id"]),
                range: HashRange { first: u64::MAX - 1, last: u64::MAX },
            },
            HashScope { key: ShardKey::on_id(), range: HashRange { first: 0, last: 1 } },
        ],
        size: size(),
        keep: true,
        tail_wait_ms: Some(u64::MAX),
        annotated: true,

        stages: Some(shard_part()),
        others: Some(vec![(ShardId(COUNTER_MAX), Epoch(2))]),
    }
}

/// Stages in every role.
fn shard_part() -> Vec<query::tree::StageSpec> {
    let part = |given: Vec<Bson>| {
        let variables = document::Variables::default();
        let parsed = document::pipeline::Pipeline::parse(&given, &variables).expect("valid");
        let plan = query::tree::LogicalPlan::new(Some(Box::default()), &given, parsed, None);
        plan.optimized(&variables).expect("planned").exchange.expect("it has a read").stages
    };
    let top = [doc! { "$set": { "b": "$a" } }, doc! { "$sort": { "b": 1 } }, doc! { "$limit": 3 }];
    let facet = doc! { "$facet": { "a": [{ "$sortByCount": "$a" }], "n": [{ "$count": "n" }] } };
    [part(top.map(Bson::from).into()), part(vec![facet.into()])].concat()
}

/// One shard's part of an aggregation, without optional fields.
fn scan_of_stages() -> ScanCommand {
    ScanCommand {
        read: Box::default(),
        pipeline: aggregate().pipeline,
        ranked: false,
        after: None,
        scopes: Vec::new(),
        keep: false,
        tail_wait_ms: None,
        annotated: false,

        stages: None,
        others: None,
        ..scan()
    }
}

pub(super) fn ballot() -> Ballot {
    Ballot { round: COUNTER_MAX, boot: BootId(u64::MAX) }
}

pub(super) fn fence() -> Fence {
    Fence { ballot: ballot(), since: Timestamp::from_u64(u64::MAX) }
}

/// A document's key.
pub(super) fn key() -> Bytes {
    encoding::document_key(&document::Value::Int32(7)).into()
}

pub(super) fn found() -> [Option<Found>; 3] {
    [
        None,
        Some(Found { tentative: None, fence: Some(fence()), key: Some(key()), upsert_id: None }),
        Some(Found {
            tentative: Some(query::evaluate::Tentative::Duplicate),
            fence: None,
            key: None,
            upsert_id: Some(Bson::Document(everything())),
        }),
    ]
}

pub(super) fn seeks() -> [SeekCommand; 2] {
    let seek = SeekCommand {
        namespace: namespace(),
        target: read(),
        statement_id: i32::MIN,
        ballot: ballot(),
        choices: Some(u16::MAX),
    };
    [SeekCommand { target: ReadSpec::default(), statement_id: 0, choices: None, ..seek.clone() }, seek]
}

pub(super) fn reached() -> Reached {
    let followed = Timestamp { seconds: u32::MAX, counter: 1 };
    Reached { scanned: key(), all_scanned: true, followed, complete: true }
}

/// A batch of a copy in progress, and the first batch of a copy.
pub(super) fn batches() -> [Batch; 2] {
    let own = encoding::retry_key(SessionId([5; 16]), 3);
    let taken = encoding::taken_retry_key(&own, ShardId(COUNTER_MAX)).into();
    let stored = encoding::encode_document(document().bytes(), Timestamp::from_u64(9));
    let pairs = vec![(key(), Some(stored)), (key(), None), (own.into(), Some(Bytes::new())), (taken, None)];
    let origin = Origin {
        shard: ShardId(COUNTER_MAX),
        range: HashRange { first: 1, last: u64::MAX },
        shard_key: ShardKey::new(["customer", "place.zip"]),
        counts: true,
        counted: vec![ShardId(1), ShardId(COUNTER_MAX)],
    };
    let whole =
        Origin { range: HashRange::WHOLE, shard_key: ShardKey::on_id(), counts: false, ..origin.clone() };
    let batch = Batch {
        source: ShardId(COUNTER_MAX),
        driver: Driver { term: Term(COUNTER_MAX), run: COUNTER_MAX },
        number: COUNTER_MAX,
        pairs,
        reached: reached(),
        origins: Vec::new(),
        is_unordered: true,
    };
    let begins = Batch {
        is_unordered: false,
        number: 0,
        pairs: Vec::new(),
        reached: Reached::default(),
        origins: vec![origin, whole],
        ..batch.clone()
    };
    [batch, begins]
}

fn explained() -> Vec<Operation> {
    let commands = [
        ExplainCommand::Read { namespace: namespace(), read: read() },
        ExplainCommand::Read { namespace: namespace(), read: ReadSpec::default() },
        ExplainCommand::Aggregate(aggregate()),
        ExplainCommand::Count(CountCommand { namespace: namespace(), read: read() }),
        ExplainCommand::Write { namespace: namespace(), statement: WriteStatement::Delete(Box::new(read())) },
    ];
    let verbosities = [Verbosity::QueryPlanner, Verbosity::ExecutionStats, Verbosity::AllPlansExecution];
    let explain = |(command, verbosity)| Operation::Explain(command, verbosity);
    commands.into_iter().zip(verbosities.into_iter().cycle()).map(explain).collect()
}

fn operations() -> Vec<Operation> {
    let mut operations = vec![
        Operation::Scan(scan()),
        Operation::Scan(scan_of_stages()),
        Operation::Continue {
            namespace: "shop.$cmd.aggregate".to_owned(),
            cursor: CursorId(i64::MIN),
            size: size(),
        },
        Operation::KillCursors { namespace: "a.b".to_owned(), cursors: vec![CursorId(1), CursorId(-1)] },
        Operation::Count(CountCommand { namespace: namespace(), read: read() }),
        Operation::Distinct(DistinctCommand { namespace: namespace(), key: "a.b".to_owned(), read: read() }),
        Operation::CollectionStats(namespace()),
        Operation::Validate(namespace()),
        Operation::Reconcile,
        Operation::AwaitCopies(3),
        Operation::FindDuplicates(base::IndexId(3)),
    ];
    operations.extend(transaction_steps().map(Operation::Transaction));
    operations.extend(writes().into_iter().map(Operation::Write));
    operations.extend(updates().into_iter().zip([true, false]).map(|(statement, return_new)| {
        Operation::FindAndModify(FindAndModifyCommand { namespace: namespace(), statement, return_new })
    }));
    operations.extend(seeks().map(Operation::Seek));
    operations.extend(batches().map(Operation::Receive));
    operations.extend(explained());
    operations.push(Operation::NoteStrays(vec![0, u64::MAX]));
    let age = query::evaluate::ReservationAge { time: Timestamp { seconds: 5, counter: 6 }, hash: u64::MAX };
    operations.extend([Operation::Lock(vec![key()]), Operation::LockLost(i64::MAX)]);
    operations.push(Operation::CheckKeys(query::evaluate::KeyCheck {
        age,
        keys: index_keys(),
        removed: index_keys(),
        staged: Some(layer()),
        is_registered: Some(true),
    }));
    operations.extend(changes::operations());
    operations.extend(joint::operations());
    operations.extend(directory::operations());
    operations.extend(search::operations());
    operations
}

fn transaction_steps() -> impl Iterator<Item = TransactionStep> {
    let time = Timestamp { seconds: 5, counter: u32::MAX };
    [
        TransactionStep::Commit(vec![shard_address()]),
        TransactionStep::Commit(Vec::new()),
        TransactionStep::Prepare(shard_address()),
        TransactionStep::Decide,
        TransactionStep::Resolve(Some(time)),
        TransactionStep::Resolve(None),
        TransactionStep::Forget,
        TransactionStep::Stage,
        TransactionStep::Finish,
    ]
    .into_iter()
}

fn shard_address() -> ShardAddress {
    ShardAddress { collection: CollectionId(3), hashes: HashRange::WHOLE, shard: ShardId(COUNTER_MAX) }
}

fn layer() -> Layer {
    Layer { area: u64::MAX, pieces: vec![(1, 2), (4, u32::MAX)] }
}

fn owner() -> Owner {
    let id = TransactionId { session: SessionId([5; 16]), number: 7 };
    Owner { id, since: Timestamp { seconds: 5, counter: 6 }, router: NodeId(2) }
}

fn index_keys() -> Vec<Bytes> {
    vec![query::encoding::index_prefix(base::IndexId(3)).into()]
}

const ENTRY: replica::EntryId = replica::EntryId { term: Term(COUNTER_MAX), index: LogIndex(COUNTER_MAX) };

fn choice() -> Choice {
    let version = Timestamp { seconds: 5, counter: 6 };
    Choice {
        shard: ShardId(9),
        sort_key: Bytes::from_static(b"\x00"),
        key: key(),
        version,
        document: document(),
    }
}

fn read_time() -> ReadTime {
    let mut time = ReadTime::new(Timestamp { seconds: u32::MAX, counter: 1 }, vec![NodeId(u32::MAX)]);
    time.promised = Some(vec![NodeId(1), NodeId(2)]);
    time.confirmed = Some(vec![NodeId(1), NodeId(3)]);
    time
}

pub(super) fn remote_operations() -> Vec<RemoteOperation> {
    let remote = |((number, operation), found): ((u64, Operation), Option<Found>)| {
        let session = (number % 2 == 0).then_some(SessionId([5; 16]));
        RemoteOperation {
            shard: ShardId(number),
            timeout_ms: Some(u64::MAX),
            session,
            txn_number: session.map(|_| -1),
            identity: RequestId { boot: BootId(u64::MAX), sequence: number },
            connection: 8,
            found,
            behind: session.map(|_| Behind { at_least: LogIndex(9), staleness_ms_max: Some(u64::MAX) }),
            operation,
            revision: session.map(|_| Epoch(11)),
            bypasses_validator: session.is_some(),
            at: None,
            written: None,
            lock_wait_us: None,
            cutoff: None,
            stamp: session.map(|_| changes::stamp()),
            takes_vouch: session.map(drop),
            wants_ages: session.map(drop),
        }
    };
    (0..).zip(operations()).zip(found().into_iter().cycle()).map(remote).collect()
}

pub(super) fn requests() -> Vec<PeerRequest> {
    let each = remote_operations().into_iter().map(|operation| PeerRequest::Operation(Box::new(operation)));
    let mut requests: Vec<_> = each.collect();
    requests.push(PeerRequest::Operations(remote_operations()));
    requests.push(PeerRequest::Operations(Vec::new()));
    let create = catalog::Command::CreateCollection {
        namespace: namespace(),
        uuid: [200; 16],
        options: collection_options(),
        sharding: Some(Box::new(catalog::Sharding {
            shard_key: vec!["a.b".to_owned()],
            key_pattern: doc! { "a.b": "hashed" },
            shards: 3,
        })),
        drops_seen: 7,
    };
    requests.push(PeerRequest::CatalogWrite(Box::new(create)));
    requests.push(PeerRequest::CatalogWrite(Box::new(access_change())));
    requests.push(PeerRequest::CatalogWrite(Box::new(catalog::Command::JoinNode {
        token: "t".to_owned(),
        facts: facts(),
    })));
    let of_nodes = [
        catalog::Command::MarkSilent { node: base::NodeId(2), is_silent: true },
        catalog::Command::MarkSpace { node: base::NodeId(2), lacks_space: true },
        catalog::Command::MarkSlow {
            node: base::NodeId(2),
            slow: Some(catalog::Slowness { cause: catalog::SlowCause::Disk, ms: u32::MAX, usual_ms: 1 }),
        },
        catalog::Command::ChooseKey {
            collection: base::CollectionId(7),
            choice: catalog::KeyChoice {
                key: document::ShardKey::placing_by("a.b", base::Epoch(3)).into(),
                reason: "it pays".to_owned(),
                at_ms: 5,
                number: 2,
                reshards: 1,
                is_pinned: true,
                may_revert: true,
            },
            key_seen: None,
        },
        catalog::Command::WeighNodes { weights: vec![(base::NodeId(2), 200)] },
        catalog::Command::SplitForLoad {
            spread: vec![0, i64::MIN],
            collection: base::CollectionId(7),
            split: catalog::LoadSplit {
                shards: 18,
                nodes: 9,
                reason: "it was busy".to_owned(),
                reshard: base::ReshardId(2),
            },
            key: Some(("a.b".to_owned(), "it pays".to_owned())),
        },
        catalog::Command::SetReplicationFactor { factor: 5, changes_seen: 1 },
    ];
    let commands = of_nodes.into_iter().chain(definitions::of_version_27());
    requests.extend(commands.map(|command| PeerRequest::CatalogWrite(Box::new(command))));
    requests.push(PeerRequest::CatalogIndex);
    requests.push(PeerRequest::ShardIndex(ShardId(COUNTER_MAX)));
    requests.push(PeerRequest::Loads);
    requests.push(PeerRequest::Balancer { explains: true });
    requests.push(PeerRequest::Status);
    requests.push(PeerRequest::ClientOperations(ClientRequest::List { idle: true }));
    requests.push(PeerRequest::ClientOperations(ClientRequest::Kill(COUNTER_MAX)));
    requests.push(PeerRequest::ClientOperations(ClientRequest::KillSessions(SessionSelection {
        sessions: vec![SessionId([1; 16])],
        users: vec![base::UserId([2; 16])],
    })));
    requests.push(PeerRequest::ClientOperations(ClientRequest::ListProfile("shop".to_owned())));
    requests.push(PeerRequest::ClientOperations(ClientRequest::ForgetProfile("shop".to_owned())));
    requests.push(PeerRequest::ClientOperations(ClientRequest::ListUsage));
    requests.push(PeerRequest::HandOver { shard: ShardId(COUNTER_MAX), to: base::NodeId(u32::MAX) });
    requests.push(PeerRequest::OpenReadTime(Timestamp { seconds: 1, counter: u32::MAX }));
    requests.push(PeerRequest::OpenBriefTime(Timestamp { seconds: 1, counter: u32::MAX }));
    requests.push(PeerRequest::CatalogPosition(Timestamp { seconds: 1, counter: u32::MAX }));
    requests.push(PeerRequest::CatalogPromise(Timestamp { seconds: 1, counter: u32::MAX }));
    requests.push(PeerRequest::CloseShard { shard: ShardId(COUNTER_MAX), at: read_time() });
    let mut operations = remote_operations().into_iter();
    let operation = operations.find(|remote| matches!(remote.operation, Operation::Reconcile));
    let operation = operation.expect("one of them reconciles");
    let operation = RemoteOperation {
        lock_wait_us: Some(u64::MAX),
        at: Some(read_time()),
        cutoff: Some(read_time().time),
        written: Some(written(|document| RetriedOutcome::Updated(Some(document)))),
        ..operation
    };
    let run = RemoteOperation { written: Some(written(|_| joint::recorded_run())), ..operation.clone() };
    requests.push(PeerRequest::Queued(Box::new(run)));
    requests.push(PeerRequest::Operation(Box::new(operation)));
    requests.push(PeerRequest::WithheldError(router::peer::FailedWork::Index(
        base::CollectionId(3),
        base::IndexId(2),
    )));
    requests.push(PeerRequest::WithheldError(router::peer::FailedWork::Reshard(
        base::CollectionId(3),
        base::ReshardId(2),
    )));
    requests.extend([PeerRequest::RefreshCatalog, PeerRequest::Health]);
    requests.extend([PeerRequest::WallClock, PeerRequest::LogWriteAge]);
    requests.push(PeerRequest::RenewCursors(vec![CursorId(i64::MAX)]));
    requests.push(PeerRequest::CommittedAt(ShardId(COUNTER_MAX), read_time()));
    requests.push(PeerRequest::AwaitCommit(ShardId(COUNTER_MAX), ENTRY));
    requests.push(directory::table_request());
    requests.push(PeerRequest::IsBuilding(ShardId(3)));
    let births = router::peer::BirthProgressRequest { targets: vec![ShardId(3)], is_urgent: true };
    requests.push(PeerRequest::BirthProgress(births));
    requests.push(PeerRequest::SourcePage(router::peer::SourcePageRequest {
        source: ShardId(3),
        reshard: base::ReshardId(2),
        hashes: document::HashRange::WHOLE,
        after: key(),
    }));
    requests.push(PeerRequest::ReadLeases { shards: vec![ShardId(3), ShardId(4)], entries_max: 9 });
    requests.push(PeerRequest::FollowerIndexUses(base::CollectionId(5)));
    let command = router::peer::CompactCommand { is_dry_run: true, unused_bytes_min: u64::MAX };
    requests.push(PeerRequest::Compact(router::peer::CompactRequest {
        collection: base::CollectionId(7),
        command,
    }));
    requests.push(PeerRequest::HoldTransaction(owner()));
    requests.push(PeerRequest::Liveness { owners: vec![owner()], wait_ms: u16::MAX });
    let history = ClientRequest::ListHistory { age_ms: 1, step_ms: 2_000, points: 300 };
    let log =
        ClientRequest::ListLog { level: "warn".to_owned(), limit: 200, after: vec![(NodeId(2), i64::MAX)] };
    let surveys = [ClientRequest::ListLongest, ClientRequest::ListSlowQueries, history, log];
    requests.extend(surveys.map(PeerRequest::ClientOperations));
    let shapes =
        ClientRequest::ListQueryShapes { namespace: Some("shop.orders".to_owned()), period_s: 3_600 };
    requests.push(PeerRequest::ClientOperations(shapes));
    let workload = [
        ClientRequest::ListErrors { period_s: 60 },
        ClientRequest::ListTransactions,
        ClientRequest::ListClients(vec![(NodeId(2), 7)]),
        ClientRequest::ListUnusedIndexes { period_s: 86_400 },
    ];
    requests.extend(workload.map(PeerRequest::ClientOperations));
    requests
        .push(PeerRequest::ClientOperations(ClientRequest::RefreshSessions(vec![base::SessionId([7; 16])])));
    requests.extend(
        [
            CopyRequest::Held,
            CopyRequest::Damaged(vec![(ShardId(2), ReplicaId(3))]),
            CopyRequest::Digest { shard: ShardId(2), index: LogIndex(4), start: Bytes::from_static(b"d") },
            CopyRequest::Suspect(ShardId(2)),
            CopyRequest::Scrub,
        ]
        .map(PeerRequest::Copies),
    );
    requests.extend(changes::requests());
    requests
}

pub(super) fn error() -> Error {
    let details = DocBuf::encode(&doc! { "keyValue": everything() }).expect("encodes").into_bytes();
    Error::new(Code(i32::MIN), "no").with_details(details.to_vec())
}

fn operation_replies() -> Vec<OperationReply> {
    let write = WriteReply {
        n: u64::MAX,
        n_modified: 2,
        upserted: vec![(usize::MAX, Bson::Document(everything())), (0, Bson::Null)],
        write_errors: vec![(1, error()), (2, Error::bad_value("other"))],
        retried_statement_ids: vec![-4],
        counts: vec![StatementCount { at: 3, n: 2, n_modified: 1 }],
    };
    let changed = FindAndModifyReply {
        value: Some(document()),
        n: 1,
        updated_existing: Some(false),
        upserted: Some(Bson::Int64(3)),
        retried: true,
    };
    let stats = CollectionStats {
        series: Some(query::series::Statistics { buckets: 3, loose: 2, unconverted: 1 }),
        documents: 1,
        data_bytes: 2,
        storage_bytes: 3,
        log_bytes: Some(8),
        compressor: None,
        columns: None,
        indexes: vec![("_id_".to_owned(), 4)],
        shards: 5,
        index_uses: vec![IndexUse { index: "_id_".to_owned(), reads: 6, since_ms: -7 }],
        capped: Some(CappedLimits { size_bytes: 6, documents_max: None }),
    };
    let batch = ScanReply {
        documents: vec![document(), document()],
        sort_keys: vec![Bytes::from_static(b"\x01"), Bytes::new()],
        position: Bytes::from_static(b"\xff\x00"),
        cursor: Some(CursorId(0)),
        is_done: true,
        others_applied: Some(vec![(ShardId(3), LogIndex(COUNTER_MAX))]),
    };
    let unranked = ScanReply { sort_keys: Vec::new(), others_applied: None, ..batch.clone() };
    let best = Some((Bytes::from_static(b"\x00"), key()));
    let source = Source {
        shard: ShardId(COUNTER_MAX),
        driver: Driver { term: Term(1), run: 0 },
        number: COUNTER_MAX,
        reached: reached(),
    };
    vec![
        OperationReply::Write(write),
        OperationReply::Write(WriteReply::default()),
        OperationReply::FindAndModify(changed),
        OperationReply::FindAndModify(FindAndModifyReply::default()),
        OperationReply::Scan(batch),
        OperationReply::Scan(unranked),
        OperationReply::Scan(ScanReply::default()),
        OperationReply::Seek(SeekReply::Executed),
        OperationReply::Seek(SeekReply::Fenced {
            fence: fence(),
            found: best,
            choices: Some(Choices { documents: vec![choice()], is_all: true }),
        }),
        OperationReply::Seek(SeekReply::Fenced { fence: fence(), found: None, choices: None }),
        OperationReply::Seek(SeekReply::Outranked(ballot())),
        OperationReply::Received(source.clone()),
        OperationReply::Received(Source { reached: Reached::default(), ..source }),
        OperationReply::Killed(vec![CursorId(i64::MAX)]),
        OperationReply::Count(9),
        OperationReply::Stored(vec![document::DocBuf::encode(&everything()).expect("encodes")]),
        OperationReply::Values(everything().into_iter().map(|(_, value)| value).collect()),
        OperationReply::Document(everything()),
        OperationReply::CollectionStats(stats),
        OperationReply::Reconciled,
        OperationReply::Seek(SeekReply::Found(Some((Bytes::from_static(b"\x00"), key())))),
        OperationReply::Seek(SeekReply::Found(None)),
        OperationReply::Decided(Decision::Committed(Timestamp { seconds: 5, counter: 6 })),
        OperationReply::Decided(Decision::Settled),
        OperationReply::Decided(Decision::Aborted),
        OperationReply::Taken(index_keys()),
    ]
}

pub(super) fn answers() -> Vec<Result<PeerReply, PeerFailure>> {
    let executed = |reply| Executed {
        reply,
        applied: LogIndex(COUNTER_MAX),
        written: None,
        lock_wait_us: None,
        plans: None,
        event_time: None,
        ages: None,
        vouch: None,
        committed: None,
    };
    let executed: Vec<_> = operation_replies()
        .into_iter()
        .chain(joint::replies())
        .chain(directory::replies())
        .chain(search::replies())
        .map(executed)
        .collect();
    let failures = [
        PeerFailure::Unreachable("gone".to_owned()),
        PeerFailure::Lost("went".to_owned()),
        PeerFailure::Refused { error: error(), primary: None },
        PeerFailure::Refused { error: error(), primary: Some(NodeId(0)) },
    ];
    let several = executed.iter().cloned().map(Ok).chain(failures.iter().cloned().map(Err)).collect();
    let each = executed.into_iter().map(|executed| Ok(PeerReply::Operation(Box::new(executed))));
    let mut answers: Vec<_> = each.chain(failures.map(Err)).collect();
    answers.extend([
        Ok(PeerReply::Operations(several)),
        Ok(PeerReply::Operations(Vec::new())),
        Ok(PeerReply::CatalogWrite(Box::new(catalog::Reply::Done))),
        Ok(PeerReply::CatalogWrite(Box::new(created()))),
        Ok(PeerReply::CatalogWrite(Box::new(catalog::Reply::Indexes(vec![base::IndexId(3)])))),
        Ok(PeerReply::CatalogWrite(Box::new(catalog::Reply::Reshard(base::ReshardId(4))))),
        Ok(PeerReply::Index(LogIndex(COUNTER_MAX))),
        Ok(PeerReply::Status(everything())),
        Ok(PeerReply::Opened(true)),
        Ok(PeerReply::Freed(u64::MAX)),
        Ok(PeerReply::BirthProgress(vec![0, u64::MAX])),
        Ok(PeerReply::SourcePage(None)),
        Ok(PeerReply::SourcePage(Some(Box::new(router::peer::SourcePage {
            page: query::copy::Page { pairs: [(key(), key())].into_iter().collect(), reached: reached() },
            priority: replica::pace::Priority::Urgent,
        })))),
        Ok(PeerReply::Running(true)),
        Ok(PeerReply::Liveness(vec![Liveness::Active, Liveness::Idle, Liveness::Ended])),
        Ok(PeerReply::Promised),
        Ok(directory::table_page()),
        Ok(PeerReply::PromisedAfter(LogIndex(COUNTER_MAX))),
        Ok(PeerReply::Position(replica::Position {
            term: base::Term(3),
            last: LogIndex(7),
            voters: vec![base::NodeId(u32::MAX)],
        })),
        Ok(PeerReply::WallClock(i64::MAX)),
        Ok(PeerReply::LogWriteAge(Some(7))),
        Ok(PeerReply::Committed(vec![(owner().id, owner().since)])),
        Ok(PeerReply::ReadLeases(vec![
            None,
            Some(replica::ReadLease { index: LogIndex(7), duration_ms: 200 }),
        ])),
        Ok(PeerReply::IndexUses(vec![(
            ShardId(3),
            IndexUse { index: "a_1".to_owned(), reads: 6, since_ms: 7 },
        )])),
        Ok(PeerReply::Operation(Box::new(Executed {
            reply: OperationReply::Reconciled,
            applied: LogIndex(1),
            written: Some(written(|id| RetriedOutcome::Upserted(id, None))),
            lock_wait_us: Some(u64::MAX),
            plans: Some(PlanStatistics {
                keys_examined: 1,
                docs_examined: 2,
                stages: 20,
                indexes: vec!["{ a: 1 }".to_owned()],
            }),
            event_time: Some(Timestamp { seconds: 5, counter: 6 }),
            ages: Some(router::overlap::Ages { views: 3, micros: [Some(u64::MAX), None, Some(0)] }),
            vouch: Some(replica::Vouch { entry: ENTRY, follower: ReplicaId(3) }),
            committed: Some(ENTRY),
        }))),
        Ok(PeerReply::Health(Box::new(NodeReport {
            relayed: Some(vec![(base::NodeId(2), base::NodeId(3))]),
            process: everything(),
            primaries: vec![PrimaryReport {
                witness: None,
                shard: ShardId(2),
                term: 3,
                voters: vec![NodeId(1), NodeId(2)],
                up_to_date: vec![NodeId(1)],
                documents: 4,
                bytes: 5,
                acknowledged: Some(vec![(ReplicaId(8), NodeId(1), LogIndex(9))]),
            }],
            receiving: vec![(ShardId(3), 6)],
            disk_full_s: Some(7),
            unreachable: Some(vec![NodeId(4)]),
            stops_replication: Some(true),
            quorums: Some(vec![(
                ShardId(3),
                LogIndex(2),
                router::peer::Quorum { voters: vec![NodeId(1)], outgoing: vec![NodeId(2)] },
            )]),
            omissions: Some(vec![router::peer::IndexOmissions {
                shard: ShardId(2),
                index: "default".to_owned(),
                omissions: search::omissions(),
            }]),
        }))),
    ]);
    let (shard, replica, index) = (ShardId(2), ReplicaId(3), LogIndex(4));
    let group = GroupReport { shard, replica, commit: index, leads: true, voters: vec![vec![replica]] };
    let digest = replica::scrub::Digest { hash: u64::MAX, bytes: 5, next: Some(Bytes::from_static(b"d")) };
    let copies = [
        CopyReply::Held(vec![(replica, index)]),
        CopyReply::Groups { running: vec![group], damaged: vec![ReplicaId(6)] },
        CopyReply::Digest(DigestReport { replica, applied: index, digest: Some(digest) }),
        CopyReply::Nothing,
        CopyReply::Scrubbed(everything()),
    ];
    answers.extend(copies.map(|reply| Ok(PeerReply::Copies(Box::new(reply)))));
    answers.extend(changes::replies().map(Ok));
    answers
}
