//! What an operator sees of a node that is only a witness.

use crate::process::{NodeFiles, NodeProcess, reserved_address};

/// The exit code for wrong options.
const OPTIONS: i32 = 2;

fn assert_has(text: &str, expected: &str) {
    assert!(
        Vec::from_iter(text.split_whitespace()).join(" ").contains(expected),
        "{expected} is not in:\n{text}"
    );
}

fn assert_refused(files: &NodeFiles, is_witness: bool, reason: &str) {
    let refused = files.with_variables(&[("PSDB_WITNESS", &is_witness.to_string())]).refuse();
    assert_eq!(refused.code, OPTIONS, "{}", refused.stderr);
    assert_has(&refused.stderr, reason);
}

#[test]
fn a_witness_neither_founds_a_cluster_nor_takes_a_directory_with_copies() {
    let files = NodeFiles::new();
    assert_refused(&files, true, "a witness cannot create a cluster");
    let node = NodeProcess::start_in(&files, &[]);
    node.ok(&["insert", "a.b", "{_id: 1}"]);
    assert_refused(&node.stop(), true, "which is not a witness");
    assert_eq!(NodeProcess::start_in(&files, &[]).ok(&["count", "a.b"]), "1\n");
}

#[test]
fn two_nodes_fail_over_after_the_remedy_of_doctor() {
    let peer = reserved_address();
    let first = NodeProcess::start(&["--peer-listen", &peer, "--replica-set", "rs0"]);
    let second = NodeProcess::start(&["--join", &peer]);
    first.ok(&["insert", "a.b", "{_id: 1}"]);
    assert_has(&first.run(&["doctor"], "").stdout, "`psdb node invite --witness`");
    let invitation = first.ok(&["node", "invite", "--witness"]);
    let witness = NodeProcess::start(&Vec::from_iter(
        invitation.split_whitespace().skip_while(|word| *word != "--join"),
    ));
    assert_has(&first.run(&["node", "drain", "n3", "--yes"], "").stderr, "shards lose their witness");
    first.ok(&["node", "drain", "n3", "--cancel"]);
    assert_has(&first.ok(&["node", "replication", "2"]), "every shard has 2 copies and a witness");
    assert_has(&first.ok(&["status"]), ", witness)");
    assert_has(&first.ok(&["node", "list"]), "1, witness only");
    assert_has(&first.ok(&["shard", "list"]), "n1 n2 (witness n3)");
    let script = "const {config} = db.adminCommand({replSetGetConfig: 1}), {members} = db.adminCommand({replSetGetStatus: 1}); \
                  print(db.hello().hosts.length, config.members[2].arbiterOnly, members[2].stateStr, db.adminCommand({replSetInitiate: config}).ok)";
    assert_has(&first.shell(&["--eval", script], "").stdout, "2 true ARBITER 1");

    first.kill();
    second.ok(&["insert", "a.b", "{_id: 2}"]);
    assert_eq!(witness.ok(&["count", "a.b"]), "2\n");
    assert_refused(&witness.stop(), false, "which is only a witness");
}
