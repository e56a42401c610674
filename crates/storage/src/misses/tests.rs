//! Tests with blocks whose reads end only if they overlap.

use std::sync::{Arc, Barrier};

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
    let blocks = overlapped(|| Vec::from_iter((0..50).map(|number| meet(number % 20, &all))));
    assert_eq!(blocks, vec![Ok("block".into()); 50]);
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
