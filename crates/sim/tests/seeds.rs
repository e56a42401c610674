//! Runs fixed seeds, so that every test run has the same faults.

use std::sync::atomic::{AtomicU64, Ordering};

use replica::bugs::{Bug, InjectedBug};
use sim::{CostTable, Counts, Kind, Options, Pattern, SCENARIOS, Size, WITNESS_SCENARIOS, run};

/// Number of seeds in every test run. `.ci/run` adds others for each change.
const SEEDS: u64 = 60;
/// Number of threads.
const THREADS: usize = 2;

/// A run that is short enough for a debug build.
fn short(seed: u64) -> Options {
    Options { clients: 2, operations: 3, faults: 2, ..Options::new(seed) }
}

#[test]
fn no_seed_has_a_violation() {
    let next = AtomicU64::new(0);
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::SeqCst);
            if seed >= SEEDS {
                return;
            }
            let report = run(short(seed));
            let (violations, tail) = (&report.violations, report.tail.join("\n"));
            assert!(violations.is_empty(), "seed {seed}\n{tail}\n{violations:#?}");
            assert!(report.answered > 0, "seed {seed} answered no operation");
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(work);
        }
    });
}

#[test]
fn the_same_seed_replays_the_same_run_and_another_one_does_not() {
    for seed in [7, 68, 100, 432] {
        let first = run(short(seed));
        assert_eq!(first, run(short(seed)));
        assert_ne!(first.trace_hash, run(short(seed + 1)).trace_hash);
    }
}

#[test]
fn a_run_of_a_whole_cluster_can_be_replayed() {
    for seed in [5, 10] {
        let options = Options { kind: Some(Kind::Cluster), ..Options::new(seed) };
        assert_eq!(run(options).trace_hash, run(options).trace_hash, "seed {seed}");
    }
}

#[test]
fn most_snapshot_reads_and_transactions_succeed() {
    let run_cluster = |seed| run(Options { kind: Some(Kind::Cluster), ..Options::new(seed) });
    let reports: Vec<_> = (20..24).map(run_cluster).collect();
    let snapshots: u64 = reports.iter().map(|report| report.snapshots).sum();
    let transactions: u64 = reports.iter().map(|report| report.transactions).sum();
    assert!(snapshots >= 4 && transactions >= 4, "{snapshots} snapshots, {transactions} transactions");
}

#[test]
fn operations_by_a_unique_key_use_the_directory_and_can_be_replayed() {
    let options = Options { kind: Some(Kind::Keys), faults: 0, ..Options::new(1) };
    let report = run(options);
    assert!(report.violations.is_empty(), "{:#?}", report.violations);
    assert!(
        report.lookups > report.answered / 2,
        "{} lookups for {} operations",
        report.lookups,
        report.answered
    );
    assert_eq!(report, run(options));
}

#[test]
fn searches_are_checked_and_can_be_replayed() {
    let options = Options { kind: Some(Kind::Search), clients: 2, faults: 3, ..Options::new(1) };
    let report = run(options);
    assert!(report.violations.is_empty(), "{:#?}", report.violations);
    assert!(
        report.searches > report.answered / 2,
        "{} searches for {} operations",
        report.searches,
        report.answered
    );
    assert!(report.column_scans > 0, "no scan has read columns");
    assert_eq!(report, run(options));
}

#[test]
fn operations_by_a_unique_key_take_no_more_calls_in_a_larger_cluster() {
    let costs = |nodes| {
        let report = run(Options { kind: Some(Kind::Calls(nodes)), operations: 60, ..Options::new(1) });
        assert!(report.violations.is_empty(), "{:#?}", report.violations);
        (nodes, report.costs)
    };
    let mut table = CostTable([9, 12].map(costs).into());
    assert!(table.violations().is_empty(), "{table}");
    // A read that asks all nodes exceeds the limit.
    for costs in table.0.values_mut() {
        costs.insert(Pattern::ReadByKey, costs[&Pattern::NewestTen]);
    }
    assert_eq!(table.violations().len(), 1, "{table}");
}

