//! The state of an index, and its file (`docs/internals/formats/DATA_DIRECTORY.md`).
//!
//! Invariant: a manifest claims an applied index only if its live rows are exactly the documents of its keyspace at that index.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::{Generation, LogIndex, ReplicaId, ShardId};
use bytes::Bytes;
use minicbor::{Decode, Encode};
use storage::KeyspaceName;
use storage::derived::DerivedFolder;

use crate::cache::SegmentNumber;
use crate::file::{Files, Stored};
use crate::segment::Facts;
use crate::{Bitmap, Segment};

/// Manifests of another format are discarded with their segments.
const FORMAT: u32 = 1;
pub(crate) const EXTENSION: &str = ".index";

/// Names an index within its keyspace. It covers all that the bytes of segments depend on, so a new definition or format is a new index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct DefinitionHash(#[n(0)] pub u64);

#[derive(Clone, Default)]
pub(crate) struct State {
    /// `None` if only a scan can tell what the segments lack.
    pub(crate) applied: Option<LogIndex>,
    pub(crate) segments: Arc<[Segment]>,
}

impl State {
    /// The applied index, unless a segment has turned out to be damaged.
    pub(crate) fn sound_at(&self) -> Option<LogIndex> {
        self.applied.filter(|_| !self.segments.iter().any(Segment::is_damaged))
    }

    pub(crate) fn numbers(&self) -> Vec<SegmentNumber> {
        let mut numbers = Vec::from_iter(self.segments.iter().map(|segment| segment.stored.number));
        numbers.sort();
        numbers
    }

    pub(crate) fn resident_bytes(&self) -> u64 {
        self.segments.iter().filter(|segment| segment.is_resident()).map(|segment| segment.stored.bytes).sum()
    }

    /// What a restart keeps.
    pub(crate) fn on_disk(&self) -> State {
        let segments: Arc<[Segment]> = self
            .segments
            .iter()
            .filter(|segment| !segment.is_resident() && !segment.is_damaged())
            .cloned()
            .collect();
        State { applied: self.applied.filter(|_| segments.len() == self.segments.len()), segments }
    }

    pub(crate) fn set_in_manifest(&self, is_in_manifest: bool) {
        self.segments
            .iter()
            .for_each(|segment| segment.stored.is_in_manifest.store(is_in_manifest, Ordering::Relaxed));
    }
}

#[derive(Encode, Decode)]
#[cbor(array)]
pub(crate) struct Manifest {
    #[n(0)]
    format: u32,
    #[n(1)]
    keyspace: (ShardId, ReplicaId, Generation),
    #[n(2)]
    pub(crate) hash: DefinitionHash,
    #[n(3)]
    applied: Option<LogIndex>,
    #[n(4)]
    pub(crate) segments: Vec<Listed>,
    /// A node that stops adds them, which spares it a scan at its start.
    #[n(5)]
    pub(crate) later: Option<LaterChanges>,
    /// That of an optional index.
    #[cbor(n(6), with = "minicbor::bytes")]
    pub(crate) definition: Option<Vec<u8>>,
}

#[derive(Encode, Decode)]
#[cbor(array)]
pub(crate) struct Listed {
    #[n(0)]
    pub(crate) number: SegmentNumber,
    #[n(1)]
    bytes: u64,
    #[n(2)]
    facts: Facts,
    /// `None` if all rows are live.
    #[n(3)]
    live: Option<Vec<u64>>,
}

/// The packed keys that have changed after the applied index of a manifest, up to another one.
#[derive(Encode, Decode)]
#[cbor(array)]
pub(crate) struct LaterChanges {
    #[n(0)]
    pub(crate) through: LogIndex,
    #[cbor(n(1), with = "minicbor::bytes")]
    keys: Vec<u8>,
}

impl LaterChanges {
    pub(crate) fn new(through: LogIndex, batches: &[Bytes]) -> LaterChanges {
        LaterChanges { through, keys: batches.concat() }
    }

    pub(crate) fn into_keys(self) -> Bytes {
        self.keys.into()
    }
}

pub(crate) fn file_name(keyspace: KeyspaceName, hash: DefinitionHash) -> String {
    format!("{keyspace}-{:016x}{EXTENSION}", hash.0)
}

impl Manifest {
    pub(crate) fn new(
        keyspace: KeyspaceName,
        hash: DefinitionHash,
        definition: Option<Vec<u8>>,
        state: &State,
        later: Option<LaterChanges>,
    ) -> Manifest {
        let listed = |segment: &Segment| Listed {
            number: segment.stored.number,
            bytes: segment.stored.bytes,
            facts: segment.facts,
            live: (segment.live().count() < segment.rows()).then(|| segment.live().words().to_vec()),
        };
        let keyspace = (keyspace.shard, keyspace.replica, keyspace.generation);
        Manifest {
            format: FORMAT,
            keyspace,
            hash,
            applied: state.applied,
            segments: state.segments.iter().map(listed).collect(),
            later,
            definition,
        }
    }

    pub(crate) fn keyspace(&self) -> KeyspaceName {
        let (shard, replica, generation) = self.keyspace;
        KeyspaceName { shard, replica, generation }
    }

    pub(crate) fn save(&self, folder: &DerivedFolder) -> storage::Result<()> {
        folder.save(
            &file_name(self.keyspace(), self.hash),
            &minicbor::to_vec(self).expect("numbers and bytes can be encoded"),
        )
    }

    /// `None` if it cannot be used.
    pub(crate) fn load(folder: &DerivedFolder, name: &str) -> Option<Manifest> {
        let contents =
            folder.load(name).inspect_err(|fault| tracing::warn!(%fault, "an index is built again")).ok()?;
        minicbor::decode::<Manifest>(&contents).ok().filter(|manifest| manifest.format == FORMAT)
    }

    /// The state, without the segments whose files are lost.
    pub(crate) fn state(&self, files: &Arc<Files>, folder: &DerivedFolder) -> State {
        let present =
            self.segments.iter().filter(|listed| folder.has(&listed.number.file_name(), listed.bytes));
        let segment = |listed: &Listed| {
            let live =
                listed.live.clone().map_or_else(|| Bitmap::full(listed.facts.rows), Bitmap::from_words);
            Segment::new(Stored::new(files, listed.number, listed.bytes, None), listed.facts, live)
        };
        let segments: Arc<[Segment]> = present.map(segment).collect();
        State { applied: self.applied.filter(|_| segments.len() == self.segments.len()), segments }
    }
}
