//! Writes documents together with their index entries and counters.
//!
//! Always holds: after a step is kept, every maintained index has exactly the entries of the document's current
//! version. An index that is being built has no entries of older documents before the backfill has processed them.
//! An evaluation that only reserves unique keys is discarded, so it may leave out the other indexes.

use std::sync::LazyLock;

use base::limits::KEY_BYTES_MAX;
use base::{Code, Error, Namespace, Timestamp};
use bson::{Bson, Document};
use catalog::{IndexSpec, IndexState, KeyKind};
use document::display::show_document;
use document::path::Path;
use document::update::Update;
use document::{DocBuf, DocRef};
use smallvec::SmallVec;

use super::Stop;
use super::allowance::{Allowance, counted_bytes, stored_keys};
use super::locks::Locks;
use super::scratch::{Scratch, Staged};
use super::unique::NewKeys;
use crate::encoding;
use crate::index::{self, IndexKeys};
use crate::series::place;
use crate::state::{ShardIndex, ShardState};

static ID_PATH: LazyLock<Path> = LazyLock::new(|| Path::parse("_id"));

/// Writes documents of one shard under one commit timestamp.
pub(super) struct Maintainer<'a> {
    pub(super) state: &'a ShardState,
    pub(super) namespace: &'a Namespace,
    pub(super) commit: Timestamp,
    /// Collects the new keys of global unique indexes. `None` if no unique index is checked, not even that on `_id`, as for
    /// documents that are copied from another shard: that shard has checked them, and they may arrive in another order.
    pub(super) unique: Option<&'a NewKeys<'a>>,
    /// What prepared transactions keep others from writing.
    pub(super) locks: &'a Locks,
}

