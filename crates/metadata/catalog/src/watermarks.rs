//! What remains of a collection's retry records when it loses its name (`docs/decisions/146-retries-across-renames.md`).
//!
//! A driver retries a write by name, but retry records belong to the shards of a collection. So the entry that drops or renames a collection
//! gives each of its shards a [`Handover`]. Once the shard executes nothing more under that name, its primary reports the latest transaction
//! number of each session. These *watermarks* tell the retry of an earlier write from a new write.
//!
//! Keys: `w`, then `h` and a shard id or `s` and a session, then the full name.
//!
//! Always holds: a record is removed only when the retry records behind it would have expired. If the sessions of a shard do not fit, its
//! handover stays as *overflowed*, and the name takes no retryable write until that expires.

use base::limits::SESSION_IDLE_MS_MAX;
use base::{CollectionId, Epoch, Namespace, SessionId, ShardId, Timestamp};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use storage::Fault;

use crate::record::decode;
use crate::shared_map::SharedMap;

pub(crate) const WATERMARK_TAG: u8 = b'w';
const HANDOVER_KIND: u8 = b'h';
const SESSION_KIND: u8 = b's';
/// No watermark is added beyond so many records. Every node has them in memory.
pub const RECORDS_MAX: usize = if cfg!(test) { 12 } else { 200_000 };

/// The duty of a shard to report its sessions for a name that its collection has lost.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Handover {
    /// The name.
    pub namespace: Namespace,
    /// The collection.
    pub collection: CollectionId,
    /// The shard.
    pub shard: ShardId,
    /// The last version of the shard map in which the shard had the name.
    pub epoch: Epoch,
    /// When the name was lost.
    pub time: Timestamp,
    /// Whether the catalog had no room for the report. The shard then owes nothing more.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_overflowed: bool,
}

impl Handover {
    /// The sessions in a full page of a report. The first page with fewer is the last.
    pub const PAGE_SESSIONS: usize = if cfg!(test) { 3 } else { 20_000 };

    pub(crate) fn key(&self) -> Bytes {
        key_of(HANDOVER_KIND, &self.shard.get().to_be_bytes(), &self.namespace)
    }
}

/// The latest transaction number of a session in the former collections of a name.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Watermark {
    pub(crate) number: i64,
    /// The collection that has the retry record of this number.
    pub(crate) collection: CollectionId,
    /// When it was reported.
    pub(crate) time: Timestamp,
}

impl Watermark {
    pub(crate) fn key(namespace: &Namespace, session: SessionId) -> Bytes {
        key_of(SESSION_KIND, &session.0, namespace)
    }
}

/// What is known of the former collections of one name.
#[derive(Clone, Debug, Default)]
struct FormerName {
    handovers: SharedMap<ShardId, Handover>,
    sessions: SharedMap<SessionId, Watermark>,
}

/// All handovers and watermarks.
#[derive(Clone, Debug, Default)]
pub struct Watermarks {
    names: SharedMap<Namespace, FormerName>,
    /// The names for which each shard has still to report.
    owed: SharedMap<ShardId, Vec<Namespace>>,
    /// The time and the key of each record.
    by_age: SharedMap<(Timestamp, Bytes), ()>,
    pub(crate) count: usize,
}

impl Watermarks {
    /// Whether a former collection of the name may have executed this write of a session. `holder` has the name now, and recognises its
    /// own writes. The answer is final once the name has no [`Watermarks::handovers_for`].
    #[inline]
    pub fn covers(
        &self,
        namespace: &Namespace,
        holder: Option<CollectionId>,
        (session, number): (SessionId, i64),
    ) -> bool {
        self.get(namespace, session).is_some_and(|mark| {
            number < mark.number || number == mark.number && Some(mark.collection) != holder
        })
    }

    /// The collections that may have had a record of exactly this transaction when they lost their names.
    pub fn collections_with(
        &self,
        session: SessionId,
        number: i64,
        now: Timestamp,
    ) -> impl Iterator<Item = CollectionId> {
        let marks = self.names.values().filter_map(move |name| name.sessions.get(&session));
        let handovers = self.names.values().flat_map(|name| name.handovers.values());
        let unknown =
            handovers.filter(move |handover| handover.has_overflowed && !is_expired(handover.time, now));
        let known = marks.filter(move |mark| mark.number == number).map(|mark| mark.collection);
        known.chain(unknown.map(|handover| handover.collection))
    }

    /// The shards whose sessions for a name are not all known.
    #[inline]
    pub fn handovers_for(&self, namespace: &Namespace) -> impl Iterator<Item = &Handover> {
        self.names.get(namespace).into_iter().flat_map(|name| name.handovers.values())
    }

