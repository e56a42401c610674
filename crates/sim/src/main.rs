//! `sim`: runs seeds of the simulator. If one fails, it prints the necessary faults, the end of the trace, and the
//! command to repeat the run.
//!
//! The exit code is 0 if no seed has a violation, and otherwise 1. With an injected bug, it is 0 if a seed detects the
//! bug.

use std::io::Write;
use std::ops::Range;
use std::process::ExitCode;
use std::sync::mpsc;

use clap::{Parser, ValueEnum};
use parking_lot::Mutex;
use replica::bugs::{Bug, InjectedBug};
use sim::{CostTable, Counts, Kind, Options, Report, Size};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Run a simulated cluster of PSDB nodes, with simulated time, network and disks.
#[derive(Parser)]
struct Arguments {
    /// Run one seed.
    #[arg(long, conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Run the seeds from A (inclusive) to B (exclusive).
    #[arg(long, value_name = "A..B", value_parser = parse_range)]
    seeds: Option<Range<u64>>,
    /// Run the seeds that failed in the past (`crates/sim/seeds/failed.txt`).
    #[arg(long, conflicts_with_all = ["seed", "seeds", "bug"])]
    known: bool,
    /// Use this kind of run for all seeds: Raft groups, a whole cluster, one with operations by a unique key or with searches, a scenario,
    /// or a month of operation.
    /// Of forty seeds, six run a cluster by default, two run keys, one searches, and two a scenario.
    #[arg(long, value_enum)]
    kind: Option<KindArgument>,
    /// Begin all seeds with two copies and a witness, or with `false` none. By default, four of nineteen seeds do.
    #[arg(long, num_args = 0..=1, default_missing_value = "true", conflicts_with_all = ["model", "calls", "known"])]
    witnesses: Option<bool>,
    /// Simulate a large cluster with this number of nodes, and the loss of the node with the most primaries.
    #[arg(long, value_name = "NODES", conflicts_with_all = ["kind", "faults"])]
    model: Option<u32>,
    /// Number of shards of the large cluster.
    #[arg(long, requires = "model", default_value_t = 2_000)]
    shards: u32,
    /// Number of shards whose primary is on the lost node.
    #[arg(long, requires = "model", default_value_t = 1_000)]
    led: u32,
    /// End when other nodes have taken over. Rebuilding the replicas takes most of the time.
    #[arg(long, requires = "model")]
    no_rebuild: bool,
    /// Count the calls between nodes and the Raft entries of operations, in clusters of these sizes [default: 3,9,18,30]. Fails if those
    /// by a unique key take over 15% more calls than on 9 nodes.
    #[arg(long, value_name = "NODES", num_args = 0.., value_delimiter = ',', default_missing_value = "3,9,18,30")]
    #[arg(value_parser = clap::value_parser!(u32).range(3..), conflicts_with_all = ["kind", "model", "seeds", "known", "bug"])]
    calls: Option<Vec<u32>>,
    /// Number of threads [default: one for each core].
    #[arg(long)]
    threads: Option<usize>,
    /// Number of faults in a run. A month has twice as many steps.
    #[arg(long)]
    faults: Option<u64>,
    /// Also print the end of the trace for seeds without violations.
    #[arg(long)]
    trace: bool,
    /// Number of lines of the trace to print.
    #[arg(long)]
    trace_lines: Option<usize>,
    /// Inject a known bug, and stop at the first seed that detects it. `list` prints all bugs, and `all` injects them
    /// one after the other. Not available in release builds.
    #[arg(long)]
    bug: Option<String>,
}

#[derive(Clone, Copy, ValueEnum)]
enum KindArgument {
    Groups,
    Cluster,
    Keys,
    Search,
    Scenario,
    Month,
}

