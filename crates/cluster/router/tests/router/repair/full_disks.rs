//! Nodes with full disks: what the cluster still does, what it refuses, and how it recovers.

use base::{Code, Result};
use catalog::{BalancerSettings, IndexSpec};
use document::sort::SortDirection;
use router::command::{CreateIndexesCommand, WriteStatement};
use router::{ClusterBackend, DefinitionBackend, ShardSelector, ShardingBackend};

use super::*;
use crate::support::one;

/// Free MiB, with the default reserve: for everything, for replication, and only for deletes.
const PLENTY: u64 = 5000;
const SCARCE: u64 = 900;
const FULL: u64 = 100;

impl Cluster {
    async fn leave(&self, mebibytes: &[(u32, u64)]) {
        mebibytes.iter().for_each(|(node, free)| self.set_free_mib(*node, *free));
        sleep(Duration::from_secs(8)).await;
    }

    pub(super) async fn try_write(
        &self,
        node: u32,
        collection: &str,
        statement: WriteStatement,
    ) -> Result<()> {
        let command = WriteCommand::new(named(collection), vec![statement]);
        let reply = self.node(node).router().write(&OperationContext::default(), command).await?;
        assert_eq!((reply.n, reply.write_errors), (1, vec![]));
        Ok(())
    }

    async fn try_index(&self, node: u32, path: &str) -> Result<()> {
        let indexes = vec![IndexSpec::new(vec![(path.to_owned(), SortDirection::Ascending)], false)];
        let command = CreateIndexesCommand { namespace: things(), indexes };
        self.node(node).router().create_indexes(&OperationContext::default(), command).await.map(drop)
    }

    async fn try_split(&self, node: u32) -> Result<()> {
        let shard = ShardSelector::Shard(self.shard(node));
        self.node(node).router().split_shard(&OperationContext::default(), &things(), &shard, 2).await
    }

    async fn insert_mib(&self, mebibytes: i32) {
        for id in 0..mebibytes {
            let large = insertion(&doc! { "_id": 1000 + id, "text": "x".repeat(1 << 20) });
            self.try_write(1, "things", large).await.expect("fits");
        }
    }

    fn applied(&self, node: u32) -> base::LogIndex {
        self.node(node).host().shard(self.shard(node)).expect("it has one").applied_index()
    }

    pub(super) async fn assert_problem(&self, words: &str) {
        let problems = self.health(1).await.get("problems").expect("a list").to_string();
        assert!(problems.contains(words), "{problems}");
    }
}

fn deletion(id: i32) -> WriteStatement {
    WriteStatement::Delete(Box::new(one(doc! { "_id": id })))
}

