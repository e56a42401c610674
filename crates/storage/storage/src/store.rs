//! The interface of the state store: keyspaces of ordered keys, one for each replica and generation.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use base::{Generation, LogIndex, ReplicaId, ShardId};
use bytes::Bytes;

use crate::{Cursor, Direction, Fault, KeyRange, KvBatch, KvOp, Pair, Purpose, Result};

/// The size from which [`Store::largest_value`] notes a value.
pub const LARGE_VALUE_BYTES: usize = 1 << 20;

/// The name of one replica's keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyspaceName {
    /// The shard.
    pub shard: ShardId,
    /// The replica.
    pub replica: ReplicaId,
    /// The generation of the replica's keyspace. Installing a snapshot fills the next one.
    pub generation: Generation,
}

impl fmt::Display for KeyspaceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.shard, self.replica, self.generation)
    }
}

/// An iterator over keys and values in order. It owns its read view, so it may outlive the [`View`] it came from.
pub type Scan = Box<dyn Iterator<Item = Result<(Bytes, Bytes)>> + Send>;

/// An iterator over blocks in the order of their keys. It owns its read view, and ends after a fault.
pub type BlockScan = Box<dyn Iterator<Item = Result<ExportedBlock>> + Send>;

/// Consecutive pairs of a view, compressed, for the store of another node.
pub struct ExportedBlock {
    /// Without a checksum, and not encrypted.
    pub bytes: Bytes,
    /// Its last key, or a higher one that is below all keys of later blocks.
    pub bound: Bytes,
    /// A measure of the work for it: the bytes that were copied or compressed.
    pub handled_bytes: usize,
}

/// An [`ExportedBlock`] that was decoded. It has at least one pair, and its keys ascend.
#[derive(Clone)]
pub struct ImportedBlock {
    pub(crate) plain: Bytes,
    /// Where `plain` has each key and value. The reference counts of slices would cost more than the checks of small pairs.
    pub(crate) ranges: Vec<(Range<usize>, Range<usize>)>,
    pub(crate) exported: Bytes,
}

impl ImportedBlock {
    /// Its keys and values.
    #[inline]
    pub fn pairs(&self) -> impl DoubleEndedIterator<Item = (&[u8], &[u8])> + Clone {
        self.ranges.iter().map(|(key, value)| (&self.plain[key.clone()], &self.plain[value.clone()]))
    }

    /// Its lowest key.
    pub fn first_key(&self) -> &[u8] {
        self.pairs().next().expect("it has a pair").0
    }

    /// Its highest key.
    pub fn last_key(&self) -> &[u8] {
        self.pairs().next_back().expect("it has a pair").0
    }

    /// The bytes of its keys and values.
    pub fn size_bytes(&self) -> usize {
        self.ranges.iter().map(|(key, value)| key.len() + value.len()).sum()
    }

    /// Its pairs as a batch.
    pub fn to_batch(&self) -> KvBatch {
        let put =
            |(key, value)| KvOp::Put { key: self.plain.slice_ref(key), value: self.plain.slice_ref(value) };
        self.pairs().map(put).collect::<Vec<_>>().into()
    }
}

/// Gets the outcome of [`Store::compact`].
pub type CompactionDone = Box<dyn FnOnce(Result<()>) + Send>;

/// How the blocks of a keyspace are compressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compressor {
    /// Not at all.
    None,
    /// With LZ4, which takes little CPU.
    #[default]
    Lz4,
    /// With Zstandard, which takes less space.
    Zstd,
}

/// Tells the compressor of each shard's keyspaces.
pub type Compressors = Box<dyn Fn(ShardId) -> Compressor + Send + Sync>;