/// The seeds that failed in the past.
const KNOWN_SEEDS: &str = include_str!("../seeds/failed.txt");
/// For each known bug a seed that has detected it.
const BUG_SEEDS: &str = include_str!("../seeds/bugs.txt");
/// Number of seeds within which an injected bug must be detected.
const BUG_SEEDS_MAX: u64 = 10_000;
/// Number of operations of each kind whose calls are counted.
const COUNTED_OPERATIONS: u64 = 270;
/// Number of seeds between two progress lines.
const PROGRESS_SEEDS: u64 = 1000;

/// The combined results of many seeds.
#[derive(Default)]
struct Totals {
    runs: u64,
    failed: u64,
    answered: u64,
    counts: Counts,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let mut out = std::io::stdout().lock();
    match run_all(&arguments, &mut out) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            // Ignore errors: if the output is closed, the exit code still reports the result.
            let _ = writeln!(out, "{error}");
            ExitCode::FAILURE
        }
    }
}

fn run_all(arguments: &Arguments, out: &mut impl Write) -> std::io::Result<bool> {
    if let Some(sizes) = &arguments.calls {
        return count_calls(sizes, arguments, out);
    }
    match arguments.bug.as_deref() {
        Some("list") => {
            Bug::ALL.iter().try_for_each(|(name, _)| writeln!(out, "{name}"))?;
            return Ok(true);
        }
        Some("all") => return find_all_bugs(arguments, out),
        _ => {}
    }
    let template = template(arguments)?;
    let runs: Runs = match (arguments.seed, &arguments.seeds) {
        _ if arguments.known => Box::new(known_runs(template)?.into_iter()),
        (Some(seed), _) => with_seeds(template, seed..=seed),
        (None, Some(seeds)) => {
            with_seeds(template, arguments.bug.as_deref().and_then(bug_seed).into_iter().chain(seeds.clone()))
        }
        (None, None) => with_seeds(template, 0..100),
    };
    let mut totals = Totals::default();
    run_in_threads(runs, threads(arguments), |options, report| {
        let fails = !report.violations.is_empty();
        totals.runs += 1;
        totals.answered += report.answered;
        totals.counts.merge(&report.counts);
        totals.failed += u64::from(fails);
        if totals.runs.is_multiple_of(PROGRESS_SEEDS) {
            writeln!(out, "{} seeds, {} with violations", totals.runs, totals.failed)?;
        }
        if arguments.seed.is_some() || fails {
            // An injected bug only has to be detected, and `--faults` repeats a run as it is.
            let is_final = expects_failure(arguments) || arguments.faults.is_some();
            print(&if is_final { report } else { smallest(report, options) }, options, arguments, out)?;
        }
        Ok(!(fails && expects_failure(arguments)))
    })?;
    let Totals { runs, failed, answered, counts } = totals;
    write!(out, "{counts}")?;
    writeln!(out, "{runs} seeds, {answered} operations answered, {failed} seeds with violations")?;
    Ok((failed > 0) == expects_failure(arguments))
}

/// Prints the costs of operations in clusters of these sizes. Returns whether they are within their limits.
fn count_calls(sizes: &[u32], arguments: &Arguments, out: &mut impl Write) -> std::io::Result<bool> {
    let usual =
        Options { seed: arguments.seed.unwrap_or(1), operations: COUNTED_OPERATIONS, ..template(arguments)? };
    let (mut table, mut violations) = (CostTable::default(), Vec::new());
    for nodes in sizes {
        let report = sim::run(Options { kind: Some(Kind::Calls(*nodes)), ..usual });
        if report.violations.is_empty() {
            table.0.insert(*nodes, report.costs);
        }
        violations.extend(report.violations);
    }
    violations.extend(table.violations());
    writeln!(out, "{table}")?;
    violations.iter().try_for_each(|violation| writeln!(out, "VIOLATION: {violation}"))?;
    Ok(violations.is_empty())
}

