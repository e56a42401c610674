//! Copies a shard to the shards that replace it: first its documents and retry records, with a scan, and then the
//! changes that its change notes list.
//!
//! `controller` runs this on the node of the shard's leader, each time on a newer read view. Pure. Always holds: after a
//! scan that began when the shard was already writing change notes, and after all of these notes in order, each target
//! has what it owns as of the last view. A piece may be sent again if all later pieces are sent again too.

mod packed;
mod seen;
mod target;

use std::collections::BTreeMap;

use base::{SessionId, ShardId, Timestamp};
use bytes::Bytes;
use document::{DocRef, HashRange, RawDoc, ShardKey};
use storage::{Direction, KeyRange, View};

pub use self::packed::PackedPairs;
pub use self::seen::SeenChanges;
pub use self::target::{Page, SortSpace, TargetBuilder};
use crate::Failure;
use crate::encoding;
use crate::evaluate::{retried_number, retried_time};
use crate::placement_key::{self, Former};
use crate::series::{self, Lookup, Span};
use crate::state::{Origin, Reached, ShardState};

/// A change that is not sent counts for so many bytes of a piece, which bounds the work for the piece.
const SEEN_KEY_BYTES: usize = 64;

/// Keys with their current values. `None` for keys that do not exist any more.
pub type Pairs = Vec<(Bytes, Option<Bytes>)>;

/// Collects the keys of a piece for one target.
trait Outbox {
    /// Whether it copies keys and values into a page, for a thread that may block.
    const IS_PAGE: bool;

    fn add(&mut self, key: &Bytes, value: Option<&Bytes>);
}

impl Outbox for Pairs {
    const IS_PAGE: bool = false;

    fn add(&mut self, key: &Bytes, value: Option<&Bytes>) {
        self.push((key.clone(), value.cloned()));
    }
}

impl Outbox for Vec<u8> {
    const IS_PAGE: bool = true;

    fn add(&mut self, key: &Bytes, value: Option<&Bytes>) {
        packed::push(self, key, value.expect("a scan deletes nothing"));
    }
}

/// How a shard is copied to its targets.
#[derive(Clone, Debug)]
pub struct Copy {
    source: ShardId,
    /// The shard key of the targets.
    shard_key: ShardKey,
    /// The hash range of each target.
    targets: Vec<HashRange>,
    /// Whether an update may move a document to another target.
    may_change_owner: bool,
    /// Whether the source and the targets have buckets. Measurements are then sent one by one, under their addresses.
    has_buckets: bool,
    /// The hashes of the source, if it is split under a placement key. Its strays and its notes of them then stay.
    split: Option<HashRange>,
    /// Whether the targets get the source's records of where documents were. After another placement key, they write their own.
    passes_formers: bool,
    /// For each session, a transaction number of which some source has a retry record. All targets get that one and then refuse older
    /// numbers, so the scan leaves their records out. Otherwise each target would get a record of each session from each source.
    pub newest: BTreeMap<SessionId, i64>,
    /// The changes that all targets have from the scan.
    pub seen: SeenChanges,
}

/// The maximum size of a piece.
#[derive(Clone, Copy, Debug)]
pub struct PieceSize {
    /// The maximum number of keys and change notes to examine.
    pub keys_max: usize,
    /// The piece ends when its values have this many bytes.
    pub bytes_wanted: usize,
}

/// A piece of the copy: the keys for each target, in the order of the targets.
#[derive(Debug)]
pub struct Piece<P = Pairs> {
    /// The keys and values for each target.
    pub pairs: Vec<P>,
    /// The progress of the copy after this piece.
    pub reached: Reached,
    /// The number of keys and change notes that were examined.
    pub examined: usize,
    /// The changes of documents that these notes list, whether or not they are sent.
    pub noted: usize,
}

