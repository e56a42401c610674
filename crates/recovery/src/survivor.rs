//! Reads the store and the Raft log of a stopped node.
//!
//! Invariant: damage never ends a report. A copy that cannot be read completely is reported as damaged, with what is left of it.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::id::CATALOG_SHARD;
use base::{NodeId, Timestamp};
use bson::Binary;
use bson::spec::BinarySubtype;
use bytes::Bytes;
use query::encoding::{self, COUNT_KEY, Count, StoredDocument};
use query::layered::{EmptyView, LayeredView};
use query::staged::with_readable;
use query::state::ShardState;
use replica::damage::replicas_set_aside;
use replica::offline;
use storage::{Direction, Fault, KeyRange, KeyspaceName, RaftLog, Store, View};

use crate::Purpose;
use crate::report::{CatalogCopy, Position, Report, ShardCopy};

/// Bytes of the store that are checked at a time.
const VERIFIED_BYTES: u64 = 64 << 20;

/// A stopped node.
pub struct Survivor {
    /// The id of its cluster.
    pub cluster_id: String,
    /// Its id.
    pub node: NodeId,
    /// Its store.
    pub store: Arc<dyn Store>,
    /// Its Raft log, if that opens.
    pub log: Option<Arc<dyn RaftLog>>,
}

/// The keyspace of a replica, and the damage that the store has found in it.
pub(crate) struct Keyspace {
    pub(crate) name: KeyspaceName,
    damage: Option<Fault>,
}

/// A replica with all entries of its log.
pub(crate) struct Replayed {
    pub(crate) view: Arc<dyn View>,
    position: Position,
    time: Timestamp,
    /// False if all of it comes from the Raft log.
    uses_store: bool,
}

impl Survivor {
    /// Reports what the node has. For a recovery, it reads and checks everything. `nonce` is a random number.
    pub fn report(&self, purpose: Purpose, nonce: u64) -> storage::Result<Report> {
        let clock = self.log.as_deref().and_then(|log| offline::clock(log).ok()).unwrap_or_default();
        let (cluster_id, node, nonce) = (self.cluster_id.clone(), self.node, nonce.cast_signed());
        let mut report = Report { cluster_id, node, nonce, clock, catalog: None, shards: Vec::new() };
        // Damage that concerns no single keyspace shows when they are read.
        while purpose == Purpose::Recover && self.store.verify(VERIFIED_BYTES) == Ok(false) {}
        let set_aside = self.log.as_deref().and_then(|log| replicas_set_aside(log).ok()).unwrap_or_default();
        for keyspace in self.keyspaces()?.into_values() {
            let name = keyspace.name;
            // Nothing is left of it.
            let Ok(replayed) = self.replay(&keyspace) else { continue };
            report.clock = report.clock.max(replayed.time);
            let damage = match set_aside.contains(&name.replica) {
                true => Some("its node has set it aside, and its documents may be wrong".to_owned()),
                false => keyspace.damage.filter(|_| replayed.uses_store).map(|fault| fault.message),
            };
            if name.shard == CATALOG_SHARD {
                report.catalog = catalog_copy(&replayed).or(report.catalog);
                continue;
            }
            let mut copy = self.shard_copy(name, &replayed);
            copy.damage = damage.or(copy.damage);
            if purpose == Purpose::Recover {
                check(&mut copy, replayed.view);
            }
            report.clock = report.clock.max(copy.time);
            report.shards.push(copy);
        }
        Ok(report)
    }

    pub(crate) fn keyspaces(&self) -> storage::Result<BTreeMap<base::ReplicaId, Keyspace>> {
        let names = offline::keyspaces(self.store.as_ref(), self.log.as_deref())?;
        let mut damaged: BTreeMap<KeyspaceName, Fault> = self.store.damaged().into_iter().collect();
        Ok(names
            .into_iter()
            .map(|name| (name.replica, Keyspace { name, damage: damaged.remove(&name) }))
            .collect())
    }

