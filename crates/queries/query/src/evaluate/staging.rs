//! The commands for the area of a large transaction (`crate::staged`): they fill it, lock it, prepare it, and copy it into the shard.
//!
//! Always holds: each command makes a small entry and can be repeated. The progress of a phase is in the shard's state, so anybody
//! can continue it. A committed area keeps its keys and its locks until all of it is copied.

use base::limits::ENTRY_BYTES_MAX;
use base::{Code, Error, IndexId, ShardId, Timestamp};
use bytes::Bytes;
use storage::{Direction, Fault, KeyRange, KvBatch};

use super::configure::with_state;
use super::events::{Events, Origin};
use super::transaction::{check_committable, conflict};
use super::verify::Verified;
use super::write::check_serves;
use super::{Evaluation, Reader, ShardReply, Stop, WriteContext, split};
use crate::change_log::Event;
use crate::encoding::{self, DOCUMENT_HEADER_BYTES, TAG_DOCUMENT, TAG_INDEX};
use crate::staged::{self, Area, Layer, Owner, Part, Phase, Size, Staging, Version, discarded};
use crate::state::ShardState;
use crate::transaction::{DocumentChange, Prepared, PreparedRecord};

/// A key costs the owner loop as much as this many bytes.
const KEY_COST_BYTES: usize = 256;

/// A command for an area.
#[derive(Clone, Debug)]
pub enum AreaCommand {
    /// Adds a piece.
    Stage(Piece),
    /// Says which pieces count, and keeps others from writing what they change.
    Lock(Staging),
    /// Prepares a locked area.
    Prepare(Box<Verified>),
    /// Discards the area with this number, unless it is prepared.
    Discard(u64),
    /// Does the next part of the work on a committed or discarded area.
    Advance {
        /// Its number.
        area: u64,
        /// About the size of the part.
        bytes_max: usize,
    },
}

/// Changes and events for one entry. The shard may take only the first of them.
#[derive(Clone, Debug)]
pub struct Piece {
    /// Their transaction.
    pub owner: Owner,
    /// What they are added to.
    pub target: PieceTarget,
    /// The changes and events.
    pub items: Vec<Item>,
}

/// What a piece is added to.
#[derive(Clone, Debug)]
pub enum PieceTarget {
    /// It is the first one that counts.
    New,
    /// It follows these.
    After(Staging),
    /// It completes the locked area with this number.
    Locked(u64),
}

/// What a transaction stages.
#[derive(Clone, Debug)]
pub enum Item {
    /// The key of a document or an index entry with its new value.
    Change(Bytes, Option<Bytes>),
    /// An event with its number.
    Event(u64, Event),
}

impl Item {
    /// What it counts towards the size of a piece.
    pub fn cost_bytes(&self) -> usize {
        KEY_COST_BYTES + self.size_bytes()
    }

    fn size_bytes(&self) -> usize {
        match self {
            Item::Change(key, value) => key.len() + value.as_ref().map_or(0, Bytes::len),
            Item::Event(_, event) => event.size_bytes(),
        }
    }
}

pub(super) fn evaluate(
    state: &ShardState,
    cx: &WriteContext,
    reader: &dyn Reader,
    command: &AreaCommand,
) -> Result<Evaluation, Fault> {
    let (mut new, mut batch, mut events) = (state.clone(), KvBatch::default(), Events::default());
    let done = |outcome: Result<(), Stop>| outcome.map(|()| ShardReply::Done);
    let reply = match command {
        AreaCommand::Stage(piece) => stage(&mut new, cx, reader, piece, &mut batch),
        AreaCommand::Lock(staging) => done(lock(&mut new, staging)),
        AreaCommand::Prepare(verified) => done(prepare(&mut new, cx, verified, &mut batch)),
        AreaCommand::Discard(number) => {
            let found =
                new.staged.iter_mut().filter(|area| area.layer.area == *number && area.is_unprepared());
            found.for_each(|area| area.enter(Phase::Discarded));
            Ok(ShardReply::Done)
        }
        AreaCommand::Advance { area: number, bytes_max } => {
            let mut work = Work { state, shard: cx.shard, reader, bytes_max: *bytes_max, batch: &mut batch };
            if let Ok(area) = area_mut(&mut new, *number)
                && work.advance(area, &mut events)?
            {
                new.staged.retain(|area| area.layer.area != *number);
            }
            Ok(ShardReply::Done)
        }
    };
    Ok(match split(reply)? {
        Ok(reply) => Evaluation { events, ..with_state(state, new, batch, reply) },
        Err(error) => Evaluation::refused(error),
    })
}

