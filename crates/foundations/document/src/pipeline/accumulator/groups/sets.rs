//! The flat states of `$addToSet`, for small values: one table of all values, and one set of the pairs of a group and a value.
//!
//! Invariant: the members of a group have the order in which they first appeared.

use std::collections::HashSet;
use std::ops::Range;

use bson::Bson;

use crate::batch::{Arrays, Cell, Column, ColumnBuilder, Types, tag};
use crate::collation::Collation;
use crate::pipeline::key_table::KeyTable;
use crate::value::Value;

/// The longest string that is a small value.
const TEXT_BYTES_MAX: usize = 256;
/// What a member takes in an array or a packed column, in addition to its entry.
const MEMBER_BYTES: usize = 16;

#[derive(Default)]
pub(super) struct Sets {
    values: KeyTable,
    /// Never iterated, because its order is random.
    pairs: HashSet<u64, ahash::RandomState>,
    /// The members of all groups.
    members: ColumnBuilder,
    /// For each group, its rows in `members`, and their size.
    groups: Vec<(Vec<u32>, usize)>,
}

impl Sets {
    pub(super) fn resize(&mut self, groups: usize) {
        self.groups.resize_with(groups, Default::default);
    }

    /// The memory of the members as general states.
    pub(super) fn memory_bytes(&self) -> usize {
        self.pairs.len() * size_of::<Bson>() + 2 * self.members.memory_bytes()
    }

    pub(super) fn bytes_of(&self, group: usize) -> usize {
        self.groups[group].1
    }

    pub(super) fn members(&self, group: usize) -> impl Iterator<Item = Value<'_>> {
        self.groups[group].0.iter().filter_map(|member| self.members.get(*member as usize).known()?)
    }

    pub(super) fn takes(column: &Column<'_>) -> bool {
        let is_short = |row: u32| column.entry(column.words()[row as usize]).len() <= TEXT_BYTES_MAX;
        column.has_only(Types::WORDS.with(tag::STRING).with(tag::OBJECT_ID))
            && column.rows_of(Types::ENTRIES).into_iter().all(is_short)
    }

    /// Returns false if the value is not small.
    pub(super) fn add(&mut self, group: usize, value: Value<'_>, collation: &Collation) -> bool {
        let is_small = match value {
            Value::String(text) => text.len() <= TEXT_BYTES_MAX,
            Value::ObjectId(_) => true,
            _ => Cell::Value(value).to_word().is_some(),
        };
        if is_small {
            self.values.push(Some(value), collation);
            let number = self.values.number();
            self.insert(group as u32, number, |members| members.push(Cell::Value(value)));
        }
        is_small
    }

    pub(super) fn update(&mut self, column: &Column<'_>, groups: &[u32], collation: &Collation) {
        let (numbers, _) = self.values.number_rows(std::slice::from_ref(column), collation);
        for (row, group) in groups.iter().enumerate().filter(|(row, _)| column.tag(*row) != tag::MISSING) {
            if let Some(number) = numbers.get(row) {
                self.insert(*group, *number, |members| members.push_row(column, row));
            } else if let Cell::Value(value) = column.get(row) {
                self.add(*group as usize, value, collation);
            }
        }
    }

    #[inline]
    fn insert(&mut self, group: u32, value: u32, push: impl FnOnce(&mut ColumnBuilder)) {
        if self.pairs.insert(u64::from(group) << 32 | u64::from(value)) {
            let ((members, bytes), member) = (&mut self.groups[group as usize], self.pairs.len() - 1);
            push(&mut self.members);
            members.push(member as u32);
            *bytes += MEMBER_BYTES + self.members.entry(member).len();
        }
    }

    /// The members of these groups, one group after the other.
    fn column(&self, groups: Range<usize>) -> Column<'static> {
        self.members
            .copy(self.groups[groups].iter().flat_map(|(members, _)| members).map(|member| *member as usize))
    }

    pub(super) fn finish(&self, groups: Range<usize>) -> Column<'static> {
        let members = self.column(groups.clone());
        let bytes_max = groups.clone().map(|group| self.bytes_of(group)).max();
        Arrays::of_lengths(self.groups[groups].iter().map(|(members, _)| members.len()), members)
            .into_column(bytes_max)
    }

    /// The number of members of each group, and the members.
    pub(super) fn pack(&self, groups: Range<usize>) -> Vec<Column<'static>> {
        let counts = self.groups[groups.clone()].iter().map(|(members, _)| members.len() as i64);
        vec![Column::uniform(tag::INT64, counts.collect()), self.column(groups)]
    }

    /// The members of the packed states of these groups, and the group of each.
    pub(super) fn unpack<'c>(
        columns: &'c [Column<'static>],
        groups: &[u32],
    ) -> Option<(&'c Column<'static>, Vec<u32>)> {
        let [counts, members] = columns else { return None };
        let owners = groups
            .iter()
            .zip(counts.words())
            .flat_map(|(group, count)| std::iter::repeat_n(*group, *count as usize));
        let owners: Vec<u32> = owners.take(members.rows() + 1).collect();
        (owners.len() == members.rows()).then_some((members, owners))
    }
}
