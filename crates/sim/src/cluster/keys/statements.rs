//! The statements by which clients write documents with a unique key, and the facts that their answers establish.

use base::Code;
use bson::{Bson, Document, doc};
use router::command::{WriteReply, WriteStatement};

use super::model::{Fact, Key, Stamp};
use crate::cluster::client::{delete_statement, encode, update_statement, upsert_statement};
use crate::world::World;

/// The field with the unique index.
pub(super) const LOGIN: &str = "login";
/// A field of some shard keys. A document may move when it changes.
pub(super) const HOME: &str = "home";

/// What a statement does with the document that has its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Insert,
    Update,
    Upsert,
    Move,
    Rename(Key),
    Delete,
}

/// A write by a key.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyWrite {
    pub(super) key: Key,
    pub(super) change: Change,
    pub(super) stamp: Stamp,
}

/// The key as a number of any type. All of them are the same key.
pub(super) fn value(world: &World, key: Key) -> Bson {
    match world.choose(4) {
        0 => f64::from(key).into(),
        1 => i64::from(key).into(),
        _ => key.into(),
    }
}

/// One of the filters that select the document with this key. A plain read of several keys is not linearizable, so it must not
/// `name_others`.
pub(super) fn filter(world: &World, field: &str, key: Key, name_others: bool) -> Document {
    let value = value(world, key);
    match world.choose(6) {
        0 if name_others => doc! { field: { "$in": [value, -1 - key] } },
        0 => doc! { field: { "$in": [value] } },
        1 => doc! { field: { "$eq": value }, HOME: { "$exists": true } },
        _ => doc! { field: value },
    }
}

impl KeyWrite {
    /// The statement, which selects its document by `field`.
    pub(super) fn statement(self, world: &World, field: &str) -> WriteStatement {
        let KeyWrite { key, change, stamp } = self;
        let push = doc! { "items": stamp };
        let update = |change| update_statement(filter(world, field, key, true), change, false);
        match change {
            Change::Insert => {
                let id = if field == LOGIN { stamp.into() } else { value(world, key) };
                let document = doc! { "_id": id, LOGIN: value(world, key), HOME: stamp, "items": [stamp] };
                WriteStatement::Insert(encode(&document))
            }
            Change::Update => update(doc! { "$push": push }),
            Change::Upsert => {
                let mut new = doc! { HOME: stamp, LOGIN: key };
                new.remove(field);
                upsert_statement(
                    doc! { field: value(world, key) },
                    doc! { "$push": push, "$setOnInsert": new },
                )
            }
            Change::Move => update(doc! { "$push": push, "$set": { HOME: stamp } }),
            Change::Rename(to) => update(doc! { "$push": push, "$set": { LOGIN: value(world, to) } }),
            Change::Delete => delete_statement(filter(world, field, key, true)),
        }
    }

    /// The key of its document afterwards.
    pub(super) fn new_key(self) -> Key {
        if let Change::Rename(to) = self.change { to } else { self.key }
    }

    /// What it has done if it has succeeded.
    pub(super) fn effect(self) -> Fact {
        let KeyWrite { key, change, stamp } = self;
        match change {
            Change::Insert => Fact::Inserted(key, stamp),
            Change::Update => Fact::Updated(key, stamp),
            Change::Upsert => Fact::Upserted(key, stamp),
            Change::Move => Fact::Moved(key, stamp),
            Change::Rename(to) => Fact::Renamed(key, to, stamp),
            Change::Delete => Fact::Deleted(key),
        }
    }

    /// What a reply says about this statement, which is the only one of its command or the upsert at `at`.
    pub(super) fn fact(self, reply: &WriteReply, at: usize) -> Result<Fact, String> {
        let KeyWrite { key, change, stamp } = self;
        let error = reply.write_errors.iter().find(|(failed, _)| *failed == at).map(|(_, error)| error.code);
        let has_inserted = reply.upserted.iter().any(|(upserted, _)| *upserted == at);
        match (change, error, reply.n) {
            // As in MongoDB, an upsert can lose against the insert of another client.
            (Change::Insert | Change::Upsert | Change::Rename(_), Some(Code::DUPLICATE_KEY), _) => {
                Ok(Fact::Taken(self.new_key(), stamp))
            }
            (Change::Upsert, None, 1..) if has_inserted => Ok(Fact::Inserted(key, stamp)),
            (Change::Upsert, None, 1..) => Ok(Fact::Updated(key, stamp)),
            (_, None, 1) => Ok(self.effect()),
            (Change::Update | Change::Move | Change::Rename(_) | Change::Delete, None, 0) => {
                Ok(Fact::Absent(key))
            }
            _ => Err(format!("{self:?} was answered {reply:?}")),
        }
    }
}
