//! The state that survives simulated processes: random numbers, time, the trace, the nodes and the network.
//!
//! All parts of a run share it. All random numbers come from here, and the scheduler has only one thread. So a run can
//! be replayed.

pub(crate) mod cpu;
pub(crate) mod fence;
pub(crate) mod gates;
pub(crate) mod marks;
pub(crate) mod members;
pub(crate) mod network;
pub(crate) mod node;
pub(crate) mod process;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use base::{Entropy, NodeId, ReplicaId, ShardId};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngCore, SeedableRng};
use tokio::sync::Notify;
use tokio::time::Instant;

use self::gates::Gates;
use self::marks::Marks;
use self::network::Network;
use self::node::SimulatedNode;
use self::process::Process;
use crate::hash::fnv;
use crate::history::History;
use crate::ledger::Ledger;
use crate::options::{Kind, Options};

/// Number of trace lines above which a run counts as endless: a hundred times the usual number.
const TRACE_LINES_MAX: u64 = 1_000_000;

/// Most nodes that a cluster has in a run, including those that replace lost ones.
const CLUSTER_NODES_MAX: u32 = 9;

/// The ids of the nodes that join after a scenario has recovered its five nodes. A recovery skips a thousand ids.
const JOINING_AFTER_RECOVERY: std::ops::Range<u32> = 1_006..1_008;

/// The shared state of a run.
pub(crate) struct World {
    pub(crate) options: Options,
    pub(crate) history: Mutex<History>,
    pub(crate) ledger: Mutex<Ledger>,
    pub(crate) network: Network,
    pub(crate) gates: Gates,
    pub(crate) marks: Mutex<Marks>,
    /// Nodes that start with a replica of each group.
    pub(crate) founders: Vec<NodeId>,
    pub(crate) nodes: BTreeMap<NodeId, SimulatedNode>,
    /// The current nodes of the cluster with the numbers of their machines. The others may join later, or were lost.
    members: Mutex<BTreeMap<NodeId, u32>>,
    /// Number of nodes that have ever joined the cluster.
    joined: AtomicU32,
    /// Whether faults are still being injected.
    pub(crate) is_faulting: AtomicBool,
    /// Whether clients currently only read.
    pub(crate) is_read_only: AtomicBool,
    /// Locked while a membership is changed or a disk is destroyed.
    pub(crate) administration: tokio::sync::Mutex<()>,
    /// Notifies when a replica wins an election.
    pub(crate) elections: Notify,
    /// Notifies when a replica commits an entry.
    pub(crate) commits: Notify,
    /// Notifies when a violation was found.
    pub(crate) violated: Notify,
    next_replica: AtomicU64,
    schedule: Mutex<Vec<String>>,
    figures: Mutex<Vec<String>>,
    random: Mutex<StdRng>,
    trace: Mutex<Trace>,
    started: Instant,
}

#[derive(Default)]
struct Trace {
    hash: u64,
    lines: u64,
    tail: VecDeque<String>,
}

impl World {
    /// Creates the state of a run. Must be called in the run's runtime.
    pub(crate) fn new(options: Options) -> World {
        let mut random = StdRng::seed_from_u64(options.seed);
        let drawn = [1, 3, 3, 3, 3, 3, 3, 5][usize::try_from(random.next_u64() % 8).expect("eight")];
        let numbers = |count: u32| (1..=count).map(NodeId);
        // The additional nodes join later or never.
        let (founders, total) = match options.kind() {
            Kind::Groups if options.has_witnesses() => (3, 4),
            Kind::Groups if drawn == 1 => (1, 3),
            Kind::Groups => (drawn, drawn + 1),
            Kind::Cluster | Kind::Keys | Kind::Search | Kind::Scenario | Kind::Month => {
                (1, CLUSTER_NODES_MAX)
            }
            Kind::Large(size) => (1, size.nodes),
            Kind::Calls(nodes) => (1, nodes),
        };
        let members = match options.kind() {
            Kind::Groups | Kind::Large(_) | Kind::Calls(_) => {
                numbers(total).map(|node| (node, node.get())).collect()
            }
            Kind::Cluster | Kind::Keys | Kind::Search | Kind::Scenario | Kind::Month => BTreeMap::new(),
        };
        let after_recovery = JOINING_AFTER_RECOVERY.map(NodeId).filter(|_| options.kind() == Kind::Scenario);
        let started = Instant::now();
        World {
            options,
            history: Mutex::default(),
            ledger: Mutex::new(Ledger::new(&options)),
            marks: Mutex::default(),
            network: Network::default(),
            gates: Gates::default(),
            founders: numbers(founders).collect(),
            nodes: numbers(total)
                .chain(after_recovery)
                .map(|id| (id, SimulatedNode::new(id, started)))
                .collect(),
            members: Mutex::new(members),
            joined: AtomicU32::new(0),
            is_faulting: AtomicBool::new(true),
            is_read_only: AtomicBool::new(false),
            administration: tokio::sync::Mutex::new(()),
            elections: Notify::new(),
            commits: Notify::new(),
            violated: Notify::new(),
            next_replica: AtomicU64::new(1_000),
            schedule: Mutex::default(),
            figures: Mutex::default(),
            random: Mutex::new(random),
            trace: Mutex::new(Trace { hash: 0xCBF2_9CE4_8422_2325, ..Trace::default() }),
            started,
        }
    }

    /// A random number below `bound`.
    pub(crate) fn choose(&self, bound: u64) -> u64 {
        self.below(bound)
    }

    /// Returns true with a probability of `percent`.
    pub(crate) fn chance(&self, percent: u64) -> bool {
        self.choose(100) < percent
    }

