//! The source of a read's documents: scans of documents or index entries, one range after the other.
//!
//! Always holds: the last key that was read is remembered, so a scan can continue after it in another view. A document
//! with several entries is returned once, at the first of them. This also holds if the scan continues after a mark of
//! another scan.

use std::collections::HashSet;
use std::collections::VecDeque;
use std::sync::Arc;

use base::Reservation;
use bytes::Bytes;
use document::DocBuf;
use storage::kv::prefix_end;
use storage::{Direction, KeyRange, Scan, View};

use super::Counters;
use crate::Failure;
use crate::encoding;
use crate::plan::{Access, IndexAccess};
use crate::position::Mark;

/// The memory of a key in a set, without its bytes: the slot in a table that may be half empty, and the allocation.
const SEEN_KEY_BYTES: usize = 2 * size_of::<Box<[u8]>>() + 24;

/// A document, its key, and the mark where the scan found it.
pub(super) struct Found {
    pub(super) key: Bytes,
    pub(super) document: DocBuf,
    pub(super) mark: Mark,
}

/// The next result of a source.
pub(super) enum Next<T> {
    Found(T),
    /// The maximum number of documents and entries was examined.
    Paused,
    Done,
}

/// A running scan of an access path.
pub(super) struct Source {
    view: Option<Arc<dyn View>>,
    legs: VecDeque<Leg>,
    current: Option<Scan>,
    /// The last key that the current scan has returned.
    last: Option<Bytes>,
    /// The keys of the documents that were returned, if the scan may reach a document more than once.
    seen: Option<HashSet<Box<[u8]>>>,
    /// The memory of these keys.
    memory: Reservation,
    /// The earlier scan that this one continues, if it may have returned documents that this one reaches again.
    earlier: Option<Earlier>,
}

/// An earlier scan of the same access, up to a mark.
struct Earlier {
    /// The access path of each branch, up to the branch of the mark.
    accesses: Vec<IndexAccess>,
    mark: Mark,
}

/// A range still to be scanned.
struct Leg {
    /// The branch of a union, otherwise zero.
    branch: u16,
    range: KeyRange,
    direction: Direction,
    kind: LegKind,
    /// The bounds that entries of the range are checked against.
    access: Option<Arc<IndexAccess>>,
    /// Whether the documents of the branch are in the order of the read's sort.
    is_ordered: bool,
    /// If the scan searches for the nearest documents: the greatest sort key that no document has which earlier legs have
    /// not found.
    beyond: Option<Bytes>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum LegKind {
    /// One document, by its key.
    Document { through_index: bool },
    /// Documents. If they are read through the index on `_id`, each also counts as an index entry.
    Documents { through_index: bool },
    /// Index entries.
    Entries,
    /// Places in the insertion order of a capped collection.
    Places,
}

impl Source {
    /// A scan of `access`, or of the part after the mark `after`.
    pub(super) fn new(
        access: &Access,
        view: Arc<dyn View>,
        after: Option<&Mark>,
        memory: Reservation,
    ) -> Source {
        let mut legs = legs_of(access);
        if let Some(mark) = after {
            legs = legs.into_iter().filter_map(|leg| leg.behind(mark)).collect();
        }
        let accesses = match access {
            Access::Index(access) if access.repeats => std::slice::from_ref(&**access),
            Access::Union { accesses, .. } => accesses,
            _ => &[],
        };
        let repeats = !accesses.is_empty();
        let earlier = after.filter(|_| repeats).map(|mark| Earlier {
            accesses: accesses.iter().take(usize::from(mark.branch) + 1).cloned().collect(),
            mark: mark.clone(),
        });
        let seen = repeats.then(HashSet::new);
        Source { view: Some(view), legs, current: None, last: None, seen, memory, earlier }
    }

    /// Whether index entries are sufficient to find out which documents are left.
    pub(super) fn knows_by_entries(&self) -> bool {
        self.earlier.is_none()
    }

    /// The next document, unless `stop_at` entries and documents were examined.
    pub(super) fn next(&mut self, counters: &mut Counters, stop_at: u64) -> Result<Next<Found>, Failure> {
        loop {
            if counters.keys_examined + counters.docs_examined >= stop_at {
                return Ok(Next::Paused);
            }
            let Some(leg) = self.legs.front() else { return Ok(Next::Done) };
            let (kind, branch) = (leg.kind, leg.branch);
            let at = |key: &Bytes| Mark { branch, key: key.clone() };
            let found = match kind {
                LegKind::Document { .. } => {
                    let key = leg.range.start.clone();
                    self.legs.pop_front();
                    self.fetch(&key)?.map(|document| Found { mark: at(&key), key, document })
                }
                LegKind::Documents { .. } => match self.next_pair()? {
                    Some((key, value)) => {
                        let document = encoding::decode_document(&key, &value)?.document;
                        Some(Found { mark: at(&key), key, document })
                    }
                    None => continue,
                },
                LegKind::Places => match self.next_pair()? {
                    Some((key, value)) => {
                        let document_key = encoding::decode_record(&key, &value)?;
                        Some(self.follow(at(&key), value.slice_ref(document_key))?)
                    }
                    None => continue,
                },
                LegKind::Entries => match self.next_pair()? {
                    Some((key, value)) => {
                        counters.keys_examined += 1;
                        match self.pointed_at(&key, &value)? {
                            Some(document_key) => Some(self.follow(at(&key), document_key)?),
                            None => None,
                        }
                    }
                    None => continue,
                },
            };
            let Some(found) = found else { continue };
            if kind != LegKind::Entries && !self.is_new(&found.key)? {
                continue;
            }
            let through_index = LegKind::Documents { through_index: true };
            if kind == through_index || kind == (LegKind::Document { through_index: true }) {
                counters.keys_examined += 1;
            }
            counters.docs_examined += 1;
            if !self.earlier.as_ref().is_some_and(|earlier| earlier.gave(&found)) {
                return Ok(Next::Found(found));
            }
        }
    }