/// Documents and index entries of all replicas of a node.
///
/// The contract:
///
/// - A batch is applied only after its entry is committed.
/// - `apply` is atomic, includes the applied index, and is visible to views made after it returns.
/// - An applied batch is certain to survive a crash only once `flush` has returned. A crash leaves a keyspace in the
///   state right after one applied index, so the Raft log is kept from the durable applied index on.
/// - Creating and dropping a keyspace are durable only once `flush` has returned, too.
/// - A key has at most [`KEY_BYTES_MAX`] bytes and does not start with a zero byte: the store reserves those keys.
pub trait Store: Send + Sync + 'static {
    /// Creates a keyspace, or opens it when it exists.
    fn create_keyspace(&self, name: KeyspaceName) -> Result<()>;

    /// Removes a keyspace and all its data; no error when it is absent. Open views stay readable.
    fn drop_keyspace(&self, name: KeyspaceName) -> Result<()>;

    /// The keyspaces that exist, sorted.
    fn keyspaces(&self) -> Result<Vec<KeyspaceName>>;

    /// Whether a keyspace exists.
    fn contains(&self, name: KeyspaceName) -> Result<bool>;

    /// Applies a batch and sets the keyspace's applied index to `applied`, atomically. Does not fsync. Fails when the
    /// keyspace does not exist or `applied` does not exceed its applied index.
    fn apply(&self, name: KeyspaceName, batch: &KvBatch, applied: LogIndex) -> Result<()>;

    /// Whether [`Store::apply`] would use only memory now, and wait for nothing.
    fn has_room(&self, _: KeyspaceName) -> bool {
        false
    }

    /// Applies a small batch after [`Store::has_room`]. It does not wait, even if others have taken the room since.
    fn apply_at_once(&self, name: KeyspaceName, batch: &KvBatch, applied: LogIndex) -> Result<()> {
        self.apply(name, batch, applied)
    }

    /// Writes a batch, in any order of keys, into a keyspace that no entry was applied to, and leaves its applied index at 0.
    /// Does not fsync. Fails when the keyspace does not exist or has an applied index.
    fn fill(&self, name: KeyspaceName, batch: &KvBatch) -> Result<()>;

    /// Like [`Store::fill`] for a keyspace that was never written, and for puts whose keys ascend over all calls. They may go to tables
    /// directly, within the disk space of `purpose`, and stay invisible until [`Store::finish_ingestion`]. Blocks on disk.
    ///
    /// A fault of the kind `Full`, or `Corruption` for a batch that breaks these rules, ends only this ingestion. Drop the keyspace then.
    fn ingest(&self, name: KeyspaceName, batch: &KvBatch, _purpose: Purpose) -> Result<()> {
        self.fill(name, batch)
    }

    /// Like [`Store::ingest`] for the pairs of a block. The store may keep their compressed form.
    fn ingest_block(&self, name: KeyspaceName, block: &ImportedBlock, purpose: Purpose) -> Result<()> {
        self.ingest(name, &block.to_batch(), purpose)
    }

    /// Shows what was ingested to new views. It is durable after the next flush. Blocks on disk, and fails like [`Store::ingest`].
    fn finish_ingestion(&self, _name: KeyspaceName) -> Result<()> {
        Ok(())
    }

    /// The applied index as views see it; 0 if no entry was applied.
    fn applied_index(&self, name: KeyspaceName) -> Result<LogIndex>;

    /// The applied index that is certain to survive a crash.
    fn durable_index(&self, name: KeyspaceName) -> Result<LogIndex>;

    /// Makes everything durable that was applied before the call. Blocks on disk. A fault of the kind `Full` loses nothing, and a
    /// later call may succeed.
    fn flush(&self) -> Result<()>;

    /// A consistent read view of the keyspace's current state.
    fn view(&self, name: KeyspaceName) -> Result<Arc<dyn View>>;

    /// Approximate size of a keyspace on disk, in bytes.
    fn size_bytes(&self, name: KeyspaceName) -> Result<u64>;

    /// About the bytes of old versions and deleted keys that [`Store::compact`] would free. Blocks on disk.
    fn unused_bytes(&self, _name: KeyspaceName) -> Result<u64> {
        Ok(0)
    }

    /// Frees the space of what was replaced or deleted before the last flush, in the background, as far as no view reads it. A
    /// fault that `done` gets concerns only this request. It is dropped without a call if the keyspace is, or the store. A store
    /// that cannot hurry its compactions calls it at once.
    fn compact(&self, _name: KeyspaceName, done: CompactionDone) {
        done(Ok(()));
    }

    /// Chooses how new tables are compressed, until the store is closed. [`Store::compact`] also converts the existing tables.
    fn set_compressors(&self, _compressors: Compressors) {}

    /// The memory of changes that the store has written to disk or dropped, and keeps only for open views.
    fn pinned_bytes(&self) -> u64 {
        0
    }

    /// Moves such changes to temporary files, until they take at most so much memory. A fault concerns only this call. Blocks on disk.
    fn spill_pinned(&self, _pinned_bytes_max: u64) -> Result<()> {
        Ok(())
    }

    /// Whether it could keep more in memory without evicting anything.
    fn has_spare_cache(&self) -> bool {
        false
    }

    /// About the size of the largest value that a shard still has, of those that were written or read since the store was opened. 0 if all
    /// are small.
    fn largest_value(&self, _shard: ShardId) -> usize {
        0
    }

    /// Leaves so many bytes of its cache to another cache, instead of those of the last call.
    fn lend_cache(&self, _bytes: u64) {}

    /// The keyspaces in which the store has found damage. Their reads may fail, and they can be dropped.
    fn damaged(&self) -> Vec<(KeyspaceName, Fault)>;

    /// Reads about `bytes_max` more bytes from the disk, and checks them. Returns whether that has completed a pass over the
    /// store. Damage of a keyspace is listed by [`Store::damaged`]; other damage is the fault of this call. Blocks on disk.
    fn verify(&self, bytes_max: u64) -> Result<bool>;
}