fn area_mut(state: &mut ShardState, number: u64) -> base::Result<&mut Area> {
    state.staged.iter_mut().find(|area| area.layer.area == number).ok_or_else(discarded)
}

/// The number of the transaction's open area, which is made if a lost attempt has not done that.
fn open(state: &mut ShardState, cx: &WriteContext, owner: Owner) -> u64 {
    if let Some(area) = state.staged.iter().find(|area| area.owner == owner && area.phase == Phase::Open) {
        return area.layer.area;
    }
    let area = cx.command_timestamp.to_u64();
    state.transactions_apart = true;
    state.staged.push(Area {
        layer: Layer { area, pieces: Vec::new() },
        owner,
        phase: Phase::Open,
        last_piece: 0,
        counted: (0, 0),
        shown: None,
        derived: None,
        rest: Bytes::new(),
    });
    area
}

fn stage(
    state: &mut ShardState,
    cx: &WriteContext,
    reader: &dyn Reader,
    Piece { owner, target, items }: &Piece,
    batch: &mut KvBatch,
) -> Result<ShardReply, Stop> {
    check_serves(state)?;
    let empty = |area| Staging { layer: Layer { area, pieces: Vec::new() }, ..Staging::default() };
    let (mut staging, phase) = match target {
        PieceTarget::New => (empty(open(state, cx, *owner)), Phase::Open),
        PieceTarget::After(staging) => (staging.clone(), Phase::Open),
        PieceTarget::Locked(area) => (empty(*area), Phase::Locked),
    };
    let area = area_mut(state, staging.layer.area)?;
    let piece = area.last_piece.checked_add(1).filter(|_| area.phase == phase && area.owner == *owner);
    area.last_piece = piece.ok_or_else(discarded)?;
    let (piece, mut taken, mut displaced_bytes) = (area.last_piece, 0, 0);
    for item in items {
        match item {
            Item::Change(key, value) => {
                let version = Version { piece, previous: 0, value: value.clone() };
                displaced_bytes += stage_change(&mut staging, reader, key, version, batch)?;
            }
            Item::Event(number, event) => {
                let record = encoding::encode_as_record(event, event.size_bytes());
                batch.put(staging.layer.event_key(*number, piece), record);
                staging.has_events = true;
            }
        }
        staging.size = staging.size.plus(Size { bytes: item.size_bytes() as u64, ..Size::default() });
        taken += 1;
        if displaced_bytes >= ENTRY_BYTES_MAX / 2 {
            break;
        }
    }
    staging.layer.add(piece);
    if phase == Phase::Locked {
        area.layer.add(piece);
    }
    Ok(ShardReply::Staged(Box::new(staging), taken))
}

