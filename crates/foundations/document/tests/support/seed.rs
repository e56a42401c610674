//! The seed of a generated test. Each git tree has another one, so that the cases vary and a failure can be repeated.

use std::process::Command;
use std::time::UNIX_EPOCH;

/// `PSDB_SEED`, or else the start of the git tree's hash, or else the time. Prints it.
#[allow(clippy::print_stderr, reason = "a test that fails shows its output")]
pub(crate) fn seed() -> u64 {
    let given = std::env::var("PSDB_SEED").ok().map(|seed| seed.parse().expect("PSDB_SEED is a number"));
    let seed = given.or_else(of_tree).unwrap_or_else(|| UNIX_EPOCH.elapsed().unwrap_or_default().as_secs());
    eprintln!("PSDB_SEED={seed}");
    seed
}

fn of_tree() -> Option<u64> {
    let output = Command::new("git").args(["rev-parse", "HEAD^{tree}"]).output().ok()?;
    u64::from_str_radix(str::from_utf8(output.stdout.get(..8)?).ok()?, 16).ok()
}
