//! The lower bound for the duration of a replicated write by a single client on this machine: two empty round trips
//! on the stream between nodes, and one fdatasync while two other files are synced.
//!
//! Run `cargo run --release -p psdb-rpc --example floor -- DIRECTORY`, and compare the result with
//! `psdb bench --workload insert --clients 1` on three nodes whose data is in the same file system. Prints medians in
//! microseconds.

#![expect(clippy::print_stdout, reason = "that is what it is for")]

use std::fs::OpenOptions;
use std::io::{Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Barrier};
use std::time::{Duration, Instant};

use base::{BootId, Clock, Entropy, HybridClock, Interrupt, LogIndex, MonoTime, NodeId, ShardId};
use futures::future::BoxFuture;
use raft::eraftpb::Message;
use replica::SnapshotReceiver;
use replica::snapshot::{NotInstalled, SnapshotHeader};
use router::peer::{PeerFailure, PeerReply, PeerRequest, Peers};
use rpc::{
    Applicant, Greeting, Identity, JoinReply, JoinRequest, Network, NetworkOptions, Security, Service, serve,
};
use storage::Fault;
use tokio::net::TcpListener;
use tokio::sync::watch;

const ROUND_TRIPS: usize = 4_000;
const SYNCS: usize = 1_000;
/// Bytes that one write adds to a log, for a document of 1 KB.
const WRITE_BYTES: usize = 1_200;
const FILE_BYTES: usize = 8 << 20;
const FILES: usize = 3;

/// Replies at once.
struct Echo;

#[derive(Default)]
struct Counting(AtomicU64);

impl Entropy for Counting {
    fn next_u64(&self) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed)
    }
}

struct Wall(Instant);

impl Clock for Wall {
    fn monotonic(&self) -> MonoTime {
        MonoTime(self.0.elapsed())
    }

    fn wall_ms(&self) -> i64 {
        0
    }
}

impl Service for Echo {
    fn receive(&self, _: NodeId, _: ShardId, _: Vec<Message>) {}

    fn handle(
        &self,
        _: NodeId,
        _: PeerRequest,
        _: Interrupt,
    ) -> BoxFuture<'_, Result<PeerReply, PeerFailure>> {
        Box::pin(async move { Ok(PeerReply::Index(LogIndex(1))) })
    }

    fn begin_snapshot(
        &self,
        _: NodeId,
        _: SnapshotHeader,
    ) -> BoxFuture<'_, Result<SnapshotReceiver, NotInstalled>> {
        Box::pin(async move { Err(NotInstalled::Damaged) })
    }

    fn install_snapshot(&self, _: SnapshotReceiver) -> BoxFuture<'_, Result<Message, NotInstalled>> {
        Box::pin(async move { Err(NotInstalled::Damaged) })
    }

    fn fault(&self, fault: Fault) {
        panic!("there is no store here: {fault}");
    }

    fn join(&self, _: JoinRequest, _: Applicant) -> BoxFuture<'_, base::Result<JoinReply>> {
        Box::pin(
            async move { Err(base::Error::new(base::Code::ILLEGAL_OPERATION, "there is no cluster here")) },
        )
    }

    fn greet(&self) -> BoxFuture<'_, Greeting> {
        Box::pin(async move {
            Greeting {
                cluster_id: None,
                node: None,
                name: "floor".to_owned(),
                version: "0".to_owned(),
                empty: true,
                versions: None,
            }
        })
    }
}

fn identity(node: u32) -> Identity {
    Identity { cluster_id: "floor".to_owned(), node: NodeId(node), boot: BootId(u64::from(node)) }
}

/// Connections without TLS.
fn security() -> Arc<Security> {
    Arc::new(Security::new(tls::NodeTls::new(None, 0).expect("a key")))
}

/// Sequential round trips from one node to another, like those of a single client.
async fn round_trips() -> Vec<Duration> {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    let (_known, served) = watch::channel(Some(identity(2)));
    let clock = || Arc::new(HybridClock::new(Arc::new(Wall(Instant::now()))));
    tokio::spawn(serve(
        listener,
        served,
        clock(),
        Arc::default(),
        security(),
        Arc::new(Echo),
        Box::pin(std::future::pending()),
    ));
    let (entropy, options) = (Arc::new(Counting::default()), NetworkOptions::default());
    let network = Network::new(identity(1), entropy, clock(), Arc::default(), security(), options);
    network.set_local(Arc::new(Echo));
    network.set_addresses([(NodeId(2), address)].into());
    let mut times = Vec::with_capacity(ROUND_TRIPS);
    while times.len() < ROUND_TRIPS {
        let start = Instant::now();
        match network.call(NodeId(2), PeerRequest::CatalogIndex, Duration::from_secs(5)).await {
            Ok(_) => times.push(start.elapsed()),
            // The connection is still being made.
            Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    }
    times
}

/// Writes and syncs three files concurrently, again and again. Returns how long each sync of the first file took.
fn syncs(directory: &Path) -> Vec<Duration> {
    let barrier = Arc::new(Barrier::new(FILES));
    let sync = |number: usize| {
        let (barrier, path) = (barrier.clone(), directory.join(format!("floor-{number}")));
        std::thread::spawn(move || sync_again_and_again(&path, &barrier))
    };
    let threads: Vec<_> = (0..FILES).map(sync).collect();
    let mut times: Vec<_> = threads.into_iter().map(|thread| thread.join().expect("no panic")).collect();
    times.swap_remove(0)
}

fn sync_again_and_again(path: &PathBuf, barrier: &Barrier) -> Vec<Duration> {
    let mut file = OpenOptions::new().create(true).truncate(true).write(true).open(path).expect("a new file");
    file.write_all(&vec![1; FILE_BYTES]).and_then(|()| file.sync_all()).expect("room for a file");
    file.seek(SeekFrom::Start(0)).expect("a file");
    let block = [7_u8; WRITE_BYTES];
    let mut times = Vec::with_capacity(SYNCS);
    for _ in 0..SYNCS {
        barrier.wait();
        let start = Instant::now();
        file.write_all(&block).and_then(|()| file.sync_data()).expect("the file can be written");
        times.push(start.elapsed());
    }
    std::fs::remove_file(path).expect("the file is there");
    times
}

fn median_us(mut times: Vec<Duration>) -> f64 {
    times.sort_unstable();
    times.get(times.len() / 2).map_or(0.0, |time| time.as_secs_f64() * 1e6)
}

#[tokio::main]
async fn main() {
    let directory = PathBuf::from(std::env::args().nth(1).unwrap_or_else(|| ".".to_owned()));
    let round_trip = median_us(round_trips().await);
    let sync = median_us(tokio::task::spawn_blocking(move || syncs(&directory)).await.expect("no panic"));
    println!("round trip {round_trip:.0} us, fdatasync beside two others {sync:.0} us");
    println!("two round trips and one fdatasync: {:.0} us", 2.0 * round_trip + sync);
}