/// Injects the bugs one after the other, each first with the seed that has detected it. Returns whether all were detected.
fn find_all_bugs(arguments: &Arguments, out: &mut impl Write) -> std::io::Result<bool> {
    let mut all_found = true;
    for (name, _) in Bug::ALL {
        let template = Options { bug: find_bug(Some(name))?, ..template(arguments)? };
        let mut found = None;
        let seeds = bug_seed(name).into_iter().chain(0..BUG_SEEDS_MAX);
        run_in_threads(with_seeds(template, seeds), threads(arguments), |_, report| {
            found = (!report.violations.is_empty()).then_some(report.seed);
            Ok(found.is_none())
        })?;
        match found {
            Some(seed) => writeln!(out, "{name}: detected by seed {seed}")?,
            None => writeln!(out, "{name}: NOT detected within {BUG_SEEDS_MAX} seeds")?,
        }
        all_found &= found.is_some();
    }
    Ok(all_found)
}

fn bug_seed(bug: &str) -> Option<u64> {
    let mut pairs = BUG_SEEDS.lines().filter_map(|line| line.split_once(' '));
    let (_, seed) = pairs.find(|(name, _)| *name == bug)?;
    Some(seed.trim().parse().expect("the list has a number behind each name"))
}

/// A line of the list is a seed. It may go on with the options that this seed needs, which then replace the `usual` ones.
fn known_runs(usual: Options) -> std::io::Result<Vec<Options>> {
    let lines = KNOWN_SEEDS.lines().filter_map(|line| line.split('#').next()).map(str::trim);
    let run = |line: &str| {
        let words = ["sim", "--seed"].into_iter().chain(line.split_whitespace());
        let arguments = Arguments::try_parse_from(words).map_err(std::io::Error::other)?;
        let options = if line.contains(' ') { template(&arguments)? } else { usual };
        Ok(Options { seed: arguments.seed.expect("it is the first option"), ..options })
    };
    lines.filter(|line| !line.is_empty()).map(run).collect()
}

type Runs = Box<dyn Iterator<Item = Options> + Send>;

fn with_seeds(template: Options, seeds: impl Iterator<Item = u64> + Send + 'static) -> Runs {
    Box::new(seeds.map(move |seed| Options { seed, ..template }))
}

/// Passes each report to the caller, with the options of its run, until the caller wants no more.
fn run_in_threads(
    runs: Runs,
    threads: usize,
    mut take: impl FnMut(Options, Report) -> std::io::Result<bool>,
) -> std::io::Result<()> {
    let runs = Mutex::new(runs);
    std::thread::scope(|scope| {
        let (reports, finished) = mpsc::channel();
        for _ in 0..threads {
            let (runs, reports) = (&runs, reports.clone());
            scope.spawn(move || {
                loop {
                    let Some(options) = runs.lock().next() else { return };
                    if reports.send((options, sim::run(options))).is_err() {
                        return;
                    }
                }
            });
        }
        drop(reports);
        for (options, report) in finished {
            if !take(options, report)? {
                break;
            }
        }
        Ok(())
    })
}

/// Repeats a run with fewer faults. Returns the report with the fewest faults that still has a violation.
fn smallest(report: Report, options: Options) -> Report {
    if report.violations.is_empty() {
        return report;
    }
    let with = |faults| sim::run(Options { faults, ..options });
    (0..options.faults).map(with).find(|fewer| !fewer.violations.is_empty()).unwrap_or(report)
}

fn print(
    report: &Report,
    options: Options,
    arguments: &Arguments,
    out: &mut impl Write,
) -> std::io::Result<()> {
    let fails = !report.violations.is_empty();
    if arguments.trace || fails {
        report.tail.iter().try_for_each(|line| writeln!(out, "{line}"))?;
    }
    report.figures.iter().try_for_each(|figure| writeln!(out, "{figure}"))?;
    let Report {
        seed,
        faults,
        trace_hash,
        trace_lines,
        answered,
        resent,
        snapshots,
        transactions,
        lookups,
        searches,
        column_scans,
        ..
    } = report;
    writeln!(
        out,
        "seed {seed}: trace {trace_hash:016x} ({trace_lines} lines), {answered} answered, {resent} resent, {snapshots} snapshots, {transactions} transactions, {lookups} lookups, {searches} searches, {column_scans} column scans"
    )?;
    if fails {
        report.schedule.iter().try_for_each(|line| writeln!(out, "  {line}"))?;
        report.violations.iter().try_for_each(|violation| writeln!(out, "  VIOLATION: {violation}"))?;
        writeln!(out, "  repeat: {} --seed {seed}", command(arguments, options, *faults))?;
    }
    Ok(())
}

