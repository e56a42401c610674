//! Targets of reshards that are built from pages, compared with those that get batches.

use base::{Code, Epoch, ReshardId, SessionId, ShardId, Term};
use bson::doc;
use bytes::Bytes;
use document::{HashRange, ShardKey};
use proptest::prelude::*;
use query::copy::{Copy, Page, Pairs, PieceSize, SortSpace, TargetBuilder};
use query::encoding::TAG_META;
use query::evaluate::{Batch, ConfigChange, ReturnDocument, ShardCommand, WriteRequest};
use query::state::{Driver as Run, Reached, ShardState};
use storage::{Direction, KeyRange, KvBatch};

use crate::copying::{Driver, target};
use crate::shard::{Shard, insert_op, request};

const SMALL: PieceSize = PieceSize { keys_max: 3, bytes_wanted: 200 };
const SPACE: SortSpace = SortSpace { memory_bytes: 300, spill: None };
const SOURCES: [ShardId; 2] = [ShardId(100), ShardId(101)];

/// Builds a target from pages, and calls `between` after each one. Returns it with the copies that have scanned the sources.
fn build(
    state: &ShardState,
    sources: &mut [Shard],
    mut between: impl FnMut(&mut [Shard]),
) -> (Shard, Vec<Copy>) {
    let hashes = Vec::from_iter(sources.iter().map(|source| source.state().hash_range));
    let mut builder = TargetBuilder::new(state.clone(), &sources[0].state().shard_key, &hashes, SPACE);
    let begin = |(id, source): (ShardId, &mut Shard)| {
        source.run(&ShardCommand::Configure(ConfigChange::Note(ReshardId(1)))).reply.expect("notes");
        Copy::new(id, source.state(), state.shard_key.clone(), vec![state.hash_range])
    };
    let mut copies = Vec::from_iter(SOURCES.into_iter().zip(&mut *sources).map(begin));
    let (mut reached, mut all) = (vec![Reached::default(); sources.len()], KvBatch::default());
    while let Some(at) = builder.wanted() {
        let view = sources[at].view();
        let mut piece =
            copies[at].scan_pages(view.as_ref(), &reached[at], None, SMALL).expect("no arrays in the key");
        copies[at].seen.add(view.as_ref(), &reached[at].scanned, &piece.reached).expect("reads");
        reached[at] = piece.reached.clone();
        all.append(
            builder.add(at, Page { pairs: piece.pairs.remove(0), reached: piece.reached }).expect("accepted"),
        );
        between(sources);
    }
    while let Some(rest) = builder.rest().expect("in memory") {
        all.append(rest);
    }
    assert!(all.ops.is_sorted_by(|one, next| one.key() < next.key()), "the store can ingest it");
    let mut built = Shard::with_state(state.clone());
    built.apply(&all);
    built.forget();
    (built, copies)
}

/// Sends the changes of all sources, each in one last batch. Returns their number.
fn complete(built: &mut Shard, sources: &[Shard], copies: &[Copy]) -> base::Result<usize> {
    let mut changes = 0;
    for ((source, shard), copy) in SOURCES.into_iter().zip(sources).zip(copies) {
        let whole = PieceSize { keys_max: usize::MAX, bytes_wanted: usize::MAX };
        let reached = Reached { all_scanned: true, complete: true, ..Reached::default() };
        let pairs = copy.follow(shard.view().as_ref(), &reached, whole).expect("reads").pairs.remove(0);
        changes += pairs.len();
        let (driver, origins) = (Run { term: Term(1), run: 1 }, copy.origins(shard.state(), 0));
        let first =
            Batch { source, driver, number: 0, pairs: Pairs::new(), reached, origins, is_unordered: false };
        built.run(&ShardCommand::Receive(first.clone())).reply?;
        built.run(&ShardCommand::Receive(Batch { number: 1, pairs, ..first })).reply?;
    }
    Ok(changes)
}

/// All pairs but the state and the counters.
fn contents(shard: &Shard) -> Vec<(Bytes, Bytes)> {
    let all = shard.view().scan(KeyRange { start: Bytes::from_static(b"a"), end: None }, Direction::Forward);
    all.map(|pair| pair.expect("reads")).filter(|(key, _)| key[0] != TAG_META).collect()
}

fn two_sources(key: &ShardKey) -> Vec<Shard> {
    HashRange::WHOLE.split(2).into_iter().map(|hashes| target(hashes, key, &[])).collect()
}

/// Deletes an `_id` from both sources, and inserts it into its owner if it has a group. Their clocks stay equal.
fn replace(sources: &mut [Shard], (id, group): (i32, Option<i32>)) {
    for source in sources {
        let delete = source.delete_op(&doc! { "_id": id }, false, ReturnDocument::None).expect("valid");
        source.write(request(vec![delete]));
        let owned =
            group.map(|group| doc! { "_id": id, "group": group, "tags": [group, id] }).filter(|new| {
                let hash = source.state().shard_key.hash(document::DocRef::Tree(new)).expect("no array");
                source.state().hash_range.contains(hash)
            });
        source.write(request(owned.iter().map(insert_op).collect()));
    }
}

fn key_of(kind: u8, generation: u64) -> ShardKey {
    match kind {
        0 => ShardKey::on_id(),
        1 => ShardKey::new(["group"]),
        _ => ShardKey::placing_by("group", Epoch(generation)),
    }
}

