//! A new replica on another node gets its state as a snapshot, and everything after that as Raft messages.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::limits::SNAPSHOTS_AT_A_TIME;
use base::versions::SUPPORTED;
use base::{Code, CollectionId, Epoch, Interrupt, NodeId, ReplicaId, ShardId};
use catalog::{Command, NodeFacts};
use futures::future::BoxFuture;
use query::state::ShardState;
use raft::eraftpb::Message;
use replica::pace::Priority;
use replica::snapshot::{NotInstalled, SnapshotHeader, SnapshotOffer};
use replica::transport::{Transport, Urgency};
use replica::{CompactionPolicy, HostOptions, MemberChange, Membership, SnapshotReceiver, ThreadSpawner};
use router::Host;
use router::peer::{PeerFailure, PeerReply, PeerRequest};
use rpc::{Applicant, Greeting, JoinReply, JoinRequest, Network, NetworkOptions, Presence, Service};
use storage::Fault;
use storage::memory::{MemoryDisk, MemoryLogWriter};
use tokio::sync::watch;

use super::support::{Counting, NOW_MS, Node, clock, eventually, identity, patient, without_certificate};

/// Its snapshots have the priority of a repair. Those of all higher shards are held at their start.
const REPAIRED: ShardId = ShardId(100);

struct Prioritized(Network);

impl Transport for Prioritized {
    fn send(&self, to: NodeId, shard: ShardId, messages: Vec<Message>, urgency: Urgency) {
        Transport::send(&self.0, to, shard, messages, urgency);
    }

    fn send_snapshot(&self, to: NodeId, offer: SnapshotOffer) {
        if offer.header.shard == REPAIRED {
            offer.task().set_priority(Priority::Repair);
        }
        self.0.send_snapshot(to, offer);
    }
}

/// Passes everything to the replicas of a node, and counts the snapshots that it holds until the flag is set.
#[derive(Default)]
struct Replicas(OnceLock<Host>, AtomicUsize, watch::Sender<bool>);

impl Replicas {
    fn host(&self) -> &Host {
        self.0.get().expect("started before other nodes know the address")
    }
}

impl Service for Replicas {
    fn receive(&self, from: NodeId, shard: ShardId, messages: Vec<Message>) {
        messages.into_iter().for_each(|message| self.host().receive(from, shard, message));
    }

    fn handle(
        &self,
        _: NodeId,
        _: PeerRequest,
        _: Interrupt,
    ) -> BoxFuture<'_, Result<PeerReply, PeerFailure>> {
        Box::pin(async move { Err(PeerFailure::Unreachable("this test sends no requests".to_owned())) })
    }

    fn begin_snapshot(
        &self,
        from: NodeId,
        header: SnapshotHeader,
    ) -> BoxFuture<'_, Result<SnapshotReceiver, NotInstalled>> {
        Box::pin(async move {
            if header.shard > REPAIRED {
                self.1.fetch_add(1, Ordering::SeqCst);
                self.2.subscribe().wait_for(|is_released| *is_released).await.expect("the sender exists");
            }
            self.host().begin_snapshot(from, header).await
        })
    }

    fn install_snapshot(&self, receiver: SnapshotReceiver) -> BoxFuture<'_, Result<Message, NotInstalled>> {
        Box::pin(self.host().install_snapshot(receiver))
    }

    fn fault(&self, fault: Fault) {
        panic!("no store fails here: {fault}");
    }

    fn join(&self, _: JoinRequest, _: Applicant) -> BoxFuture<'_, base::Result<JoinReply>> {
        Box::pin(async move { Err(base::Error::bad_value("no node joins in this test")) })
    }

    fn greet(&self) -> BoxFuture<'_, Greeting> {
        Box::pin(async move {
            let name = String::new();
            Greeting {
                cluster_id: None,
                node: None,
                name: name.clone(),
                version: name,
                empty: false,
                versions: None,
            }
        })
    }
}

async fn start(node: u32, options: NetworkOptions) -> Node<Replicas> {
    let identity = identity("blue", node, u64::from(node));
    let presence = Arc::new(Presence::default());
    let (clock, entropy) = (clock(NOW_MS), Arc::new(Counting::default()));
    let security = without_certificate();
    let network =
        Network::new(identity.clone(), entropy, clock.clone(), presence.clone(), security.clone(), options);
    let (store, log) = MemoryDisk::new().open().expect("the disk opens");
    let log = Arc::new(log);
    let spawner = ThreadSpawner::new(tokio::runtime::Handle::current(), 1).expect("a thread starts");
    let options = HostOptions {
        node: identity.node,
        store: Arc::new(store),
        raft_log: log.clone(),
        log_writer: Arc::new(MemoryLogWriter::new(log)),
        clock: clock.clone(),
        entropy: Arc::new(Counting::default()),
        spawner: Arc::new(spawner),
        transport: Arc::new(Prioritized(network.clone())),
        trace: None,
        compaction: CompactionPolicy::default(),
        bug: Default::default(),
    };
    let service = Arc::new(Replicas::default());
    let host = Host::start(options).await.expect("the host starts");
    assert!(service.0.set(host).is_ok());
    Node::serve(identity, "127.0.0.1:0", network, clock, presence, security, service).await
}