/// The command with all options that shape a run, except for its seed.
fn command(arguments: &Arguments, options: Options, faults: u64) -> String {
    let Arguments { shards, led, .. } = arguments;
    let witnesses =
        options.witnesses.map_or_else(String::new, |witnesses| format!(" --witnesses {witnesses}"));
    let program = match &arguments.bug {
        Some(bug) => format!("cargo run -p psdb-sim -- --bug {bug}{witnesses}"),
        None => format!("cargo run --release -p psdb-sim --{witnesses}"),
    };
    let rebuild = if arguments.no_rebuild { " --no-rebuild" } else { "" };
    let kind = KindArgument::value_variants().iter().find(|kind| Some(Kind::from(**kind)) == options.kind);
    match (arguments.model, kind.and_then(ValueEnum::to_possible_value)) {
        (Some(nodes), _) => format!("{program} --model {nodes} --shards {shards} --led {led}{rebuild}"),
        (None, Some(kind)) => format!("{program} --kind {} --faults {faults}", kind.get_name()),
        (None, None) => format!("{program} --faults {faults}"),
    }
}

fn threads(arguments: &Arguments) -> usize {
    let cores = || std::thread::available_parallelism().map_or(1, usize::from);
    arguments.threads.unwrap_or_else(cores).max(1)
}

fn template(arguments: &Arguments) -> std::io::Result<Options> {
    let usual = Options::new(0);
    Ok(Options {
        kind: kind(arguments),
        witnesses: arguments.witnesses,
        faults: arguments.faults.unwrap_or(if arguments.model.is_some() { 0 } else { usual.faults }),
        trace_lines: arguments.trace_lines.unwrap_or(usual.trace_lines),
        bug: find_bug(arguments.bug.as_deref().filter(|name| *name != "all"))?,
        ..usual
    })
}

fn kind(arguments: &Arguments) -> Option<Kind> {
    let Arguments { shards, led, no_rebuild, .. } = *arguments;
    let model = arguments.model.map(|nodes| Kind::Large(Size { nodes, shards, led, rebuilds: !no_rebuild }));
    model.or(arguments.kind.map(Kind::from))
}

impl From<KindArgument> for Kind {
    fn from(kind: KindArgument) -> Kind {
        match kind {
            KindArgument::Groups => Kind::Groups,
            KindArgument::Cluster => Kind::Cluster,
            KindArgument::Keys => Kind::Keys,
            KindArgument::Search => Kind::Search,
            KindArgument::Scenario => Kind::Scenario,
            KindArgument::Month => Kind::Month,
        }
    }
}

/// Whether a bug is injected, which a seed must detect.
fn expects_failure(arguments: &Arguments) -> bool {
    arguments.bug.is_some()
}

fn find_bug(name: Option<&str>) -> std::io::Result<InjectedBug> {
    let Some(name) = name else { return Ok(InjectedBug::default()) };
    if !base::IS_DEBUG_BUILD {
        return Err(std::io::Error::other("release builds contain no bugs; build without --release"));
    }
    // Some bugs make owner loops panic, which counts as a detection.
    std::panic::set_hook(Box::new(|_| {}));
    let found = Bug::ALL.into_iter().find(|(known, _)| *known == name);
    match found {
        Some((_, bug)) => Ok(InjectedBug(Some(bug))),
        None => Err(std::io::Error::other(format!("there is no bug {name}"))),
    }
}

fn parse_range(text: &str) -> Result<Range<u64>, String> {
    let (first, end) = text.split_once("..").ok_or("a range has the form A..B")?;
    let number = |text: &str| text.parse::<u64>().map_err(|error| format!("{text}: {error}"));
    Ok(number(first)?..number(end)?)
}
