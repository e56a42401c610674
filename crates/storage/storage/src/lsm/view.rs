//! Read views of a keyspace, and their cursors.

use std::sync::Arc;

use base::LogIndex;
use bytes::Bytes;

use super::export;
use super::filter::KeyHash;
use super::keyspace::{Current, Keyspace};
use super::live;
use super::lookup::RunLookup;
use super::merge::Merge;
use super::prefetch::{GROUP_KEYS, Prefetched};
use super::sample::Population;
use crate::cursor::warm_value;
use crate::{BlockScan, Chunk, Cursor, Direction, KeyRange, Pair, Result, Scan, View};

/// A cursor looks up this many keys like its view. Most need no more, and so allocate nothing for it.
const PLAIN_LOOKUPS: u8 = 3;
/// After so many lookups in different blocks, prefetching pays off.
const JUMPS_MIN: usize = 4;

pub(super) struct LsmView {
    keyspace: Arc<Keyspace>,
    current: Current,
}

struct LsmCursor {
    view: Arc<LsmView>,
    /// `None` before the first seek.
    merge: Option<Merge>,
    plain_lookups: u8,
    /// One for each run.
    lookups: Vec<RunLookup>,
    prefetched: Prefetched,
}

impl LsmView {
    pub(super) fn of(keyspace: Arc<Keyspace>) -> Arc<dyn View> {
        Arc::new(LsmView { current: keyspace.current(), keyspace })
    }

    fn merge(&self) -> Merge {
        let Current { version, sequence, .. } = &self.current;
        Merge::new(&version.memtables, &version.layers, *sequence, true)
    }

    #[inline]
    fn scan_with(&self, mut merge: Merge, range: KeyRange, direction: Direction) -> Scan {
        merge.seek(range, direction);
        let mut view = Some((self.keyspace.clone(), self.current.clone()));
        Box::new(std::iter::from_fn(move || {
            let (keyspace, current) = view.as_ref()?;
            match live::advance(&mut merge, keyspace, current) {
                Ok(()) => merge.entry().and_then(|(key, value)| Some(Ok((key, value?)))),
                // The scan ends: older runs would show what the damaged one has replaced.
                Err(fault) => Some(Err(view.take()?.0.note(fault))),
            }
        }))
    }

    /// The value of a key, which is `None` for a tombstone. `None` if no memtable has an entry of the key.
    #[inline]
    fn in_memory(&self, key: &[u8]) -> Result<Option<Option<Bytes>>> {
        for memtable in &self.current.version.memtables {
            if let found @ Some(_) =
                memtable.get(key, self.current.sequence).map_err(|fault| self.keyspace.note(fault))?
            {
                return Ok(found);
            }
        }
        Ok(None)
    }
}

impl View for LsmView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        if let Some(value) = self.in_memory(key)? {
            return Ok(value);
        }
        let hash = KeyHash::of(key);
        for run in &self.current.version.layers {
            if let Some(value) = run.get(key, hash).map_err(|fault| self.keyspace.note(fault))? {
                return Ok(value.inspect(|value| self.keyspace.note_size(value.len())));
            }
        }
        Ok(None)
    }

    fn scan(&self, range: KeyRange, direction: Direction) -> Scan {
        self.scan_with(self.merge(), range, direction)
    }

    fn scan_once(&self, range: KeyRange) -> Scan {
        self.scan_with(self.merge().reading_ahead(), range, Direction::Forward)
    }

    fn stored_blocks(&self, start: &Bytes, block_bytes: usize) -> Option<BlockScan> {
        let (keyspace, Current { version, sequence, .. }) = (self.keyspace.clone(), &self.current);
        let merge = Merge::new(&version.memtables, &version.layers, *sequence, false);
        // Without a table, the receiver applies the keyspace's compressor.
        let compressor =
            version.layers.first().and_then(|run| Some(run.table(0)?.file.compressor_of(keyspace.name)));
        let blocks = export::merged(merge, start, block_bytes, compressor.unwrap_or_default());
        // The view keeps its versions in the memtables.
        let view = Arc::new(LsmView { keyspace, current: self.current.clone() });
        Some(Box::new(blocks.map(move |block| block.map_err(|fault| view.keyspace.note(fault)))))
    }

    fn applied_index(&self) -> Result<LogIndex> {
        Ok(self.current.applied)
    }

    fn size_bytes(&self, range: &KeyRange) -> Result<u64> {
        let version = &self.current.version;
        let tables = version
            .layers
            .iter()
            .flat_map(|run| run.tables_from(&range.start).take_while(|table| table.overlaps(range)));
        let stored: Result<u64> = tables.map(|table| table.bytes_in(range)).sum();
        let in_memory: u64 = version.memtables.iter().map(|memtable| memtable.bytes_in(range)).sum();
        Ok(stored.map_err(|fault| self.keyspace.note(fault))? + in_memory)
    }

    fn cursor(self: Arc<Self>) -> Box<dyn Cursor> {
        Box::new(LsmCursor {
            view: self,
            merge: None,
            plain_lookups: 0,
            lookups: Vec::new(),
            prefetched: Prefetched::default(),
        })
    }

    fn checks_values(&self) -> bool {
        true
    }

    fn sample(
        &self,
        range: &KeyRange,
        count: usize,
        random: &mut dyn FnMut() -> Option<u64>,
    ) -> Result<Option<Vec<Bytes>>> {
        let Current { version, sequence, .. } = &self.current;
        let population =
            Population { memtables: &version.memtables, runs: &version.layers, sequence: *sequence, range };
        let keys = population.sample(count, random).map_err(|fault| self.keyspace.note(fault))?;
        Ok(keys.filter(|_| !version.memtables.iter().any(|memtable| memtable.is_spilled())))
    }
}