    pub(crate) fn replay(&self, keyspace: &Keyspace) -> storage::Result<Replayed> {
        let stored = offline::read(
            self.store.as_ref(),
            self.log.as_deref(),
            keyspace.name,
            keyspace.damage.is_some(),
        )?;
        let uses_store = stored.view.is_some();
        let below = stored.view.unwrap_or_else(|| Arc::new(EmptyView));
        Ok(Replayed {
            view: Arc::new(LayeredView::new(below, Arc::new(stored.changes))),
            position: Position { term: stored.term, index: stored.index },
            time: stored.time,
            uses_store,
        })
    }

    fn shard_copy(&self, name: KeyspaceName, replayed: &Replayed) -> ShardCopy {
        let Replayed { view, position, time, .. } = replayed;
        let state = ShardState::load(|key| view.get(key));
        let count = view.get(COUNT_KEY).and_then(|value| Count::decode(value.as_deref()));
        ShardCopy {
            node: self.node,
            shard: name.shard,
            replica: name.replica,
            position: *position,
            time: *time,
            documents: count.map_or(0, |count| count.documents),
            damage: state.as_ref().err().map(Fault::to_string),
            state: state.ok(),
        }
    }
}

pub(crate) fn everything() -> KeyRange {
    KeyRange::prefix(Bytes::new())
}

fn catalog_copy(replayed: &Replayed) -> Option<CatalogCopy> {
    let binary = |bytes: Bytes| Binary { subtype: BinarySubtype::Generic, bytes: bytes.into() };
    let mut pairs = Vec::new();
    // No stream continues after a recovery, so the change log stays behind.
    let ranges = catalog::log::LogRecord::other_ranges();
    for pair in ranges.into_iter().flat_map(|range| replayed.view.scan(range, Direction::Forward)) {
        let (key, value) = pair.ok()?;
        pairs.extend((!offline::is_of_group(&key)).then(|| (binary(key), binary(value))));
    }
    let copy = CatalogCopy { position: replayed.position, pairs };
    copy.load().is_ok_and(|catalog| catalog.nodes().next().is_some()).then_some(copy)
}

/// Reads all of a copy, and notes its damage.
fn check(copy: &mut ShardCopy, view: Arc<dyn View>) {
    let checked = view.scan(everything(), Direction::Forward).try_for_each(|pair| {
        let (key, value) = pair?;
        match key.first() {
            Some(&encoding::TAG_DOCUMENT) => {
                copy.time = copy.time.max(encoding::decode_document(&key, &value)?.commit)
            }
            _ if offline::is_of_group(&key) => {}
            _ => encoding::check_value(&key, &value)?,
        }
        Ok::<(), Fault>(())
    });
    copy.damage = copy.damage.take().or(checked.err().map(|fault| fault.to_string()));
    if copy.damage.is_some() {
        copy.documents = 0;
        for (_, _, stored) in salvage(salvaged_view(copy, view).as_ref()) {
            (copy.documents, copy.time) = (copy.documents + 1, copy.time.max(stored.commit));
        }
    }
}

/// A damaged copy with the large transactions that it has committed and not copied yet.
pub(crate) fn salvaged_view(copy: &ShardCopy, view: Arc<dyn View>) -> Arc<dyn View> {
    with_readable(view, copy.state.as_ref().map_or(&[], |state| &state.staged))
}

/// The documents of a damaged copy that can be read: those before the first damaged block, and those after the last one. Each
/// comes with its key and its stored value.
pub(crate) fn salvage(view: &dyn View) -> impl Iterator<Item = (Bytes, Bytes, StoredDocument)> {
    let mut scan = view.scan(encoding::document_range(), Direction::Forward);
    let (mut rest, mut is_reversed) = (encoding::document_range(), false);
    let pairs = std::iter::from_fn(move || {
        loop {
            match scan.next()? {
                Ok((key, value)) => {
                    rest.start = [&key[..], &[0]].concat().into();
                    return Some((key, value));
                }
                Err(_) if is_reversed => return None,
                Err(_) => (scan, is_reversed) = (view.scan(rest.clone(), Direction::Reverse), true),
            }
        }
    });
    pairs.filter_map(|(key, value)| {
        let stored = encoding::decode_document(&key, &value).ok()?;
        Some((key, value, stored))
    })
}