    /// What a shard has still to report.
    pub fn handovers_of(&self, shard: ShardId) -> impl Iterator<Item = &Handover> {
        let names = self.owed.get(&shard).into_iter().flatten();
        names.filter_map(move |namespace| self.names.get(namespace)?.handovers.get(&shard))
    }

    pub(crate) fn get(&self, namespace: &Namespace, session: SessionId) -> Option<&Watermark> {
        self.names.get(namespace)?.sessions.get(&session)
    }

    /// The keys of the records that have expired by a time, oldest first.
    pub(crate) fn expired(&self, now: Timestamp) -> impl Iterator<Item = &Bytes> {
        self.by_age.keys().take_while(move |(time, _)| is_expired(*time, now)).map(|(_, key)| key)
    }

    /// Stores the value of a key, or removes the key.
    pub(crate) fn set(&mut self, key: &[u8], value: Option<&[u8]>) -> storage::Result<()> {
        let (owner, namespace) = parse_key(key)
            .ok_or_else(|| Fault::corruption(format!("the catalog has no key {}", key.escape_ascii())))?;
        let mut name = self.names.remove(&namespace).unwrap_or_default();
        let (before, after) = match owner {
            KeyOwner::Shard(shard) => {
                let new: Option<Handover> = value.map(|value| decode(key, value)).transpose()?;
                let mut owed = self.owed.remove(&shard).unwrap_or_default();
                owed.retain(|other| *other != namespace);
                let times =
                    (name.handovers.remove(&shard).map(|old| old.time), new.as_ref().map(|new| new.time));
                if let Some(new) = new {
                    owed.extend((!new.has_overflowed).then(|| namespace.clone()));
                    name.handovers.insert(shard, new);
                }
                if !owed.is_empty() {
                    self.owed.insert(shard, owed);
                }
                times
            }
            KeyOwner::Session(session) => {
                let new: Option<Watermark> = value.map(|value| decode(key, value)).transpose()?;
                let before = name.sessions.remove(&session).map(|old| old.time);
                if let Some(new) = new {
                    name.sessions.insert(session, new);
                }
                (before, new.map(|new| new.time))
            }
        };
        let key = Bytes::copy_from_slice(key);
        if let Some(time) = before {
            self.by_age.remove(&(time, key.clone()));
            self.count -= 1;
        }
        if let Some(time) = after {
            self.by_age.insert((time, key), ());
            self.count += 1;
        }
        if name.handovers.keys().next().is_some() || name.sessions.keys().next().is_some() {
            self.names.insert(namespace, name);
        }
        Ok(())
    }
}

/// Whether the retry records that a shard had at `time` would have expired by `now`.
pub fn is_expired(time: Timestamp, now: Timestamp) -> bool {
    u64::try_from(now.millis() - time.millis()).is_ok_and(|age_ms| age_ms > SESSION_IDLE_MS_MAX)
}

enum KeyOwner {
    Shard(ShardId),
    Session(SessionId),
}

fn key_of(kind: u8, owner: &[u8], namespace: &Namespace) -> Bytes {
    [&[WATERMARK_TAG, kind][..], owner, namespace.full_name().as_bytes()].concat().into()
}

fn parse_key(key: &[u8]) -> Option<(KeyOwner, Namespace)> {
    let (owner, name) = match key {
        [WATERMARK_TAG, HANDOVER_KIND, rest @ ..] => {
            let (shard, name) = rest.split_first_chunk()?;
            (KeyOwner::Shard(ShardId(u64::from_be_bytes(*shard))), name)
        }
        [WATERMARK_TAG, SESSION_KIND, rest @ ..] => {
            let (session, name) = rest.split_first_chunk()?;
            (KeyOwner::Session(SessionId(*session)), name)
        }
        _ => return None,
    };
    let (database, collection) = std::str::from_utf8(name).ok()?.split_once('.')?;
    Some((owner, Namespace { database: database.to_owned(), collection: collection.to_owned() }))
}

/// Sessions with their transaction numbers, as a command carries them: 16 bytes and 8 bytes, big-endian, for each.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SessionNumbers(bson::Binary);

impl SessionNumbers {
    /// The pairs.
    pub fn iter(&self) -> impl Iterator<Item = (SessionId, i64)> {
        self.0.bytes.chunks(24).filter_map(|pair| {
            let (session, number) = pair.split_first_chunk()?;
            Some((SessionId(*session), i64::from_be_bytes(number.try_into().ok()?)))
        })
    }
}

impl FromIterator<(SessionId, i64)> for SessionNumbers {
    fn from_iter<I: IntoIterator<Item = (SessionId, i64)>>(pairs: I) -> SessionNumbers {
        let bytes =
            pairs.into_iter().flat_map(|(session, number)| session.0.into_iter().chain(number.to_be_bytes()));
        SessionNumbers(bson::Binary { subtype: bson::spec::BinarySubtype::Generic, bytes: bytes.collect() })
    }
}
