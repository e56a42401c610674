//! The source of a read's documents: scans of documents or index entries, one leg after the other.
//!
//! A scan first reaches a document, and fetches it only if the executor asks for that. Always holds: between two calls, the
//! last key that was read is remembered, so a scan can continue after it in another view. A document with several entries is
//! returned once, at the first of them. This also holds if the scan continues after a mark of another scan.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use base::{Code, Reservation};
use bytes::{Buf, Bytes};
use document::{DocBuf, DocRef, EvalContext, RawDoc};
use storage::{Cursor, Direction, KeyRange, View};

use super::Counters;
use super::leg::{Leg, LegKind, LegOrder, legs_of, push_legs};
use crate::Failure;
use crate::encoding::{self, IndexEntry};
use crate::index::Cover;
use crate::plan::{Access, IndexAccess, Jumps};
use crate::position::Mark;
use crate::read::ReadRequest;

/// The memory of a key in a set, without its bytes: the slot in a table that may be half empty, and the allocation.
const SEEN_KEY_BYTES: usize = 2 * size_of::<Box<[u8]>>() + 24;
/// The entries of one value that a scan steps over before it seeks the next value.
const STEPS_BEFORE_NEXT_VALUE: u32 = 3;

/// A document, its key, and the mark where the scan found it.
pub(super) struct Found {
    pub(super) key: Bytes,
    pub(super) document: DocBuf,
    pub(super) mark: Mark,
}

/// A document that the scan has reached.
pub(super) struct Reached {
    pub(super) mark: Mark,
    target: Target,
}

enum Target {
    /// The mark is an index entry, which ends with this many bytes of the document's key. It has its payload if the read uses it.
    Entry(usize, Bytes),
    /// The mark is the key of this document.
    Document(DocBuf),
    /// The mark is a place of the document with this key.
    Placed(Bytes),
}

/// The next result of a source.
pub(super) enum Next<T> {
    Found(T),
    /// The maximum number of documents and entries was examined.
    Paused,
    Done,
}

/// Looks at each document of a scan of documents, in place. The scan passes over those for which it returns false.
pub(super) type Sieve<'s> = &'s mut dyn FnMut(DocRef<'_>) -> bool;

/// A running scan of an access path.
pub(super) struct Source {
    view: Option<Arc<dyn View>>,
    /// `None` until more than one key is read.
    cursor: Option<Box<dyn Cursor>>,
    legs: VecDeque<Leg>,
    /// Whether the cursor is in the first leg.
    is_sought: bool,
    /// The last key of the first leg that was read.
    last: Option<Bytes>,
    memory: Reservation,
    entries: Option<Box<EntryState>>,
    repeats: Option<Box<Repeats>>,
}

/// What a scan of index entries keeps from one to the next.
#[derive(Default)]
struct EntryState {
    jumps: Jumps,
    /// The fields with which the entries begin that are not needed any more, and how many of them were stepped over.
    passed: Option<(Vec<u8>, u32)>,
    text: Vec<u8>,
    /// For each branch, how documents are made of its entries. Empty if no branch has the fields that the read needs.
    covers: Vec<Option<Cover>>,
    wants_payloads: bool,
}

/// What a scan needs that may reach a document more than once.
struct Repeats {
    /// The keys of the documents that were reached, without their tag.
    seen: HashSet<Box<[u8]>>,
    /// The earlier scan that this one continues: the access path of each branch up to that of its mark, and the mark.
    earlier: Option<(Vec<Arc<IndexAccess>>, Mark)>,
}

impl Reached {
    /// The index entry at which the document was reached.
    pub(super) fn entry(&self) -> Option<IndexEntry<'_>> {
        match &self.target {
            Target::Entry(id_bytes, payload) => {
                Some(IndexEntry { payload, ..IndexEntry::of_key(&self.mark.key, *id_bytes) })
            }
            Target::Document(_) | Target::Placed(_) => None,
        }
    }
}

