//! Keeps the order of unordered inserts that have the same unique key, so that the first one wins as it does in one shard.
//!
//! Such inserts are sent in waves. Always holds: an insert is sent only after the earlier ones with one of its keys were answered, or
//! behind them in the same request, or if it is certain to fail.

use std::collections::{BTreeMap, BTreeSet};

use base::{Code, Error, IndexId, Result, ShardId};
use bson::RawDocument;
use catalog::{CollectionRecord, IndexSpec};
use cluster::command::{WriteCommand, WriteStatement};
use cluster::resolve::{ShardRef, live_indexes};
use cluster::{Cluster, OperationContext};

/// Most documents whose keys are computed on the threads that serve connections.
const SERVING_THREAD_MAX: usize = 100;
/// Each wave looks at all inserts that are left. Only rivals that all fail for another reason need more, and are sent in order instead.
const WAVES_MAX: usize = 32;

/// An index, and the hash of a key in it.
type Key = (IndexId, u64);

/// The inserts of a command that share unique keys.
#[derive(Default)]
pub(super) struct Rivals {
    /// The shared keys of each, by its position in the command.
    keys: BTreeMap<usize, Vec<Key>>,
    /// The keys that a stored document is known to have.
    taken: BTreeSet<Key>,
    waves: usize,
    /// Those of the inserts that were sent last.
    sent: Vec<usize>,
    /// The inserts with several keys in one index, of which an error does not tell the taken one.
    multikey: BTreeSet<(usize, IndexId)>,
}

impl Rivals {
    /// Finds the rivals among the statements at these positions.
    pub(super) async fn among(
        cluster: &Cluster,
        cx: &OperationContext,
        record: &CollectionRecord,
        command: &WriteCommand,
        statements: &[(usize, ShardRef)],
    ) -> Result<Rivals> {
        let mut rivals = Rivals::default();
        if statements.len() > SERVING_THREAD_MAX && record.global_indexes().next().is_some() {
            cluster.threads.offload(cx).await;
        }
        for index in record.global_indexes() {
            rivals.add_index(cluster, cx, index, command, statements)?;
        }
        if !rivals.keys.is_empty() {
            // A shard keeps the order for its own keys, but only among the inserts of one wave.
            let is_local = |index: &&IndexSpec| {
                (index.id == IndexId(0) || index.options.unique)
                    && record.global_indexes().all(|global| global.id != index.id)
            };
            for index in live_indexes(record).filter(is_local) {
                rivals.add_index(cluster, cx, index, command, statements)?;
            }
        }
        Ok(rivals)
    }

    fn add_index(
        &mut self,
        cluster: &Cluster,
        cx: &OperationContext,
        index: &IndexSpec,
        command: &WriteCommand,
        statements: &[(usize, ShardRef)],
    ) -> Result<()> {
        let (memory, mut hashes) = (cluster.contexts.memory_of(cx).reservation(), Vec::new());
        for (at, _) in statements {
            let Some(WriteStatement::Insert(document)) = command.statements.get(*at) else { continue };
            // The shard reports a document that cannot be indexed.
            let keys = query::index::keys(index, document.as_doc()).unwrap_or_default().keys;
            cx.interrupt.check()?;
            memory.grow(keys.len() * size_of::<(u64, usize)>())?;
            self.multikey.extend((keys.len() > 1).then_some((*at, index.id)));
            hashes.extend(keys.iter().map(|fields| (document::key::hash(fields), *at)));
        }
        hashes.sort_unstable();
        for (hash, at) in hashes.chunk_by(|one, next| one.0 == next.0).filter(|same| same.len() > 1).flatten()
        {
            self.keys.entry(*at).or_default().push((index.id, *hash));
        }
        Ok(())
    }

    /// Whether the inserts that are left should be sent in order.
    pub(super) fn lack_waves(&self) -> bool {
        self.waves >= WAVES_MAX
    }

    /// Takes the statements of the next wave out of those that are `waiting`. It has at least the first one.
    pub(super) fn take_ready(&mut self, waiting: &mut Vec<(usize, ShardRef)>) -> Vec<(usize, ShardRef)> {
        self.waves += 1;
        if self.keys.is_empty() {
            return std::mem::take(waiting);
        }
        // The shard to which the inserts with a key go in this wave. `None` once one of them must wait.
        let mut shard_of = BTreeMap::<Key, Option<ShardId>>::new();
        self.sent.clear();
        let is_ready = |(at, shard): &mut (usize, ShardRef)| {
            let Some(keys) = self.keys.get(at) else { return true };
            if keys.iter().any(|key| self.taken.contains(key)) {
                return true;
            }
            let is_ready =
                keys.iter().all(|key| shard_of.get(key).is_none_or(|first| *first == Some(shard.shard)));
            shard_of.extend(keys.iter().map(|key| (*key, is_ready.then_some(shard.shard))));
            self.sent.extend(is_ready.then_some(*at));
            is_ready
        };
        waiting.extract_if(.., is_ready).collect()
    }

    /// Learns from the `errors` of a wave which keys are taken, so that all later inserts with them share the next wave.
    pub(super) fn note_results(&mut self, record: &CollectionRecord, errors: &[(usize, Error)]) {
        let errors = BTreeMap::from_iter(errors.iter().map(|(at, error)| (*at, error)));
        for at in &self.sent {
            let is_taken = |(index, _): &&Key| match errors.get(at) {
                None => record.global_indexes().any(|global| global.id == *index),
                Some(error) => {
                    !self.multikey.contains(&(*at, *index)) && is_duplicate_in(record, *index, error)
                }
            };
            self.taken.extend(self.keys.get(at).into_iter().flatten().filter(is_taken));
        }
    }
}

fn is_duplicate_in(record: &CollectionRecord, index: IndexId, error: &Error) -> bool {
    let details = error.details.as_deref().filter(|_| error.code == Code::DUPLICATE_KEY);
    let pattern =
        details.and_then(|details| RawDocument::from_bytes(details).ok()?.get_document("keyPattern").ok());
    let pattern = pattern.and_then(|pattern| bson::Document::try_from(pattern).ok());
    record.global_indexes().any(|spec| spec.id == index && Some(spec.key_document()) == pattern)
}
