//! The store and the Raft log together, against a model, on a file system that loses power and fails calls.
//!
//! A run is a sequence of processes with random options and operations. Each ends at a random call of the file system, also in the
//! middle of its start. Most ends are power losses. The others are kills, which leave unsynced writes for a later power loss.
//!
//! In a run with encryption, some process turns it on. Keys then change and files are rewritten between the other operations.

mod log_files;
mod node;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;

use storage::Keyring;
use storage::file_system::FileSystem;
use storage::memory::{Accident, MemoryFileSystem, SyncSite};

use self::node::{Choose, End, Model, Node};
use crate::seed::seed;
use crate::support::chooser;

const LOSSES_PER_RUN: u64 = 10;

#[test]
fn power_losses_lose_nothing_that_was_acknowledged() {
    lose_power(false);
}

#[test]
fn nor_do_they_while_encryption_is_turned_on_and_keys_change() {
    lose_power(true);
}

fn lose_power(encrypts: bool) {
    let losses = std::env::var("PSDB_POWER_LOSSES").map_or(400, |losses| losses.parse().expect("a number"));
    for seed in (seed()..).take((losses / LOSSES_PER_RUN) as usize) {
        if let Err(violation) = run(seed, seed.is_multiple_of(4), encrypts, None) {
            panic!("PSDB_SEED={seed}: {violation}");
        }
    }
}

/// A new fsync is found and tried without a change of this test.
#[test]
fn without_any_one_of_the_fsyncs_something_is_lost() {
    let sites: BTreeSet<_> =
        (0..5).flat_map(|seed| run(seed, false, false, None).expect("with all fsyncs")).collect();
    let sites: Vec<_> = sites.into_iter().filter(|site| site.file() != file!()).collect();
    assert!(sites.len() >= 10, "{sites:?}");
    for site in sites {
        let found = (0..5_000).find(|seed| run(*seed, false, false, Some(site)).is_err());
        assert!(found.is_some(), "nothing needs the fsync at {site}");
    }
}

/// Returns the places that have synced. Without threads in the store, a seed repeats its operations and its accidents.
fn run(
    seed: u64,
    has_threads: bool,
    encrypts: bool,
    ignored: Option<SyncSite>,
) -> Result<BTreeSet<SyncSite>, String> {
    // The real folder of `log_files` is synced often, for nothing.
    let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    let (directory, choose) = (directory.expect("a temporary directory"), &mut chooser(seed));
    let (mut system, mut model, mut losses) = (MemoryFileSystem::default(), Model::default(), 0);
    let raft = directory.path().join("raft");
    for pair in raft.ancestors().collect::<Vec<_>>().windows(2).rev() {
        system.create_folder(pair[0], 0).and_then(|()| system.sync_folder(pair[1])).expect("created");
    }
    ignored.into_iter().for_each(|site| system.ignore_syncs_of(site));
    loop {
        if encrypts && !model.keyring.is_on() && choose(3) == 0 {
            model.keyring = Keyring::generate(true);
        }
        let is_last = losses == LOSSES_PER_RUN;
        match process(&system, directory.path(), has_threads, is_last, &mut model, choose) {
            Err(End::Violation(violation)) => return Err(format!("after {losses} losses: {violation}")),
            Err(End::Fault(fault)) if system.failures() == 0 => {
                return Err(format!("after {losses} losses: {fault}"));
            }
            _ if is_last => return Ok(system.sync_sites()),
            _ => system = system.crash(),
        }
        if choose(3) > 0 {
            system.lose_power(choose);
            losses += 1;
        }
    }
}

/// The last process only checks what the others have left.
fn process(
    system: &MemoryFileSystem,
    folder: &Path,
    has_threads: bool,
    is_last: bool,
    model: &mut Model,
    choose: Choose<'_>,
) -> Result<(), End> {
    let is_early = !is_last && choose(5) == 0;
    if is_early {
        plan_accidents(system, 150, choose);
    }
    let mut node = Node::open(system, folder, has_threads, model, choose)?;
    let mut outcome = node.recover(choose);
    if !is_early {
        plan_accidents(system, 30 << choose(5), choose);
    }
    while outcome.is_ok() && !is_last {
        outcome = node.step(choose);
    }
    system.crash();
    outcome
}

fn plan_accidents(system: &MemoryFileSystem, calls_max: u64, choose: Choose<'_>) {
    let calls = 1 + choose(calls_max);
    system.plan(calls, Accident::Crash);
    if let Some(kind) = [ErrorKind::Other, ErrorKind::StorageFull].get(choose(5) as usize) {
        system.plan(choose(calls), Accident::Failure(*kind));
    }
}