impl Cursor for LsmCursor {
    fn seek(&mut self, range: KeyRange, direction: Direction) {
        self.merge.get_or_insert_with(|| self.view.merge()).seek(range, direction);
    }

    fn next(&mut self) -> Result<Option<Pair<'_>>> {
        let Some(merge) = &mut self.merge else { return Ok(None) };
        let LsmView { keyspace, current } = &*self.view;
        live::advance(merge, keyspace, current).map_err(|fault| keyspace.note(fault))?;
        Ok(merge.pair().inspect(|pair| keyspace.note_size(pair.value.len())))
    }

    fn next_chunk(&mut self, pairs_max: usize, chunk: &mut Chunk) -> Result<()> {
        chunk.clear();
        while chunk.has_room(pairs_max)
            && let Some(pair) = self.next()?
        {
            chunk.push(pair);
            self.merge.iter_mut().for_each(|merge| merge.extend(pairs_max, chunk));
        }
        Ok(())
    }

    fn current(&self) -> Option<Pair<'_>> {
        self.merge.as_ref()?.pair()
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>> {
        if self.plain_lookups < PLAIN_LOOKUPS {
            self.plain_lookups += 1;
            return self.view.get(key);
        }
        if let Some(value) = self.view.in_memory(key)? {
            return Ok(value);
        }
        let (runs, hash) = (&self.view.current.version.layers, KeyHash::of(key));
        if let Some(value) = self.prefetched.take(key, hash) {
            return Ok(value.inspect(|value| self.view.keyspace.note_size(value.len())));
        }
        self.lookups.resize_with(runs.len(), RunLookup::default);
        for (number, (run, lookup)) in runs.iter().zip(&mut self.lookups).enumerate() {
            let hash = (number + 1 < runs.len()).then_some(hash);
            if let Some(value) = lookup.get(run, key, hash).map_err(|fault| self.view.keyspace.note(fault))? {
                return Ok(value
                    .inspect(|value| warm_value(value))
                    .inspect(|value| self.view.keyspace.note_size(value.len())));
            }
        }
        Ok(None)
    }

    fn prefetch(&mut self, target: &dyn Fn(Pair<'_>, &mut Vec<u8>)) {
        if self.lookups.iter().map(|lookup| lookup.jumps).sum::<usize>() < JUMPS_MIN {
            return;
        }
        let Some(pairs) = self.merge.as_mut().and_then(|merge| merge.look_ahead(GROUP_KEYS)) else { return };
        let mut bytes = Vec::with_capacity(32 * GROUP_KEYS);
        let ranges: Vec<_> = pairs
            .map(|pair| {
                let start = bytes.len();
                target(pair, &mut bytes);
                start..bytes.len()
            })
            .collect();
        let keys: Vec<_> = ranges.into_iter().map(|range| &bytes[range]).collect();
        self.prefetched.add(&keys, &self.view.current.version.layers, &self.lookups);
    }

    fn checks_values(&self) -> bool {
        true
    }
}