#[track_caller]
fn assert_no_space(result: Result<()>) {
    let error = result.expect_err("there is no space");
    assert!(error.code == Code::OUT_OF_DISK_SPACE && error.message.contains("reserve"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn one_full_node_of_three_refuses_nothing() {
    for free in [SCARCE, FULL, 0] {
        let cluster = filled(3, SUPPORTED).await;
        let [full, ..] = cluster.roles();
        cluster.set_free_mib(full, free);
        for collection in ["things", "a", "b", "c"] {
            cluster.try_write(full, collection, insertion(&doc! { "_id": 10 })).await.expect("two have room");
        }
        cluster.try_index(full, "a").await.expect("two have room");
        cluster.try_split(full).await.expect("two have room");
        assert_eq!(cluster.found(full, ReadMode::Primary).await, 11);
        cluster.leave(&[(full, PLENTY)]).await;
        assert_eq!(cluster.health(1).await.get_str("summary").ok(), Some(HEALTHY));
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_follower_gets_entries_only_while_a_majority_needs_it() {
    let cluster = filled(3, SUPPORTED).await;
    let [leader, full, other] = cluster.roles();
    cluster.leave(&[(full, FULL)]).await;
    // The response to this write tells the leader.
    cluster.insert(leader, 10..11).await;
    sleep(Duration::from_secs(1)).await;
    let applied = cluster.applied(full);
    cluster.insert(leader, 11..20).await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(cluster.applied(full), applied);
    cluster.assert_problem(&format!("waits for disk space on n{full}")).await;

    cluster.kill(other);
    cluster.try_write(leader, "things", deletion(1)).await.expect("deletes");
    sleep(Duration::from_secs(1)).await;
    assert_no_space(cluster.try_write(leader, "things", insertion(&doc! { "_id": 1 })).await);
    cluster.leave(&[(full, PLENTY)]).await;
    cluster.insert(leader, 1..2).await;
}

#[tokio::test(start_paused = true)]
async fn the_health_does_not_rely_on_a_full_disk() {
    for (free, level) in [(SCARCE, "warning"), (FULL, "critical")] {
        let cluster = filled(3, SUPPORTED).await;
        let survived =
            async || cluster.health(1).await.get_document("survives").and_then(|of| of.get_i32("nodes")).ok();
        assert_eq!(survived().await, Some(1));
        cluster.leave(&[(2, free)]).await;
        assert_eq!(survived().await, Some(0));
        cluster.kill(3);
        sleep(Duration::from_secs(15)).await;
        assert_eq!(cluster.health(1).await.get_str("level").ok(), Some(level));
    }
}

#[tokio::test(start_paused = true)]
async fn no_rebuild_is_promised_on_a_full_disk() {
    let cluster = filled(4, SUPPORTED).await;
    let (spare, holders): (Vec<u32>, Vec<u32>) =
        (1..=4).partition(|node| cluster.keyspaces(*node).is_empty());
    cluster.kill(holders[2]);
    cluster.leave(&[(spare[0], FULL)]).await;
    cluster.assert_problem(&format!("have no room on n{}", spare[0])).await;
    cluster.leave(&[(spare[0], PLENTY)]).await;
    cluster.assert_problem("are rebuilt on others").await;
}

#[tokio::test(start_paused = true)]
async fn full_nodes_read_delete_and_drop_and_recover() {
    for (nodes, free) in [(1, SCARCE), (1, FULL), (3, SCARCE), (3, FULL)] {
        let cluster = filled(nodes, SUPPORTED).await;
        cluster.try_index(1, "a").await.expect("builds");
        let large = insertion(&doc! { "_id": 1, "text": "x".repeat(2 << 20) });
        cluster.try_write(1, "large", large).await.expect("writes");
        cluster.try_write(1, "other", insertion(&doc! { "_id": 1 })).await.expect("writes");
        cluster.leave(&Vec::from_iter((1..=nodes).map(|node| (node, free)))).await;
        assert_no_space(cluster.try_write(1, "things", insertion(&doc! { "_id": 10 })).await);
        assert_no_space(cluster.try_index(1, "b").await);
        assert_no_space(cluster.try_split(1).await);
        cluster.assert_problem("writes are refused").await;
        cluster.try_index(1, "a").await.expect("it exists");
        cluster.try_write(1, "things", deletion(1)).await.expect("deletes");
        assert_eq!(cluster.found(1, ReadMode::Primary).await, 9);
        cluster
            .node(1)
            .router()
            .drop_collection(&OperationContext::default(), named("other"))
            .await
            .expect("drops");
        cluster
            .node(1)
            .router()
            .drop_collection(&OperationContext::default(), named("large"))
            .await
            .expect("drops");
        let is_gone = |name: &str| {
            (1..=nodes).all(|node| {
                cluster.node(node).host().catalog_state().is_some_and(|catalog| {
                    catalog.collections().all(|record| record.namespace != named(name))
                })
            })
        };
        until(|| is_gone("large")).await;
        tokio::time::sleep(std::time::Duration::from_secs(30)).await;
        assert!(!is_gone("other"), "its log is too small to make room");

        cluster.leave(&Vec::from_iter((1..=nodes).map(|node| (node, PLENTY)))).await;
        until(|| is_gone("other")).await;
        cluster.insert(1, 10..11).await;
        cluster.try_index(1, "b").await.expect("builds");
    }
}

#[tokio::test(start_paused = true)]
async fn a_split_waits_until_its_copy_fits_above_the_reserve() {
    let cluster = filled(1, SUPPORTED).await;
    cluster.insert_mib(3).await;
    let (source, settings) =
        (cluster.shard(1), BalancerSettings { split_bytes: 2 << 20, ..Default::default() });
    cluster.node(1).router().change_balancer_settings(settings).await.expect("valid");
    cluster.balance();
    cluster.leave(&[(1, 1058)]).await;
    cluster.assert_problem("of shop.things waits: it needs").await;
    assert_eq!(cluster.shard(1), source);
    cluster.leave(&[(1, PLENTY)]).await;
    assert_ne!(cluster.shard(1), source);
}

#[tokio::test(start_paused = true)]
async fn a_node_without_room_gets_no_new_replica_until_it_has_some() {
    let cluster = filled(3, SUPPORTED).await;
    cluster.balance();
    cluster.replicate(1).await;
    let full = (1..=3).find(|node| cluster.keyspaces(*node).is_empty()).expect("two have none");
    cluster.leave(&[(full, SCARCE)]).await;
    for collection in ["a", "b", "c"] {
        cluster
            .try_write(full, collection, insertion(&doc! { "_id": 1 }))
            .await
            .expect("is placed elsewhere");
    }
    let (shard, name) = (ShardSelector::Shard(cluster.shard(1)), format!("n{full}"));
    assert_no_space(
        cluster.node(1).router().move_shard(&OperationContext::default(), &things(), &shard, &name).await,
    );
    cluster.node(1).router().set_replication_factor(3).await.expect("valid");
    sleep(Duration::from_secs(10)).await;
    assert_eq!(cluster.keyspaces(full), []);
    cluster.assert_problem(&format!("waits for disk space on {name}")).await;
    cluster.leave(&[(full, PLENTY)]).await;
    cluster.replicate(3).await;
}