fn writes() -> impl Strategy<Value = Vec<(i32, Option<i32>)>> {
    prop::collection::vec((0..24, prop::option::weighted(0.8, 0..9)), 0..40)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Between any two kinds of keys, and while documents move between the sources.
    #[test]
    fn a_built_target_ends_with_the_keys_and_values_of_a_copied_one(
        before in writes(), during in writes(), old_key in 0..3_u8, new_key in 0..3_u8,
    ) {
        let (mut sources, key) = (two_sources(&key_of(old_key, 1)), key_of(new_key, 2));
        for source in &mut sources {
            let delete = source.delete_op(&doc! { "_id": 0 }, false, ReturnDocument::None).expect("valid");
            source.write(WriteRequest { session: Some((SessionId([7; 16]), 1)), ..request(vec![delete]) });
        }
        before.into_iter().for_each(|write| replace(&mut sources, write));
        let mut copied = [target(HashRange::WHOLE.split(2)[0], &key, &SOURCES)];
        copied[0].create_index(&doc! { "tags": 1 }, false).expect("empty");
        copied[0].create_index(&doc! { "group": -1, "_id": 1 }, false).expect("empty");
        let mut during = during.into_iter();
        let between = |sources: &mut [Shard]| during.by_ref().take(3).for_each(|write| replace(sources, write));
        let (mut built, copies) = build(copied[0].state(), &mut sources, between);
        complete(&mut built, &sources, &copies).expect("no _id is in both sources");
        for (id, source) in SOURCES.into_iter().zip(&mut sources) {
            Driver::begin(id, source, &key, &mut copied).finish(source, &mut copied);
        }
        prop_assert_eq!(contents(&built), contents(&copied[0]));
        prop_assert!(built.state().serves() && built.validate().errors.is_empty());
    }
}

#[test]
fn two_documents_with_one_id_fail_the_reshard() {
    let key = ShardKey::new(["group"]);
    let mut sources = two_sources(&key);
    for source in &mut sources {
        // It takes the first group that it owns.
        (0..20).for_each(|group| {
            drop(source.write(request(vec![insert_op(&doc! { "_id": 1, "group": group })])))
        });
    }
    let (mut built, copies) = build(target(HashRange::WHOLE, &key, &SOURCES).state(), &mut sources, |_| {});
    assert_eq!(complete(&mut built, &sources, &copies).map_err(|error| error.code), Err(Code::DUPLICATE_KEY));
}

#[test]
fn inserts_ahead_of_the_scan_are_not_sent_again() {
    let mut sources = [Shard::new()];
    (0..30).for_each(|id| replace(&mut sources, (id, Some(0))));
    let (empty, mut later) =
        (target(HashRange::WHOLE, &ShardKey::on_id(), &SOURCES[..1]), [30, 31, -1, 32].into_iter());
    let between =
        |sources: &mut [Shard]| later.next().into_iter().for_each(|id| replace(sources, (id, Some(0))));
    let (mut built, copies) = build(empty.state(), &mut sources, between);
    assert_eq!(complete(&mut built, &sources, &copies), Ok(1), "only the one behind the scan");
    assert_eq!(built.documents(), sources[0].documents());
}

#[test]
fn a_piece_ends_where_other_builders_stand_even_if_that_document_is_gone() {
    let mut sources = [Shard::new()];
    (0..9).for_each(|id| replace(&mut sources, (id, Some(0))));
    let copy = Copy::new(SOURCES[0], sources[0].state(), ShardKey::on_id(), vec![HashRange::WHOLE]);
    let scan = |source: &Shard, through: Option<&Bytes>| {
        let size = PieceSize { bytes_wanted: 10_000, ..SMALL };
        copy.scan_pages(source.view().as_ref(), &Reached::default(), through, size).expect("reads")
    };
    let others = scan(&sources[0], None).reached;
    replace(&mut sources, (2, None));
    let piece = scan(&sources[0], Some(&others.scanned));
    assert_eq!((piece.examined, piece.reached), (2, others));
}

/// Checks that a target which is built from a shard gets the index entries and the marks that writes have given that shard.
pub(crate) fn check_entries(shard: &Shard) {
    let mut state = shard.state().clone();
    let unmarked =
        state.indexes.iter().map(|index| query::state::ShardIndex::new(index.spec.clone(), index.state));
    state.indexes = Vec::from_iter(unmarked).into();
    let pairs = |tag: u8| Vec::from_iter(contents(shard).into_iter().filter(|(key, _)| key[0] == tag));
    let documents = pairs(query::encoding::TAG_DOCUMENT).into_iter().collect();
    let mut builder = TargetBuilder::new(
        state,
        &ShardKey::on_id(),
        &[HashRange::WHOLE],
        SortSpace { memory_bytes: 1 << 16, ..SPACE },
    );
    builder
        .add(0, Page { pairs: documents, reached: Reached { all_scanned: true, ..Reached::default() } })
        .expect("accepted");
    let mut built = Shard::new();
    while let Some(rest) = builder.rest().expect("in memory") {
        built.apply(&rest);
    }
    built.forget();
    let count = pairs(query::encoding::TAG_DOCUMENT).len() as u64;
    assert_eq!(builder.rest_progress(), (count, count));
    assert_eq!(contents(&built), pairs(query::encoding::TAG_INDEX));
    assert_eq!(built.state().indexes, shard.state().indexes);
}