    /// The mark of the next document, without reading the document. For bounds that are equivalent to the filter.
    pub(super) fn next_key(&mut self, counters: &mut Counters, stop_at: u64) -> Result<Next<Mark>, Failure> {
        loop {
            if counters.keys_examined + counters.docs_examined >= stop_at {
                return Ok(Next::Paused);
            }
            let Some(leg) = self.legs.front() else { return Ok(Next::Done) };
            let branch = leg.branch;
            let (key, is_new) = match leg.kind {
                LegKind::Document { .. } => {
                    let key = leg.range.start.clone();
                    self.legs.pop_front();
                    let is_there = self.fetch(&key)?.is_some();
                    (key, is_there)
                }
                LegKind::Documents { .. } | LegKind::Places => match self.next_pair()? {
                    Some((key, _)) => (key, true),
                    None => continue,
                },
                LegKind::Entries => match self.next_pair()? {
                    Some((key, value)) => {
                        let is_new = self.pointed_at(&key, &value)?.is_some();
                        (key, is_new)
                    }
                    None => continue,
                },
            };
            counters.keys_examined += 1;
            if is_new {
                return Ok(Next::Found(Mark { branch, key }));
            }
        }
    }

    /// Ends the scan if all documents that are left have a sort key above `last`.
    pub(super) fn end_before(&mut self, last: &[u8]) {
        if self.legs.front().and_then(|leg| leg.beyond.as_ref()).is_some_and(|beyond| last <= &beyond[..]) {
            self.end_legs(|_| true);
        }
    }

    /// Ends the scan of a branch if it returns documents in the order of the sort.
    pub(super) fn end_ordered(&mut self, branch: u16) {
        self.end_legs(|leg| leg.branch == branch && leg.is_ordered);
    }

    fn end_legs(&mut self, ends: impl Fn(&Leg) -> bool) {
        while self.legs.front().is_some_and(&ends) {
            self.legs.pop_front();
            self.current = None;
            self.last = None;
        }
    }

    pub(super) fn release_view(&mut self) {
        self.view = None;
        self.current = None;
    }

    pub(super) fn has_view(&self) -> bool {
        self.view.is_some()
    }

    /// The value of a key in the view.
    pub(super) fn value(&self, key: &[u8]) -> Result<Option<Bytes>, Failure> {
        Ok(self.view.as_ref().map(|view| view.get(key)).transpose()?.flatten())
    }

    /// The key of the last place in the insertion order of a capped collection.
    pub(super) fn newest_place(&self) -> Result<Option<Bytes>, Failure> {
        let Some(view) = &self.view else { return Ok(None) };
        let newest = view.scan(encoding::order_range(), Direction::Reverse).next().transpose()?;
        Ok(newest.map(|(key, _)| key))
    }

    /// Continues after the last key in another view.
    pub(super) fn resume(&mut self, view: Arc<dyn View>) {
        self.view = Some(view);
        self.current = None;
        if let (Some(last), Some(leg)) = (self.last.take(), self.legs.front_mut()) {
            leg.skip_past(last);
        }
    }

    /// The next key and value of the first leg. `None` at its end.
    fn next_pair(&mut self) -> Result<Option<(Bytes, Bytes)>, Failure> {
        let view = self.view.as_ref().expect("a running read has a view");
        let Some(leg) = self.legs.front() else { return Ok(None) };
        let scan = self.current.get_or_insert_with(|| view.scan(leg.range.clone(), leg.direction));
        match scan.next() {
            Some(pair) => {
                let pair = pair?;
                self.last = Some(pair.0.clone());
                Ok(Some(pair))
            }
            None => {
                self.current = None;
                self.last = None;
                self.legs.pop_front();
                Ok(None)
            }
        }
    }

    /// The key of the document that an entry points to. `None` if the entry lies outside of the bounds or the document
    /// was already returned.
    fn pointed_at(&mut self, key: &[u8], value: &[u8]) -> Result<Option<Bytes>, Failure> {
        let entry = encoding::decode_index_entry(key, value)?;
        let access = self.legs.front().and_then(|leg| leg.access.as_ref());
        if access.is_some_and(|access| !access.accepts(entry.fields)) {
            return Ok(None);
        }
        let document_key = Bytes::from(entry.document_key());
        Ok(self.is_new(&document_key)?.then_some(document_key))
    }

