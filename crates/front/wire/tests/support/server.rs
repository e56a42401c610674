//! A server of the wire protocol with a router that records its calls.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::{Clock, Entropy, MonoTime};
use bson::Document;
use tokio::runtime::Runtime;
use wire::{Facts, Machine, Settings, WireState};

use super::recorder::Recorder;

/// A running server with its runtime.
pub(crate) struct TestServer {
    pub(crate) runtime: Runtime,
    pub(crate) address: SocketAddr,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) state: Arc<WireState>,
}

impl TestServer {
    pub(crate) fn start(settings: Settings) -> TestServer {
        TestServer::with_clock(settings, Arc::new(FixedClock))
    }

    pub(crate) fn with_clock(settings: Settings, clock: Arc<dyn Clock>) -> TestServer {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime starts");
        let recorder = Arc::new(Recorder::default());
        let state = Arc::new(WireState::new(
            recorder.clone(),
            Arc::new(FixedFacts),
            clock,
            Arc::new(CountingEntropy::default()),
            settings,
        ));
        let listener =
            runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).expect("loopback has a free port");
        let address = listener.local_addr().expect("a bound socket has an address");
        runtime.spawn(wire::serve(state.clone(), listener));
        TestServer { runtime, address, recorder, state }
    }
}

struct FixedClock;

impl Clock for FixedClock {
    fn monotonic(&self) -> MonoTime {
        MonoTime(std::time::Duration::from_secs(100))
    }

    fn wall_ms(&self) -> i64 {
        1_700_000_000_000
    }
}

#[derive(Default)]
struct CountingEntropy(AtomicU64);

impl Entropy for CountingEntropy {
    fn next_u64(&self) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed)
    }
}

struct FixedFacts;

impl Facts for FixedFacts {
    fn host_name(&self) -> String {
        "host".to_owned()
    }

    fn memory(&self) -> (u64, u64) {
        (64 << 20, 128 << 20)
    }

    fn page_faults(&self) -> u64 {
        5
    }

    fn effort(&self) -> monitoring::history::Effort {
        monitoring::history::Effort::default()
    }

    fn disk(&self) -> (u64, u64) {
        (1 << 30, 4 << 30)
    }

    fn machine(&self) -> Machine {
        Machine { memory_bytes: 8 << 30, cores: 2, os_name: "Linux".into(), os_version: "6.0".into() }
    }

    fn arguments(&self) -> Vec<String> {
        vec!["psdb".to_owned(), "start".to_owned()]
    }

    fn parsed_options(&self) -> Document {
        bson::doc! { "net": { "port": 27_017 } }
    }

    fn log_entries(&self, _: tracing::Level, _: i64) -> Vec<Arc<wire::LogEntry>> {
        Vec::new()
    }

    fn recent_log(&self) -> Vec<String> {
        vec!["first line".to_owned()]
    }

    fn set_log_level(&self, _: i32) {}

    fn status(&self) -> Document {
        Document::new()
    }
}
