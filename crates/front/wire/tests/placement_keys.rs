//! Which placement keys a node takes back by itself.

use std::sync::Arc;
use std::time::Duration;

use base::{Clock, CollectionId, Epoch, MonoTime, Namespace, NodeId, ReplicaId, ReshardId, ShardId};
use catalog::{CollectionRecord, KeyChoice, LoadSplit, ReplicaPlacement, ShardMap, ShardPlacement};
use document::{HashRange, ShardKey};
use tokio::time::Instant;

use crate::support::server::TestServer;

/// A collection that is placed by `user`, and whose three nodes have all shards.
fn shrunk(load_split: Option<LoadSplit>) -> CollectionRecord {
    let replica = |node: u32| ReplicaPlacement {
        node: NodeId(node),
        replica: ReplicaId(node.into()),
        founder: true,
        successor: None,
    };
    let placement = |(shard, hashes)| {
        ShardPlacement::new(ShardId(shard), hashes, (1..=3).map(replica).collect(), Epoch(1))
    };
    let shards = (1..).zip(HashRange::WHOLE.split(18)).map(placement).collect();
    let namespace = Namespace::new("shop", "orders").expect("is valid");
    CollectionRecord {
        shard_key: ShardKey::placing_by("user", Epoch(1)).into(),
        reshards: 1,
        load_split: load_split.map(Box::new),
        ..CollectionRecord::new(CollectionId(1), namespace, ShardMap { epoch: Epoch(1), shards })
    }
}

struct SimulatedClock(Instant);

impl Clock for SimulatedClock {
    fn monotonic(&self) -> MonoTime {
        MonoTime(self.0.elapsed())
    }

    fn wall_ms(&self) -> i64 {
        0
    }
}

/// The calls in so much simulated time. The first round begins after ten seconds.
fn calls(record: CollectionRecord, seconds: u64) -> Vec<String> {
    let server = TestServer::with_clock(wire::Settings::default(), Arc::new(SimulatedClock(Instant::now())));
    server.recorder.key_candidates.lock().push(Arc::new(record));
    server.runtime.block_on(async {
        tokio::time::pause();
        let watching = Box::pin(advice::KeyChooser(&server.state.monitor).run());
        tokio::time::timeout(Duration::from_secs(seconds), watching).await.expect_err("does not end");
    });
    server.recorder.calls.lock().clone()
}

#[test]
fn only_a_collection_that_was_split_for_its_load_keeps_its_key_after_a_shrink() {
    assert_eq!(calls(shrunk(None), 15), ["place shop.orders by None, pinned: false"]);
    let split = LoadSplit { shards: 18, nodes: 9, reason: String::new(), reshard: ReshardId(1) };
    assert_eq!(calls(shrunk(Some(split)), 15), Vec::<String>::new());
}

#[test]
fn the_key_of_an_administrator_is_sampled_for_large_values_and_never_given_up() {
    let record = shrunk(None);
    let choice = KeyChoice {
        key: record.shard_key.clone(),
        reason: String::new(),
        at_ms: 0,
        number: 1,
        reshards: 0,
        is_pinned: true,
        may_revert: false,
    };
    let calls = calls(CollectionRecord { key_choice: Some(choice), ..record }, 200);
    assert!(calls.iter().any(|call| call.contains("$sample")), "{calls:?}");
    assert!(!calls.iter().any(|call| call.starts_with("place")), "{calls:?}");
}
