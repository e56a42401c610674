//! A run: clients and faults work concurrently. Then all faults are healed, and the results are checked.

use std::future::Future;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use replica::bugs::InjectedBug;

use crate::client::Client;
use crate::groups;
use crate::large::Size;
use crate::world::World;
use crate::{checks_at_end, cluster, faults, large, repair};

/// Simulated time that clients and repairs may take after the last fault, in seconds. If it takes longer, they are
/// stuck.
const HEALED_SECONDS_MAX: u64 = 120;

/// The kind of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Two Raft groups whose replicas clients and administrators use directly. This tests the behaviour within a group.
    Groups,
    /// A whole cluster: nodes join, the catalog places replicas, and clients use routers.
    Cluster,
    /// A whole cluster without random faults, in which one arranged history of transactions happens.
    Scenario,
    /// A large cluster that loses the node with the most primaries. Seeds never select it.
    Large(Size),
}

/// The settings of a run.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The seed of all random numbers.
    pub seed: u64,
    /// The kind of run; `None` if the seed selects it.
    pub kind: Option<Kind>,
    /// Largest number of concurrent clients.
    pub clients: u8,
    /// Smallest number of operations of each client. Clients continue until the faults are over.
    pub operations: u64,
    /// Number of faults.
    pub faults: u64,
    /// Number of lines at the end of the trace that the report contains.
    pub trace_lines: usize,
    /// The known bug to inject.
    pub bug: InjectedBug,
}

/// One of this many seeds runs a whole cluster, which takes longer.
const CLUSTER_SEED_EVERY: u64 = 5;
/// One of this many seeds runs a scenario. It has no divisor in common with their number, so that each gets its turn.
const SCENARIO_SEED_EVERY: u64 = 20;

impl Options {
    /// The kind of run. A bug is injected into the kind that can detect it.
    pub(crate) fn kind(&self) -> Kind {
        if let Some(bug) = self.bug.0 {
            return match bug {
                _ if bug.is_of_scenarios() => Kind::Scenario,
                _ if bug.is_of_clusters() => Kind::Cluster,
                _ => Kind::Groups,
            };
        }
        let said = match self.seed.is_multiple_of(CLUSTER_SEED_EVERY) {
            true => Kind::Cluster,
            false if self.seed % SCENARIO_SEED_EVERY == 1 => Kind::Scenario,
            false => Kind::Groups,
        };
        self.kind.unwrap_or(said)
    }

    /// The default settings for a seed.
    pub fn new(seed: u64) -> Options {
        Options {
            seed,
            kind: None,
            clients: 6,
            operations: 20,
            faults: 10,
            trace_lines: 120,
            bug: InjectedBug::default(),
        }
    }
}

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// Number of faults.
    pub faults: u64,
    /// Hash of all lines of the trace. It is equal for equal seeds and code.
    pub trace_hash: u64,
    /// Number of lines of the trace.
    pub trace_lines: u64,
    /// The last lines of the trace.
    pub tail: Vec<String>,
    /// The injected faults with their times.
    pub schedule: Vec<String>,
    /// Number of answered operations.
    pub answered: u64,
    /// Number of retries.
    pub resent: u64,
    /// Number of committed transactions.
    pub transactions: u64,
    /// Number of answered snapshot reads.
    pub snapshots: u64,
    /// What must not have happened.
    pub violations: Vec<String>,
    /// The measurements of a large cluster as text.
    pub figures: Vec<String>,
}

/// Runs one seed.
pub fn run(options: Options) -> Report {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime needs nothing but memory").block_on(simulate(options))
}

async fn simulate(options: Options) -> Report {
    let world = Arc::new(World::new(options));
    world.network.set_conditions(faults::random_conditions(&world));
    let whole = async {
        match options.kind() {
            Kind::Groups => run_groups(&world).await,
            Kind::Cluster => cluster::run(&world).await,
            Kind::Scenario => cluster::scenario::run(&world).await,
            Kind::Large(size) => large::run(&world, size).await,
        }
    };
    // Stop at the first violation. It says the most, and the run may take long after it.
    tokio::select! {
        biased;
        () = world.violated.notified() => {}
        () = whole => {}
    }
    world.nodes.values().for_each(crate::node::SimulatedNode::kill);
    report(&world)
}