    /// A random element.
    pub(crate) fn pick<T: Copy>(&self, from: &[T]) -> T {
        let at = usize::try_from(self.choose(from.len() as u64)).expect("an index");
        *from.get(at).expect("below the length")
    }

    /// A random element, if there is any.
    pub(crate) fn draw<T>(&self, from: Vec<T>) -> Option<T> {
        let at = usize::try_from(self.choose(from.len().max(1) as u64)).expect("an index");
        from.into_iter().nth(at)
    }

    /// Counts the outcome of a step or a check.
    pub(crate) fn count(&self, what: &str, outcome: &str) {
        self.history.lock().counts.add(what, outcome, 1);
    }

    /// Waits for a random time of up to `max_ms` milliseconds.
    pub(crate) async fn pause(&self, max_ms: u64) {
        match self.choose(max_ms + 1) {
            0 => tokio::task::yield_now().await,
            ms => tokio::time::sleep(Duration::from_millis(ms)).await,
        }
    }

    /// The current nodes of the cluster.
    pub(crate) fn members(&self) -> Vec<NodeId> {
        self.members.lock().keys().copied().collect()
    }

    /// Adds a node to the cluster, with the number of its machine.
    pub(crate) fn add_member(&self, node: NodeId, machine: u32) {
        self.members.lock().insert(node, machine);
        self.joined.fetch_add(1, Ordering::SeqCst);
    }

    /// Removes a node from the cluster. Returns the number of its machine.
    pub(crate) fn remove_member(&self, node: NodeId) -> Option<u32> {
        self.members.lock().remove(&node)
    }

    /// Number of nodes that have ever joined the cluster.
    pub(crate) fn joined(&self) -> u32 {
        self.joined.load(Ordering::SeqCst)
    }

    /// Whether another node can join.
    pub(crate) fn has_room(&self) -> bool {
        usize::try_from(self.joined()).is_ok_and(|joined| joined < self.nodes.len())
    }

    /// A node.
    pub(crate) fn node(&self, id: NodeId) -> &SimulatedNode {
        self.nodes.get(&id).expect("nodes are made with the world")
    }

    /// The running processes with their nodes.
    pub(crate) fn processes(&self) -> Vec<(NodeId, Arc<Process>)> {
        self.nodes.iter().filter_map(|(id, node)| Some((*id, node.process()?))).collect()
    }

    /// A new replica id.
    pub(crate) fn new_replica(&self, shard: ShardId) -> ReplicaId {
        let replica = ReplicaId(self.next_replica.fetch_add(1, Ordering::SeqCst));
        self.ledger.lock().register(replica, shard);
        replica
    }

    /// Records an injected fault.
    pub(crate) fn schedule(&self, what: &str) {
        let at_ms = self.started.elapsed().as_millis();
        self.schedule.lock().push(format!("{at_ms:>6} ms  {what}"));
        self.trace(what);
    }

    /// The injected faults with their times.
    pub(crate) fn schedule_lines(&self) -> Vec<String> {
        self.schedule.lock().clone()
    }

    /// Adds a measurement to the report.
    pub(crate) fn figure(&self, sentence: String) {
        self.figures.lock().push(sentence);
    }

    /// The measurements.
    pub(crate) fn figures(&self) -> Vec<String> {
        self.figures.lock().clone()
    }

    /// Number of trace lines above which the run counts as endless.
    pub(crate) fn trace_lines_max(&self) -> u64 {
        match self.options.kind() {
            Kind::Groups | Kind::Cluster | Kind::Keys | Kind::Search | Kind::Scenario | Kind::Month => {
                TRACE_LINES_MAX
            }
            // Each phase has its own time limit.
            Kind::Large(_) | Kind::Calls(_) => u64::MAX,
        }
    }

    /// Records a violation.
    pub(crate) fn violation(&self, what: impl Into<String>) {
        let what = what.into();
        self.trace(&format!("VIOLATION {what}"));
        self.history.lock().violation(what);
        self.violated.notify_one();
    }

    /// Records the result of a stale read of a list, which must not go backwards.
    pub(crate) fn note_behind(&self, shown_by: &str, boot: u64, list: String, items: Vec<i64>) {
        let key = (shown_by.to_owned(), boot, list.clone());
        let before = self.history.lock().behind.insert(key, items.clone());
        if before.as_ref().is_some_and(|before| !items.starts_with(before)) {
            self.violation(format!("{list} by {shown_by} was {before:?} and then {items:?}"));
        }
    }

    /// Adds a line to the trace and to its hash.
    pub(crate) fn trace(&self, line: &str) {
        let at_ms = self.started.elapsed().as_millis();
        let line = format!("{at_ms:>6} {line}");
        let mut trace = self.trace.lock();
        trace.hash = fnv(trace.hash, line.as_bytes());
        trace.lines += 1;
        if trace.tail.len() >= self.options.trace_lines {
            trace.tail.pop_front();
        }
        trace.tail.push_back(line);
        if trace.lines == self.trace_lines_max() {
            self.violated.notify_one();
        }
    }

    /// The trace's hash, its length in lines, and its last lines.
    pub(crate) fn trace_summary(&self) -> (u64, u64, Vec<String>) {
        let trace = self.trace.lock();
        (trace.hash, trace.lines, trace.tail.iter().cloned().collect())
    }
}

impl Entropy for World {
    fn next_u64(&self) -> u64 {
        self.random.lock().next_u64()
    }
}

pub(crate) async fn sleep_ms(ms: u64) {
    tokio::time::sleep(Duration::from_millis(ms)).await;
}
