//! How a shard's state is stored (`docs/internals/formats/SHARDS.md`).
//!
//! The state has two records. The open transactions change with every commit on several shards. Everything else seldom
//! changes, and may be large. Before cluster version 3, the state record contains the open transactions too.
//!
//! Always holds: `ShardState::transactions_apart` tells where the open transactions are. It is set in the same batch that first
//! writes their record, and is never cleared.

use std::borrow::Cow;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use storage::{Fault, KvBatch, Result};

use super::ShardState;
use crate::encoding::{self, STATE_KEY, TRANSACTIONS_KEY};
use crate::staged::Area;
use crate::transaction::{Committed, Prepared};

/// The value of [`TRANSACTIONS_KEY`].
#[derive(Encode, Decode)]
#[cbor(array)]
struct OpenTransactions<'a> {
    #[n(0)]
    prepared: Cow<'a, [Prepared]>,
    #[n(1)]
    committed: Cow<'a, [Committed]>,
    /// `None` if there is none, as before cluster version 9.
    #[n(2)]
    staged: Option<Cow<'a, [Area]>>,
}

impl OpenTransactions<'_> {
    fn from_record(value: &[u8]) -> Result<OpenTransactions<'static>> {
        minicbor::decode(encoding::decode_record(TRANSACTIONS_KEY, value)?).map_err(|error| {
            encoding::damaged(TRANSACTIONS_KEY, &format!("is not a list of transactions: {error}"))
        })
    }

    fn to_record(&self) -> Bytes {
        encoding::encode_record(&base::cbor::encode(self).expect("ids and times can be encoded"))
    }
}

impl ShardState {
    /// Loads the state. `read` returns the value of a key of the shard. Returns a fault if a record is missing or damaged.
    pub fn load(read: impl Fn(&[u8]) -> Result<Option<Bytes>>) -> Result<ShardState> {
        let mut state = ShardState::from_record(&read(STATE_KEY)?.ok_or_else(missing)?)?;
        if state.transactions_apart {
            state.read_transactions(&read(TRANSACTIONS_KEY)?.ok_or_else(missing)?)?;
        }
        Ok(state)
    }

    /// The state after some keys were written. `None` if they are not those of the state. `written` returns the new value of a
    /// key that was written, which is `None` if it was deleted. Returns a fault if a record is deleted or damaged.
    pub fn after<'v>(
        &self,
        written: impl Fn(&[u8]) -> Option<Option<&'v Bytes>>,
    ) -> Result<Option<ShardState>> {
        let [record, transactions] =
            [STATE_KEY, TRANSACTIONS_KEY].map(|key| written(key).map(|value| value.ok_or_else(missing)));
        let mut state = match record {
            Some(record) => ShardState::from_record(record?)?,
            None if transactions.is_some() => self.without_transactions(),
            None => return Ok(None),
        };
        match transactions {
            Some(transactions) => state.read_transactions(transactions?)?,
            None if state.transactions_apart => {
                (state.prepared, state.committed) = (self.prepared.clone(), self.committed.clone());
                state.staged.clone_from(&self.staged);
            }
            None => {}
        }
        Ok(Some(state))
    }

    /// Returns a fault if [`ShardState::after`] would fail for a value that is written to this key.
    pub fn check_record(key: &[u8], value: Option<&[u8]>) -> Result<()> {
        match key {
            STATE_KEY => ShardState::from_record(value.ok_or_else(missing)?).map(drop),
            TRANSACTIONS_KEY => OpenTransactions::from_record(value.ok_or_else(missing)?).map(drop),
            _ => Ok(()),
        }
    }

    /// The first batch of a new shard, which contains only its state.
    pub fn initial_batch(&self) -> KvBatch {
        let mut batch = KvBatch::default();
        self.write(&mut batch);
        batch
    }

    /// Adds the whole state to a batch.
    pub(crate) fn write(&self, batch: &mut KvBatch) {
        batch.put(STATE_KEY, self.to_record());
        if self.transactions_apart {
            self.write_transactions(batch);
        }
    }

    /// Whether at most the record of the open transactions differs from those of the stored state.
    pub(crate) fn keeps_definition(&self, stored: &ShardState) -> bool {
        stored.transactions_apart && self.without_transactions() == stored.without_transactions()
    }

    /// Adds to a batch the records that differ from those of the stored state.
    pub(crate) fn write_changes(&self, stored: &ShardState, batch: &mut KvBatch) {
        if !stored.transactions_apart {
            return self.write(batch);
        }
        if !self.keeps_definition(stored) {
            batch.put(STATE_KEY, self.to_record());
        }
        if self.prepared != stored.prepared
            || self.committed != stored.committed
            || self.staged != stored.staged
        {
            self.write_transactions(batch);
        }
    }

    pub(crate) fn write_transactions(&self, batch: &mut KvBatch) {
        let (prepared, committed) = (self.prepared.as_slice().into(), self.committed.as_slice().into());
        let staged = (!self.staged.is_empty()).then(|| self.staged.as_slice().into());
        batch.put(TRANSACTIONS_KEY, OpenTransactions { prepared, committed, staged }.to_record());
    }

    fn read_transactions(&mut self, value: &[u8]) -> Result<()> {
        let OpenTransactions { prepared, committed, staged } = OpenTransactions::from_record(value)?;
        (self.prepared, self.committed) = (prepared.into_owned(), committed.into_owned());
        self.staged = staged.unwrap_or_default().into_owned();
        Ok(())
    }

    fn to_record(&self) -> Bytes {
        encoding::encode_record(&match self.transactions_apart {
            true => document::record::to_vec(&self.without_transactions()),
            false => document::record::to_vec(self),
        })
    }

    fn from_record(value: &[u8]) -> Result<ShardState> {
        document::record::from_slice(encoding::decode_record(STATE_KEY, value)?)
            .map_err(|error| Fault::corruption(format!("the shard's state cannot be decoded: {error}")))
    }
}