impl Maintainer<'_> {
    /// Inserts a document. Fails with [`Stop::Duplicate`] if another document has its `_id` or one of its unique keys.
    pub(super) fn insert(
        &self,
        scratch: &mut Scratch<'_>,
        document_key: &[u8],
        document: &DocBuf,
    ) -> Result<(), Stop> {
        check_key_length(place::document_key(document_key).len(), KEY_BYTES_MAX)?;
        self.locks.check_document(scratch.reader(), document_key)?;
        if self.state.has_buckets() {
            // A router that knew no buckets has made this key. After the refusal, it lets the shard make one.
            if self.unique.is_some() && !encoding::has_suffix(document_key) {
                return Err(self.duplicate_id(document_key, document));
            }
            return self.write_measurement(scratch, document_key, None, Some(document));
        }
        if self.unique.is_some() && scratch.get(document_key)?.is_some() {
            return Err(self.duplicate_id(document_key, document));
        }
        let mut staged = Staged::default();
        staged.put(document_key.to_vec(), encoding::encode_document(document.bytes(), self.commit));
        staged.count(None, Some(document.bytes().len()));
        let mut allowance = Allowance::new(document_key);
        // As under the key `_id`, a duplicate `_id` is reported before any other.
        let ids = self.maintained().filter(|index| index.spec.is_placed_ids_index());
        for index in ids.chain(self.maintained().filter(|index| !index.spec.is_placed_ids_index())) {
            if !index.spec.options.refuses_duplicates() && self.unique.is_some_and(NewKeys::only_reserves) {
                continue;
            }
            let new = self.new_keys(&mut allowance, index, document)?;
            self.change_entries(scratch, &mut staged, index, document_key, None, (&new, document))?;
        }
        if self.state.options.capped.is_some() {
            self.append(scratch, &mut staged, document_key)?;
        }
        self.mirror(scratch, &mut staged, document_key, None, Some(document))?;
        self.unique.inspect(|unique| unique.add_strays(self.state, None, document));
        scratch.keep(staged);
        Ok(())
    }

    /// The indexes whose keys an update can change.
    pub(super) fn touched(&self, update: &Update) -> SmallVec<[&ShardIndex; 4]> {
        if self.state.indexes.is_empty() {
            return SmallVec::new();
        }
        // An equal `_id` may have another type, which payloads have.
        let touches_all = update.touches(&ID_PATH);
        self.maintained().filter(|index| touches_all || touches(update, &index.spec)).collect()
    }

    /// Replaces a document by a new version. `touched` are the indexes whose keys may differ.
    pub(super) fn replace(
        &self,
        scratch: &mut Scratch<'_>,
        document_key: &[u8],
        old: &DocBuf,
        new: &DocBuf,
        touched: &[&ShardIndex],
    ) -> Result<(), Stop> {
        if self.state.has_buckets() {
            return self.write_measurement(scratch, document_key, Some(old), Some(new));
        }
        let mut staged = Staged::default();
        staged.put(document_key.to_vec(), encoding::encode_document(new.bytes(), self.commit));
        staged.count(Some(old.bytes().len()), Some(new.bytes().len()));
        let stored = |index: &ShardIndex| stored_keys(scratch, index, document_key, old);
        let bytes =
            |keys: &Option<IndexKeys>| keys.as_ref().map_or(0, |keys| counted_bytes(keys, document_key));
        let all_old: SmallVec<[_; 2]> =
            touched.iter().map(|index| stored(index)).collect::<Result<_, _>>()?;
        let old_bytes: usize = all_old.iter().map(bytes).sum();
        let (mut allowance, mut new_bytes) = (Allowance::replacing(document_key, old_bytes), 0);
        for (&index, old_keys) in touched.iter().zip(all_old) {
            let new_keys = self.new_keys(&mut allowance, index, new)?;
            new_bytes += counted_bytes(&new_keys, document_key);
            let former =
                old_keys.as_ref().map(|_| index::legacy::former_keys(&index.spec, old.as_doc()).keys);
            let (old_keys, former) = (old_keys.unwrap_or_default(), former.unwrap_or_default());
            for fields in former.iter().filter(|fields| new_keys.keys.binary_search(fields).is_err()) {
                staged.delete(encoding::index_entry_key(index.spec.id, fields, document_key));
            }
            self.change_entries(
                scratch,
                &mut staged,
                index,
                document_key,
                Some(&old_keys),
                (&new_keys, new),
            )?;
        }
        if new_bytes > old_bytes
            && !Allowance::is_negligible(new_bytes)
            && touched.len() < self.maintained().count()
        {
            // The limit is for all indexes together.
            let old_bytes =
                self.maintained().map(|index| Ok(bytes(&stored(index)?))).sum::<Result<_, Stop>>()?;
            let mut allowance = Allowance::replacing(document_key, old_bytes);
            for index in self.maintained().filter(|index| index.state == IndexState::Ready) {
                self.new_keys(&mut allowance, index, new)?;
            }
        }
        self.mirror(scratch, &mut staged, document_key, Some(old), Some(new))?;
        self.unique.inspect(|unique| unique.add_strays(self.state, Some(old), new));
        scratch.keep(staged);
        Ok(())
    }

    /// The keys of a document that is written. One that was checked before, as by the shard from which it is copied, has no limit
    /// in the indexes that had its entries there.
    pub(super) fn new_keys(
        &self,
        allowance: &mut Allowance,
        index: &ShardIndex,
        document: &DocBuf,
    ) -> base::Result<IndexKeys> {
        match self.unique.is_none() && index.state == IndexState::Ready {
            true => index::keys(&index.spec, document.as_doc()),
            false => allowance.keys(&index.spec, document),
        }
    }

    /// Removes a document.
    pub(super) fn remove(
        &self,
        scratch: &mut Scratch<'_>,
        document_key: &[u8],
        old: &DocBuf,
    ) -> Result<(), Stop> {
        if self.state.has_buckets() {
            return self.write_measurement(scratch, document_key, Some(old), None);
        }
        let mut staged = Staged::default();
        staged.delete(document_key.to_vec());
        staged.count(Some(old.bytes().len()), None);
        for index in self.maintained() {
            let Some(keys) = stored_keys(scratch, index, document_key, old)? else { continue };
            for fields in keys.keys.iter().chain(&index::legacy::former_keys(&index.spec, old.as_doc()).keys)
            {
                staged.delete(encoding::index_entry_key(index.spec.id, fields, document_key));
            }
        }
        if self.state.options.capped.is_some() {
            self.withdraw(scratch, &mut staged, document_key)?;
        }
        self.mirror(scratch, &mut staged, document_key, Some(old), None)?;
        scratch.keep(staged);
        Ok(())
    }

    /// Adds the missing entries of the document in `index`, and returns their number.
    pub(super) fn fill(
        &self,
        scratch: &mut Scratch<'_>,
        index: &ShardIndex,
        document_key: &[u8],
        document: &DocBuf,
    ) -> Result<u64, Stop> {
        if self.state.has_buckets() {
            return self.fill_measurement(scratch, index, document_key, document).map(|()| 0);
        }
        let mut keys = Allowance::new(document_key).keys(&index.spec, document)?;
        let mut missing = SmallVec::new();
        for fields in keys.keys.drain(..) {
            let entry_key = encoding::index_entry_key(index.spec.id, &fields, document_key);
            self.check_entry_length(&entry_key)?;
            if scratch.get(&entry_key)?.is_none() {
                missing.push(fields);
            }
        }
        keys.keys = missing;
        let mut staged = Staged::default();
        self.change_entries(scratch, &mut staged, index, document_key, None, (&keys, document))?;
        scratch.keep(staged);
        Ok(keys.keys.len() as u64)
    }

    pub(super) fn maintained(&self) -> impl Iterator<Item = &ShardIndex> {
        self.state.indexes.iter().filter(|index| index.is_maintained())
    }

    /// Stages the difference between the old and the new entries of a document. Both lists of keys are sorted.
    fn change_entries(
        &self,
        scratch: &Scratch<'_>,
        staged: &mut Staged,
        index: &ShardIndex,
        document_key: &[u8],
        old: Option<&IndexKeys>,
        (new, document): (&IndexKeys, &DocBuf),
    ) -> Result<(), Stop> {
        let id = index.spec.id;
        let old_keys = old.map_or(&[][..], |old| &old.keys[..]);
        for fields in old_keys.iter().filter(|fields| new.keys.binary_search(fields).is_err()) {
            staged.delete(encoding::index_entry_key(id, fields, document_key));
        }
        if new.has_cut {
            if !self.state.has_rich_entries {
                check_key_length(new.generated_bytes.max(KEY_BYTES_MAX + 1), KEY_BYTES_MAX)?;
            }
            staged.met_cut_key(index);
        }
        for fields in &new.keys {
            let payload = if self.state.has_rich_entries { new.payload(fields) } else { &[] };
            let kept = old.filter(|_| old_keys.binary_search(fields).is_ok());
            if kept.is_some_and(|old| !self.state.has_rich_entries || old.payload(fields) == payload) {
                continue;
            }
            let entry_key = encoding::index_entry_key(id, fields, document_key);
            // The backfill adds a missing entry, after its checks.
            if kept.is_some() && index.state != IndexState::Ready && scratch.get(&entry_key)?.is_none() {
                continue;
            }
            self.check_entry_length(&entry_key)?;
            if index.spec.options.refuses_duplicates()
                && kept.is_none()
                && !self.may_share_id(index, document_key)
                && let Some(new_keys) = self.unique
            {
                self.check_unique(scratch, &index.spec, fields, document_key, document)?;
                if may_be_elsewhere(self.state, &index.spec, document)
                    && !new_keys.add(unique_key(&index.spec, fields))
                {
                    return Err(self.duplicate_in(&index.spec, fields, document).into());
                }
            }
            let value = encoding::index_entry_value(&entry_key, fields.len(), payload);
            staged.put(entry_key, value);
        }
        staged.met_arrays(index, &new.arrays);
        Ok(())
    }

    /// Whether this is a measurement whose `_id` others may have. With a collation, a time series has a unique index on `_id`, which
    /// holds only among the measurements that were inserted without a suffix.
    fn may_share_id(&self, index: &ShardIndex, document_key: &[u8]) -> bool {
        self.state.options.time_series.is_some()
            && (index.state != IndexState::Ready || encoding::has_suffix(document_key))
    }

    /// Fields just short enough to stay whole need room for the `_id`.
    fn check_entry_length(&self, entry_key: &[u8]) -> Result<(), Error> {
        check_key_length(
            entry_key.len(),
            if self.state.has_rich_entries { storage::KEY_BYTES_MAX } else { KEY_BYTES_MAX },
        )
    }

    fn check_unique(
        &self,
        scratch: &Scratch<'_>,
        spec: &IndexSpec,
        fields: &[u8],
        document_key: &[u8],
        document: &DocBuf,
    ) -> Result<(), Stop> {
        let prefix = unique_key(spec, fields);
        self.locks.check_unique(scratch.reader(), &prefix)?;
        let mut owner = Vec::new();
        let taken = scratch.find_entry(prefix, &mut |key, value| {
            let entry = encoding::decode_index_entry(key, value)?;
            owner = entry.document_key();
            Ok(owner != document_key)
        })?;
        if taken.is_none() {
            return Ok(());
        }
        // The owner may be about to lose the value.
        self.locks.check_unwritten(scratch.reader(), &owner)?;
        Err(Stop::Duplicate { error: self.duplicate_in(spec, fields, document), document_key: owner })
    }

    fn duplicate_in(&self, spec: &IndexSpec, fields: &[u8], document: &DocBuf) -> Error {
        let values = index::values_of_key(spec, document.as_doc(), fields).unwrap_or_default();
        let values = spec.key.iter().map(|(path, _)| path.clone()).zip(values).collect();
        self.duplicate_key(spec.name_in_errors(), spec.key_document(), values)
    }

    fn duplicate_id(&self, document_key: &[u8], document: &DocBuf) -> Stop {
        let id = document.as_doc().get("_id").map_or(Bson::Null, |id| id.to_bson());
        let error = self.duplicate_key("_id_", bson::doc! { "_id": 1 }, bson::doc! { "_id": id });
        Stop::Duplicate { error, document_key: document_key.to_vec() }
    }

    fn duplicate_key(&self, index: &str, pattern: Document, values: Document) -> Error {
        let message = format!(
            "E11000 duplicate key error collection: {} index: {index} dup key: {}",
            self.namespace,
            show_document(DocRef::Tree(&values))
        );
        let details = bson::doc! { "keyPattern": pattern, "keyValue": values };
        let details = DocBuf::encode(&details).map(|details| details.bytes().to_vec()).unwrap_or_default();
        Error::new(Code::DUPLICATE_KEY, message).with_details(details)
    }
}

