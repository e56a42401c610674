//! Damaged replicas in a cluster: how they are found, what clients and the status see, and when they are replaced.

#[path = "repair/cluster.rs"]
pub(crate) mod cluster;
#[path = "repair/definitions.rs"]
mod definitions;
#[path = "repair/far_witness.rs"]
mod far_witness;
#[path = "repair/full_disks.rs"]
mod full_disks;
#[path = "repair/replication.rs"]
mod replication;
#[path = "repair/reshards.rs"]
mod reshards;
#[path = "repair/witnesses.rs"]
mod witnesses;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use base::versions::{SUPPORTED, Versions};
use base::{ReplicaId, ShardId};
use bson::{Bson, Document, doc};
use query::encoding::TAG_DOCUMENT;
use replica::damage::{divergence, is_divergence};
use router::command::{FindCommand, ReadMode, ReadPreference, ReadSpec, WriteCommand};
use router::{MonitoringBackend, OperationContext, ReadBackend, WriteBackend};
use storage::fault::FaultKind;
use storage::{KeyspaceName, KvBatch, KvOp, Store};
use tokio::time::sleep;

use self::cluster::{Cluster, until};
use crate::support::{insertion, named, set, things, updating};

const HEALTHY: &str = "3 nodes, every shard has 3 up-to-date copies";
/// Longer than any node waits before it stops.
const PATIENCE: Duration = Duration::from_secs(70);

/// A cluster with ten documents in `shop.things` and one in `shop.other`, after its first scrubs.
async fn filled(nodes: u32, versions: Versions) -> Arc<Cluster> {
    let cluster = Cluster::start(nodes, versions).await;
    cluster.insert(1, 0..10).await;
    let other = WriteCommand::new(named("other"), vec![insertion(&doc! {})]);
    cluster.node(1).router().write(&OperationContext::default(), other).await.expect("writes");
    sleep(Duration::from_secs(6)).await;
    cluster
}

/// A bit of each document flips on its way to the store, so that its checksum is wrong.
fn flip_documents(batch: &mut KvBatch) {
    for op in &mut batch.ops {
        if let KvOp::Put { key, value } = op
            && key[0] == TAG_DOCUMENT
        {
            let mut bytes = value.to_vec();
            bytes[value.len() / 2] ^= 1;
            *value = bytes.into();
        }
    }
}

/// Documents never reach the store, which no checksum shows.
fn lose_documents(batch: &mut KvBatch) {
    batch.ops.retain(|op| op.key()[0] != TAG_DOCUMENT);
}

impl Cluster {
    fn shard(&self, node: u32) -> ShardId {
        let catalog = self.node(node).host().catalog_state().expect("it serves");
        catalog.find(&things()).expect("created").shard_map.shards[0].shard
    }

    /// The keyspaces of `shop.things` in a node's store.
    fn keyspaces(&self, node: u32) -> Vec<KeyspaceName> {
        let all = self.node(node).store.keyspaces().expect("readable");
        all.into_iter().filter(|name| name.shard == self.shard(node)).collect()
    }

    /// The node of the shard's primary, and the two others.
    fn roles(&self) -> [u32; 3] {
        let replica = self.node(1).host().shard(self.shard(1)).expect("it has one");
        let leader = replica.leader_node().expect("elected").get();
        [leader, leader % 3 + 1, (leader + 1) % 3 + 1]
    }

    fn damage(&self, node: u32) -> ReplicaId {
        let name = self.keyspaces(node)[0];
        self.node(node).store.inner.damage(name).expect("it exists");
        name.replica
    }

    /// Inserts the document 10, which the store of one node gets wrong.
    async fn spoil(&self, node: u32, change: fn(&mut KvBatch)) -> ReplicaId {
        *self.node(node).store.change.lock() = Some(Box::new(change));
        self.insert(node, 10..11).await;
        sleep(Duration::from_millis(500)).await;
        *self.node(node).store.change.lock() = None;
        self.keyspaces(node)[0].replica
    }

