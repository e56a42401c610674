//! The documents of one replica with a derived index, all in memory. The tests of the kinds of indexes use it too.
#![allow(dead_code, reason = "each crate's tests use a part")]

use std::sync::Arc;

use base::{Generation, Interrupt, LogIndex, MemoryBudget, ReplicaId, ShardId};
use bson::{Bson, Document};
use document::{DocBuf, Value};
use futures::executor::block_on;
use futures::future::BoxFuture;
use segments::{DefinitionHash, Documents, Index, Kind, Options, Segments, Snapshot};
use storage::derived::DerivedFolder;
use storage::memory::MemoryFileSystem;
use storage::{KeyRange, KeyspaceName, KvBatch, MemoryDisk, RaftLog, Store, View};

pub(crate) const KEYSPACE: KeyspaceName =
    KeyspaceName { shard: ShardId(1), replica: ReplicaId(1), generation: Generation(0) };

pub(crate) struct Replica {
    pub(crate) disk: MemoryDisk,
    pub(crate) files: MemoryFileSystem,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) segments: Arc<Segments>,
    pub(crate) index: Arc<Index>,
    pub(crate) kind: Arc<dyn Kind>,
}

pub(crate) fn key_of(id: &Bson) -> Vec<u8> {
    let mut key = vec![b'd'];
    document::key::encode(&Value::from(id), &mut key);
    key
}

impl Replica {
    pub(crate) fn new(kind: Arc<dyn Kind>) -> Replica {
        let replica = Replica::open(kind, MemoryDisk::new(), MemoryFileSystem::default());
        replica.apply(&KvBatch::default());
        replica.store.flush().expect("it is flushed");
        replica
    }

    pub(crate) fn open(kind: Arc<dyn Kind>, disk: MemoryDisk, files: MemoryFileSystem) -> Replica {
        Replica::open_with(kind, disk, files, true)
    }

    pub(crate) fn open_with(
        kind: Arc<dyn Kind>,
        disk: MemoryDisk,
        files: MemoryFileSystem,
        has_folder: bool,
    ) -> Replica {
        let (store, log) = disk.open().expect("it opens");
        let store: Arc<dyn Store> = Arc::new(store);
        store.create_keyspace(KEYSPACE).expect("it is created");
        let options = Options {
            documents: Documents {
                range: KeyRange::prefix(&b"d"[..]),
                decode: |_, value| Ok(DocBuf::from_validated(value.clone())),
            },
            folder: has_folder.then(|| DerivedFolder {
                system: Arc::new(files.clone()),
                path: "/segments".into(),
                budget: log.budget(),
                open_files_max: 256,
                keyring: Default::default(),
            }),
            cache_bytes: 256 << 20,
            memory: MemoryBudget::default(),
        };
        let segments = Segments::open(&store, options);
        Replica {
            disk,
            files,
            store: segments.watch(store),
            index: segments.index(KEYSPACE, DefinitionHash(1)),
            segments,
            kind,
        }
    }

    /// Inserts or replaces documents, in one entry.
    pub(crate) fn put(&self, documents: impl IntoIterator<Item = Document>) {
        let mut batch = KvBatch::default();
        for document in documents {
            batch.put(
                key_of(document.get("_id").expect("it has an id")),
                document.to_vec().expect("it is encoded"),
            );
        }
        self.apply(&batch);
    }

    pub(crate) fn delete(&self, id: impl Into<Bson>) {
        let mut batch = KvBatch::default();
        batch.delete(key_of(&id.into()));
        self.apply(&batch);
    }

    pub(crate) fn apply(&self, batch: &KvBatch) {
        self.store.apply(KEYSPACE, batch, self.applied().next()).expect("it is applied");
    }

    pub(crate) fn applied(&self) -> LogIndex {
        self.store.applied_index(KEYSPACE).expect("the keyspace exists")
    }

    pub(crate) fn view(&self) -> Arc<dyn View> {
        self.store.view(KEYSPACE).expect("the keyspace exists")
    }

    /// Changes since the last snapshot become a segment of their own, unless it absorbs smaller ones.
    pub(crate) fn snapshot(&self) -> Snapshot {
        block_on(self.index.snapshot(self.kind.as_ref(), &self.view(), &Interrupt::default()))
            .expect("it is built")
    }

    /// The background work that is due after another second.
    pub(crate) fn maintenance(&self) -> Option<BoxFuture<'static, storage::Result<()>>> {
        self.index.maintenance(&self.kind)
    }

    /// Does the background work of an idle half minute.
    pub(crate) fn settle(&self) {
        for task in (0..30).filter_map(|_| self.maintenance()) {
            block_on(task).expect("the store is sound");
        }
    }
}
