//! What the command line says while a cluster loses its nodes.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::recover::{await_copies, three_nodes, until};

#[test]
fn status_and_waiting_commands_tell_that_the_majority_is_lost() {
    let [first, second, third] = three_nodes();
    first.ok(&["insert", "shop.orders", "{_id: 1}"]);
    await_copies(&first, 3);
    let code = |arguments: &[&str]| first.run(&[&["status"], arguments].concat(), "").code;
    until("a healthy cluster", || code(&["--check", "warning"]) == 0);

    third.kill();
    until("a primary for each shard", || code(&["--check"]) == 0);
    assert_eq!(code(&["--check", "warning"]), 1);

    // At once, while the survivor may still take itself for a primary.
    second.kill();
    let page = first.ok(&["status"]);
    let row = |start: &str| page.lines().skip(1).find(|line| line.contains(start)).unwrap_or_default();
    for shard in [row("(catalog)"), row(" shop.orders ")] {
        assert!(shard.contains("none: unavailable") && shard.matches("(down)").count() == 2, "{page}");
    }
    assert!(row(" n1 ").contains(" 0 of "), "{page}");
    let checked = first.run(&["status", "--check", "--json"], "");
    let seen: Value = serde_json::from_str(&checked.stdout).expect("JSON");
    assert!(checked.code == 1 && checked.stderr.contains("unavailable"), "{}", checked.stderr);
    assert!(seen["unavailableShards"].as_array().is_some_and(|shards| shards.len() >= 2), "{seen}");

    let mut command = Command::new(env!("CARGO_BIN_EXE_psdb"));
    command.args(["insert", "shop.orders", "{_id: 2}", "--uri", &first.uri()]);
    let mut waiting = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("psdb starts");
    let lines = BufReader::new(waiting.stderr.take().expect("a pipe")).lines();
    let said = Vec::from_iter(lines.map_while(Result::ok).take(2)).join("\n");
    waiting.kill().and_then(|()| waiting.wait()).expect("it ends");
    for part in ["psdb: waiting for 127.0.0.1:", "insert on shop.orders", "do not answer", "needs a majority"]
    {
        assert!(said.contains(part), "{said}");
    }
}
