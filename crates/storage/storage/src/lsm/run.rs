//! A run: tables in the order of their keys, which do not overlap. It consists of a few `group`s, however many tables it has.

use std::sync::Arc;

use bytes::Bytes;

use super::filter::KeyHash;
use super::group::Group;
use super::table::Table;
use crate::Result;

/// A new run has up to so many groups, and one more for each further kind of keys.
const GROUPS: usize = 16;

/// Each group follows the position of its first table in the run.
#[derive(Clone, Default)]
pub(super) struct TableRun(Arc<[(usize, Arc<Group>)]>);

impl TableRun {
    pub(super) fn new(tables: &[Arc<Table>]) -> TableRun {
        TableRun::of_groups(Group::divide(tables, tables.len().div_ceil(GROUPS)))
    }

    pub(super) fn of_groups(groups: impl IntoIterator<Item = Arc<Group>>) -> TableRun {
        let mut end = 0;
        let place = |group: Arc<Group>| {
            end += group.tables.len();
            (end - group.tables.len(), group)
        };
        TableRun(groups.into_iter().map(place).collect())
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = &Arc<Group>> {
        self.0.iter().map(|(_, group)| group)
    }

    pub(super) fn tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.groups().flat_map(|group| &group.tables)
    }

    /// The number of its tables.
    pub(super) fn len(&self) -> usize {
        self.0.last().map_or(0, |(start, group)| start + group.tables.len())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub(super) fn table(&self, position: usize) -> Option<&Table> {
        // In a small run, each table is a group.
        let (start, group) = match self.0.get(position) {
            Some(found) if found.0 == position => found,
            _ => self.0.get(self.0.partition_point(|(start, _)| *start <= position).checked_sub(1)?)?,
        };
        group.tables.get(position - start).map(|table| &**table)
    }

    /// The first table that does not end below a key, and its position.
    #[inline]
    pub(super) fn seek(&self, key: &[u8]) -> Option<(usize, &Table)> {
        let (start, group) = self.0.get(self.0.partition_point(|(_, group)| *group.last < *key))?;
        let within = group.seek(key);
        Some((start + within, group.tables.get(within)?))
    }

    /// The tables that do not end below a key.
    pub(super) fn tables_from(&self, key: &[u8]) -> impl Iterator<Item = &Table> {
        let first = self.seek(key).map_or(self.len(), |(position, _)| position);
        (first..).map_while(|position| self.table(position))
    }

    /// The table that may have a key, and its position.
    #[inline]
    pub(super) fn table_of(&self, key: &[u8]) -> Option<(usize, &Table)> {
        self.seek(key).filter(|(_, table)| *table.facts.first <= *key)
    }

    /// Whether the range of keys of one of its tables meets that of another table.
    pub(super) fn overlaps(&self, other: &Table) -> bool {
        self.seek(&other.facts.first).is_some_and(|(_, table)| table.facts.first <= other.facts.last)
    }

    /// The value of a key, which is `None` for a tombstone. `None` if the run has no entry of the key.
    pub(super) fn get(&self, key: &[u8], hash: KeyHash) -> Result<Option<Option<Bytes>>> {
        self.table_of(key).map_or(Ok(None), |(_, table)| table.get(key, hash))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.groups().map(|group| group.bytes).sum()
    }

    pub(super) fn is(&self, other: &TableRun) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// The caller has locked the upkeep of the keyspace.
    pub(super) fn is_busy(&self) -> bool {
        self.groups().any(|group| group.is_busy())
    }

    pub(super) fn set_busy(&self, is_busy: bool) {
        self.groups().for_each(|group| group.set_busy(is_busy));
    }
}
