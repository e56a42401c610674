//! Which placement keys a node takes back by itself.

use std::sync::Arc;
use std::time::Duration;

use base::{CollectionId, Epoch, Namespace, NodeId, ReplicaId, ReshardId, ShardId};
use catalog::{CollectionRecord, LoadSplit, ReplicaPlacement, ShardMap, ShardPlacement};
use document::{HashRange, ShardKey};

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

/// The calls of the first round, which begins after ten seconds of simulated time.
fn first_round(record: CollectionRecord) -> Vec<String> {
    let server = TestServer::start(wire::Settings::default());
    server.recorder.key_candidates.lock().push(Arc::new(record));
    server.runtime.block_on(async {
        tokio::time::pause();
        let watching = Box::pin(advice::KeyChooser(&server.state.monitor).run());
        tokio::time::timeout(Duration::from_secs(15), watching).await.expect_err("does not end");
    });
    server.recorder.calls.lock().clone()
}

#[test]
fn only_a_collection_that_was_split_for_its_load_keeps_its_key_after_a_shrink() {
    assert_eq!(first_round(shrunk(None)), ["place shop.orders by None, pinned: false"]);
    let split = LoadSplit { shards: 18, nodes: 9, reason: String::new(), reshard: ReshardId(1) };
    assert_eq!(first_round(shrunk(Some(split))), Vec::<String>::new());
}
