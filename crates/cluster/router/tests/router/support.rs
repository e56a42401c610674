//! A node without a network: a router over a real replica host with engines in memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::versions::SUPPORTED;
use base::{Clock, Entropy, HybridClock, MemoryBudget, MonoTime, Namespace, NodeId};
use bson::{Bson, Document, doc};
use catalog::{Command, IndexSpec, NodeFacts};
use document::DocBuf;
use document::sort::SortDirection;
use replica::{CompactionPolicy, HostOptions, NoPeers, ThreadSpawner};
use router::Host;
use router::command::{
    AggregateCommand, CreateIndexesCommand, CursorReply, FindCommand, ReadSpec, UpdateSpec, UpdateStatement,
    WriteCommand, WriteStatement,
};
use router::read_time::{ReadAt, TransactionStatement};
use router::{
    DefinitionBackend, OperationContext, ReadBackend, Router, RouterOptions, WriteBackend, found_cluster,
    peer,
};
use storage::memory::{MemoryDisk, MemoryLogWriter};

/// A clock that advances with every reading, and numbers that count up. They make runs repeatable.
#[derive(Default)]
struct Counting(AtomicU64);

impl Clock for Counting {
    fn monotonic(&self) -> MonoTime {
        MonoTime(Duration::from_micros(self.0.fetch_add(1, Ordering::Relaxed)))
    }

    fn wall_ms(&self) -> i64 {
        1_700_000_000_000
    }
}

impl Entropy for Counting {
    fn next_u64(&self) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed)
    }
}

pub(crate) struct Node {
    pub(crate) disk: MemoryDisk,
    pub(crate) host: Host,
    pub(crate) router: Arc<Router>,
    reconciling: tokio::task::JoinHandle<()>,
    /// The memory for clients.
    pub(crate) memory: MemoryBudget,
    pub(crate) cx: OperationContext,
    numbers_from: u64,
}

/// The memory that a node has for clients.
const MEMORY_BYTES: usize = 100 * 1024 * 1024;

/// The first entry of the catalog.
fn found() -> Command {
    let node = NodeFacts {
        name: "n1".to_owned(),
        listen: "127.0.0.1:27017".to_owned(),
        peer: "127.0.0.1:27117".to_owned(),
        storage: true,
        witness: false,
        protections: Default::default(),
        labels: Default::default(),
        versions: SUPPORTED,
    };
    Command::Found { name: "test".to_owned(), replication_factor: 3, node }
}

impl Node {
    pub(crate) async fn new() -> Node {
        Node::open(MemoryDisk::new(), 0).await
    }

    /// `numbers_from` is the first random number. A node that is opened again needs others than before: requests are told
    /// apart by them.
    async fn open(disk: MemoryDisk, numbers_from: u64) -> Node {
        let (store, log) = disk.open().expect("the disk opens");
        let (clock, entropy) =
            (Arc::new(Counting::default()), Arc::new(Counting(AtomicU64::new(numbers_from))));
        let clock = Arc::new(HybridClock::new(clock));
        let log = Arc::new(log);
        let spawner = ThreadSpawner::new(tokio::runtime::Handle::current(), 1).expect("a thread starts");
        let spawner = Arc::new(spawner);
        let store: Arc<dyn storage::Store> = Arc::new(store);
        let segments = router::open_segments(&store, None, 0, MemoryBudget::default());
        let options = HostOptions {
            node: NodeId(1),
            store: segments.watch(store),
            raft_log: log.clone(),
            log_writer: Arc::new(MemoryLogWriter::new(log)),
            clock,
            entropy: entropy.clone(),
            spawner: spawner.clone(),
            transport: Arc::new(NoPeers),
            trace: None,
            compaction: CompactionPolicy::default(),
            bug: Default::default(),
        };
        let host = Host::start(options).await.expect("the host starts");
        found_cluster(&host, found).await.expect("the cluster is founded");
        let memory = MemoryBudget::new(MEMORY_BYTES);
        let options = RouterOptions {
            node: NodeId(1),
            cluster_id: "test".to_owned(),
            host: Arc::new(host.clone()),
            peers: Arc::new(peer::NoPeers),
            describe: Arc::new(Document::new),
            entropy,
            spawner,
            memory,
            spill: None,
            segments,
        };
        let router = Router::new(options);
        let reconciling = tokio::spawn(futures::FutureExt::map(
            futures::future::join(router.keep_reconciled(), router.keep_indexed()),
            drop,
        ));
        let cx = OperationContext::default();
        Node { disk, host, router, reconciling, memory, cx, numbers_from }
    }

    /// Simulates a crash: unsynced data is lost.
    pub(crate) async fn crash_and_reopen(self) -> Node {
        self.reconciling.abort();
        self.host.shutdown().await.expect("stops");
        self.disk.crash(&mut |_| 0);
        Node::open(self.disk, self.numbers_from + (1 << 32)).await
    }

