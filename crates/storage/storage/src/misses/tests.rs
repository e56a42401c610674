//! Tests with blocks whose reads end only if they overlap.

use std::sync::{Arc, Barrier};
use std::thread::{ThreadId, current};

use super::*;

/// Its read ends when enough reads have begun.
struct Rendezvous(Arc<Barrier>);

impl ColdBlock for Rendezvous {
    fn read(&self) -> Result<Bytes> {
        self.0.wait();
        Ok("block".into())
    }

    fn cache(&self, _: &Bytes) {}
}

fn meet(number: u64, all: &Arc<Barrier>) -> Result<Bytes> {
    read(BlockId(0, number), Rendezvous(all.clone()), || None)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn one_worker_has_many_reads_in_flight() -> Result<()> {
    let all = Arc::new(Barrier::new(20));
    let spawn = |all| tokio::spawn(async move { meet(0, &all) });
    for task in Vec::from_iter(std::iter::repeat_n(all, 20).map(spawn)) {
        assert_eq!(task.await.expect("no panic")?, "block");
    }
    Ok(())
}

#[test]
fn collected_misses_are_read_in_parallel_and_once() {
    let all = Arc::new(Barrier::new(20));
    // At first the threads start. Later they wake each other.
    for _ in 0..20 {
        let blocks = overlapped(|| Vec::from_iter((0..50).map(|number| meet(number % 20, &all))));
        assert_eq!(blocks, vec![Ok("block".into()); 50]);
    }
}

/// Its bytes say whether the thread that has missed it reads it.
struct Traced(DiskSpeed, ThreadId);

impl ColdBlock for Traced {
    fn read(&self) -> Result<Bytes> {
        Ok(if current().id() == self.1 { "in place" } else { "elsewhere" }.into())
    }

    fn cache(&self, _: &Bytes) {}

    fn disk(&self) -> Option<&DiskSpeed> {
        Some(&self.0)
    }
}

#[test]
fn a_quick_disk_is_read_in_place_and_the_other_blocks_of_a_load_still_overlap() {
    let (all, before) = (Arc::new(Barrier::new(5)), waits());
    let block = |number| {
        let disk = DiskSpeed::default();
        (0..1_000).for_each(|_| disk.note(0, false));
        match number {
            0..5 => read(BlockId(0, number), Traced(disk, current().id()), || None),
            _ => meet(number, &all),
        }
    };
    let blocks = overlapped(|| Vec::from_iter((0..10).map(block)));
    assert_eq!(blocks, ["in place", "block"].map(|bytes| vec![Ok(Bytes::from(bytes)); 5]).concat());
    assert_eq!(waits() - before, 6);
}

#[test]
fn an_ignored_miss_is_noticed_and_a_panic_ends_the_collection() {
    let alone = Arc::new(Barrier::new(1));
    let ignoring = || meet(0, &alone).map(drop).or_else(|_| stop_collecting());
    assert_eq!(Misses::default().collect(ignoring), Err(Fault::would_block()));
    assert!(Misses::default().collect(|| stop_collecting().and_then(|()| meet(0, &alone))).is_ok());
    assert!(std::panic::catch_unwind(|| Misses::default().collect::<()>(|| panic!("on purpose"))).is_err());
    assert!(meet(0, &alone).is_ok());
}