/// Whether another shard may have a key of the document in a unique index.
pub(super) fn may_be_elsewhere(state: &ShardState, spec: &IndexSpec, document: &DocBuf) -> bool {
    let has_equals = |id: document::Value<'_>| spec.options.collation().affects(&id.to_bson());
    state.is_global(spec)
        && (!spec.is_collated_id_index() || document.as_doc().get("_id").is_some_and(has_equals))
}

/// What all entries of an index with these fields begin with.
pub(super) fn unique_key(spec: &IndexSpec, fields: &[u8]) -> Vec<u8> {
    let mut key = encoding::index_prefix(spec.id);
    key.extend_from_slice(fields);
    key
}

/// The length of a key in the store must fit in 16 bits.
pub(super) fn check_key_length(bytes: usize, bytes_max: usize) -> Result<(), Error> {
    if bytes <= bytes_max {
        return Ok(());
    }
    let message =
        format!("The key of a document or an index entry has {bytes} bytes, but the maximum is {bytes_max}");
    Err(Error::new(Code::KEY_TOO_LONG, message))
}

/// Whether the update can change the keys of a document in the index.
pub(super) fn touches(update: &Update, spec: &IndexSpec) -> bool {
    let in_key = |(path, kind): &(String, KeyKind)| kind.properties().kind.is_touched(spec, path, update);
    let filter = spec.options.partial_filter.as_ref();
    spec.key.iter().any(in_key)
        || filter.is_some_and(|filter| filter.paths().iter().any(|path| update.touches(path)))
}
