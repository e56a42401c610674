//! Two copies and a witness: what the cluster does and says when one of the three is away, damaged or replaced.

use base::{Author, Code, NodeId};
use catalog::policy::Policy;
use catalog::settings::{HISTORY_DROP_MIN_SECONDS, HISTORY_ENABLED};
use catalog::{BalancerSettings, Command, NodeFacts, SettingChange, ShardPlacement};
use router::{ClusterBackend, DefinitionBackend, HistoryBackend, PlacementRequest};

use super::cluster::WITNESS_ENTRIES_MAX;
use super::*;

const WITNESSED: &str = "3 nodes, every shard has 2 up-to-date copies and a witness";
const SETTLING: Duration = Duration::from_secs(15);
/// Free space that is just within the reserve of a disk.
const FULL_MIB: u64 = 900;

impl Cluster {
    /// The facts of the witness n3.
    fn witness_facts(&self) -> NodeFacts {
        NodeFacts { storage: false, witness: true, ..self.facts(3) }
    }

    async fn add_witness(self: &Arc<Self>, token: &str) {
        let joined = self.node(1).router().join_node(token.to_owned(), self.witness_facts()).await;
        self.start_node(joined.expect("joins").0.get()).await;
    }

    fn placed(&self) -> ShardPlacement {
        self.things_record().shard_map.shards[0].clone()
    }

    /// Waits, and expects these words in the health, and that the loss of so many nodes is survived.
    async fn expect_health(&self, words: &[&str], survived: i32) {
        sleep(SETTLING).await;
        let health = self.health(1).await;
        assert!(words.iter().all(|words| health.to_string().contains(words)), "{words:?}: {health}");
        assert_eq!(
            health.get_document("survives").expect("judged").get_i32("nodes").ok(),
            Some(survived),
            "{health}"
        );
    }

    /// Drops `shop.things` with the history on. Returns its shard.
    async fn keep_drop(&self) -> ShardId {
        let (first, shard, plain) = (self.node(1), self.shard(1), OperationContext::default());
        let settings = [
            SettingChange::set(HISTORY_ENABLED.name, true),
            SettingChange::set(HISTORY_DROP_MIN_SECONDS.name, 0),
        ];
        first
            .router()
            .change_settings(settings.map(|change| change.expect("valid")).into())
            .await
            .expect("changes");
        sleep(SETTLING).await;
        self.expire(1);
        let stamp = first.router().new_stamp(&plain, &|| Author::new("", "test", "drop"));
        first.router().drop_collection(&OperationContext { stamp, ..plain }, things()).await.expect("drops");
        shard
    }

    /// Waits, and expects that the shard of a dropped collection is kept, with votes on these nodes and no other members.
    async fn expect_kept(&self, shard: ShardId, voters: [u32; 3]) {
        sleep(2 * SETTLING).await;
        let catalog = self.node(1).host().catalog().expect("it serves").state();
        let (record, placed) = catalog.placement(shard).expect("it is kept");
        assert!(record.can_be_restored() && placed.leaving_witnesses.is_empty(), "{record:?}");
        let members = self.node(1).host().shard(shard).expect("it is kept").membership();
        let mut nodes = Vec::from_iter(members.nodes.values().map(|node| node.get()));
        nodes.sort_unstable();
        assert_eq!(nodes, voters);
        assert_eq!(members.voters.len(), 3);
    }

