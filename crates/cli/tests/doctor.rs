//! `psdb doctor` on real nodes. The tests of `advice::doctor` have the limits of each check.

use crate::process::{NodeProcess, reserved_address};

fn assert_finds(node: &NodeProcess, expected: &[&str]) {
    let done = node.run(&["doctor"], "");
    let words = Vec::from_iter(done.stdout.split_whitespace()).join(" ");
    assert!(done.code == 1 && words.starts_with("Not ready for production: "), "{words}{}", done.stderr);
    expected
        .iter()
        .for_each(|finding| assert!(words.contains(finding), "{finding} is not in:\n{}", done.stdout));
}

#[test]
fn three_nodes_on_one_machine_are_not_ready_and_a_lost_majority_is_not_checked() {
    let peer = reserved_address();
    let first = NodeProcess::start(&["--peer-listen", &peer]);
    assert!(first.ok(&["status"]).starts_with(concat!("PSDB ", env!("CARGO_PKG_VERSION"), " at ")));
    assert_finds(&first, &["problem copies The data is on 1 node", "ok certificates", "not checked clocks"]);
    let others = [(); 2].map(|()| NodeProcess::start(&["--join", &peer]));
    first.ok(&["node", "replication", "3"]);
    assert_finds(
        &first,
        &["problem machines All copies are on one machine", "problem users On n1, n2 and n3,"],
    );
    drop(others);
    assert_finds(&first, &["problem health", "not checked certificates On n2 and n3,"]);
}

#[test]
fn the_remedies_for_a_backup_work() {
    let node = NodeProcess::start(&[]);
    let location = node.files().path("backup").display().to_string();
    node.ok(&["insert", "shop.orders", "{}"]);
    assert_finds(&node, &["problem backup No backup is known"]);
    node.ok(&["backup", "create", &location]);
    assert_finds(&node, &["has never been verified"]);
    assert_eq!(crate::process::run(&["backup", "verify", &location], "").code, 0);
    node.ok(&["backup", "create", &location]);
    assert_finds(&node, &["ok backup"]);
    node.shell(&[], "db.runCommand({create: 'cache', psdbChangeLog: false})\n");
    assert_finds(&node, &["warning backup Without a change log, test.cache cannot be backed up"]);
}