impl Copy {
    /// Copies `source`, which has this state, to shards that own `targets` by `shard_key`.
    pub fn new(source: ShardId, state: &ShardState, shard_key: ShardKey, targets: Vec<HashRange>) -> Copy {
        // An update gives a measurement another address.
        let may_change_owner = !(state.has_buckets() || shard_key.is_id() && state.shard_key.is_id());
        let is_placed = state.shard_key.generation().is_some();
        let split = (is_placed && state.shard_key == shard_key).then_some(state.hash_range);
        let (has_buckets, passes_formers) = (state.has_buckets(), !is_placed || split.is_some());
        Copy {
            source,
            shard_key,
            targets,
            may_change_owner,
            has_buckets,
            split,
            passes_formers,
            newest: BTreeMap::new(),
            seen: SeenChanges::default(),
        }
    }

    /// The shards whose retry records the target at `position` receives: the source, and those whose records the source
    /// has.
    pub fn origins(&self, state: &ShardState, position: usize) -> Vec<Origin> {
        let own = Origin {
            shard: self.source,
            range: state.hash_range,
            shard_key: state.shard_key.clone(),
            counts: true,
            counted: state.origins.iter().filter(|origin| origin.counts).map(|origin| origin.shard).collect(),
        };
        let all = state.origins.iter().cloned().chain([own]);
        all.map(|origin| Origin { counts: origin.counts && position == 0, ..origin }).collect()
    }

    /// The next piece of the scan. Fails with `ShardKeyNotFound` (61) if a document has an array in a field of the
    /// shard key.
    pub fn scan(&self, view: &dyn View, reached: &Reached, size: PieceSize) -> Result<Piece, Failure> {
        self.scan_into(self.piece(reached), view, None, size)
    }

    /// The same for the builders of targets, up to the key `through` at most. Blocks on disk.
    pub fn scan_pages(
        &self,
        view: &dyn View,
        reached: &Reached,
        through: Option<&Bytes>,
        size: PieceSize,
    ) -> Result<Piece<PackedPairs>, Failure> {
        // Hashes divide a piece almost evenly.
        let page_bytes = size.bytes_wanted / self.targets.len() / 4 * 5;
        let pairs = self.targets.iter().map(|_| Vec::<u8>::with_capacity(page_bytes)).collect();
        let empty = Piece { pairs, reached: reached.clone(), examined: 0, noted: 0 };
        let Piece { pairs, mut reached, examined, noted } = self.scan_into(empty, view, through, size)?;
        // The key itself would keep its block in memory.
        reached.scanned = Bytes::copy_from_slice(&reached.scanned);
        Ok(Piece {
            pairs: pairs.into_iter().map(|page| PackedPairs(page.into())).collect(),
            reached,
            examined,
            noted,
        })
    }

    fn scan_into<O: Outbox>(
        &self,
        mut piece: Piece<O>,
        view: &dyn View,
        through: Option<&Bytes>,
        size: PieceSize,
    ) -> Result<Piece<O>, Failure> {
        let (after, mut bytes) = (piece.reached.scanned.clone(), 0);
        let documents = if self.has_buckets { encoding::TAG_LOOSE } else { encoding::TAG_DOCUMENT };
        let formers = self.formers(view)?;
        for tag in [documents, encoding::TAG_RETRY, encoding::TAG_STRAYS] {
            let Some(range) = rest_of(tag, &after) else { continue };
            let pairs: Box<dyn Iterator<Item = _>> = match tag {
                encoding::TAG_LOOSE => {
                    let rest = series::measurements(view, Span { start: range.start, ..Span::ALL });
                    Box::new(rest.map(|row| row.map(|row| row.to_pair())))
                }
                _ if O::IS_PAGE => view.scan_once(range),
                _ => view.scan(range, Direction::Forward),
            };
            for pair in pairs {
                let (key, value) = pair?;
                if let Some(through) = through.filter(|through| key > **through) {
                    piece.reached.scanned = through.clone();
                    return Ok(piece);
                }
                let copies = if tag == documents { 1 } else { self.targets.len() };
                bytes += if O::IS_PAGE { copies * (key.len() + value.len()) } else { value.len() };
                piece.reached.scanned = series::place::of_address(&key).unwrap_or_else(|| key.clone());
                if tag != encoding::TAG_RETRY || !self.is_superseded(&key, &value)? {
                    piece.examined += 1;
                    self.put(&mut piece.pairs, (key, value), formers, false)?;
                }
                if piece.examined >= size.keys_max || bytes >= size.bytes_wanted {
                    return Ok(piece);
                }
            }
        }
        piece.reached.all_scanned = true;
        Ok(piece)
    }