    /// Writes about so many percent of a witness's budget.
    async fn fill_log(&self, percent: u64) -> base::Result<()> {
        for _ in 0..WITNESS_ENTRIES_MAX * percent / 100 {
            self.try_write(1, "things", updating(set(doc! { "_id": 0 }, doc! { "$inc": { "n": 1 } })))
                .await?;
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }
}

/// The copies are on n1 and n2.
async fn with_witness_node() -> Arc<Cluster> {
    let cluster = filled(2, SUPPORTED).await;
    cluster.node(1).router().set_balancer(false).await.expect("stops");
    cluster.expect_health(&["no failover", "psdb node invite --witness"], 0).await;
    cluster.add_witness("first").await;
    cluster.balance();
    cluster.expect_health(&[WITNESSED], 1).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_filling_log_is_a_warning_until_it_is_full_and_the_absent_node_is_given_up() {
    let cluster = with_witness_node().await;
    cluster.kill(2);
    cluster.fill_log(40).await.expect("a copy and the witness are a majority");
    let words = ["all data is available", "only 1 of 2 up-to-date copies", "% full", "psdb node remove n2"];
    cluster.expect_health(&words, 0).await;
    assert_eq!(cluster.fill_log(150).await.expect_err("the log is full").code, Code::OUT_OF_DISK_SPACE);
    cluster.expect_health(&["critical", "the witness n3 keeps for n2 is full: writes are refused"], 0).await;
    cluster.node(1).router().remove_node(&OperationContext::default(), NodeId(2)).await.expect("removes");
    cluster.expect_health(&["every shard has 1 copy"], 0).await;
    cluster.insert(1, 10..11).await;
    assert!(cluster.node(3).host().witnesses().is_empty());
    cluster.add_node(4).await;
    cluster.expect_health(&[WITNESSED], 1).await;
    assert_eq!(cluster.found(4, ReadMode::Nearest).await, 11);
}

#[tokio::test(start_paused = true)]
async fn a_copy_is_built_on_the_node_of_the_witness_before_its_log_is_full() {
    let cluster = filled(3, SUPPORTED).await;
    cluster.node(1).router().set_balancer(false).await.expect("stops");
    cluster.balance();
    cluster.replicate(2).await;
    cluster.expect_health(&[WITNESSED], 1).await;
    let before = cluster.placed();
    let lost = before.members().map(|placed| placed.node.get()).max().expect("two");
    cluster.kill(lost);
    cluster.expect_health(&["only 1 of 2 up-to-date copies"], 0).await;
    assert_eq!(cluster.placed(), before, "the log has room, so the node may return");
    cluster.fill_log(40).await.expect("fits");
    cluster.expect_health(&["no up-to-date witness"], 0).await;
    assert!(cluster.node(before.witness.expect("placed").node.get()).host().shard(before.shard).is_some());
    cluster.fill_log(150).await.expect("no log waits for a copy");
    cluster.start_node(lost).await;
    cluster.expect_health(&[WITNESSED], 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_split_and_a_drop_end_without_one_copy_or_without_the_witness() {
    for absent in [2, 3] {
        let cluster = with_witness_node().await;
        cluster.kill(absent);
        cluster.begin_split(false).await;
        sleep(SETTLING).await;
        cluster.expect_serving(3).await;
        let has_founders = cluster.placed().all_members().all(|placed| placed.founder);
        assert_eq!(has_founders, absent == 2, "tables need two disks");
        let (first, cx) = (cluster.node(1), OperationContext::default());
        let dropped =
            tokio::time::timeout(SETTLING, first.router().drop_collection(&cx, named("other"))).await;
        dropped.expect("does not wait for the node").expect("drops");
        cluster.start_node(absent).await;
        cluster.expect_health(&[WITNESSED], 1).await;
        assert_eq!(cluster.things_record().retired, []);
        assert_eq!(cluster.node(3).host().witnesses().len(), first.host().shards().len());
        cluster.kill(1);
        assert_eq!(cluster.found(2, ReadMode::Primary).await, 11);
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_running_copy_is_not_drained() {
    let cluster = with_witness_node().await;
    cluster.kill(2);
    let refusal = cluster.node(1).router().drain_node(NodeId(1)).await.expect_err("n2 is down");
    assert!(refusal.message.contains("no running node"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn a_drop_makes_room_in_a_full_log() {
    let cluster = with_witness_node().await;
    let large = insertion(&doc! { "_id": 10, "text": "x".repeat(1 << 20) });
    cluster.try_write(1, "things", large).await.expect("fits");
    cluster.kill(2);
    cluster.fill_log(200).await.expect_err("the log is full");
    cluster.node(1).router().drop_collection(&OperationContext::default(), things()).await.expect("drops");
    sleep(2 * SETTLING).await;
    let log = cluster.node(3).host().witness_log();
    assert!(!log.is_full() && log.bytes < 1 << 20, "{log:?}");
    cluster.try_write(1, "other", insertion(&doc! { "_id": 1 })).await.expect("there is room");
}

#[tokio::test(start_paused = true)]
async fn all_nodes_of_a_lost_site_are_given_up_with_one_command() {
    let cluster = with_witness_node().await;
    cluster.replicate(2).await;
    cluster.add_node(4).await;
    sleep(SETTLING).await;
    cluster.kill(4);
    cluster.kill(2);
    cluster.fill_log(200).await.expect_err("the log is full");
    cluster.expect_health(&["psdb node remove n2 n4"], 0).await;
    let (first, cx) = (cluster.node(1), OperationContext::default());
    for (node, words) in [(2, "psdb node remove n4"), (4, "every shard has 1 copy")] {
        let removed = tokio::time::timeout(SETTLING, first.router().remove_node(&cx, NodeId(node))).await;
        removed.expect("does not wait for the other node").expect("removes");
        cluster.expect_health(&[words], 0).await;
    }
    cluster.insert(1, -1..0).await;
}

#[tokio::test(start_paused = true)]
async fn a_reshard_gives_way_when_the_log_fills() {
    let cluster = with_witness_node().await;
    cluster.kill(2);
    cluster.begin_split(true).await;
    cluster.pause_split(true).await;
    sleep(SETTLING).await;
    assert!(cluster.things_record().reshard.is_some());
    cluster.fill_log(40).await.expect("fits");
    sleep(SETTLING).await;
    cluster.expect_serving(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_damaged_copy_is_kept_until_the_other_copy_leads() {
    let cluster = with_witness_node().await;
    cluster.kill(2);
    cluster.insert(1, 10..20).await;
    cluster.damage(1);
    sleep(PATIENCE).await;
    cluster.expect_health(&["unavailable", "on n1 is damaged"], 0).await;
    assert_eq!(Vec::from_iter(cluster.node(1).host().damaged().iter().map(|one| one.is_set_aside)), [false]);
    cluster.start_node(2).await;
    cluster.expect_health(&[WITNESSED], 1).await;
    assert_eq!(cluster.found(1, ReadMode::Nearest).await, 20);
}

#[tokio::test(start_paused = true)]
async fn a_damaged_witness_is_replaced() {
    let cluster = with_witness_node().await;
    let old = cluster.damage(3);
    cluster.expect_health(&[WITNESSED], 1).await;
    assert!(cluster.placed().witness.is_some_and(|new| new.replica > old));
}

#[tokio::test(start_paused = true)]
async fn a_scrub_reports_two_different_copies_and_sets_neither_aside() {
    let cluster = with_witness_node().await;
    assert_eq!(cluster.scrub().await.get_bool("clean").ok(), Some(true));
    cluster.spoil(2, lose_documents).await;
    assert_eq!(cluster.scrub().await.get_bool("clean").ok(), Some(false));
    cluster.assert_problem("no third copy").await;
    assert!([1, 2].iter().all(|node| cluster.node(*node).host().damaged().is_empty()));
}

#[tokio::test(start_paused = true)]
async fn a_copy_and_then_the_witness_return_without_their_data() {
    let cluster = with_witness_node().await;
    cluster.kill(2);
    cluster.insert(1, 10..11).await;
    sleep(SETTLING).await;
    let refusal = cluster.node(1).router().join_node("early".to_owned(), cluster.witness_facts()).await;
    assert!(refusal.is_err_and(|error| error.message.contains("no working majority")));
    cluster.node(1).router().join_node("empty".to_owned(), cluster.facts(2)).await.expect("joins");
    cluster.start_node(4).await;
    cluster.expect_health(&[WITNESSED], 1).await;
    cluster.kill(3);
    cluster.expect_health(&["no up-to-date witness", "A witness has no copies"], 0).await;
    cluster.add_witness("second").await;
    cluster.expect_health(&[WITNESSED], 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_witness_hands_the_catalog_over_and_can_be_drained() {
    let cluster = with_witness_node().await;
    let catalog = |node| cluster.node(node).host().catalog().expect("it serves");
    let term = catalog(1).term();
    catalog(1).transfer_to(catalog(3).replica()).await;
    sleep(Duration::from_secs(2)).await;
    assert!(catalog(1).term() > term && catalog(1).leader_node().is_some_and(|node| node != NodeId(3)));
    let first = cluster.node(1);
    first.router().drain_node(NodeId(3)).await.expect("drains");
    cluster.expect_health(&["n3 is empty and can be removed"], 0).await;
    first.router().remove_node(&OperationContext::default(), NodeId(3)).await.expect("removes");
    cluster.kill(3);
    cluster.insert(1, 10..11).await;
}

#[tokio::test(start_paused = true)]
async fn a_placement_is_pending_until_the_witness_has_left_for_the_area() {
    let cluster = with_witness_node().await;
    let first = cluster.node(1);
    cluster.replicate(2).await;
    cluster.add_node(4).await;
    for node in [1, 2, 4] {
        let facts =
            NodeFacts { labels: [("region".to_owned(), "eu".to_owned())].into(), ..cluster.facts(node) };
        cluster.propose(catalog::Command::RenewNode { node: NodeId(node), facts }).await;
    }
    let mut policy = Some(Policy { only: Some("eu".to_owned()), ..Policy::default() });
    for _ in 0..1_000 {
        let request = PlacementRequest { database: None, policy: policy.take(), is_dry_run: false };
        let reply = first.router().placement(request).await.expect("accepted");
        if reply.get_i64("pending").ok() == Some(0) {
            assert_eq!(reply.get("erasing"), Some(&Bson::from(vec!["n3"])), "only a server erases files");
            return assert_eq!([3, 4].map(|node| cluster.node(node).host().witnesses().len()), [0, 2]);
        }
        sleep(Duration::from_millis(20)).await;
    }
    panic!("the placement stays pending");
}

#[tokio::test(start_paused = true)]
async fn events_are_not_discarded_for_a_full_disk_that_this_would_not_free() {
    for full in [2, 3] {
        let cluster = with_witness_node().await;
        let (first, shard) = (cluster.node(1), cluster.shard(1));
        let large = insertion(&doc! { "_id": 10, "text": "x".repeat(1 << 20) });
        cluster.try_write(1, "things", large).await.expect("fits");
        cluster
            .try_write(
                1,
                "things",
                updating(set(doc! { "_id": 10 }, doc! { "$set": { "text": "y".repeat(1 << 20) } })),
            )
            .await
            .expect("fits");
        if full == 2 {
            cluster.set_free_mib(full, FULL_MIB);
        }
        sleep(SETTLING).await;
        cluster.kill(2);
        cluster.fill_log(5).await.expect("fits");
        first.router().drop_collection(&OperationContext::default(), things()).await.expect("drops");
        cluster.set_free_mib(full, FULL_MIB);
        sleep(2 * SETTLING).await;
        assert!(first.host().shard(shard).is_some(), "n{full} is full");
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_copy_gets_its_vote_while_the_third_node_is_down() {
    for down in [2, 3] {
        let cluster = filled(3, SUPPORTED).await;
        let first = cluster.node(1);
        first.router().set_balancer(false).await.expect("stops");
        cluster.balance();
        cluster.kill(down);
        sleep(SETTLING).await;
        for (factor, voters) in [(1, 1), (2, 3)] {
            first.router().set_replication_factor(factor).await.expect("valid");
            sleep(2 * SETTLING).await;
            let placed = cluster.placed();
            for copy in &placed.replicas {
                let replica = cluster.node(copy.node.get()).host().shard(placed.shard).expect("built");
                assert_eq!(replica.membership().voters.len(), voters, "{placed:?}");
            }
        }
        cluster.insert(1, 10..11).await;
        cluster.start_node(down).await;
        cluster.expect_health(&[WITNESSED], 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_drain_of_a_witness_says_that_it_waits_for_an_absent_copy() {
    let cluster = with_witness_node().await;
    let (first, facts) = (cluster.node(1), NodeFacts { storage: false, witness: true, ..cluster.facts(4) });
    cluster.kill(2);
    cluster.insert(1, 10..11).await;
    first.router().join_node("second".to_owned(), facts).await.expect("joins");
    cluster.start_node(4).await;
    first.router().drain_node(NodeId(3)).await.expect("drains");
    cluster.expect_health(&["The drain of n3 waits for n2"], 0).await;
    cluster.start_node(2).await;
    cluster.expect_health(&["n3 is empty and can be removed"], 1).await;
}

#[tokio::test(start_paused = true)]
async fn two_copies_in_one_site_are_a_warning_while_the_balancer_is_stopped() {
    let cluster = with_witness_node().await;
    cluster.replicate(2).await;
    for node in [1, 2] {
        let facts = NodeFacts { labels: [("zone".to_owned(), "a".to_owned())].into(), ..cluster.facts(node) };
        cluster.propose(catalog::Command::RenewNode { node: NodeId(node), facts }).await;
    }
    cluster.expect_health(&[WITNESSED], 1).await;
    cluster.add_node(4).await;
    cluster.expect_health(&["two votes in one zone or region", "psdb balancer start"], 1).await;
    for is_enabled in [true, false] {
        cluster.node(1).router().set_balancer(is_enabled).await.expect("switches");
        sleep(SETTLING).await;
    }
    cluster.expect_health(&["every shard has 2 up-to-date copies and a witness"], 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_kept_drop_fails_over_after_its_witness_has_lost_its_disk() {
    let cluster = with_witness_node().await;
    let shard = cluster.keep_drop().await;
    cluster.kill(3);
    sleep(SETTLING).await;
    cluster.add_witness("second").await;
    cluster.expect_kept(shard, [1, 2, 4]).await;
    cluster.kill(1);
    sleep(SETTLING).await;
    cluster.node(2).host().shard(shard).expect("it is kept").read().await.expect("it leads");
}

#[tokio::test(start_paused = true)]
async fn the_witness_of_a_kept_drop_leaves_a_dead_node_and_returns_with_it() {
    let cluster = with_witness_node().await;
    cluster.replicate(2).await;
    let shard = cluster.keep_drop().await;
    cluster.add_node(4).await;
    let settings = BalancerSettings { node_dead_after_s: 10, ..Default::default() };
    cluster.propose(Command::ChangeBalancerSettings { settings }).await;
    // The balancer gives the new node one of its copies.
    cluster.expect_kept(shard, [1, 3, 4]).await;
    cluster.kill(3);
    cluster.expect_kept(shard, [1, 2, 4]).await;
    cluster.start_node(3).await;
    cluster.expect_kept(shard, [1, 3, 4]).await;
    assert!(cluster.node(2).host().witness(shard).is_none());
}

#[tokio::test(start_paused = true)]
async fn no_loss_is_survived_once_the_witness_must_move_to_a_dead_node() {
    let cluster = with_witness_node().await;
    cluster.replicate(2).await;
    cluster.add_node(4).await;
    for node in [1, 2, 4] {
        let facts =
            NodeFacts { labels: [("region".to_owned(), "eu".to_owned())].into(), ..cluster.facts(node) };
        cluster.propose(Command::RenewNode { node: NodeId(node), facts }).await;
    }
    sleep(SETTLING).await;
    cluster.kill(4);
    sleep(SETTLING).await;
    cluster.propose(Command::MarkDead { node: NodeId(4) }).await;
    cluster.expect_health(&[], 1).await;
    let (first, placed) = (cluster.node(1), cluster.placed());
    let policy = Policy { only: Some("eu".to_owned()), ..Policy::default() };
    let request =
        PlacementRequest { database: Some("shop".to_owned()), policy: Some(policy), is_dry_run: false };
    let moved = async {
        let catalog = first.host().catalog().expect("it serves");
        while catalog.state().policies().of(&things()).only.is_none() {
            sleep(Duration::from_millis(1)).await;
        }
        let before = cluster.health(1).await;
        assert_eq!(cluster.placed().witness, placed.witness, "the balancer has not seen the policy yet");
        while cluster.placed().witness == placed.witness {
            sleep(Duration::from_millis(1)).await;
        }
        [before, cluster.health(1).await]
    };
    let (accepted, healths) =
        tokio::join!(first.router().placement(request), tokio::time::timeout(SETTLING, moved));
    accepted.expect("accepted");
    for health in healths.expect("the witness leaves for the area") {
        assert_eq!(
            health.get_document("survives").expect("judged").get_i32("nodes").ok(),
            Some(0),
            "{health}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_copy_of_a_kept_drop_is_rebuilt_while_its_witness_moves() {
    let cluster = with_witness_node().await;
    cluster.replicate(2).await;
    let shard = cluster.keep_drop().await;
    let record = || {
        let catalog = cluster.node(1).host().catalog().expect("it serves").state();
        catalog.placement(shard).map(|(record, placed)| (record.keeps(shard), placed.witnesses().count()))
    };
    cluster.add_node(4).await;
    cluster.add_node(5).await;
    sleep(SETTLING).await;
    cluster.kill(2);
    sleep(SETTLING).await;
    let (from, to) = (cluster.node(3).host().witness(shard).map(|own| own.replica), Some(NodeId(4)));
    cluster.propose(Command::MoveWitness { shard, from, to, cancels_seen: 0 }).await;
    sleep(SETTLING).await;
    assert_eq!(record(), Some((true, 2)), "the new witness waits for the silent copy");
    cluster.propose(Command::MarkDead { node: NodeId(2) }).await;
    sleep(4 * SETTLING).await;
    assert_eq!(record(), Some((true, 1)));
    let members = cluster.node(1).host().shard(shard).expect("it is kept").membership();
    assert!(
        members.voters.len() == 3 && members.nodes.values().all(|node| *node != NodeId(2)),
        "{members:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_kept_drop_follows_a_drain_and_a_lower_factor() {
    let cluster = filled(3, SUPPORTED).await;
    let (shard, first) = (cluster.keep_drop().await, cluster.node(1));
    cluster.add_node(4).await;
    (2..=4).for_each(|node| cluster.expire(node));
    cluster.balance();
    first.router().drain_node(NodeId(3)).await.expect("drains");
    cluster.expect_kept(shard, [1, 2, 4]).await;
    assert_eq!(first.router().node_progress(NodeId(3)).await.expect("a node").replicas, 0);
    first.router().set_replication_factor(1).await.expect("valid");
    sleep(4 * SETTLING).await;
    let catalog = first.host().catalog().expect("it serves").state();
    let (record, placed) = catalog.placement(shard).expect("it is kept");
    assert!(record.can_be_restored() && placed.members().count() == 1, "{record:?}");
}

#[tokio::test(start_paused = true)]
async fn a_log_waits_for_a_full_archive_without_its_documents() {
    let cluster = filled(3, SUPPORTED).await;
    let (first, shard) = (cluster.node(1), cluster.shard(1));
    // Background work stops there, and writes go on.
    (1..=3).for_each(|node| cluster.set_free_mib(node, (first.host().disk().reserve_bytes() >> 20) + 8));
    sleep(SETTLING).await;
    first.router().drop_collection(&OperationContext::default(), things()).await.expect("drops");
    sleep(Duration::from_mins(7)).await;
    assert!(first.host().shard(shard).expect("it stays for its log").state().is_vacated);
    (1..=3).for_each(|node| cluster.set_free_mib(node, 1 << 20));
    cluster.balance();
    sleep(2 * SETTLING).await;
    assert!(first.host().shard(shard).is_none());
}