/// A consistent read view of one keyspace. Cheap to make and to drop. While it is open, the versions it reads are kept.
/// Clients choose what is searched for, so a key or a bound may be longer than [`KEY_BYTES_MAX`].
pub trait View: Send + Sync + 'static {
    /// The value of `key`.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>>;

    /// The keys of `range` with their values.
    fn scan(&self, range: KeyRange, direction: Direction) -> Scan;

    /// The same, forward, for a long scan that nobody repeats. It leaves the cache to other readers. Blocks on disk.
    fn scan_once(&self, range: KeyRange) -> Scan {
        self.scan(range, Direction::Forward)
    }

    /// The keyspace's applied index as of this view, which is also that of a snapshot made from it.
    fn applied_index(&self) -> Result<LogIndex>;

    /// About the part of [`Store::size_bytes`] that the keys of a range take.
    fn size_bytes(&self, range: &KeyRange) -> Result<u64> {
        let sizes = self.scan(range.clone(), Direction::Forward);
        sizes.map(|pair| pair.map(|(key, value)| (key.len() + value.len()) as u64)).sum()
    }

    /// What `export` returns, if this view has stored blocks to pass on.
    fn stored_blocks(&self, _start: &Bytes, _block_bytes: usize) -> Option<BlockScan> {
        None
    }

    /// Adds the keys of a range in which this view may differ from the keyspace at its applied index, in any order.
    fn overlaid_keys(&self, _range: &KeyRange, _keys: &mut Vec<Bytes>) -> Result<()> {
        Ok(())
    }

    /// A cursor, for reading many keys or ranges.
    fn cursor(self: Arc<Self>) -> Box<dyn Cursor> {
        Box::new(ScanCursor { view: self, scan: None, current: None })
    }

    /// Whether every value has passed a checksum since it was read from the disk.
    fn checks_values(&self) -> bool {
        false
    }

    /// The views of several keyspaces that this one unites. Empty if it shows one keyspace.
    fn members(&self) -> Vec<Arc<dyn View>> {
        Vec::new()
    }

    /// A view with a random part of the keys, and how many such parts make the whole, if estimates are cheaper on it.
    fn random_part(&self) -> Option<(&Arc<dyn View>, u64)> {
        None
    }

    /// `count` different keys of a range in ascending order, drawn at random with equal chances. `None` if that is no cheaper
    /// than a scan of the range, or if `random` has ended.
    fn sample(
        &self,
        _range: &KeyRange,
        _count: usize,
        _random: &mut dyn FnMut() -> Option<u64>,
    ) -> Result<Option<Vec<Bytes>>> {
        Ok(None)
    }
}

/// The cursor of a view that has none of its own.
struct ScanCursor<V: ?Sized> {
    view: Arc<V>,
    scan: Option<Scan>,
    current: Option<(Bytes, Bytes)>,
}

impl<V: View + ?Sized> Cursor for ScanCursor<V> {
    fn seek(&mut self, range: KeyRange, direction: Direction) {
        self.scan = Some(self.view.scan(range, direction));
    }

    fn next(&mut self) -> Result<Option<Pair<'_>>> {
        self.current = self.scan.as_mut().and_then(Iterator::next).transpose()?;
        Ok(self.current())
    }

    fn current(&self) -> Option<Pair<'_>> {
        self.current.as_ref().map(|(key, value)| Pair { key, value, key_owner: key, value_owner: value })
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>> {
        self.view.get(key)
    }

    fn checks_values(&self) -> bool {
        false
    }
}

/// Longest key, in bytes: a block stores the length of a key in 16 bits.
pub const KEY_BYTES_MAX: usize = 65_535;

/// The lowest first byte of a caller's key. The store reserves keys below it.
pub const USER_KEYS_START: u8 = 1;

/// Fails when a key of the batch is too long or reserved by the store (empty, or with a zero byte at its start).
pub(crate) fn check_keys(name: KeyspaceName, batch: &KvBatch) -> Result<()> {
    let usable =
        |key: &[u8]| key.len() <= KEY_BYTES_MAX && key.first().is_some_and(|&byte| byte >= USER_KEYS_START);
    match batch.ops.iter().find(|op| !usable(op.key())) {
        None => Ok(()),
        Some(op) => Err(Fault::corruption(format!(
            "a batch for keyspace {name} has a key of {} bytes that is reserved or too long: \"{}\"",
            op.key().len(),
            op.key().get(..op.key().len().min(40)).unwrap_or_default().escape_ascii()
        ))),
    }
}

/// Fails unless [`Store::ingest`] can take a batch after the key `last`.
pub(crate) fn check_ingested(name: KeyspaceName, last: &Bytes, batch: &KvBatch) -> Result<()> {
    let keys = std::iter::once(last).chain(batch.ops.iter().map(KvOp::key));
    let deletes = !batch.deleted_ranges.is_empty() || batch.ops.iter().any(|op| op.value().is_none());
    if deletes || !keys.is_sorted_by(|one, next| one < next) {
        return Err(Fault::corruption(format!("keyspace {name} can ingest only values whose keys ascend")));
    }
    check_keys(name, batch)
}

pub(crate) fn no_keyspace(name: KeyspaceName) -> Fault {
    Fault::corruption(format!("the store has no keyspace {name}"))
}

pub(crate) fn not_empty(name: KeyspaceName, applied: LogIndex) -> Fault {
    Fault::corruption(format!(
        "keyspace {name} is at applied index {applied}, but a snapshot can only fill an empty one"
    ))
}

pub(crate) fn not_ascending(name: KeyspaceName, before: LogIndex, applied: LogIndex) -> Fault {
    Fault::corruption(format!("keyspace {name} is at applied index {before} and cannot apply {applied}"))
}