    /// The next piece of changes. `examined` is 0 if there are none.
    pub fn follow(&self, view: &dyn View, reached: &Reached, size: PieceSize) -> Result<Piece, Failure> {
        let mut piece = self.piece(reached);
        let mut bytes = 0;
        let (mut sent, mut lookup) = (std::collections::BTreeSet::new(), Lookup::default());
        let (formers, mut records) = (self.formers(view)?, Vec::new());
        for pair in view.scan(encoding::notes_after(reached.followed), Direction::Forward) {
            let (key, value) = pair?;
            let (commit, changed) = encoding::decode_note(&key, &value)?;
            piece.noted += changed.iter().filter(|key| key.first() == Some(&encoding::TAG_DOCUMENT)).count();
            let (seen, changed): (Vec<_>, Vec<_>) =
                changed.into_iter().partition(|key| self.seen.has(key, commit));
            bytes += seen.len() * SEEN_KEY_BYTES;
            // The value is read from this view, so each key is sent only once.
            for key in changed.into_iter().filter(|key| sent.insert(key.clone())).collect::<Vec<_>>() {
                match lookup.get(&view, &key)? {
                    Some(value) if key.first() == Some(&encoding::TAG_RETRY) => {
                        bytes += value.len();
                        records.push((key, value));
                    }
                    Some(value) => {
                        bytes += value.len();
                        self.put(&mut piece.pairs, (key, value), formers, self.may_change_owner)?;
                    }
                    None => self.delete(&mut piece.pairs, &key)?,
                }
            }
            piece.examined += 1;
            piece.reached.followed = commit;
            if piece.examined >= size.keys_max || bytes >= size.bytes_wanted {
                break;
            }
        }
        // Retry records go to all targets, and those of busy sessions are in every piece. So each waits for its last note.
        for (key, value) in records {
            let written = retried_time(&key, &value)?;
            if written <= piece.reached.followed || !is_noted(view, &key, written)? {
                self.put(&mut piece.pairs, (key, value), None, false)?;
            }
        }
        Ok(piece)
    }

    /// Adds the marks of the source's transactions to the last piece.
    pub fn add_marks(view: &dyn View, piece: &mut Piece) -> Result<(), Failure> {
        for mark in encoding::MARKS.map(Bytes::from_static) {
            if let Some(value) = view.get(&mark)? {
                piece.pairs.iter_mut().for_each(|pairs| pairs.add(&mark, Some(&value)));
            }
        }
        Ok(())
    }

    fn is_superseded(&self, key: &[u8], record: &[u8]) -> Result<bool, Failure> {
        let Some(newest) = self.newest.get(&encoding::parse_retry_key(key)?.session) else {
            return Ok(false);
        };
        Ok(retried_number(key, record)? < *newest)
    }

    fn piece(&self, reached: &Reached) -> Piece {
        Piece { pairs: vec![Vec::new(); self.targets.len()], reached: reached.clone(), examined: 0, noted: 0 }
    }