fn put(node: u32, listen: &str) -> Command {
    let facts = NodeFacts {
        name: format!("n{node}"),
        listen: listen.to_owned(),
        peer: String::new(),
        storage: true,
        witness: false,
        protections: Default::default(),
        labels: Default::default(),
        versions: SUPPORTED,
    };
    Command::JoinNode { token: format!("t{node}"), facts }
}

/// A leader whose state does not fit into one chunk, and a second node that knows its address.
async fn leader_and_other(options: NetworkOptions) -> (Node<Replicas>, Node<Replicas>) {
    let (one, two) = (start(1, options).await, start(2, options).await);
    let sole = Membership::sole_voter(ReplicaId(1), one.id);
    let catalog = one.service.host().create_catalog(ReplicaId(1), &sole, Default::default());
    let catalog = catalog.await.expect("the catalog starts");
    for node in 0..20 {
        catalog.write(put(node, &"x".repeat(50_000))).await.expect("written");
    }
    two.knows([(one.id, one.address.as_str())]);
    (one, two)
}

async fn learn(one: &Node<Replicas>, two: &Node<Replicas>) {
    let catalog = one.service.host().catalog().expect("started");
    let learner = MemberChange::AddLearner(ReplicaId(2), two.id);
    catalog.change_membership(catalog.membership(), vec![learner]).await.expect("added");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_replica_on_another_node_gets_a_snapshot_and_votes() {
    let (one, two) = leader_and_other(patient()).await;
    one.knows([(two.id, two.address.as_str())]);
    learn(&one, &two).await;
    let (leader, learner) = (one.service.host(), two.service.host());
    eventually(|| learner.catalog().is_some()).await;
    let catalog = leader.catalog().expect("started");
    // The promotion is refused until the leader knows how far the new replica is.
    let promote =
        || catalog.change_membership(catalog.membership(), vec![MemberChange::Promote(ReplicaId(2))]);
    while let Err(error) = promote().await {
        assert_eq!(error.code, Code::CONFLICTING_OPERATION_IN_PROGRESS);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    // From now on, both nodes must fsync a write before it is acknowledged.
    catalog.write(put(50, "both")).await.expect("written");
    let applied = catalog.applied_index();
    eventually(|| learner.catalog().is_some_and(|other| other.applied_index() >= applied)).await;
    assert_eq!(learner.catalog().expect("there").membership().voters, [ReplicaId(1), ReplicaId(2)]);
    let shards: Vec<_> = learner.replicas().into_iter().map(|status| status.name.shard).collect();
    assert_eq!(shards, [CATALOG_SHARD]);
    one.stop().await;
    two.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_that_does_not_arrive_is_offered_again() {
    let (one, two) = leader_and_other(patient()).await;
    // No node serves this address, so the first attempts fail.
    one.knows([(two.id, "127.0.0.1:1")]);
    learn(&one, &two).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(two.service.host().catalog().is_none());
    one.knows([(two.id, two.address.as_str())]);
    eventually(|| two.service.host().catalog().is_some()).await;
    one.stop().await;
    two.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn moves_wait_for_a_slot_without_failing_and_delay_no_repair() {
    let (one, two) = leader_and_other(patient()).await;
    one.knows([(two.id, two.address.as_str())]);
    let three = start(3, patient()).await;
    three.knows([(two.id, two.address.as_str())]);
    two.knows([(one.id, one.address.as_str()), (three.id, three.address.as_str())]);
    let copy = async |from: &Node<Replicas>, shard: u64| {
        let (leader, learner) = (ReplicaId(2 * shard), ReplicaId(2 * shard + 1));
        let (sole, state) =
            (Membership::sole_voter(leader, from.id), ShardState::new(CollectionId(1), Epoch(1)));
        let created =
            from.service.host().create_replica(ShardId(shard), leader, &sole, state.initial_batch());
        let replica = created.await.expect("created");
        eventually(|| replica.is_leader()).await;
        // The lease begins when the term's first entry is committed. A change needs it applied, and a read waits for that.
        replica.read().await.expect("the sole voter leads");
        let learner = MemberChange::AddLearner(learner, two.id);
        replica.change_membership(replica.membership(), vec![learner]).await.expect("added");
    };
    for shard in (REPAIRED.get() + 1..).take(SNAPSHOTS_AT_A_TIME + 1) {
        copy(&one, shard).await;
    }
    let (moves, receiver) = (|| two.service.1.load(Ordering::SeqCst), two.service.host());
    eventually(|| moves() == SNAPSHOTS_AT_A_TIME).await;
    let refused = ShardId(2 * REPAIRED.get());
    copy(&three, refused.get()).await;
    let scheduler = three.service.host().scheduler();
    // A task has a rate when its offer has lasted for two probes.
    eventually(|| {
        scheduler.tasks().iter().any(|task| task.shard == Some(refused) && task.bytes_per_s.is_some())
    })
    .await;
    copy(&one, REPAIRED.get()).await;
    learn(&one, &two).await;
    eventually(|| receiver.shard(REPAIRED).is_some() && receiver.catalog().is_some()).await;
    assert_eq!(moves(), SNAPSHOTS_AT_A_TIME);
    two.service.2.send_replace(true);
    eventually(|| receiver.shard(refused).is_some()).await;
    assert_eq!(three.network.snapshot_counts().failed.load(Ordering::Relaxed), 0);
    three.stop().await;
    one.stop().await;
    two.stop().await;
}