    async fn insert(&self, node: u32, ids: Range<i32>) {
        let command = WriteCommand::new(things(), ids.map(|id| insertion(&doc! { "_id": id })).collect());
        let reply = self.node(node).router().write(&OperationContext::default(), command).await;
        assert_eq!(reply.expect("writes").write_errors, []);
    }

    /// The number of documents that a read finds. With `Nearest` it prefers the node's own replica.
    async fn found(&self, node: u32, mode: ReadMode) -> usize {
        let cx =
            OperationContext { reads: ReadPreference { mode, ..Default::default() }, ..Default::default() };
        let command =
            FindCommand { batch_size: Some(10_000), ..FindCommand::new(things(), ReadSpec::default()) };
        self.node(node).router().find(&cx, command).await.expect("finds").batch.len()
    }

    async fn health(&self, node: u32) -> Document {
        self.node(node).router().health(&OperationContext::default(), false).await.expect("answers")
    }

    async fn scrub(&self) -> Document {
        self.node(1).router().scrub(&OperationContext::default()).await.expect("answers")
    }

    /// Waits until a node has a new replica that votes, and nothing of the old one. Then all copies must be good.
    async fn await_rebuilt(&self, node: u32, old: ReplicaId) {
        until(|| {
            let new = self.node(node).host().shard(self.shard(node)).filter(|new| new.replica() > old);
            let members = new.map(|new| (new.replica(), new.membership()));
            members.is_some_and(|(new, members)| members.voters.contains(&new) && members.nodes.len() == 3)
                && self.keyspaces(node).iter().all(|name| name.replica != old)
        })
        .await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(self.health(node).await.get_str("summary").ok(), Some(HEALTHY));
        let scrubbed = self.scrub().await;
        assert_eq!(scrubbed.get_bool("clean").ok(), Some(true), "{scrubbed}");
    }

    /// Waits until a node ends so that the server sets its whole directory aside. The replica must still be there.
    async fn await_diverged(&self, node: u32, old: ReplicaId) {
        until(|| self.node(node).host().fault_latch().is_set()).await;
        let fault = self.node(node).host().faulted().await;
        assert!(fault.kind == FaultKind::Corruption && is_divergence(&fault.message), "{fault}");
        assert_eq!(Vec::from_iter(self.keyspaces(node).iter().map(|name| name.replica)), [old]);
        let mut others = (1..=3).filter(|other| *other != node);
        assert!(others.all(|other| !self.node(other).host().fault_latch().is_set()));
    }

    /// Waits until a node stops, and returns why. Its replica must be intact for a later recovery.
    async fn last_words(&self, node: u32) -> String {
        until(|| self.node(node).host().fault_latch().is_set()).await;
        let fault = self.node(node).host().faulted().await;
        assert_ne!(fault.kind, FaultKind::Corruption, "the server would set the directory aside");
        assert!(fault.message.contains("psdb recover --data DIR"), "{fault}");
        assert!(self.node(node).host().damaged().iter().all(|damage| !damage.is_set_aside));
        assert_eq!(self.keyspaces(node).len(), 1);
        fault.message
    }
}