fn missing() -> Fault {
    Fault::corruption("the keyspace of a shard does not contain its state")
}

pub(super) mod serde_key {
    //! A key as BSON binary.

    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<S: Serializer>(key: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
        let subtype = bson::spec::BinarySubtype::Generic;
        bson::Binary { subtype, bytes: key.to_vec() }.serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        bson::Binary::deserialize(deserializer).map(|binary| binary.bytes.into())
    }
}

pub(super) mod serde_areas {
    //! Areas as BSON binary with their CBOR. Only the reports of a recovery have them in this form.

    use serde::{Deserializer, Serializer, de, ser};

    use crate::staged::Area;

    pub(crate) fn serialize<S: Serializer>(areas: &[Area], serializer: S) -> Result<S::Ok, S::Error> {
        super::serde_key::serialize(&minicbor::to_vec(areas).map_err(ser::Error::custom)?.into(), serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Area>, D::Error> {
        minicbor::decode(&super::serde_key::deserialize(deserializer)?).map_err(de::Error::custom)
    }
}

pub(super) mod serde_list {
    //! A shared list as a BSON array.

    use std::sync::Arc;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<T: Serialize, S: Serializer>(
        list: &[T],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        list.serialize(serializer)
    }

    pub(crate) fn deserialize<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Arc<Vec<T>>, D::Error> {
        Vec::deserialize(deserializer).map(Arc::new)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use base::{CollectionId, Epoch, IndexId, ReshardId, ShardId, Term, Timestamp};
    use catalog::{IndexOptions, IndexSpec, IndexState, KeyKind};
    use document::{HashRange, ShardKey};
    use storage::KvOp;

    use super::*;
    use crate::state::{Driver, Origin, Reached, ShardIndex, Source};
    use crate::transaction::{ShardAddress, TransactionId};

    type Change = fn(&mut ShardState);

    fn with_every_field() -> ShardState {
        let spec = IndexSpec {
            id: IndexId(3),
            name: "a_-1".to_owned(),
            key: vec![("a.b".to_owned(), KeyKind::Descending)],
            options: IndexOptions::unique(true),
        };
        let index = ShardIndex { multikey: vec![vec![0, 1]], ..ShardIndex::new(spec, IndexState::Building) };
        let (scanned, time) = (Bytes::from_static(b"d\x01"), Timestamp::from_u64(u64::MAX));
        let reached = Reached { scanned, all_scanned: true, followed: time, complete: false };
        let driver = Driver { term: Term(4), run: 8 };
        let id = TransactionId { session: base::SessionId([7; 16]), number: 3 };
        let (shard, range) = (ShardId(6), HashRange::WHOLE);
        let anchor = ShardAddress { collection: CollectionId(8), hashes: range, shard };
        let origin = Origin { shard, range, shard_key: ShardKey::on_id(), counts: true, counted: Vec::new() };
        ShardState {
            hash_range: HashRange { first: 5, last: u64::MAX - 1 },
            shard_key: ShardKey::new(["customer", "place.zip"]),
            noting: Some(ReshardId(3)),
            receiving: vec![Source { shard: ShardId(7), driver, number: 9, reached }],
            origins: Arc::new(vec![origin]),
            prepared: vec![Prepared { id, since: Timestamp::default(), anchor, time }],
            committed: vec![Committed { id, time, others: vec![anchor] }],
            indexes: Arc::new(vec![index]),
            ..ShardState::new(CollectionId(9), Epoch(4))
        }
    }

    fn load(batch: &KvBatch) -> Result<ShardState> {
        ShardState::load(|key| Ok(batch.last_write(key).flatten().cloned()))
    }

    #[test]
    fn each_change_of_a_state_is_loaded_and_followed() {
        let mut stored = with_every_field();
        let mut all = stored.initial_batch();
        let changes: [(Change, &[&[u8]]); 5] = [
            (|state| state.prepared[0].id.number += 1, &[STATE_KEY]),
            (|state| state.transactions_apart = true, &[STATE_KEY, TRANSACTIONS_KEY]),
            (|state| state.sealed = true, &[STATE_KEY]),
            (|state| state.prepared.clear(), &[TRANSACTIONS_KEY]),
            (|state| (state.sealed, state.committed) = (false, Vec::new()), &[STATE_KEY, TRANSACTIONS_KEY]),
        ];
        for (change, keys) in changes {
            let (mut new, mut batch) = (stored.clone(), KvBatch::default());
            change(&mut new);
            new.write_changes(&stored, &mut batch);
            assert_eq!(batch.ops.iter().map(KvOp::key).collect::<Vec<_>>(), keys);
            let followed = stored.after(|key| batch.last_write(key));
            assert_eq!(followed.expect("intact").as_ref(), Some(&new));
            all.ops.extend(batch.ops);
            assert_eq!(load(&all).expect("intact"), new);
            stored = new;
        }
    }

    #[test]
    fn a_missing_or_damaged_record_is_a_fault() {
        let whole = ShardState { transactions_apart: true, ..with_every_field() }.initial_batch();
        for op in &whole.ops {
            let other_record = encoding::encode_record(b"something else");
            for value in [None, op.value().map(|value| value.slice(..10)), Some(other_record)] {
                assert!(ShardState::check_record(op.key(), value.as_deref()).is_err());
                let mut batch = whole.clone();
                match value {
                    Some(value) => batch.put(op.key().clone(), value),
                    None => batch.delete(op.key().clone()),
                }
                assert!(load(&batch).is_err());
            }
        }
    }
}
