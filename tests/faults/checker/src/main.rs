//! The checker of the fault campaign: reads the histories of a real cluster's clients, and checks whether a correct
//! database can produce them.
//!
//! `fault-checker DIRECTORY|FILE...` reads the given files and the `history-*.jsonl` of the given directories. It
//! checks them in three independent ways: direct checks of each list (`lists`) and counter (`counters`), which describe
//! the problem; a search for an order of each key's operations (`linearizable`); and the dependency cycles that `adya`
//! finds in all lists (`cycles`). So one bug of the database may be reported several times. Transactions are in files of their own,
//! `transactions-*.jsonl` (`transactions`). At the end, it prints a summary (`report`).
//!
//! The exit code is 0 without anomalies, 1 with anomalies, and 2 if the input cannot be read. docs/internals/FAULT_TESTS.md describes
//! how to run the campaign.

mod counters;
mod cycles;
mod history;
mod linearizable;
mod lists;
mod report;
mod transactions;

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use history::History;
use report::{Anomaly, Summary};

const ANOMALIES: u8 = 1;
const UNREADABLE: u8 = 2;

fn main() -> ExitCode {
    let arguments: Vec<PathBuf> = std::env::args_os().skip(1).map(PathBuf::from).collect();
    match run(&arguments, &mut io::stdout().lock()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(ANOMALIES),
        Err(error) => {
            // Ignore errors: there is nowhere to report them.
            let _ = writeln!(io::stderr(), "fault-checker: {error}");
            ExitCode::from(UNREADABLE)
        }
    }
}

/// Checks the histories and prints the summary. Returns whether there is no anomaly.
fn run(arguments: &[PathBuf], output: &mut impl Write) -> Result<bool, String> {
    if arguments.is_empty() {
        return Err("usage: fault-checker DIRECTORY|FILE...".into());
    }
    let history = History::read(arguments)?;
    let (anomalies, unverified) = check(&history);
    let transactions = transactions::check(&history::files(arguments, "transactions-")?)?;
    let summary =
        Summary { history: &history, anomalies: &anomalies, unverified, transactions: &transactions };
    write!(output, "{summary}").map_err(|error| error.to_string())?;
    Ok(anomalies.is_empty() && transactions.anomalies.is_empty())
}

/// Returns all anomalies, those with the best descriptions first, and the number of unverified appends.
fn check(history: &History) -> (Vec<Anomaly<'_>>, usize) {
    let (mut anomalies, mut unverified) = (Vec::new(), 0);
    for (key, operations) in &history.lists {
        let findings = lists::check(key, operations);
        anomalies.extend(findings.anomalies);
        unverified += findings.unverified;
    }
    anomalies.extend(history.counters.iter().flat_map(|(key, operations)| counters::check(key, operations)));
    anomalies.extend(history.lists.iter().filter_map(|(key, each)| linearizable::check_list(key, each)));
    anomalies
        .extend(history.counters.iter().filter_map(|(key, each)| linearizable::check_counter(key, each)));
    anomalies.extend(cycles::check(&history.lists));
    (anomalies, unverified)
}