impl Source {
    /// A scan of `access`, or of the part after the mark `after`.
    pub(super) fn new(
        access: &Access,
        view: Arc<dyn View>,
        after: Option<&Mark>,
        request: &ReadRequest,
    ) -> Source {
        let mut legs = legs_of(access);
        if let Some(mark) = after {
            legs = legs.into_iter().filter_map(|leg| leg.behind(mark)).collect();
        }
        let scans = access.scans();
        let repeats =
            (matches!(access, Access::Union { .. }) || scans.iter().any(|scan| scan.repeats)).then(|| {
                let until = |mark: &Mark| {
                    (scans.iter().take(usize::from(mark.branch) + 1).cloned().collect(), mark.clone())
                };
                Box::new(Repeats { seen: HashSet::new(), earlier: after.map(until) })
            });
        // Scopes and an earlier scan ask for other fields.
        let is_alone = request.scopes.is_empty() && (after.is_none() || repeats.is_none());
        let covers = request.fields.as_ref().filter(|_| is_alone).map_or_else(Vec::new, |fields| {
            let has_entries = |scan: &&Arc<IndexAccess>| scan.is_plain() && !scan.is_on_id();
            scans.iter().map(|scan| Cover::new(&Some(scan).filter(has_entries)?.index.spec, fields)).collect()
        });
        let wants_payloads =
            covers.iter().any(Option::is_some) || scans.iter().any(|scan| scan.search.is_some());
        Source {
            view: Some(view),
            cursor: None,
            legs,
            is_sought: false,
            last: None,
            memory: request.context.memory.clone(),
            entries: wants_payloads
                .then(|| Box::new(EntryState { covers, wants_payloads, ..EntryState::default() })),
            repeats,
        }
    }

    /// Whether index entries are sufficient to find out which documents are left.
    pub(super) fn knows_by_entries(&self) -> bool {
        self.repeats.as_ref().is_none_or(|repeats| repeats.earlier.is_none())
    }

    /// Reaches the next document, unless `stop_at` entries and documents were examined.
    pub(super) fn next(
        &mut self,
        counters: &mut Counters,
        stop_at: u64,
        cx: &EvalContext,
        sieve: Sieve<'_>,
    ) -> Result<Next<Reached>, Failure> {
        loop {
            if counters.examined() >= stop_at {
                return Ok(Next::Paused);
            }
            let Some(leg) = self.legs.front() else { return Ok(Next::Done) };
            let next = match leg.kind {
                LegKind::Document { through_index } => self.single_document(counters, through_index)?,
                LegKind::Documents { through_index } => {
                    self.next_document(counters, stop_at, through_index, sieve)?
                }
                LegKind::Entries(_) => self.next_entry(counters, stop_at, cx)?,
                LegKind::Places => self.next_place(counters)?,
            };
            match next {
                Next::Done => self.end_leg(),
                next => return Ok(next),
            }
        }
    }

    /// Fetches a document that was reached, or makes it of its entry. `None` if an earlier scan has returned it.
    #[inline]
    pub(super) fn fetch(
        &mut self,
        reached: Reached,
        counters: &mut Counters,
    ) -> Result<Option<Found>, Failure> {
        let covered = self.entries.as_mut().and_then(|state| {
            state.covers.get_mut(usize::from(reached.mark.branch))?.as_mut()?.document(reached.entry()?)
        });
        let (key, document) = match (reached.entry().map(|entry| entry.document_key()), reached.target) {
            (_, Target::Document(document)) => (reached.mark.key.clone(), Some(document)),
            (_, Target::Placed(key)) => (key.clone(), self.document(&key)?),
            (key, Target::Entry(..)) if covered.is_some() => (key.unwrap_or_default().into(), covered),
            (key, Target::Entry(..)) => {
                let key = key.unwrap_or_default();
                counters.docs_examined += 1;
                let document = self.document(&key)?;
                (key.into(), document)
            }
        };
        let missing = || encoding::damaged(&reached.mark.key, "points to a document that is not there");
        let document = document.ok_or_else(missing)?;
        let found = Found { key, document, mark: reached.mark };
        Ok((!self.repeats.as_ref().is_some_and(|repeats| repeats.gave_earlier(&found))).then_some(found))
    }

    /// The document with a key.
    pub(super) fn document(&mut self, key: &[u8]) -> Result<Option<DocBuf>, Failure> {
        let view = self.view.as_ref().expect("a running read has a view");
        let cursor = self.cursor.get_or_insert_with(|| Arc::clone(view).cursor());
        let Some(mut value) = cursor.get(key)? else { return Ok(None) };
        let header = value.len() - encoding::document_bytes(key, &value, cursor.checks_values())?.len();
        value.advance(header);
        Ok(Some(DocBuf::from_validated(value)))
    }

    /// Passes over the next entries, as long as they begin with these fields.
    pub(super) fn pass(&mut self, fields: Vec<u8>) {
        self.entries.get_or_insert_default().passed = Some((fields, 0));
    }