async fn run_groups(world: &Arc<World>) {
    groups::register_founders(world);
    for node in world.members() {
        faults::start(world, node).await;
    }
    let faulting = async {
        run_faults(world, |world| Box::pin(faults::inject(world))).await;
        let _administering = world.administration.lock().await;
        repair::drop_removed_replicas(world).await;
    };
    futures::join!(run_clients(world), faulting);
    checks_at_end::check(world).await;
}

async fn run_clients(world: &Arc<World>) {
    let working = async {
        Client::new(world.clone(), 0).set_up().await;
        let run = |number: u8| {
            let mut client = Client::new(world.clone(), number);
            async move { client.run().await }
        };
        futures::future::join_all(clients(world).map(run)).await;
    };
    tokio::select! {
        biased;
        () = end_in_time(world, working) => {}
        () = keep_dropping_removed_replicas(world) => {}
    }
}

/// The numbers of the clients in a run.
pub(crate) fn clients(world: &World) -> RangeInclusive<u8> {
    1..=2 + u8::try_from(world.choose(u64::from(world.options.clients) - 1)).expect("few")
}

/// Waits for clients, which must finish soon after the faults are over.
pub(crate) async fn end_in_time(world: &World, working: impl Future<Output = ()>) {
    tokio::select! {
        biased;
        () = working => {}
        () = healed_time_is_over(world) => world.violation("the clients are stuck"),
    }
}

/// Starts the faults one after the other, waits until all are over, and heals everything.
pub(crate) async fn run_faults(world: &Arc<World>, inject: impl Fn(Arc<World>) -> BoxFuture<'static, ()>) {
    let mut running: FuturesUnordered<BoxFuture<'static, ()>> = FuturesUnordered::new();
    for _ in 0..world.options.faults {
        let gap_ms = world.pick(&[50, 600, 1_500]);
        let gap = world.pause(gap_ms);
        tokio::pin!(gap);
        loop {
            tokio::select! {
                biased;
                () = &mut gap => break,
                Some(()) = running.next(), if !running.is_empty() => {}
            }
        }
        running.push(inject(world.clone()));
    }
    heal_all(world);
    let ending = async { while running.next().await.is_some() {} };
    tokio::select! {
        biased;
        () = ending => {}
        () = tokio::time::sleep(Duration::from_secs(HEALED_SECONDS_MAX)) => {
            world.violation("a fault or a repair does not end");
        }
    }
    world.is_faulting.store(false, Ordering::SeqCst);
    heal_all(world);
}

/// Repeatedly drops removed replicas that a delayed snapshot created again, while clients may use them. Never returns.
async fn keep_dropping_removed_replicas(world: &Arc<World>) {
    loop {
        tokio::time::sleep(Duration::from_secs(2)).await;
        if !world.is_faulting.load(Ordering::SeqCst) {
            let _administering = world.administration.lock().await;
            repair::drop_removed_replicas(world).await;
        }
    }
}

fn heal_all(world: &World) {
    world.schedule("peace");
    world.network.heal();
    world.nodes.values().for_each(|node| node.clock.correct_time());
    world.network.set_conditions(crate::network::NetworkConditions { delay_ms: 2, ..Default::default() });
}

/// Waits until clients must have finished: some time after the last fault.
async fn healed_time_is_over(world: &World) {
    while world.is_faulting.load(Ordering::SeqCst) {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    tokio::time::sleep(Duration::from_secs(HEALED_SECONDS_MAX)).await;
}

fn report(world: &World) -> Report {
    let (trace_hash, trace_lines, tail) = world.trace_summary();
    let mut history = world.history.lock();
    if trace_lines >= world.trace_lines_max() {
        history.violation("the trace is too long: the run does not end".to_owned());
    }
    Report {
        seed: world.options.seed,
        faults: world.options.faults,
        trace_hash,
        trace_lines,
        tail,
        schedule: world.schedule_lines(),
        answered: history.answered,
        resent: history.resent,
        transactions: history.transactions,
        snapshots: history.snapshots,
        violations: history.violations.clone(),
        figures: world.figures(),
    }
}