/// Adds a version of a key. Returns the bytes of the one that it displaces.
fn stage_change(
    Staging { layer, size, .. }: &mut Staging,
    reader: &dyn Reader,
    key: &[u8],
    mut version: Version,
    batch: &mut KvBatch,
) -> Result<usize, Stop> {
    if key.len() > staged::KEY_BYTES_MAX {
        let message = format!(
            "A large transaction cannot write an index entry of more than {} bytes. Write this document by itself.",
            staged::KEY_BYTES_MAX
        );
        return Err(Error::new(Code::TRANSACTION_TOO_LARGE, message).into());
    }
    let (newest_key, mut before, mut displaced_bytes) = (layer.key(Part::Changes, key), None, 0);
    if let Some(stored) = reader.get(&newest_key)? {
        let newest = Version::decode(&newest_key, &stored)?;
        (version.previous, displaced_bytes) = (newest.piece, stored.len());
        batch.put(layer.displaced_key(newest.piece, key), stored);
        before = layer.find(reader, key, newest)?;
    }
    if key.first() == Some(&TAG_DOCUMENT) {
        let bytes = |value: Option<&Bytes>| {
            value.map_or(0, |value| value.len().saturating_sub(DOCUMENT_HEADER_BYTES) as u64)
        };
        let added = Size {
            documents: before.is_none().into(),
            document_bytes: bytes(version.value.as_ref()),
            bytes: 0,
        };
        *size = size.plus(added);
        size.document_bytes = size.document_bytes.saturating_sub(bytes(before.flatten().as_ref()));
    }
    batch.put(newest_key, version.encode());
    Ok(displaced_bytes)
}

fn lock(state: &mut ShardState, staging: &Staging) -> Result<(), Stop> {
    let serves = check_serves(state);
    let area = area_mut(state, staging.layer.area)?;
    if area.phase == Phase::Open {
        serves?;
        area.enter(Phase::Locked);
        (area.layer, area.derived) = (staging.layer.clone(), (!staging.has_events).then_some(0));
    }
    Ok(())
}

fn prepare(
    state: &mut ShardState,
    cx: &WriteContext,
    verified: &Verified,
    batch: &mut KvBatch,
) -> Result<(), Stop> {
    let Area { owner: Owner { id, since, .. }, phase, .. } = *area_mut(state, verified.area)?;
    match phase {
        Phase::Locked => {}
        Phase::Prepared => return Ok(()),
        _ => return Err(discarded().into()),
    }
    check_committable(state, cx, (&verified.namespace, verified.epoch), (since, &verified.options))?;
    // An index may have begun to refuse duplicates.
    let mut maintained = state.indexes.iter().filter(|index| index.is_maintained());
    if !maintained.all(|now| verified.state.index(now.spec.id).is_some_and(|then| then.spec == now.spec)) {
        return Err(conflict().into());
    }
    batch.put(encoding::prepared_key(since, id), PreparedRecord::Waiting(Vec::new(), None, None).encode()?);
    state.prepared.push(Prepared { id, since, anchor: verified.anchor, time: cx.commit_timestamp });
    state.add_novelties(&verified.state);
    let area = area_mut(state, verified.area)?;
    area.enter(Phase::Prepared);
    (area.counted, area.shown) = (verified.counted, verified.shown);
    Ok(())
}

/// One entry of the work on an area that was committed or discarded.
struct Work<'a> {
    state: &'a ShardState,
    shard: ShardId,
    reader: &'a dyn Reader,
    bytes_max: usize,
    batch: &'a mut KvBatch,
}

/// Handles a pair of an area. Returns the bytes that it adds to the entry.
type Visit<'v> = &'v mut dyn FnMut(&mut KvBatch, (Bytes, Bytes)) -> Result<usize, Fault>;

