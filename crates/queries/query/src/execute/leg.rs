//! The legs of a scan: the ranges that an access path visits, in their order.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use storage::kv::prefix_end;
use storage::{Direction, KeyRange};

use crate::encoding;
use crate::plan::{Access, IndexAccess};
use crate::position::Mark;

/// A range still to be scanned.
#[derive(Clone)]
pub(super) struct Leg {
    /// The branch of a union, otherwise zero.
    pub(super) branch: u16,
    pub(super) range: KeyRange,
    pub(super) direction: Direction,
    pub(super) kind: LegKind,
    pub(super) order: LegOrder,
}

#[derive(Clone)]
pub(super) enum LegKind {
    /// One document, by its key.
    Document { through_index: bool },
    /// Documents. If they are read through the index on `_id`, each also counts as an index entry.
    Documents { through_index: bool },
    /// Entries of an index, which are checked against the bounds of this scan.
    Entries(Arc<IndexAccess>),
    /// Places in the insertion order of a capped collection.
    Places,
}

/// How far the documents are in the order of the read's sort.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LegOrder {
    None,
    Leg,
    Branch,
}

impl Leg {
    /// A leg that reads documents without an index.
    fn of_documents(range: KeyRange, direction: Direction, kind: LegKind) -> Leg {
        Leg { branch: 0, range, direction, kind, order: LegOrder::None }
    }

    pub(super) fn of_document(key: &Bytes, through_index: bool) -> Leg {
        let range = KeyRange { start: key.clone(), end: None };
        Leg::of_documents(range, Direction::Forward, LegKind::Document { through_index })
    }

    /// The part of the leg after `mark`. `None` if nothing is left.
    pub(super) fn behind(mut self, mark: &Mark) -> Option<Leg> {
        if self.branch != mark.branch {
            return (self.branch > mark.branch).then_some(self);
        }
        if matches!(self.kind, LegKind::Document { .. }) {
            let is_behind = match self.direction {
                Direction::Forward => self.range.start > mark.key,
                Direction::Reverse => self.range.start < mark.key,
            };
            return is_behind.then_some(self);
        }
        self.skip_past(&mark.key);
        (!self.range.is_empty()).then_some(self)
    }

    /// Removes `last` and the keys before it, in the direction of the scan.
    pub(super) fn skip_past(&mut self, last: &[u8]) {
        match self.direction {
            Direction::Forward if *last >= *self.range.start => {
                self.range.start = [last, &[0]].concat().into()
            }
            Direction::Reverse if self.range.end.as_ref().is_none_or(|end| *last < **end) => {
                self.range.end = Some(Bytes::copy_from_slice(last));
            }
            _ => {}
        }
    }

    /// Removes the keys before `next`, which is in the range.
    pub(super) fn skip_to(&mut self, next: &[u8]) {
        match self.direction {
            Direction::Forward => self.range.start = Bytes::copy_from_slice(next),
            Direction::Reverse => self.range.end = Some([next, &[0]].concat().into()),
        }
    }
}

/// The ranges that an access path visits, in this order.
pub(super) fn legs_of(access: &Access) -> VecDeque<Leg> {
    let mut legs = VecDeque::new();
    match access {
        Access::Nothing => {}
        Access::Document { key, .. } => legs.push_back(Leg::of_document(key, true)),
        Access::Sample { keys, .. } => legs.extend(keys.iter().map(|key| Leg::of_document(key, false))),
        Access::Collection { direction, by_insertion } => {
            let (kind, range) = match by_insertion {
                true => (LegKind::Places, encoding::order_range()),
                false => (LegKind::Documents { through_index: false }, encoding::document_range()),
            };
            legs.push_back(Leg::of_documents(range, *direction, kind));
        }
        Access::Index(_) | Access::Union { .. } => {
            // The executor adds one ring after the other.
            for (branch, scan) in (0..=u16::MAX).zip(access.scans()).filter(|(_, scan)| !scan.widens()) {
                push_legs(branch, scan, &scan.ranges, &mut legs);
            }
        }
    }
    legs
}

/// Adds ranges of an index scan in the order in which it visits them.
pub(super) fn push_legs(
    branch: u16,
    access: &Arc<IndexAccess>,
    ranges: &[KeyRange],
    legs: &mut VecDeque<Leg>,
) {
    let order = match (access.provides_sort, access.orders_ranges) {
        (true, _) => LegOrder::Branch,
        (false, true) => LegOrder::Leg,
        (false, false) => LegOrder::None,
    };
    let leg = |range: &KeyRange| {
        let is_single = || range.start.len() > 1 && is_prefix(range);
        let kind = match access.is_on_id() {
            true if access.index.spec.options.unique && is_single() => {
                LegKind::Document { through_index: true }
            }
            true => LegKind::Documents { through_index: true },
            false => LegKind::Entries(Arc::clone(access)),
        };
        Leg { branch, range: range.clone(), direction: access.direction, kind, order }
    };
    match access.direction {
        Direction::Forward => legs.extend(ranges.iter().map(leg)),
        Direction::Reverse => legs.extend(ranges.iter().rev().map(leg)),
    }
}

/// Whether a range has exactly the keys that begin with its start. That mostly needs no allocation.
fn is_prefix(range: &KeyRange) -> bool {
    match (range.start.split_last(), range.end.as_ref().and_then(|end| end.split_last())) {
        (Some((&last, rest)), Some(end)) if last < u8::MAX => end == (&(last + 1), rest),
        _ => range.end == prefix_end(&range.start),
    }
}
