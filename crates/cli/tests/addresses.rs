//! Nodes and their addresses: a first node that has lost its disk, addresses that change, and what a node publishes.
//!
//! Each cluster has loopback addresses of its own, with the default ports, so no other test can take a port of a node
//! that is down.

use std::time::{Duration, Instant};

use crate::process::{NodeProcess, run, run_with_password};

const PASSWORD: &str = "secret";
/// Timeout for all waits, far longer than necessary.
const TIMEOUT: Duration = Duration::from_secs(180);

/// Waits until a text contains `wanted`, wherever its lines are broken.
fn await_text(wanted: &str, mut text: impl FnMut() -> String) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let text = text();
        if text.split_whitespace().collect::<Vec<_>>().join(" ").contains(wanted) {
            return;
        }
        assert!(Instant::now() < deadline, "'{wanted}' is not in: {text}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn an_advertised_name_is_published_and_reaches_the_node() {
    let first = NodeProcess::start(&["--advertise", "localhost"]);
    let invitation = first.ok(&["node", "invite"]);
    let words: Vec<&str> = invitation.split_whitespace().skip_while(|word| *word != "--join").collect();
    assert!(words[1].starts_with("localhost:"), "{invitation}");
    let second = NodeProcess::start(&[&words[..], &["--advertise", "localhost"]].concat());
    second.ok(&["insert", "a.b", "{_id: 1}"]);
    assert_eq!(first.ok(&["count", "a.b"]), "1\n");
    assert!(first.ok(&["node", "list"]).contains(&second.uri().replace("mongodb://127.0.0.1", "localhost")));

    let refused = run(&["start", "--data", "unused", "--advertise", "0.0.0.0"], "");
    assert!(refused.code == 2 && refused.stderr.contains("cannot advertise"), "{}", refused.stderr);
}

#[test]
fn a_node_on_all_addresses_publishes_one_that_is_in_its_certificate() {
    let node = NodeProcess::start(&["--listen", "0.0.0.0:0", "--auth", "--advertise", "127.0.0.77"]);
    let authority = node.files().data().join("authorities.pem").display().to_string();
    let ask = |uri: &str, arguments: &[&str]| {
        run_with_password(
            PASSWORD,
            &[arguments, &["--uri", uri, "--tls-ca", &authority, "--username", "ada"]].concat(),
        )
    };
    let add = ["user", "add", "ada", "--role", "root", "--password-stdin", "--tls-ca", &authority];
    assert_eq!(node.run(&add, PASSWORD).code, 0);
    let invited = ask(&node.uri().replace("127.0.0.1", "127.0.0.77"), &["node", "invite"]);
    assert!(invited.stdout.contains("--join 127.0.0.77:"), "{}{}", invited.stdout, invited.stderr);

    let node = NodeProcess::start_in(&node.stop(), &["--listen", "0.0.0.0:0", "--auth"]);
    await_text("others reach this node at", || node.log());
    let shown = || ask(&node.uri(), &["node", "invite"]).stdout + &ask(&node.uri(), &["status"]).stdout;
    await_text("false", || shown().contains("127.0.0.77").to_string());
    let shown = shown();
    assert!(shown.contains("--join ") && !shown.contains("0.0.0.0:") && !shown.contains("HOST"), "{shown}");
}

#[test]
fn drops_are_in_the_ordinary_log() {
    let node = NodeProcess::start(&[]);
    let script = "use a\ndb.b.createIndex({x: 1})\ndb.b.dropIndex('x_1')\ndb.b.drop()\ndb.dropDatabase()\n";
    let finished = node.shell(&[], script);
    assert_eq!(finished.code, 0, "{}", finished.stderr);
    for line in ["dropped index x_1 of a.b", "dropped collection a.b", "dropped database a"] {
        await_text(line, || node.log());
    }
}