    /// Replaces the ends of the first leg, before it is read.
    pub(super) fn restrict(&mut self, start: Option<&Bytes>, end: Option<&Bytes>) {
        if let Some(Leg { range, .. }) = self.legs.front_mut() {
            *range = KeyRange {
                start: start.unwrap_or(&range.start).clone(),
                end: end.or(range.end.as_ref()).cloned(),
            };
        }
    }

    /// Continues a scan that has ended with further ranges.
    pub(super) fn extend(&mut self, access: &Arc<IndexAccess>, ranges: &[KeyRange]) {
        push_legs(0, access, ranges, &mut self.legs);
    }

    /// Ends the part of the scan whose documents follow the last one of this branch in the order of the sort.
    pub(super) fn end_ordered(&mut self, branch: u16) {
        let order =
            |legs: &VecDeque<Leg>| legs.front().filter(|leg| leg.branch == branch).map(|leg| leg.order);
        if order(&self.legs) == Some(LegOrder::Leg) {
            return self.end_leg();
        }
        while order(&self.legs) == Some(LegOrder::Branch) {
            self.end_leg();
        }
    }

    pub(super) fn release_view(&mut self) {
        (self.view, self.cursor, self.is_sought) = (None, None, false);
    }

    pub(super) fn view(&self) -> Option<&Arc<dyn View>> {
        self.view.as_ref()
    }

    /// The key of the last place in the insertion order of a capped collection.
    pub(super) fn newest_place(&self) -> Result<Option<Bytes>, Failure> {
        let Some(view) = &self.view else { return Ok(None) };
        let newest = view.scan(encoding::order_range(), Direction::Reverse).next().transpose()?;
        Ok(newest.map(|(key, _)| key))
    }

    /// Continues after the last key in another view.
    pub(super) fn resume(&mut self, view: Arc<dyn View>) {
        self.release_view();
        self.view = Some(view);
        if let (Some(last), Some(leg)) = (self.last.take(), self.legs.front_mut()) {
            leg.skip_past(&last);
        }
    }

    fn end_leg(&mut self) {
        self.legs.pop_front();
        (self.is_sought, self.last) = (false, None);
    }

    /// Puts the cursor into the first leg.
    #[inline]
    fn enter_leg(&mut self) {
        if let (false, Some(leg)) = (self.is_sought, self.legs.front()) {
            let view = self.view.as_ref().expect("a running read has a view");
            let cursor = self.cursor.get_or_insert_with(|| Arc::clone(view).cursor());
            match &leg.kind {
                LegKind::Entries(scan) if scan.is_of_one_key() && scan.is_plain() => {
                    cursor.seek_one(leg.range.clone(), leg.direction);
                }
                _ => cursor.seek(leg.range.clone(), leg.direction),
            }
            self.is_sought = true;
        }
    }

    /// Here and in the next functions, `Done` is the end of the first leg.
    fn single_document(
        &mut self,
        counters: &mut Counters,
        through_index: bool,
    ) -> Result<Next<Reached>, Failure> {
        let Some(leg) = self.legs.front() else { return Ok(Next::Done) };
        let mark = Mark { branch: leg.branch, key: leg.range.start.clone() };
        let document = match (&self.view, self.legs.len()) {
            (Some(view), 1) => {
                let stored = view.get(&mark.key)?.map(|value| encoding::decode_document(&mark.key, &value));
                stored.transpose()?.map(|stored| stored.document)
            }
            _ => self.document(&mark.key)?,
        };
        let Some(document) = document else { return Ok(Next::Done) };
        if !is_new(&mut self.repeats, &self.memory, mark.key.get(1..).unwrap_or_default())? {
            return Ok(Next::Done);
        }
        self.end_leg();
        counters.count_document(through_index);
        Ok(Next::Found(Reached { mark, target: Target::Document(document) }))
    }

    fn next_document(
        &mut self,
        counters: &mut Counters,
        stop_at: u64,
        through_index: bool,
        sieve: Sieve<'_>,
    ) -> Result<Next<Reached>, Failure> {
        self.enter_leg();
        let (Some(cursor), Some(leg)) = (&mut self.cursor, self.legs.front()) else { return Ok(Next::Done) };
        let is_checked = cursor.checks_values();
        while let Some(pair) = cursor.next()? {
            let document = encoding::document_bytes(pair.key, pair.value, is_checked)?;
            counters.count_document(through_index);
            if is_new(&mut self.repeats, &self.memory, pair.key.get(1..).unwrap_or_default())?
                && sieve(DocRef::Raw(RawDoc::new(document)))
            {
                let mark = Mark { branch: leg.branch, key: self.last.insert(pair.shared_key()).clone() };
                let target = Target::Document(DocBuf::from_validated(pair.shared(document)));
                return Ok(Next::Found(Reached { mark, target }));
            }
            if counters.examined() >= stop_at {
                self.last = Some(pair.shared_key());
                return Ok(Next::Paused);
            }
        }
        Ok(Next::Done)
    }

