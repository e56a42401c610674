//! Changes of the replication factor while a client writes.

use base::{Code, NodeId};
use router::ClusterBackend;

use super::*;

impl Cluster {
    /// Changes the factor, and writes until all groups have followed. No write may fail or be lost.
    pub(super) async fn replicate(&self, factor: u32) {
        let first = self.node(1);
        first.router().set_replication_factor(factor).await.expect("valid");
        let count = self.found(1, ReadMode::Primary).await;
        for count in count..count + 600 {
            let id = i32::try_from(count).expect("few");
            self.insert(1, id..id + 1).await;
            sleep(Duration::from_millis(100)).await;
            if first.router().replication_progress().await.expect("answers").pending == 0 {
                sleep(Duration::from_secs(2)).await;
                return assert_eq!(self.found(1, ReadMode::Primary).await, count + 1);
            }
        }
        panic!("the groups do not reach the factor {factor}: {}", self.health(1).await);
    }

    fn catalog_voters(&self) -> usize {
        self.node(1).host().catalog().expect("it serves").membership().voters.len()
    }
}

#[tokio::test(start_paused = true)]
async fn shards_follow_the_factor_up_and_down_and_five_nodes_keep_five_voters_of_the_catalog() {
    let cluster = filled(5, SUPPORTED).await;
    cluster.balance();
    cluster.node(1).router().set_balancer(false).await.expect("stops");
    for factor in [5, 2, 4, 1, 3, 5] {
        cluster.replicate(factor).await;
        let is_witness = |node: &u32| cluster.node(*node).host().witness(cluster.shard(1)).is_some();
        assert_eq!((1..=5).filter(is_witness).count(), usize::from(factor == 2));
        let copies = (1..=5).filter(|node| !cluster.keyspaces(*node).is_empty() && !is_witness(node)).count();
        assert_eq!((copies, cluster.catalog_voters()), (factor as usize, 5));
        let health = cluster.health(1).await;
        assert_eq!(health.get_str("level").ok(), Some("ok"), "{health}");
    }
    cluster.kill(2);
    cluster.kill(3);
    sleep(Duration::from_secs(3)).await;
    // The replicas that stay must be those that run.
    cluster.replicate(3).await;
    assert!([1, 4, 5].iter().all(|node| cluster.keyspaces(*node).len() == 1));
}

#[tokio::test(start_paused = true)]
async fn three_nodes_become_one() {
    let cluster = filled(3, SUPPORTED).await;
    cluster.balance();
    let first = cluster.node(1);
    let refusal = first.router().drain_node(NodeId(2)).await.expect_err("too few would stay");
    assert!(refusal.message.contains("psdb node replication 2"), "{refusal}");
    cluster.replicate(1).await;
    let count = cluster.found(1, ReadMode::Primary).await;
    for node in [NodeId(2), NodeId(3)] {
        first.router().drain_node(node).await.expect("drains");
        sleep(Duration::from_secs(10)).await;
        let progress = first.router().node_progress(node).await.expect("answers");
        assert_eq!((progress.replicas, progress.votes_in_catalog), (0, false));
        first.router().remove_node(&OperationContext::default(), node).await.expect("removes");
        cluster.kill(node.get());
    }
    cluster.kill(1);
    cluster.start_node(1).await;
    sleep(Duration::from_secs(2)).await;
    cluster.insert(1, -1..0).await;
    assert_eq!(cluster.found(1, ReadMode::Primary).await, count + 1);
}

#[tokio::test(start_paused = true)]
async fn wrong_factors_and_delayed_duplicates_are_refused() {
    let first = Cluster::start(1, SUPPORTED).await.node(1);
    for (factor, outcome) in [(0, Err(Code::BAD_VALUE)), (8, Err(Code::BAD_VALUE)), (1, Ok(())), (3, Ok(()))]
    {
        assert_eq!(first.router().set_replication_factor(factor).await.map_err(|error| error.code), outcome);
    }
    let duplicate = catalog::Command::SetReplicationFactor { factor: 1, changes_seen: 0 };
    let refused = first.host().catalog().expect("it serves").write(duplicate).await;
    assert_eq!(refused.expect_err("is old").code, Code::WRITE_CONFLICT);
}

#[tokio::test(start_paused = true)]
async fn a_restarted_learner_finds_the_leader_of_its_quiesced_group() {
    let cluster = filled(2, SUPPORTED).await;
    let learner = 3 - cluster.roles()[0];
    sleep(Duration::from_secs(30)).await;
    cluster.kill(learner);
    cluster.start_node(learner).await;
    sleep(Duration::from_secs(2)).await;
    assert_eq!(cluster.found(learner, ReadMode::Primary).await, 10);
}