impl Work<'_> {
    /// Returns whether nothing is left of the area.
    fn advance(&mut self, area: &mut Area, events: &mut Events) -> Result<bool, Fault> {
        match area.phase {
            Phase::Open | Phase::Locked | Phase::Prepared => {}
            Phase::Logging(time, anchor) => {
                (events.origin, events.transaction) = (Origin::Other(time, anchor), area.shown);
                let is_done = match area.derived {
                    Some(first) => self.derive_events(area, first, events)?,
                    None => self.copy_events(area, events)?,
                };
                if is_done {
                    area.enter(Phase::Copying(time));
                }
            }
            Phase::Copying(time) => {
                if self.copy_changes(area, time)? {
                    area.enter(Phase::Discarded);
                }
            }
            Phase::Discarded => {
                return self.walk(area.layer.range(), &mut area.rest, &mut |batch, (key, value)| {
                    // Only the key is written, but the value was read.
                    let bytes = key.len() + value.len() / 8;
                    batch.delete(Bytes::copy_from_slice(&key));
                    Ok(bytes)
                });
            }
        }
        Ok(false)
    }

    /// Visits the next pairs of a range. This function and the following ones return whether they have reached its end.
    fn walk(&mut self, mut range: KeyRange, rest: &mut Bytes, visit: Visit<'_>) -> Result<bool, Fault> {
        range.start = range.start.max(rest.clone());
        if range.is_empty() {
            return Ok(true);
        }
        let mut bytes = 0;
        for pair in self.reader.scan(range, Direction::Forward) {
            let pair = pair?;
            if bytes > self.bytes_max {
                *rest = Bytes::copy_from_slice(&pair.0);
                return Ok(false);
            }
            bytes += KEY_COST_BYTES + visit(self.batch, pair)?;
        }
        Ok(true)
    }

    fn copy_events(
        &mut self,
        Area { layer, rest, .. }: &mut Area,
        events: &mut Events,
    ) -> Result<bool, Fault> {
        self.walk(KeyRange::prefix(layer.key(Part::Events, &[])), rest, &mut |_, (key, value)| {
            if let Some(number) = layer.event_number(&key) {
                let event = minicbor::decode(encoding::decode_record(&key, &value)?);
                let event =
                    event.map_err(|error| encoding::damaged(&key, &format!("is not an event: {error}")))?;
                events.push(number, event);
            }
            Ok(value.len())
        })
    }

    /// For a transaction that began before the log. The shard still has the old versions.
    fn derive_events(&mut self, area: &mut Area, first: u32, events: &mut Events) -> Result<bool, Fault> {
        let (reader, layer, mut changes) = (self.reader, &area.layer, Vec::new());
        let document = |key: &[u8], value: Option<Bytes>| {
            value.map(|value| Ok(encoding::decode_document(key, &value)?.document)).transpose()
        };
        let is_done =
            self.walk(layer.range_of(&encoding::document_range()), &mut area.rest, &mut |_, pair| {
                let Some((key, value)) = layer.change(reader, pair)? else { return Ok(0) };
                let bytes = value.iter().chain(&reader.get(&key)?).map(Bytes::len).sum();
                changes.push(DocumentChange {
                    document: document(&key, value)?,
                    version: None,
                    key,
                    kept: None,
                });
                Ok(bytes)
            })?;
        events.derive((self.state, self.shard), first, &changes, |change| {
            document(&change.key, reader.get(&change.key)?)
        })?;
        area.derived = Some(first.saturating_add(u32::try_from(changes.len()).unwrap_or(u32::MAX)));
        Ok(is_done)
    }

    fn copy_changes(
        &mut self,
        Area { layer, rest, .. }: &mut Area,
        commit: Timestamp,
    ) -> Result<bool, Fault> {
        let (state, reader) = (self.state, self.reader);
        let is_used = |key: &[u8]| match *key {
            [TAG_INDEX, a, b, c, d, ..] => state
                .index(IndexId(u32::from_be_bytes([a, b, c, d])))
                .is_some_and(|index| index.is_maintained()),
            _ => key.first() == Some(&TAG_DOCUMENT),
        };
        self.walk(KeyRange::prefix(layer.key(Part::Changes, &[])), rest, &mut |batch, pair| {
            let Some((key, value)) = layer.change(reader, pair)?.filter(|(key, _)| is_used(key)) else {
                return Ok(0);
            };
            let bytes = key.len() + value.as_ref().map_or(0, Bytes::len);
            match staged::stamped(&key, value, Some(commit))? {
                Some(value) => batch.put(key, value),
                None => batch.delete(key),
            }
            Ok(bytes)
        })
    }
}
