//! Looks up many keys in a run. It keeps the filters and indexes of the tables, and the last block of each, so that most
//! lookups ask the block cache once instead of three times.

use bytes::Bytes;

use super::block::Block;
use super::filter::{self, KeyHash};
use super::run::TableRun;
use super::table::Table;
use crate::Result;

/// The number of tables whose blocks are kept. They stay in memory even if the cache drops them.
const TABLES_MAX: usize = 16;

/// What is kept of the tables of one run.
#[derive(Default)]
pub(super) struct RunLookup {
    /// By the position of the table in the run, modulo [`TABLES_MAX`].
    tables: Vec<Kept>,
    /// The lookups that have found their key, in a row, each in another block than the one before.
    pub(super) jumps: usize,
}

#[derive(Default)]
pub(super) struct Kept {
    table: Option<usize>,
    pub(super) filter: Option<Bytes>,
    pub(super) index: Option<Block>,
    block: Option<(usize, Block)>,
}

impl RunLookup {
    /// Like [`TableRun::get`]. Without a hash, the key is expected to be there, and no filter is asked.
    pub(super) fn get(
        &mut self,
        run: &TableRun,
        key: &[u8],
        hash: Option<KeyHash>,
    ) -> Result<Option<Option<Bytes>>> {
        let Some((position, table)) = run.table_of(key) else { return Ok(None) };
        let slot = position % TABLES_MAX;
        if self.tables.len() <= slot {
            self.tables.resize_with(slot + 1, Kept::default);
        }
        let kept = &mut self.tables[slot];
        if kept.table != Some(position) {
            *kept = Kept { table: Some(position), ..Kept::default() };
        }
        if let Some(block) = kept.block_of(key) {
            self.jumps = 0;
            return Ok(block.get(key));
        }
        kept.get(table, key, hash).inspect(|found| self.jumps += usize::from(found.is_some()))
    }

    /// What earlier lookups have kept of the table at a position of the run.
    pub(super) fn kept(&self, position: usize) -> Option<&Kept> {
        self.tables.get(position % TABLES_MAX).filter(|kept| kept.table == Some(position))
    }
}

impl Kept {
    /// The last block, if it is the one for this key.
    #[inline]
    fn block_of(&self, key: &[u8]) -> Option<&Block> {
        let (index, (position, block)) = (self.index.as_ref()?, self.block.as_ref()?);
        index.is_place_of(*position, key).then_some(block)
    }

    fn get(&mut self, table: &Table, key: &[u8], hash: Option<KeyHash>) -> Result<Option<Option<Bytes>>> {
        if let Some(hash) = hash {
            let filter = match &mut self.filter {
                Some(filter) => filter,
                none => none.insert(table.filter()?),
            };
            if !filter::may_contain(filter, hash) {
                return Ok(None);
            }
        }
        let index = match &mut self.index {
            Some(index) => index,
            none => none.insert(table.index(true)?),
        };
        let position = index.below(key);
        let (_, block) = self.block.insert((position, table.data(index, position, true)?));
        Ok(block.get(key))
    }
}
