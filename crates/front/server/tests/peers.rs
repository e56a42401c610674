//! A node of the cluster that sends what no correct node sends. The others refuse it and serve their clients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::support::{ask, options};
use base::id::CATALOG_SHARD;
use base::versions::{ClusterVersion, SUPPORTED};
use base::{BootId, CollectionId, HybridClock, IndexId, NodeId, ReplicaId, ShardId, Timestamp};
use bson::{Document, doc};
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use replica::{Transport, Urgency};
use router::peer::{PeerRequest, Peers};
use rpc::{Identity, JoinRequest, Network, NetworkOptions, Security};
use server::{OsEntropy, Server, SystemClock};
use tls::{Credential, Expected, NodeTls};
use tokio::net::TcpStream;

const TIMEOUT: Duration = Duration::from_secs(60);
const HUGE: u64 = i64::MAX as u64;
/// The node under attack, the first of its cluster.
const TARGET: NodeId = NodeId(1);

/// Joins the cluster, and connects like any other node.
async fn connect(server: &Server) -> Network {
    let address = server.peer_address().to_string();
    let security = Arc::new(Security::new(NodeTls::new(None, 0).expect("a node without a certificate")));
    let (private_key, public_key) = tls::new_key_pair().expect("a key");
    let request = JoinRequest {
        name: "attacker".to_owned(),
        listen: "127.0.0.1:1".to_owned(),
        peer: "127.0.0.1:1".to_owned(),
        roles: vec!["router".to_owned()],
        labels: BTreeMap::new(),
        version: "1".to_owned(),
        cluster_name: None,
        token: "attacker".to_owned(),
        versions: SUPPORTED,
        public_key: Some(public_key.into()),
        secret: None,
        protections: None,
    };
    let joined = rpc::join(&address, &security, Expected::Anyone, request, TIMEOUT).await.expect("joins");
    let chain: Vec<Vec<u8>> = joined.certificates.into_iter().map(Vec::from).collect();
    let authority = chain.last().cloned().expect("the cluster has an authority");
    let credential = Credential::new(chain, private_key).expect("a certificate for the key");
    security.tls().set(&credential, &[authority]).expect("valid certificates");
    let identity = Identity { cluster_id: joined.cluster_id, node: joined.node, boot: BootId(1) };
    let clock = HybridClock::new(Arc::new(SystemClock::default()));
    clock.raise_bound(Timestamp::from_millis(clock.wall_ms() + 86_400_000));
    let (clock, options) = (Arc::new(clock), NetworkOptions::default());
    let network = Network::new(identity, Arc::new(OsEntropy), clock, Arc::default(), security, options);
    network.set_addresses(BTreeMap::from([(TARGET, address)]));
    network
}

/// Runs a command that must succeed.
async fn ok(client: &mut TcpStream, command: Document) -> Document {
    let reply = ask(client, "test", command.clone()).await;
    assert_eq!(reply.get_f64("ok").ok(), Some(1.0), "{command}: {reply}");
    reply
}

/// Messages that stop the consensus library, or leave no term for the next election, if it sees them.
fn attacks() -> Vec<Message> {
    let of = |msg_type, term| Message { msg_type, from: 66, term, ..Message::default() };
    let entry = |entry_type, index, data: &'static [u8]| Entry {
        entry_type,
        term: 5,
        index,
        data: data.into(),
        ..Entry::default()
    };
    let append = |index, entry: Entry| Message {
        index,
        log_term: 1,
        commit: HUGE,
        entries: vec![entry].into(),
        ..of(MessageType::MsgAppend, 5)
    };
    vec![
        Message { commit: HUGE, ..of(MessageType::MsgHeartbeat, 5) },
        Message { context: "CampaignTransfer".into(), ..of(MessageType::MsgRequestVote, HUGE) },
        of(MessageType::MsgRequestVote, 0),
        of(MessageType::MsgTimeoutNow, HUGE),
        Message { reject: true, ..of(MessageType::MsgRequestPreVoteResponse, HUGE) },
        append(1, entry(EntryType::EntryNormal, 2, b"no entry")),
        append(1, entry(EntryType::EntryConfChange, 2, b"")),
        append(1_000, entry(EntryType::EntryNormal, 1_001, b"")),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn no_message_of_another_node_stops_the_catalog_or_a_shard() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let server = Server::start(options(directory.path()).resolve().expect("valid")).await.expect("starts");
    let mut client = TcpStream::connect(server.address()).await.expect("connects");
    ok(&mut client, doc! { "create": "first" }).await;
    let attacker = connect(&server).await;
    attacker.call(TARGET, PeerRequest::Status, TIMEOUT).await.expect("the attacker counts as a node");
    // The first shard and its replica have the same number.
    for (shard, replica) in [(CATALOG_SHARD, ReplicaId(1)), (ShardId(100), ReplicaId(100))] {
        for (number, attack) in attacks().into_iter().enumerate() {
            let message = Message { to: replica.get(), ..attack };
            attacker.send(TARGET, shard, vec![message], Urgency::Now);
            attacker.call(TARGET, PeerRequest::Status, TIMEOUT).await.expect("the node runs");
            let name = format!("{shard}-{number}");
            ok(&mut client, doc! { "create": &name }).await;
            ok(&mut client, doc! { "insert": "first", "documents": [{ "_id": &name }] }).await;
        }
    }
    attacker.stop();
    server.stop().await.expect("stops cleanly");
    let server =
        Server::start(options(directory.path()).resolve().expect("valid")).await.expect("starts again");
    let mut client = TcpStream::connect(server.address()).await.expect("connects");
    assert_eq!(ok(&mut client, doc! { "count": "first" }).await.get_i32("n").ok(), Some(16));
    server.stop().await.expect("stops cleanly");
}

#[tokio::test(flavor = "multi_thread")]
async fn catalog_commands_with_impossible_ids_are_answered_and_change_nothing() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let server = Server::start(options(directory.path()).resolve().expect("valid")).await.expect("starts");
    let mut client = TcpStream::connect(server.address()).await.expect("connects");
    ok(&mut client, doc! { "create": "first" }).await;
    let attacker = connect(&server).await;
    let (collection, shard, node) = (CollectionId(HUGE), ShardId(HUGE), NodeId(u32::MAX));
    let first = CollectionId(1);
    let commands = [
        catalog::Command::DropCollection { collection },
        catalog::Command::ReplicaGone { collection: first, replica: ReplicaId(HUGE) },
        catalog::Command::PlaceReplica { shard, node },
        catalog::Command::PlaceReplica { shard: ShardId(100), node },
        catalog::Command::IndexReady { collection: first, index: IndexId(u32::MAX), shard },
        catalog::Command::DropIndexes { collection: first, indexes: vec![IndexId(0), IndexId(u32::MAX)] },
        catalog::Command::ForgetIndexes { collection: first, indexes: vec![IndexId(0)] },
        catalog::Command::RetireReplica { shard: CATALOG_SHARD, node: TARGET },
        catalog::Command::RaiseVersion { to: ClusterVersion::new(u32::MAX) },
    ];
    for command in commands {
        let request = PeerRequest::CatalogWrite(Box::new(command.clone()));
        // It may succeed without an effect, or be refused.
        let _ = attacker.call(TARGET, request, TIMEOUT).await;
        let after = format!("{command:?}");
        ok(&mut client, doc! { "insert": "first", "documents": [{ "after": after }] }).await;
    }
    attacker.stop();
    server.stop().await.expect("stops cleanly");
}
