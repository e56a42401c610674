//! What the key directory needs to know of indexes (`docs/decisions/069-key-directory.md`): the keys that a filter names, and the
//! hashes of those that a shard has.
//!
//! A key is the prefix of its index and the encoded fields, as in a [`crate::evaluate::KeyCheck`]. Always holds: a document that
//! matches a filter has one of the filter's [`Keys`].

use std::sync::Arc;

use base::{IndexId, SessionId};
use bson::Bson;
use bytes::Bytes;
use catalog::{CollectionRecord, IndexSpec, IndexState};
use document::filter::{Filter, Predicate};
use document::{Value, key};
use indexing::conditions::{Condition, Conditions, Group};
use storage::{Direction, KeyRange, Result, View};

use crate::encoding::{self, INDEX_PREFIX_BYTES};
use crate::evaluate::retried_number;
use crate::index::{cut, is_position};
use crate::plan::implies_partial_filter;

/// The index on `_id`. It is unique only within a shard, so writers do not register its keys, and the directory has only hints.
pub const HINTED: IndexId = IndexId(0);

/// Most keys of a filter.
const KEYS_MAX: usize = 256;
/// Most entries, and about the most bytes, that are scanned for one page.
const PAGE_ENTRIES: usize = 65_536;
const PAGE_BYTES: usize = 4 * 1024 * 1024;

const _: () = assert!(
    document::collation::SORT_KEYS == 1,
    "nodes with different sort keys must not share a directory of an index with a collation"
);

/// Keys of one index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keys {
    /// The index.
    pub index: IndexId,
    /// The keys.
    pub keys: Vec<Bytes>,
}

impl Keys {
    /// The keys that a filter names in the first index that it determines. All attempts at a statement make the same choice.
    pub fn of_filter(record: &CollectionRecord, filter: &Filter) -> Option<Keys> {
        let conditions = Conditions::of(filter);
        indexes(record).filter(|spec| has_key_for_each_match(spec)).find_map(|spec| {
            let prefix = encoding::index_prefix(spec.id);
            let key = |mut fields: Vec<u8>| {
                cut(spec, &mut fields);
                Bytes::from([prefix.as_slice(), &fields].concat())
            };
            let mut keys = Vec::from_iter(named(spec, &conditions)?.into_iter().map(key));
            keys.sort_unstable();
            keys.dedup();
            (!keys.is_empty()).then_some(Keys { index: spec.id, keys })
        })
    }

    /// The index and the hash of each key.
    pub fn hashes(&self) -> Vec<(IndexId, u64)> {
        self.keys.iter().map(|key| hash(key)).collect()
    }
}

/// The indexes of a collection that the directory can have, in the order of preference.
pub fn indexes(record: &CollectionRecord) -> impl Iterator<Item = &IndexSpec> {
    let is_divided = record.shard_map.shards.len() > 1 && record.options.time_series.is_none();
    let ready = record.indexes.iter().filter(move |(_, state)| is_divided && *state == IndexState::Ready);
    let specs = ready.map(|(spec, _)| spec);
    let global =
        specs.clone().filter(|spec| spec.options.unique && !spec.is_unique_by_shard(&record.shard_key));
    global.chain(specs.filter(|spec| spec.id == HINTED && record.moves_documents()))
}

/// The index of a key, and the hash of its fields.
pub fn hash(key: &[u8]) -> (IndexId, u64) {
    let ([_, index @ ..], fields) =
        key.split_first_chunk::<INDEX_PREFIX_BYTES>().unwrap_or((&[0; INDEX_PREFIX_BYTES], &[]));
    (IndexId(u32::from_be_bytes(*index)), key::hash(fields))
}

/// The hash of a document in the index [`HINTED`].
pub fn hash_of_document(document_key: &[u8]) -> u64 {
    key::hash(document_key.get(1..).unwrap_or_default())
}

/// Whether equalities on all fields imply an entry with these values. Fields in the same array can match in different elements.
fn has_key_for_each_match(spec: &IndexSpec) -> bool {
    let roots = || spec.key.iter().map(|(path, _)| path.split('.').next());
    spec.key.iter().all(|(path, kind)| kind.is_ordered() && !path.split('.').skip(1).any(is_position))
        && roots().enumerate().all(|(at, root)| roots().take(at).all(|earlier| earlier != root))
}

/// The encoded fields of the keys that conditions allow, by themselves or in all branches of an `$or`.
fn named(spec: &IndexSpec, conditions: &Conditions<'_>) -> Option<Vec<Vec<u8>>> {
    combinations(spec, conditions).or_else(|| {
        conditions.ors.iter().filter(|branches| branches.len() <= KEYS_MAX).find_map(|branches| {
            branches.iter().try_fold(Vec::new(), |mut all, branch| {
                all.extend(combinations(spec, &Conditions::of_branch(branch, conditions))?);
                (all.len() <= KEYS_MAX).then_some(all)
            })
        })
    })
}

