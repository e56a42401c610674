//! Judges a survivor's copy of a shard, and says which documents its damage concerns.
//!
//! Invariant: a document outside of the ranges that a copy names is as it was after the copy's last entry.

use std::sync::Arc;

use base::NodeId;
use bytes::Bytes;
use query::encoding::{self, COUNT_KEY, Count, StoredDocument, TAG_EVENT, TAG_INDEX, TAG_STAGED};
use query::series::{Bucket, Loose};
use query::staged::with_readable;
use query::state::ShardState;
use replica::offline;
use storage::{Direction, Fault, KeyRange, KeyspaceName, LostRange, View};

use crate::replayed::{Replayed, everything};
use crate::report::IdRange;
use crate::{Purpose, ShardCopy, series};

/// Most ranges that a copy names. The last one then covers the rest.
const RANGES_MAX: usize = 1_000;
/// Most characters of an `_id` that are shown.
const ID_CHARACTERS_MAX: usize = 200;

/// Describes a copy. `notes` is told of damage that leaves it whole.
pub(crate) fn read(
    node: NodeId,
    name: KeyspaceName,
    mut replayed: Replayed,
    purpose: Purpose,
    notes: &mut Vec<String>,
) -> ShardCopy {
    let view = replayed.view.clone();
    let state = ShardState::load(|key| view.get(key));
    let count = view.get(COUNT_KEY).and_then(|value| Count::decode(value.as_deref()));
    let mut copy = ShardCopy {
        node,
        shard: name.shard,
        replica: name.replica,
        position: replayed.position,
        time: replayed.time,
        documents: count.map_or(0, |count| count.documents),
        damage: state.as_ref().err().map(Fault::to_string),
        ranges: Vec::new(),
        state: state.ok(),
        damaged_indexes: Vec::new(),
        tail: None,
        continuation: None,
    };
    if purpose == Purpose::Recover
        && let Err(fault) = check(&mut copy, view.as_ref())
    {
        replayed.lost_ranges.push(LostRange::anywhere(fault));
    }
    let has_areas = copy.state.as_ref().is_some_and(|state| !state.staged.is_empty());
    // Events are not used after a recovery, and indexes can be built again.
    let derived = KeyRange::new(vec![TAG_EVENT], vec![TAG_INDEX + 1]);
    let essential = replayed
        .lost_ranges
        .iter()
        .find(|lost| has_areas || lost.within(&derived).as_ref() != Some(&lost.range));
    copy.damage = essential.map(|lost| lost.cause.clone()).or(copy.damage);
    if copy.damage.is_none() {
        if let Some((lost, state)) = replayed.lost_ranges.first().zip(copy.state.as_mut()) {
            notes.push(format!(
                "Indexes or events of shard {} are damaged ({}). Its documents are intact.",
                name.shard, lost.cause
            ));
            let ids = state.indexes.iter().map(|index| index.spec.id);
            copy.damaged_indexes =
                ids.filter(|id| replayed.lost_in(&encoding::index_range(*id)).is_some()).collect();
            Arc::make_mut(&mut state.indexes).retain(|index| !copy.damaged_indexes.contains(&index.spec.id));
        }
        return copy;
    }
    // A large transaction may have been committed and not copied yet. Its documents may be anywhere.
    let staged = KeyRange::prefix(vec![TAG_STAGED]);
    let is_state_uncertain =
        replayed.lost_in(&KeyRange::prefix(encoding::TRANSACTIONS_KEY)).is_some() || copy.state.is_none();
    if has_areas && replayed.lost_in(&staged).is_some()
        || is_state_uncertain && view.scan(staged, Direction::Forward).next().is_some()
    {
        replayed.lost_ranges.push(LostRange::anywhere("a large transaction is damaged"));
    }
    let view = salvaged_view(&copy, view);
    (copy.documents, copy.ranges) = (0, id_ranges(view.as_ref(), &replayed.lost_ranges));
    if copy.state.as_ref().map_or_else(|| series::has_any(view.as_ref()), ShardState::has_buckets) {
        // Buckets have no order of `_id`s, and a lost tombstone uncovers a deleted measurement.
        let is_hit = series::ranges().iter().any(|range| replayed.lost_in(range).is_some());
        copy.ranges =
            Vec::from_iter(is_hit.then_some(IdRange { above: None, below: None, may_be_outdated: true }));
    }
    for (_, _, stored) in salvage(view.as_ref()).chain(series::as_documents(view.as_ref())) {
        (copy.documents, copy.time) = (copy.documents + 1, copy.time.max(stored.commit));
    }
    copy
}

