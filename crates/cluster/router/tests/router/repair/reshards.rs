//! Nodes that are lost, replaced or removed in the middle of a reshard.

use base::NodeId;
use catalog::{
    BalancerSettings, CollectionRecord, Command, ReshardPhase, ReshardPlan, ReshardStep, ShardPlacement,
};
use document::HashRange;

use super::*;

const DEAD_AFTER_S: u32 = 60;
const DEAD_AFTER: Duration = Duration::from_secs(DEAD_AFTER_S as u64);
const TARGETS: usize = 3;

impl Cluster {
    pub(super) fn things_record(&self) -> CollectionRecord {
        let catalog = self.node(1).host().catalog_state().expect("it serves");
        CollectionRecord::clone(catalog.find(&things()).expect("created"))
    }

    pub(super) async fn propose(&self, command: Command) {
        self.node(1).host().catalog().expect("it serves").write(command).await.expect("n1 leads");
    }

    pub(super) async fn begin_split(&self, is_small: bool) {
        let record = self.things_record();
        let plan = ReshardPlan::of_key(&record, vec![self.shard(1)], HashRange::WHOLE.split(TARGETS));
        let plan = ReshardPlan { is_small, ..plan };
        self.propose(Command::BeginReshard { collection: record.id, reshards_seen: 0, plan }).await;
    }

    pub(super) async fn pause_split(&self, paused: bool) {
        let (collection, step) = (self.things_record().id, ReshardStep::Pause { paused });
        self.propose(Command::StepReshard { collection, reshard: base::ReshardId(1), step }).await;
    }

    /// The split has ended, and so many shards serve all documents.
    pub(super) async fn expect_serving(&self, shards: usize) {
        let record = self.things_record();
        assert_eq!((record.reshard, record.shard_map.shards.len()), (None, shards));
        self.insert(1, 10..11).await;
        assert_eq!(self.found(1, ReadMode::Primary).await, 11);
    }

    async fn finish_split(&self) {
        self.pause_split(false).await;
        until(|| self.things_record().reshard.is_none()).await;
        self.expect_serving(TARGETS).await;
    }
}

/// The first three nodes have the data, and the balancer is stopped.
async fn grown_to(nodes: u32) -> Arc<Cluster> {
    let cluster = filled(3, SUPPORTED).await;
    let settings = BalancerSettings { enabled: false, node_dead_after_s: DEAD_AFTER_S, ..Default::default() };
    cluster.propose(Command::ChangeBalancerSettings { settings }).await;
    for node in 4..=nodes {
        cluster.add_node(node).await;
    }
    cluster.balance();
    sleep(Duration::from_secs(5)).await;
    cluster
}

async fn with_unborn_targets() -> Arc<Cluster> {
    let cluster = grown_to(3).await;
    cluster.begin_split(false).await;
    cluster.pause_split(true).await;
    sleep(Duration::from_secs(2)).await;
    assert!(cluster.things_record().reshard.expect("paused").targets.iter().all(ShardPlacement::is_unborn));
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_dead_node_is_removed_beside_unborn_targets() {
    let cluster = with_unborn_targets().await;
    cluster.kill(3);
    sleep(2 * DEAD_AFTER).await;
    cluster.node(1).router().remove_node(&OperationContext::default(), NodeId(3)).await.expect("removes");
    cluster.finish_split().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_returns_without_its_data_beside_unborn_targets() {
    let cluster = with_unborn_targets().await;
    cluster.kill(3);
    sleep(Duration::from_secs(10)).await;
    let (successor, _) =
        cluster.node(1).router().join_node("empty".to_owned(), cluster.facts(3)).await.expect("joins");
    cluster.start_node(successor.get()).await;
    cluster.finish_split().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_replication_factor_does_not_wait_for_unborn_targets() {
    with_unborn_targets().await.replicate(2).await;
}

#[tokio::test(start_paused = true)]
async fn a_sealed_source_serves_again_if_a_target_loses_its_majority() {
    let cluster = grown_to(5).await;
    cluster.begin_split(false).await;
    while cluster.things_record().reshard.expect("it runs").phase != ReshardPhase::Sealing {
        sleep(Duration::from_millis(1)).await;
    }
    cluster.kill(4);
    cluster.kill(5);
    sleep(Duration::from_secs(25)).await;
    cluster.expect_serving(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_copy_waits_for_the_majority_of_a_target_until_its_nodes_are_dead() {
    let cluster = grown_to(5).await;
    cluster.kill(4);
    cluster.kill(5);
    cluster.begin_split(true).await;
    sleep(DEAD_AFTER).await;
    assert!(cluster.things_record().reshard.is_some());
    sleep(Duration::from_secs(25)).await;
    cluster.expect_serving(1).await;
    cluster.node(1).router().remove_node(&OperationContext::default(), NodeId(4)).await.expect("removes");
}

#[tokio::test(start_paused = true)]
async fn the_drain_of_a_dead_node_does_not_wait_for_its_replaced_shards() {
    let cluster = grown_to(4).await;
    let first = cluster.node(1);
    cluster.kill(3);
    cluster.begin_split(false).await;
    until(|| cluster.things_record().reshard.is_none()).await;
    first.router().drain_node(NodeId(3)).await.expect("drains");
    sleep(2 * DEAD_AFTER).await;
    assert!(!cluster.things_record().retired.is_empty());
    assert_eq!(first.router().node_progress(NodeId(3)).await.expect("answers").replicas, 0);
    first.router().remove_node(&OperationContext::default(), NodeId(3)).await.expect("removes");
    cluster.expect_serving(TARGETS).await;
}