fn combinations(spec: &IndexSpec, conditions: &Conditions<'_>) -> Option<Vec<Vec<u8>>> {
    /// Room for a usual value, which would otherwise make its key grow twice.
    const VALUE_BYTES: usize = 48;
    let mut keys = vec![Vec::new()];
    for (path, kind) in &spec.key {
        let known = conditions.all.iter().chain(conditions.outer.iter().flat_map(|outer| &outer.all));
        let values = known
            .filter(|condition| condition.path == *path && condition.group == Group::TOP)
            .find_map(|condition| values(spec, conditions, condition))?;
        if keys.len() * values.len() > KEYS_MAX {
            return None;
        }
        let extended = |(before, value): (&Vec<u8>, &Bson)| {
            let (mut fields, value) = (Vec::with_capacity(before.len() + VALUE_BYTES), Value::from(value));
            fields.extend_from_slice(before);
            kind.properties().kind.encode(&value, kind.direction(), spec.options.collation(), &mut fields);
            fields
        };
        keys = keys.iter().flat_map(|before| std::iter::repeat(before).zip(values)).map(extended).collect();
    }
    implies_partial_filter(&spec.options, conditions).then_some(keys)
}

/// The values of which a matching document has one in its entries.
fn values<'f>(
    spec: &IndexSpec,
    conditions: &Conditions<'_>,
    condition: &Condition<'f>,
) -> Option<&'f [Bson]> {
    static ABSENT: [Bson; 2] = [Bson::Null, Bson::Undefined];
    let (own, asked) = (spec.options.collation(), &conditions.collation);
    let is_key = |value: &Bson| match value {
        Bson::Null | Bson::Undefined | Bson::Array(_) | Bson::RegularExpression(_) => false,
        // The keys of documents have no collation.
        _ if own.affects(value) || asked.affects(value) => own == asked && spec.id != HINTED,
        // Writers do not register ids that can only be in one shard.
        _ => !spec.is_collated_id_index(),
    };
    let has_absent = !spec.options.sparse && condition.path != "_id" && !condition.path.contains('.');
    let values = match condition.predicate {
        Predicate::Eq(Bson::Null) if has_absent => return Some(&ABSENT),
        Predicate::Eq(value) => std::slice::from_ref(value),
        Predicate::In(list) if list.regexes().is_empty() => list.values(),
        _ => return None,
    };
    (values.len() <= KEYS_MAX && values.iter().all(is_key)).then_some(values)
}

/// Visits the hashes of the keys of an index, from the entry `from` on. Returns where the next page begins, if there is one.
pub fn scan_keys(
    view: Arc<dyn View>,
    index: IndexId,
    from: Bytes,
    visit: &mut dyn FnMut(u64),
) -> Result<Option<Bytes>> {
    let range = if index == HINTED { encoding::document_range() } else { encoding::index_range(index) };
    scan_page(view, range, from, &mut |entry, value| {
        visit(match index {
            HINTED => hash_of_document(entry),
            _ => key::hash(encoding::split_index_entry(entry, value)?.fields),
        });
        Ok(())
    })
}

/// The same for the session and the transaction number of each retry record.
pub fn scan_sessions(
    view: Arc<dyn View>,
    from: Bytes,
    visit: &mut dyn FnMut(SessionId, i64),
) -> Result<Option<Bytes>> {
    scan_page(view, encoding::retry_range(), from, &mut |key, value| {
        visit(encoding::parse_retry_key(key)?.session, retried_number(key, value)?);
        Ok(())
    })
}

type VisitPair<'a> = dyn FnMut(&[u8], &[u8]) -> Result<()> + 'a;

fn scan_page(
    view: Arc<dyn View>,
    mut range: KeyRange,
    from: Bytes,
    visit: &mut VisitPair<'_>,
) -> Result<Option<Bytes>> {
    if range.contains(&from) {
        range.start = from;
    }
    let (mut cursor, mut entries, mut bytes) = (view.cursor(), 0, 0);
    cursor.seek(range, Direction::Forward);
    while let Some(pair) = cursor.next()? {
        if entries == PAGE_ENTRIES || bytes >= PAGE_BYTES {
            return Ok(Some(Bytes::copy_from_slice(pair.key)));
        }
        visit(pair.key, pair.value)?;
        (entries, bytes) = (entries + 1, bytes + pair.key.len() + pair.value.len());
    }
    Ok(None)
}