    fn follow(&self, mark: Mark, document_key: Bytes) -> Result<Found, Failure> {
        match self.fetch(&document_key)? {
            Some(document) => Ok(Found { key: document_key, document, mark }),
            None => Err(encoding::damaged(&mark.key, "points to a document that is not there").into()),
        }
    }

    /// Whether the document was not returned before. Remembers it if the scan may reach it again. Fails with
    /// `ExceededMemoryLimit` (146).
    fn is_new(&mut self, document_key: &[u8]) -> base::Result<bool> {
        let Some(seen) = &mut self.seen else { return Ok(true) };
        // A copy, because a key of the store may keep its whole block in memory.
        let is_new = seen.insert(document_key.into());
        if is_new {
            self.memory.grow(SEEN_KEY_BYTES + document_key.len())?;
        }
        Ok(is_new)
    }

    fn fetch(&self, key: &Bytes) -> Result<Option<DocBuf>, Failure> {
        let view = self.view.as_ref().expect("a running read has a view");
        let Some(value) = view.get(key)? else { return Ok(None) };
        Ok(Some(encoding::decode_document(key, &value)?.document))
    }
}

impl Earlier {
    /// Whether the earlier scan has returned the document. If the document has not changed since, it has the same
    /// entries as then.
    fn gave(&self, found: &Found) -> bool {
        (0_u16..).zip(&self.accesses).any(|(branch, access)| {
            let until = (branch == self.mark.branch).then_some(&self.mark.key[..]);
            access.visits(&found.key, found.document.as_doc(), until)
        })
    }
}

impl Leg {
    /// A leg that reads documents without an index.
    fn of_documents(range: KeyRange, direction: Direction, kind: LegKind) -> Leg {
        Leg { branch: 0, range, direction, kind, access: None, is_ordered: false, beyond: None }
    }

    /// The part of the leg after `mark`. `None` if nothing is left.
    fn behind(mut self, mark: &Mark) -> Option<Leg> {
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
        self.skip_past(mark.key.clone());
        (!self.range.is_empty()).then_some(self)
    }

    /// Removes `last` and the keys before it, in the direction of the scan.
    fn skip_past(&mut self, last: Bytes) {
        match self.direction {
            Direction::Forward if last >= self.range.start => {
                let mut after = last.to_vec();
                after.push(0);
                self.range.start = after.into();
            }
            Direction::Reverse if self.range.end.as_ref().is_none_or(|end| last < *end) => {
                self.range.end = Some(last);
            }
            _ => {}
        }
    }
}

/// The ranges that an access path visits, in this order.
fn legs_of(access: &Access) -> VecDeque<Leg> {
    let mut legs = VecDeque::new();
    match access {
        Access::Nothing => {}
        Access::Document { key, .. } => {
            let range = KeyRange { start: key.clone(), end: None };
            let kind = LegKind::Document { through_index: true };
            legs.push_back(Leg::of_documents(range, Direction::Forward, kind));
        }
        Access::Collection { direction, by_insertion } => {
            let (kind, range) = match by_insertion {
                true => (LegKind::Places, encoding::order_range()),
                false => (LegKind::Documents { through_index: false }, encoding::document_range()),
            };
            legs.push_back(Leg::of_documents(range, *direction, kind));
        }
        Access::Index(access) => push_legs(0, access, &mut legs),
        Access::Union { accesses, .. } => {
            (0..).zip(accesses).for_each(|(branch, access)| push_legs(branch, access, &mut legs));
        }
    }
    legs
}

/// The ranges of an index scan in the order in which it visits them.
fn push_legs(branch: u16, access: &IndexAccess, legs: &mut VecDeque<Leg>) {
    let on_id = access.is_on_id();
    let shared = (!on_id).then(|| Arc::new(access.clone()));
    let leg = |range: &KeyRange| {
        let single = on_id && range.end == prefix_end(&range.start) && range.start.len() > 1;
        let kind = match (on_id, single) {
            (true, true) => LegKind::Document { through_index: true },
            (true, false) => LegKind::Documents { through_index: true },
            (false, _) => LegKind::Entries,
        };
        Leg {
            branch,
            range: range.clone(),
            direction: access.direction,
            kind,
            access: shared.clone(),
            is_ordered: access.provides_sort,
            beyond: None,
        }
    };
    if !access.rings.is_empty() {
        for ring in &access.rings {
            let beyond = Some(Bytes::copy_from_slice(&ring.beyond)).filter(|beyond| !beyond.is_empty());
            legs.extend(ring.ranges.iter().map(|range| Leg { beyond: beyond.clone(), ..leg(range) }));
        }
        return;
    }
    match access.direction {
        Direction::Forward => legs.extend(access.ranges.iter().map(leg)),
        Direction::Reverse => legs.extend(access.ranges.iter().rev().map(leg)),
    }
}
