//! The commands of `docs/operate/BACKUP.md` as they are printed, and the backups of earlier releases. `tests/backup` has the other tests.
//!
//! The folders in `backups/` are never written again: if their test fails, users cannot restore their backups. Each has the data of
//! `tests/backup/test_contents.py`, and `.json` has what its restore printed. The passphrase belongs to no real cluster.

use std::path::Path;

use crate::manual::Section;
use crate::process::{NodeFiles, NodeProcess};

#[test]
fn a_backup_of_every_format_is_restored() {
    let (recorded, node) =
        (Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/backups"), NodeProcess::start(&[]));
    let (backup, key) =
        (node.files().path("backup").display().to_string(), node.files().path("key").display().to_string());
    // `verify` leaves a note.
    let copied = std::process::Command::new("cp").arg("-R").arg(recorded.join("1")).arg(&backup).status();
    assert!(copied.expect("cp runs").success());
    std::fs::write(&key, "a recorded backup").expect("written");
    node.ok(&["backup", "verify", &backup, "--key-file", &key]);
    let restored = node.ok(&["backup", "restore", &backup, "--key-file", &key, "--no-expiry", "--json"]);
    assert_eq!(restored, std::fs::read_to_string(recorded.join("1.json")).expect("recorded"));
}

#[test]
fn the_commands_of_the_manual_bring_a_collection_and_a_cluster_back() {
    let (old, new, location) = (NodeProcess::start(&[]), NodeProcess::start(&[]), NodeFiles::new());
    let run = |heading: &str, node: &NodeProcess, count: usize| {
        let mut section = Section::of("docs/operate/BACKUP.md", heading);
        section.replace("/backups/shop", location.path("backup"));
        for _ in 0..count {
            let done = section.run("", &[("PSDB_URI", &node.uri())]);
            assert_eq!(done.code, 0, "{heading}: {}", done.stderr);
            if let Some((_, token)) = done.stdout.split_once("--before ") {
                section.replace("TOKEN", token.trim());
            }
        }
    };
    old.ok(&["insert", "shop.orders", "{_id: 1}"]);
    run("Make a backup", &old, 3);
    old.ok(&["insert", "shop.orders", "{_id: 2}"]);
    assert_eq!(old.shell(&["--eval", "use shop", "--eval", "db.orders.drop()"], "").code, 0);
    run("A collection was dropped by mistake", &old, 3);
    run("Remove old moments", &old, 2);
    run("Monitoring", &old, 1);
    run("All nodes are lost", &new, 1);
    assert_eq!(new.ok(&["count", "shop.orders_restored"]).trim(), "2");
}

#[test]
fn the_commands_of_the_tour_restore_a_new_backup() {
    let (node, mut section) =
        (NodeProcess::start(&[]), Section::of("docs/start/GETTING_STARTED.md", "Backup"));
    node.ok(&["insert", "shop.orders", "{_id: 1}"]);
    for _ in 0..3 {
        let done = section.run("", &[("PSDB_URI", &node.uri())]);
        assert_eq!(done.code, 0, "{}", done.stderr);
    }
    assert_eq!(node.ok(&["count", "shop.orders_restored"]).trim(), "1");
}