    fn next_place(&mut self, counters: &mut Counters) -> Result<Next<Reached>, Failure> {
        self.enter_leg();
        let Some(cursor) = &mut self.cursor else { return Ok(Next::Done) };
        let Some(pair) = cursor.next()? else { return Ok(Next::Done) };
        let target = Target::Placed(pair.shared(encoding::decode_record(pair.key, pair.value)?));
        counters.docs_examined += 1;
        Ok(Next::Found(Reached {
            mark: Mark { branch: 0, key: self.last.insert(pair.shared_key()).clone() },
            target,
        }))
    }

    fn next_entry(
        &mut self,
        counters: &mut Counters,
        stop_at: u64,
        cx: &EvalContext,
    ) -> Result<Next<Reached>, Failure> {
        self.enter_leg();
        let (Some(cursor), Some(leg)) = (&mut self.cursor, self.legs.front_mut()) else {
            return Ok(Next::Done);
        };
        let LegKind::Entries(access) = &leg.kind else { return Ok(Next::Done) };
        let (state, is_checked) = (self.entries.get_or_insert_default(), cursor.checks_values());
        while let Some(pair) = cursor.next()? {
            let entry = match is_checked {
                true => encoding::split_index_entry(pair.key, pair.value)?,
                false => encoding::decode_index_entry(pair.key, pair.value)?,
            };
            counters.keys_examined += 1;
            let rest = if let Some((passed, steps)) = &mut state.passed
                && entry.fields.starts_with(passed)
            {
                *steps += 1;
                (*steps >= STEPS_BEFORE_NEXT_VALUE).then(|| access.after_fields(passed, &leg.range))
            } else if let Some(rejection) = access.rejection(entry.fields) {
                state.jumps.after(access, &rejection, &leg.range)
            } else {
                match access.matches_patterns(entry.fields, &mut state.text, cx) {
                    // The entry is read again when the scan continues without a limit.
                    Err(error) if error.code == Code::STEP_LIMIT_EXCEEDED => {
                        cx.steps.set_limit(None);
                        counters.keys_examined -= 1;
                        leg.skip_to(pair.key);
                        (self.is_sought, self.last) = (false, None);
                        return Ok(Next::Paused);
                    }
                    Err(error) => return Err(error.into()),
                    Ok(true) if is_new(&mut self.repeats, &self.memory, entry.id)? => {
                        let mark =
                            Mark { branch: leg.branch, key: self.last.insert(pair.shared_key()).clone() };
                        let payload =
                            if state.wants_payloads { pair.shared(entry.payload) } else { Bytes::new() };
                        return Ok(Next::Found(Reached {
                            mark,
                            target: Target::Entry(entry.id.len(), payload),
                        }));
                    }
                    Ok(_) => None,
                }
            };
            let is_paused = counters.examined() >= stop_at;
            match rest {
                Some(rest) => {
                    cursor.seek(rest.clone(), leg.direction);
                    (leg.range, self.last) = (rest, None);
                }
                None if is_paused => self.last = Some(pair.shared_key()),
                None => {}
            }
            if is_paused {
                return Ok(Next::Paused);
            }
        }
        Ok(Next::Done)
    }
}

/// Whether the document was not reached before. Remembers it if the scan may reach it again. Fails with
/// `ExceededMemoryLimit` (146).
#[inline]
fn is_new(repeats: &mut Option<Box<Repeats>>, memory: &Reservation, id: &[u8]) -> base::Result<bool> {
    let Some(repeats) = repeats else { return Ok(true) };
    // A copy, because a key of the store may keep its whole block in memory.
    let is_new = repeats.seen.insert(id.into());
    if is_new {
        memory.grow(SEEN_KEY_BYTES + id.len())?;
    }
    Ok(is_new)
}

impl Repeats {
    /// Whether the earlier scan has returned the document. If the document has not changed since, it has the same
    /// entries as then.
    fn gave_earlier(&self, found: &Found) -> bool {
        let Some((accesses, mark)) = &self.earlier else { return false };
        (0..=u16::MAX).zip(accesses).any(|(branch, access)| {
            let until = (branch == mark.branch).then_some(&mark.key[..]);
            access.visits(&found.key, found.document.as_doc(), until)
        })
    }
}