/// A field of each node in the reply to a scrub.
fn of_nodes<'d>(scrubbed: &'d Document, field: &str) -> Vec<&'d Bson> {
    let nodes = scrubbed.get_array("nodes").expect("nodes").iter();
    nodes.filter_map(|node| node.as_document()?.get(field)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_read_that_meets_damage_is_answered_by_another_replica_and_the_copy_is_rebuilt() {
    for (role, mode) in [(0, ReadMode::Primary), (1, ReadMode::Nearest)] {
        let cluster = filled(3, SUPPORTED).await;
        let node = cluster.roles()[role];
        let old = cluster.spoil(node, flip_documents).await;
        // The followers of a quiesced group would not notice that its leader has stopped.
        sleep(Duration::from_secs(15)).await;
        assert_eq!(cluster.found(node, mode).await, 11);
        assert_eq!(cluster.node(node).host().shards().iter().filter(|one| one.replica() == old).count(), 0);
        cluster.await_rebuilt(node, old).await;
        assert_eq!(cluster.found(node, ReadMode::Nearest).await, 11);
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_meets_damage_is_executed_once_by_the_next_primary() {
    let cluster = filled(3, SUPPORTED).await;
    let [primary, secondary, _] = cluster.roles();
    let old = cluster.spoil(primary, flip_documents).await;
    let increment = updating(set(doc! { "_id": 10 }, doc! { "$inc": { "n": 1 } }));
    let (node, cx) = (cluster.node(secondary), OperationContext::default());
    let reply = node.router().write(&cx, WriteCommand::new(things(), vec![increment])).await;
    assert_eq!(reply.expect("writes").n_modified, 1);
    cluster.await_rebuilt(primary, old).await;
    let found = node.router().find(&cx, FindCommand::new(things(), ReadSpec::default())).await;
    assert_eq!(found.expect("finds").batch[10].to_document(), doc! { "_id": 10, "n": 1 });
}

#[tokio::test(start_paused = true)]
async fn damage_that_the_store_has_found_is_repaired_without_a_client() {
    let cluster = filled(3, SUPPORTED).await;
    let old = cluster.damage(2);
    cluster.await_rebuilt(2, old).await;
}

#[tokio::test(start_paused = true)]
async fn a_scrub_finds_a_wrong_checksum() {
    let cluster = filled(3, SUPPORTED).await;
    let node = cluster.roles()[2];
    let old = cluster.spoil(node, flip_documents).await;
    let scrubbed = cluster.scrub().await;
    let expected = [1, 2, 3].map(|other| Bson::Int64((other == node).into()));
    assert_eq!(of_nodes(&scrubbed, "damaged"), expected.each_ref(), "{scrubbed}");
    assert_eq!(scrubbed.get_bool("clean").ok(), Some(false));
    cluster.await_rebuilt(node, old).await;
    assert_eq!(cluster.found(node, ReadMode::Nearest).await, 11);
}

#[tokio::test(start_paused = true)]
async fn the_odd_one_of_three_copies_is_kept_with_its_whole_node() {
    for role in 0..2 {
        let cluster = filled(3, SUPPORTED).await;
        let node = cluster.roles()[role];
        let old = cluster.spoil(node, lose_documents).await;
        assert_eq!(cluster.scrub().await.get_bool("clean").ok(), Some(false));
        cluster.await_diverged(node, old).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_diverged_copy_waits_over_a_restart_until_the_cluster_can_do_without_its_node() {
    let cluster = filled(3, SUPPORTED).await;
    let (node, old) = (cluster.node(2), cluster.keyspaces(2)[0].replica);
    cluster.kill(3);
    node.host().shard(cluster.shard(2)).expect("it runs").report(divergence("it differs"));
    node.host().drop_replica(cluster.shard(2)).await.expect("it is kept");
    sleep(Duration::from_secs(1)).await;
    cluster.kill(2);
    cluster.start_node(2).await;
    sleep(PATIENCE).await;
    assert_eq!(cluster.node(2).host().fault_latch().get(), None);
    assert!(cluster.health(1).await.to_string().contains("It differs from the other copies"));
    cluster.start_node(3).await;
    cluster.await_diverged(2, old).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_rejoined_empty_is_ready_only_with_its_data() {
    let cluster = filled(3, SUPPORTED).await;
    let shard = cluster.shard(1);
    cluster.kill(2);
    sleep(Duration::from_secs(5)).await;
    cluster.node(1).router().join_node("empty".to_owned(), cluster.facts(2)).await.expect("joins");
    cluster.start_node(4).await;
    let node = cluster.node(4);
    assert!(node.host().shard(shard).is_none_or(|own| !own.membership().voters.contains(&own.replica())));
    until(|| node.router().readiness().is_ok()).await;
    let own = node.host().shard(shard).expect("it has its copy");
    assert!(own.membership().voters.contains(&own.replica()));
}

#[tokio::test(start_paused = true)]
async fn a_scrub_compares_busy_replicas_without_a_false_alarm_and_wakes_no_idle_ones() {
    let cluster = filled(3, SUPPORTED).await;
    let large = (100..104).map(|id| insertion(&doc! { "_id": id, "text": "x".repeat(600_000) })).collect();
    let (first, cx) = (cluster.node(1), OperationContext::default());
    first.router().write(&cx, WriteCommand::new(things(), large)).await.expect("writes");
    let writing = async {
        for id in 1_000.. {
            cluster.insert(cluster.roles()[0], id..id + 1).await;
        }
    };
    let scrubbed = tokio::select! {
        scrubbed = cluster.scrub() => scrubbed,
        () = writing => unreachable!("it has no end"),
    };
    assert_eq!(scrubbed.get_bool("clean").ok(), Some(true), "{scrubbed}");

    sleep(Duration::from_secs(15)).await;
    let before = cluster.messages.lock()[&cluster.shard(1)];
    assert_eq!(cluster.scrub().await.get_bool("clean").ok(), Some(true));
    assert_eq!(cluster.health(1).await.get_str("summary").ok(), Some(HEALTHY));
    sleep(Duration::from_secs(1)).await;
    assert_eq!(cluster.messages.lock()[&cluster.shard(1)], before);
}

#[tokio::test(start_paused = true)]
async fn a_scrub_keeps_its_ceiling_and_continues_after_a_restart() {
    let (cluster, cx) = (filled(3, SUPPORTED).await, OperationContext::default());
    for namespace in [things(), named("other")] {
        let large =
            (100..108).map(|id| insertion(&doc! { "_id": id, "text": "x".repeat(600_000) })).collect();
        cluster.node(1).router().write(&cx, WriteCommand::new(namespace, large)).await.expect("writes");
    }
    let ceiling = catalog::SettingChange::set("backgroundMaxMiBPerSecond", 1).expect("encodes");
    router::ClusterBackend::change_settings(cluster.node(1).router(), vec![ceiling]).await.expect("is set");
    let of_node = async |field: &str| {
        let health = cluster.health(2).await;
        of_nodes(&health, field)[1].as_document().expect("a document").clone()
    };
    let restarted = async || {
        cluster.kill(2);
        cluster.start_node(2).await;
        sleep(Duration::from_secs(30)).await;
        let scrub = of_node("scrub").await;
        ["passes", "bytesRead", "endedSecondsAgo"].map(|name| scrub.get_i64(name).expect("a number"))
    };
    let [passes, bytes, age_s] = restarted().await;
    assert!((passes, bytes) == (0, 0) && age_s > 30, "the last pass is recent: {passes} {bytes} {age_s}");

    cluster.scrub().await;
    let whole = of_node("scrub").await.get_i64("bytesRead").expect("a number");
    let compared = || cluster.node(2).host().scrub_checkpoint().pass.and_then(|pass| pass.compared);
    tokio::select! {
        scrubbed = cluster.scrub() => unreachable!("it has saved no position: {scrubbed}"),
        () = until(|| compared().is_some_and(|(shard, _)| shard == cluster.shard(2))) => {}
    }
    let background = of_node("background").await;
    let task = background.get_array("tasks").expect("tasks")[0].as_document().expect("a task");
    let rate = task.get_i64("bytesPerSecond").expect("a rate");
    assert!(task.get_str("kind").ok() == Some("scrub") && (900_000..1_500_000).contains(&rate), "{task}");
    let [passes, bytes, _] = restarted().await;
    assert!(passes == 1 && (4_800_000..whole - 4_800_000).contains(&bytes), "{passes}: {bytes} of {whole}");
}

#[tokio::test(start_paused = true)]
async fn of_two_copies_that_differ_neither_is_set_aside() {
    let cluster = filled(3, SUPPORTED).await;
    let old = cluster.spoil(2, lose_documents).await;
    cluster.kill(3);
    let scrubbed = cluster.scrub().await;
    let shard = Bson::from(vec![cluster.shard(1).get().cast_signed()]);
    assert_eq!(of_nodes(&scrubbed, "differing"), [&shard, &shard], "{scrubbed}");
    assert_eq!(of_nodes(&scrubbed, "damaged"), [&Bson::Int64(0); 2]);
    assert!(cluster.health(1).await.to_string().contains("The copies of s"));
    cluster.start_node(3).await;
    sleep(Duration::from_secs(5)).await;
    cluster.scrub().await;
    cluster.await_diverged(2, old).await;
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_was_set_aside_is_not_opened_after_a_restart() {
    let cluster = filled(3, SUPPORTED).await;
    let old = cluster.spoil(2, lose_documents).await;
    let (node, shard) = (cluster.node(2), cluster.shard(2));
    node.store.flush().expect("flushed");
    node.host().shard(shard).expect("it runs").report(storage::Fault::corruption("it differs"));
    node.host().set_aside(&[old]).await.expect("recorded");
    cluster.kill(2);
    cluster.start_node(2).await;
    assert!(cluster.node(2).host().is_damaged(old) && cluster.node(2).host().shard(shard).is_none());
    assert_eq!(cluster.found(2, ReadMode::Nearest).await, 11);
    cluster.await_rebuilt(2, old).await;
}

#[tokio::test(start_paused = true)]
async fn a_repair_waits_for_a_node_that_is_down_and_the_status_says_so() {
    let cluster = filled(3, SUPPORTED).await;
    cluster.kill(3);
    let old = cluster.damage(2);
    sleep(PATIENCE).await;
    let node = cluster.node(2);
    assert_eq!(node.host().fault_latch().get(), None);
    assert!(node.host().damaged().iter().map(|damage| damage.is_set_aside).eq([false]));
    let other = WriteCommand::new(named("other"), vec![insertion(&doc! {})]);
    node.router().write(&OperationContext::default(), other).await.expect("the other shards are served");
    let health = cluster.health(1).await;
    let summary = "1 shard of shop.things is unavailable: too few copies are reachable";
    assert_eq!(health.get_str("summary").ok(), Some(summary));
    let said = health.to_string();
    assert!(
        said.contains("1 copy of shop.things on n2 is damaged") && said.contains("Bring back n3,"),
        "{said}"
    );
    cluster.start_node(3).await;
    cluster.await_rebuilt(2, old).await;
}

#[tokio::test(start_paused = true)]
async fn a_primary_that_finds_damage_while_it_sends_a_snapshot_stops_sending() {
    let cluster = filled(3, SUPPORTED).await;
    let [primary, secondary, _] = cluster.roles();
    cluster.spoil(primary, flip_documents).await;
    let old = cluster.damage(secondary);
    assert!(cluster.last_words(primary).await.contains("too few copies are intact"));
    assert_eq!(cluster.keyspaces(secondary)[0].replica, old, "it has no complete successor");
}

#[tokio::test(start_paused = true)]
async fn without_a_majority_elsewhere_the_node_stops_and_keeps_its_copy() {
    let alone = filled(1, SUPPORTED).await;
    alone.damage(1);
    assert!(alone.last_words(1).await.contains("the shard has no other copy"));
    alone.kill(1);
    alone.start_node(1).await;
    assert_eq!(alone.found(1, ReadMode::Primary).await, 10, "the fault was not lasting");

    let survivor = filled(3, SUPPORTED).await;
    survivor.kill(2);
    survivor.kill(3);
    survivor.damage(1);
    assert!(survivor.last_words(1).await.contains("Start the missing nodes (n"));
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_has_lost_what_it_acknowledged_is_not_up_to_date() {
    let cluster = filled(3, SUPPORTED).await;
    let [primary, secondary, _] = cluster.roles();
    assert_eq!(cluster.health(primary).await.get_str("summary").ok(), Some(HEALTHY));
    cluster.node(secondary).host().drop_replica(cluster.shard(1)).await.expect("dropped");
    let summary = "1 shard of shop.things has only 2 of 3 up-to-date copies; all data is available";
    assert_eq!(cluster.health(primary).await.get_str("summary").ok(), Some(summary));
}