/// Checks every value, and finds the time of the newest document.
fn check(copy: &mut ShardCopy, view: &dyn View) -> storage::Result<()> {
    for pair in view.scan(everything(), Direction::Forward) {
        let (key, value) = pair?;
        match key.first() {
            Some(&encoding::TAG_DOCUMENT) => {
                copy.time = copy.time.max(encoding::decode_document(&key, &value)?.commit)
            }
            Some(&encoding::TAG_BUCKET) => copy.time = copy.time.max(Bucket::decode(&key, value)?.commit),
            Some(&encoding::TAG_LOOSE) => copy.time = copy.time.max(Loose::decode(key, value)?.commit),
            _ if offline::is_of_group(&key) => {}
            _ => encoding::check_value(&key, &value)?,
        }
    }
    Ok(())
}

/// Names the lost ranges by the documents next to them. Keys do not tell the type of an `_id`.
fn id_ranges(view: &dyn View, lost_ranges: &[LostRange]) -> Vec<IdRange> {
    let documents = encoding::document_range();
    let mut ranges = Vec::from_iter(
        lost_ranges.iter().filter_map(|lost| Some((lost.within(&documents)?, lost.uncovers_older))),
    );
    ranges.sort_by(|one, other| one.0.start.cmp(&other.0.start));
    let first_id = |range, direction| {
        let (key, value) = view.scan(range, direction).next()?.ok()?;
        let id = encoding::decode_document(&key, &value).ok()?.document.as_raw().get("_id")?.to_bson();
        Some(id.to_string().chars().take(ID_CHARACTERS_MAX).collect::<String>())
    };
    let mut count = 1;
    ranges.dedup_by(|(next, next_uncovers), (range, uncovers)| {
        let between = KeyRange::new(range.end.clone().unwrap_or_default(), next.start.clone());
        let joins =
            count == RANGES_MAX || between.is_empty() || first_id(between, Direction::Forward).is_none();
        match joins {
            true => {
                (range.end, *uncovers) = (range.end.take().max(next.end.take()), *uncovers || *next_uncovers)
            }
            false => count += 1,
        }
        joins
    });
    let name = |(range, may_be_outdated): (KeyRange, bool)| IdRange {
        above: first_id(KeyRange::new(documents.start.clone(), range.start), Direction::Reverse),
        below: range
            .end
            .and_then(|start| first_id(KeyRange { start, ..documents.clone() }, Direction::Forward)),
        may_be_outdated,
    };
    ranges.into_iter().map(name).collect()
}

/// A damaged copy with the large transactions that it has committed and not copied yet.
pub(crate) fn salvaged_view(copy: &ShardCopy, view: Arc<dyn View>) -> Arc<dyn View> {
    let view = series::usable(view, copy.state.as_ref());
    with_readable(view, copy.state.as_ref().map_or(&[], |state| &state.staged))
}

/// The documents of a damaged copy that can be read, each with its key and its stored value. The views of a store of format 1
/// fail at damage instead of leaving it out. They give what is before the first damaged block, and after the last one.
pub(crate) fn salvage(view: &dyn View) -> impl Iterator<Item = (Bytes, Bytes, StoredDocument)> {
    let mut scan = view.scan(encoding::document_range(), Direction::Forward);
    let (mut rest, mut is_reversed) = (encoding::document_range(), false);
    let pairs = std::iter::from_fn(move || {
        loop {
            match scan.next()? {
                Ok((key, value)) => {
                    rest.start = [&key[..], &[0]].concat().into();
                    return Some((key, value));
                }
                Err(_) if is_reversed => return None,
                Err(_) => (scan, is_reversed) = (view.scan(rest.clone(), Direction::Reverse), true),
            }
        }
    });
    pairs.filter_map(|(key, value)| {
        let stored = encoding::decode_document(&key, &value).ok()?;
        Some((key, value, stored))
    })
}