    pub(crate) async fn insert(
        &self,
        documents: impl IntoIterator<Item = Document>,
    ) -> router::command::WriteReply {
        let statements = documents.into_iter().map(|document| insertion(&document)).collect();
        self.write(statements).await
    }

    pub(crate) async fn write(&self, statements: Vec<WriteStatement>) -> router::command::WriteReply {
        self.router.write(&self.cx, WriteCommand::new(things(), statements)).await.expect("writes")
    }

    pub(crate) async fn update(&self, statement: UpdateStatement) -> router::command::WriteReply {
        self.write(vec![WriteStatement::Update(Box::new(statement))]).await
    }

    /// Executes statements in the first transaction of a session. Returns the context for its commit.
    pub(crate) async fn begin(
        &self,
        session: u8,
        statements: Vec<WriteStatement>,
    ) -> (OperationContext, router::command::WriteReply) {
        let cx = |starts| OperationContext {
            session: Some(base::SessionId([session; 16])),
            at: ReadAt::Transaction(TransactionStatement { number: 1, starts }),
            ..OperationContext::default()
        };
        let command = WriteCommand { ordered: false, ..WriteCommand::new(things(), statements) };
        (cx(false), self.router.write(&cx(true), command).await.expect("writes"))
    }

    pub(crate) async fn find(&self, command: FindCommand) -> CursorReply {
        self.router.find(&self.cx, command).await.expect("finds")
    }

    pub(crate) async fn all(&self, filter: Document) -> Vec<Document> {
        let read = ReadSpec { sort: Some(encode(&doc! { "_id": 1 })), ..matching(filter) };
        let command = FindCommand { batch_size: Some(10_000), ..FindCommand::new(things(), read) };
        self.find(command).await.batch.iter().map(DocBuf::to_document).collect()
    }

    pub(crate) async fn create_index(
        &self,
        path: &str,
        unique: bool,
    ) -> base::Result<router::command::CreateIndexesReply> {
        let index = IndexSpec::new(vec![(path.to_owned(), SortDirection::Ascending)], unique);
        let command = CreateIndexesCommand { namespace: things(), indexes: vec![index] };
        self.router.create_indexes(&self.cx, command).await
    }

    pub(crate) async fn aggregate(&self, pipeline: Vec<Document>) -> Vec<Document> {
        self.try_aggregate(things(), pipeline).await.expect("aggregates")
    }

    pub(crate) async fn try_aggregate(
        &self,
        namespace: Namespace,
        pipeline: Vec<Document>,
    ) -> base::Result<Vec<Document>> {
        let command = AggregateCommand {
            namespace,
            pipeline: pipeline.into_iter().map(Bson::Document).collect(),
            read: ReadSpec::default(),
            batch_size: Some(10_000),
        };
        let reply = self.router.aggregate(&self.cx, command).await?;
        Ok(reply.batch.iter().map(DocBuf::to_document).collect())
    }

    /// Inserts documents into another collection of the same database.
    pub(crate) async fn insert_into(&self, name: &str, documents: impl IntoIterator<Item = Document>) {
        let statements = documents.into_iter().map(|document| insertion(&document)).collect();
        self.router.write(&self.cx, WriteCommand::new(named(name), statements)).await.expect("writes");
    }

    /// All documents of a collection of the same database, by `_id`.
    pub(crate) async fn all_of(&self, name: &str) -> Vec<Document> {
        self.try_aggregate(named(name), vec![doc! { "$sort": { "_id": 1 } }]).await.expect("reads")
    }
}

pub(crate) fn things() -> Namespace {
    Namespace::new("shop", "things").expect("valid")
}

/// Another collection of the same database.
pub(crate) fn named(collection: &str) -> Namespace {
    Namespace::new("shop", collection).expect("valid")
}

pub(crate) fn encode(document: &Document) -> DocBuf {
    DocBuf::encode(document).expect("encodes")
}

/// A read of the documents that match a filter.
pub(crate) fn matching(filter: Document) -> ReadSpec {
    ReadSpec::matching(encode(&filter))
}

/// A read of one document that matches a filter.
pub(crate) fn one(filter: Document) -> ReadSpec {
    ReadSpec { limit: Some(1), ..matching(filter) }
}

pub(crate) fn insertion(document: &Document) -> WriteStatement {
    WriteStatement::Insert(encode(document))
}

pub(crate) fn updating(statement: UpdateStatement) -> WriteStatement {
    WriteStatement::Update(Box::new(statement))
}

/// An update of one document.
pub(crate) fn set(filter: Document, update: Document) -> UpdateStatement {
    UpdateStatement {
        target: one(filter),
        update: UpdateSpec::Document(encode(&update)),
        upsert: false,
        array_filters: vec![],
        constants: None,
        failed_move: None,
        new_id: None,
    }
}

/// An update of all documents that match.
pub(crate) fn set_all(filter: Document, update: Document) -> UpdateStatement {
    UpdateStatement { target: matching(filter.clone()), ..set(filter, update) }
}