#[test]
fn months_keep_their_promises_and_can_be_replayed() {
    let month = |seed| run(Options { kind: Some(Kind::Month), ..Options::new(seed) });
    let checks = [
        ("check: disks at an acknowledgement", "needed 2"),
        ("check: confined databases", "nodes abroad searched"),
        ("check: loss of a node", "without a fault"),
        ("check: acknowledged writes", "collections read"),
    ];
    let (mut reports, mut counts) = (Vec::new(), Counts::default());
    // Any new message changes the steps that a seed draws, so six months may not reach each check.
    while reports.len() < 6 || checks.iter().any(|(check, outcome)| counts.get(check, outcome) == 0) {
        assert!(reports.len() < 16, "one of {checks:?} has not run:\n{counts}");
        let report = month(reports.len() as u64);
        assert!(report.violations.is_empty(), "seed {}: {:#?}", report.seed, report.violations);
        counts.merge(&report.counts);
        reports.push(report);
    }
    assert_eq!(reports[0], month(0));
}

#[test]
fn each_check_of_a_month_detects_its_bug() {
    for (bug, violation) in [
        (Bug::DeadNodesLowerQuorum, "are no majority of"),
        (Bug::FailureQuotesValue, "a value is abroad"),
        (Bug::FullDiskCountsAsVoter, "says that it survives"),
    ] {
        let month = |seed| run(Options { bug: InjectedBug(Some(bug)), ..Options::new(seed) });
        let mut violations = (0..1_000).flat_map(|seed| month(seed).violations);
        assert!(violations.any(|what| what.contains(violation)), "{bug:?} was not detected");
    }
}

#[test]
fn no_scenario_has_a_violation() {
    for (witnesses, count) in [(Some(false), SCENARIOS), (Some(true), WITNESS_SCENARIOS)] {
        for seed in 0..count as u64 {
            let report = run(Options { kind: Some(Kind::Scenario), witnesses, ..Options::new(seed) });
            assert!(report.violations.is_empty(), "seed {seed}: {:#?}", report.violations);
        }
    }
}

#[test]
fn runs_with_witnesses_compare_their_logs_and_can_be_replayed() {
    for kind in [Kind::Groups, Kind::Cluster, Kind::Month] {
        let options = Options { kind: Some(kind), witnesses: Some(true), ..short(1) };
        let report = run(options);
        assert!(report.violations.is_empty(), "{kind:?}: {:#?}", report.violations);
        assert!(report.counts.get("check: witnesses", "logs compared with the copies") > 0, "{kind:?}");
        assert_eq!(report, run(options));
    }
}

#[test]
fn every_shard_of_a_lost_node_fails_over_within_seconds() {
    let size = Size { nodes: 10, shards: 60, led: 40, rebuilds: true };
    let options = Options { kind: Some(Kind::Large(size)), faults: 0, ..Options::new(1) };
    let report = run(options);
    assert!(report.violations.is_empty(), "{:#?}\n{:#?}", report.figures, report.violations);
    assert_eq!(report.trace_hash, run(options).trace_hash);
}

/// Some of the known bugs, which the first seeds detect. `sim --bug all` injects all of them.
#[test]
fn an_injected_bug_is_detected() {
    for bug in [Bug::AnswerBeforeFsync, Bug::EvaluateWithoutOverlay, Bug::RetryRecordLost] {
        let is_noticed = |seed| {
            let options = Options { bug: InjectedBug(Some(bug)), ..Options::new(seed) };
            !run(options).violations.is_empty()
        };
        assert!((0..1_000).any(is_noticed), "{bug:?} was not detected");
    }
}

#[test]
fn a_recovery_from_the_longest_log_is_detected() {
    let bug = InjectedBug(Some(Bug::RecoverFromLongestLog));
    let mut reports =
        (20..38).map(|seed| run(Options { kind: Some(Kind::Scenario), bug, ..Options::new(seed) }));
    assert!(reports.any(|report| report.violations.iter().any(|what| what.contains("the_longest_log"))));
}

/// Runs `count node=N`, which prints the round trips and fsyncs that a client of that node waits for.
struct Rounds;

impl goldenscript::Runner for Rounds {
    type Command = goldenscript::Command;

    fn run(
        &mut self,
        command: &goldenscript::Command,
        _: &goldenscript::Context,
    ) -> Result<String, Box<dyn std::error::Error>> {
        let node = command.consume_args().take_key("node").ok_or("no node")?.parse()?;
        let options = Options {
            kind: Some(Kind::Scenario),
            witnesses: Some(false),
            counts_rounds_on: Some(node),
            ..Options::new(6)
        };
        let report = run(options);
        assert!(report.violations.is_empty(), "{:#?}", report.violations);
        Ok(report.figures.join("\n"))
    }
}

#[test]
fn operations_take_the_recorded_round_trips_and_fsyncs() {
    goldenscript::run(&mut Rounds, "tests/scripts/rounds").expect("the script runs");
}
