//! Optional indexes: their readers neither scan nor wait, and only their owner ends them.

use std::sync::Arc;

use base::Interrupt;
use futures::executor::block_on;
use segments::{Index, Lag};
use storage::{KeyRange, KvBatch};

use crate::numbers::{Numbers, check_rows, numbered};
use crate::replica::{KEYSPACE, Replica};

fn refresh(replica: &Replica, index: &Arc<Index>) {
    block_on(index.refresh(replica.kind.clone()).expect("no work runs")).expect("the store is sound");
}

/// Whether a reader gets a snapshot, which is checked.
fn serves(replica: &Replica, index: &Index, changed_max: u64) -> bool {
    let view = replica.view();
    let snapshot = index.snapshot_at_once(replica.kind.as_ref(), &view, &Interrupt::default(), changed_max);
    snapshot.expect("is sound").inspect(|rows| check_rows(rows, view.as_ref()).expect("is sound")).is_some()
}

#[test]
fn a_reader_indexes_only_as_much_as_it_allows() {
    let kind = Numbers::new(1_000);
    let replica = Replica::new(kind.clone());
    replica.put((0..400).map(|id| numbered(id, 0, 0)));
    let index = replica.segments.optional_index(KEYSPACE, b"n".to_vec());
    assert!(!serves(&replica, &index, u64::MAX));
    assert_eq!((index.lag(), kind.take_work()), (Lag::Unbuilt, (0, 0)));
    refresh(&replica, &index);
    kind.take_work();

    (1..=3).for_each(|number| replica.put((0..10).map(|id| numbered(id, number, 0))));
    assert_eq!((index.lag(), index.changed_documents()), (Lag::Journaled, Some(10)));
    assert!(!serves(&replica, &index, 9));
    assert!(serves(&replica, &index, 10));
    assert!(serves(&replica, &index, 0), "the next reader finds the work done");
    assert_eq!((index.lag(), kind.take_work().0), (Lag::Unsaved, 10));

    replica.apply(&KvBatch { deleted_ranges: vec![KeyRange::prefix(&b"d"[..])], ..KvBatch::default() });
    assert_eq!(index.lag(), Lag::Lost);
    assert!(!serves(&replica, &index, u64::MAX));
    refresh(&replica, &index);
    assert!(serves(&replica, &index, 0));
}

#[test]
fn much_work_of_a_reader_is_saved_without_being_done_again() {
    let kind = Numbers::new(1_000);
    let replica = Replica::new(kind.clone());
    replica.put([numbered(0, 0, 0)]);
    let index = replica.segments.optional_index(KEYSPACE, b"n".to_vec());
    refresh(&replica, &index);
    kind.take_work();
    replica.put((1..=300).map(|id| numbered(id, 0, 1_000)));
    assert!(serves(&replica, &index, 300));
    refresh(&replica, &index);
    assert_eq!((index.lag(), kind.take_work().0), (Lag::Journaled, 300));
    drop(index);
    let replica = replica.restart();
    assert!(serves(&replica, &replica.segments.optional_indexes()[0], 0));
}

#[test]
fn the_definition_survives_a_restart_and_ends_with_the_keyspace() {
    let replica = Replica::new(Numbers::new(1_000));
    replica.put([numbered(1, 0, 0)]);
    refresh(&replica, &replica.segments.optional_index(KEYSPACE, b"n".to_vec()));
    replica.put([numbered(2, 0, 0)]);
    let replica = replica.restart();
    replica.segments.retain(&|_, _| false);
    let index = replica.segments.optional_indexes().remove(0);
    assert_eq!(index.definition(), Some(&b"n"[..]));
    assert!(serves(&replica, &index, 1));
    drop(index);
    replica.store.drop_keyspace(KEYSPACE).expect("is dropped");
    assert!(replica.paths().is_empty());
}
