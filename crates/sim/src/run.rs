//! A run: clients and faults work concurrently. Then all faults are healed, and the results are checked.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::costs::{Cost, Pattern};
use crate::counts::Counts;
use crate::options::{Kind, Options};
use crate::world::World;
use crate::{cluster, faults, groups_run, large, month};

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
    /// Number of lookups that the directory of keys has answered at least, in a run with operations by a unique key.
    pub lookups: u64,
    /// Number of searches that were answered and checked.
    pub searches: u64,
    /// Number of scans that derived columns have served at least.
    pub column_scans: u64,
    /// What must not have happened.
    pub violations: Vec<String>,
    /// The measurements of a large cluster, or the last state of a month or a cluster with witnesses that has failed.
    pub figures: Vec<String>,
    /// What operations have taken, in a run that counts it.
    pub costs: BTreeMap<Pattern, Cost>,
    /// How often each step and check has happened.
    pub counts: Counts,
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
            Kind::Groups => groups_run::run(&world).await,
            Kind::Cluster => cluster::run(&world).await,
            Kind::Keys => cluster::keys::run(&world).await,
            Kind::Search => cluster::search::run(&world).await,
            Kind::Scenario => cluster::scenario::run(&world).await,
            Kind::Month => month::run(&world).await,
            Kind::Calls(nodes) => large::calls::run(&world, nodes).await,
            Kind::Large(size) => large::run(&world, size).await,
        }
    };
    // Stop at the first violation. It says the most, and the run may take long after it.
    tokio::select! {
        biased;
        () = world.violated.notified() => {}
        () = whole => {}
    }
    if options.kind() != Kind::Groups
        && (options.kind() == Kind::Month || options.has_witnesses())
        && !world.history.lock().violations.is_empty()
    {
        month::state::describe(&world);
    }
    world.nodes.values().for_each(crate::world::node::SimulatedNode::kill);
    report(&world)
}

fn report(world: &World) -> Report {
    let (trace_hash, trace_lines, tail) = world.trace_summary();
    let mut history = world.history.lock();
    if trace_lines >= world.trace_lines_max() {
        history.violation("the trace is too long: the run does not end".to_owned());
    }
    for (disks, count) in world.ledger.lock().quorums.iter().flat_map(|quorums| &quorums.checked) {
        history.counts.add("check: disks at an acknowledgement", &format!("needed {disks}"), *count);
    }
    if let Some(quorums) = world.ledger.lock().quorums.as_ref().filter(|quorums| quorums.checked_vouches > 0)
    {
        history.counts.add("check: disks at an acknowledgement", "of a vouch", quorums.checked_vouches);
    }
    if let Some(quorums) = world.ledger.lock().quorums.as_ref().filter(|quorums| quorums.checked_pairs > 0) {
        history.counts.add("check: disks at an acknowledgement", "both of a pair", quorums.checked_pairs);
    }
    for (what, count) in &world.ledger.lock().witnesses.counts {
        history.counts.add("check: witnesses", what, *count);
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
        lookups: history.lookups,
        searches: history.searches,
        column_scans: history.column_scans,
        violations: history.violations.clone(),
        figures: world.figures(),
        costs: history.costs.clone(),
        counts: history.counts.clone(),
    }
}