    /// The view, if it has records of where documents were that the targets need.
    fn formers<'v>(&self, view: &'v dyn View) -> Result<Option<&'v dyn View>, Failure> {
        let first =
            view.scan(KeyRange::prefix(vec![encoding::TAG_FORMER]), Direction::Forward).next().transpose()?;
        Ok(first.filter(|_| self.passes_formers).map(|_| view))
    }

    /// Sends a document to its owner, and deletes it from the other targets if one of them may have it. Retry records
    /// go to all targets.
    fn put(
        &self,
        pairs: &mut [impl Outbox],
        (key, value): (Bytes, Bytes),
        formers: Option<&dyn View>,
        may_have_moved: bool,
    ) -> Result<(), Failure> {
        let for_all = match key.first() {
            Some(&encoding::TAG_DOCUMENT) => None,
            Some(&encoding::TAG_STRAYS) if self.split.is_none() => return Ok(()),
            Some(&encoding::TAG_STRAYS) => Some(key.clone()),
            _ => Some(self.taken_key(key.clone())?),
        };
        if let Some(key) = for_all {
            pairs.iter_mut().for_each(|pairs| pairs.add(&key, Some(&value)));
            return Ok(());
        }
        let document = DocRef::Raw(RawDoc::new(encoding::document_bytes(&key, &value, false)?));
        let hash = self.shard_key.hash(document)?;
        let hash = self.split.map_or(hash, |source| placement_key::hash_in_split(source, hash, &key));
        let own = self.targets.iter().find(|range| range.contains(hash));
        let strays =
            own.map(|own| placement_key::values_outside(&self.shard_key, *own, document)).unwrap_or_default();
        for (range, pairs) in self.targets.iter().zip(pairs) {
            if range.contains(hash) {
                pairs.add(&key, Some(&value));
                if let Some(view) = formers {
                    let key = Former::key(&key);
                    view.get(&key)?.inspect(|former| pairs.add(&key, Some(former)));
                }
                continue;
            }
            if may_have_moved {
                pairs.add(&key, None);
            }
            let notes =
                strays.iter().filter(|hash| range.contains(**hash)).map(|hash| placement_key::note(*hash));
            notes.for_each(|(key, value)| pairs.add(&key, Some(&value)));
        }
        Ok(())
    }

    /// Deletes a key from all targets, because the owner of a deleted document is not known.
    fn delete(&self, pairs: &mut [Pairs], key: &Bytes) -> Result<(), Failure> {
        let key = match key.first() == Some(&encoding::TAG_DOCUMENT) {
            true => key.clone(),
            false => self.taken_key(key.clone())?,
        };
        pairs.iter_mut().for_each(|pairs| pairs.push((key.clone(), None)));
        Ok(())
    }

    /// The key of a retry record on the targets. It contains the shard that the record comes from.
    fn taken_key(&self, key: Bytes) -> Result<Bytes, Failure> {
        Ok(match encoding::parse_retry_key(&key)?.origin {
            None => encoding::taken_retry_key(&key, self.source).into(),
            Some(_) => key,
        })
    }
}

/// Whether a shard has change notes after `followed`.
pub fn has_notes_after(view: &dyn View, followed: Timestamp) -> Result<bool, Failure> {
    Ok(view.scan(encoding::notes_after(followed), Direction::Forward).next().transpose()?.is_some())
}

/// Whether the entry of this time has a change note with the key.
fn is_noted(view: &dyn View, key: &Bytes, commit: Timestamp) -> Result<bool, Failure> {
    let note_key = encoding::note_key(commit);
    let Some(note) = view.get(&note_key)? else { return Ok(false) };
    Ok(encoding::decode_note(&note_key, &note)?.1.contains(key))
}

/// The keys with this tag after `scanned`. `None` if the scan has passed this tag.
fn rest_of(tag: u8, scanned: &Bytes) -> Option<KeyRange> {
    let mut range = KeyRange::prefix(vec![tag]);
    match scanned.first() {
        Some(last) if *last > tag => return None,
        Some(last) if *last == tag => {
            let mut after = scanned.to_vec();
            after.push(0);
            range.start = after.into();
        }
        _ => {}
    }
    Some(range)
}
