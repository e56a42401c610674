//! When a replica gets derived columns, and when it loses them.

use std::sync::Arc;
use std::time::Duration;

use base::{Interrupt, MonoTime};
use bson::doc;
use columns::derived::{ColumnState, Definition, DerivedColumns, ScannedReplica, Upkeep};
use document::path::{Need, NeededPaths, Path};
use futures::executor::block_on;

use crate::replica::{KEYSPACE, Replica};

const UNUSED_SECONDS: u64 = 3_600;

struct Node {
    replica: Replica,
    columns: DerivedColumns,
    now: MonoTime,
}

fn paths(names: &str) -> NeededPaths {
    let mut paths = NeededPaths::default();
    names.split(' ').for_each(|name| paths.add(Path::parse(name).parts(), Need::Whole));
    paths
}

impl Node {
    fn new() -> Node {
        let node = Node::open(Replica::new(Arc::new(Definition::new(paths("a")))));
        node.write(400);
        node
    }

    fn with_columns(names: &str) -> Node {
        let mut node = Node::new();
        assert_eq!(node.scans_until_served(names), 3);
        node
    }

    fn open(replica: Replica) -> Node {
        let now = MonoTime::default();
        Node { columns: DerivedColumns::new(Arc::clone(&replica.segments), now), replica, now }
    }

    fn write(&self, documents: i32) {
        let version = self.replica.applied().0.cast_signed();
        self.replica.put((0..documents).map(|id| doc! { "_id": id, "a": version, "b": { "c": id } }));
    }

    /// Returns whether columns have served it.
    fn scan(&self, names: &str) -> bool {
        let (scanned, paths) =
            ([ScannedReplica { keyspace: KEYSPACE, view: self.replica.view() }], paths(names));
        let is_served = self.columns.snapshot(&scanned, &paths, &Interrupt::default()).is_some();
        if is_served {
            self.columns.count_served(&[KEYSPACE], &paths, self.now);
        } else {
            self.columns.count_missed(&[KEYSPACE], &paths, self.now);
        }
        is_served
    }

    fn scans_until_served(&mut self, names: &str) -> usize {
        let is_served = |_: &usize| {
            self.wait(1);
            self.scan(names)
        };
        (0..100).find(is_served).expect("columns are built")
    }

    /// Returns the number of background tasks of the round after this time.
    fn wait(&mut self, seconds: u64) -> usize {
        self.now = self.now + Duration::from_secs(seconds);
        let due = self.columns.upkeep(self.upkeep());
        let tasks = due.len();
        due.into_iter().for_each(|(_, work)| block_on(work).expect("the store is sound"));
        tasks
    }

    fn upkeep(&self) -> Upkeep<'static> {
        Upkeep { now: self.now, unused: Duration::from_secs(UNUSED_SECONDS), is_allowed: &|_| true }
    }

    fn shown(&self) -> Option<(ColumnState, String)> {
        self.columns.stats(KEYSPACE).map(|stats| (stats.state, Vec::from_iter(stats.paths).join(" ")))
    }

    fn files(&self) -> usize {
        storage::file_system::FileSystem::list(&self.replica.files, "/segments".as_ref())
            .unwrap_or_default()
            .len()
    }
}

#[test]
fn columns_serve_while_they_are_widened_and_after_a_restart() {
    let mut node = Node::with_columns("a");
    assert!(!["once", "a b.c", "a b.c", "a b.c"].iter().any(|names| node.scan(names)));
    let unfinished = node.columns.upkeep(node.upkeep());
    assert_eq!(node.shown(), Some((ColumnState::Building, "a b.c once".into())));
    assert!(node.scan("a") && !node.scan("b.c"));
    drop(unfinished);
    assert_eq!([node.wait(1), node.wait(1), node.files()], [1, 0, 2]);

    node.write(10);
    node.replica.store.flush().expect("is flushed");
    node.replica.segments.close();
    let Replica { kind, disk, files, .. } = &node.replica;
    let node = Node::open(Replica::open(kind.clone(), disk.clone(), files.crash()));
    assert!(node.scan("a b.c.d once") && !node.scan("b"));
}

#[test]
fn unused_paths_lose_their_columns() {
    let mut node = Node::with_columns("a b");
    for _ in 0..3 {
        node.wait(UNUSED_SECONDS / 2);
        assert!(node.scan("a"));
    }
    assert_eq!(node.shown(), Some((ColumnState::Ready, "a".into())));
    node.wait(UNUSED_SECONDS);
    assert_eq!((node.shown(), node.files(), node.columns.is_idle()), (None, 0, true));
}

#[test]
fn writes_cause_no_work_until_a_scan() {
    let mut node = Node::with_columns("a");
    node.write(200);
    assert_eq!(node.wait(60), 0);
    assert!(node.scan("a"));
    assert_eq!([node.wait(60), node.wait(60)], [1, 0]);
}

#[test]
fn columns_that_writes_outrun_are_dropped_and_come_back_later() {
    let mut node = Node::with_columns("a");
    for refreshes in [1, 1, 0] {
        node.write(400);
        assert!(!node.scan("a"));
        assert_eq!(node.wait(1), refreshes);
    }
    assert_eq!((node.shown(), node.files()), (None, 0));
    assert_eq!(node.scans_until_served("a"), 6);
}

#[test]
fn a_filling_journal_is_taken_in_only_while_that_pays() {
    let mut node = Node::with_columns("a");
    let fill = |node: &Node| node.replica.put((0..200).map(|id| doc! { "_id": format!("{id:6000}") }));
    fill(&node);
    assert_eq!([node.wait(1), node.wait(1)], [1, 0]);
    fill(&node);
    assert_eq!((node.wait(1), node.shown()), (0, Some((ColumnState::Stale, "a".into()))));
    node.wait(600);
    assert_eq!((node.shown(), node.files()), (None, 0));
}

#[test]
fn a_full_disk_gets_their_space_back() {
    let mut node = Node::with_columns("a");
    node.replica.disk.set_free_bytes(0);
    node.wait(1);
    assert_eq!((node.shown(), node.files()), (None, 0));
}

#[test]
fn ever_new_paths_displace_no_columns() {
    let mut node = Node::with_columns("a");
    let too_many = Vec::from_iter((0..128).map(|number| format!("p{number}"))).join(" ");
    for number in 0..200 {
        assert!(!node.scan(&format!("new{number}")) && !node.scan(&"x".repeat(257)));
    }
    assert!((0..4).all(|_| !node.scan(&too_many)));
    assert_eq!(node.wait(1), 0);
    assert_eq!(node.scans_until_served("b"), 3);
    assert!(node.scan("a"));
}
