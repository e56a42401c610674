//! Nodes and their addresses: a first node that has lost its disk, addresses that change, and what a node publishes.
//!
//! Each cluster has loopback addresses of its own, with the default ports, so no other test can take a port of a node
//! that is down.

use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use crate::manual::Section;
use crate::process::{Finished, NodeFiles, NodeProcess, run, run_with_password};

const PASSWORD: &str = "secret";
/// Timeout for all waits, far longer than necessary.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Three machines, with the files of a node each.
struct Machines {
    ips: [String; 3],
    files: [NodeFiles; 3],
}

impl Machines {
    fn new() -> Machines {
        static NETWORKS: AtomicU8 = AtomicU8::new(0);
        let (network, pid) = (NETWORKS.fetch_add(1, Ordering::Relaxed), std::process::id());
        let ips =
            [1, 2, 3].map(|last| format!("127.{}.{}.{}", 1 + pid / 256 % 254, pid % 256, network * 4 + last));
        let files = NodeFiles::new();
        Machines { ips, files: ["n1", "n2", "n3"].map(|name| files.for_node(name)) }
    }

    /// Starts a node as the README does: the first one without `--join`.
    fn start(&self, node: usize, options: &[&str]) -> NodeProcess {
        let first = format!("{}:27117", self.ips[0]);
        let join: &[&str] = if node == 0 { &[] } else { &["--join", &first] };
        NodeProcess::start_in(&self.files[node], &[&["--listen", &self.ips[node]], join, options].concat())
    }

    /// Three nodes, each with a copy of one document in `a.b`.
    fn cluster(&self) -> [NodeProcess; 3] {
        let nodes = [0, 1, 2].map(|node| self.start(node, &[]));
        assert_eq!(self.ask(0, &["insert", "a.b", "{_id: 1}"]).code, 0);
        await_output("has 3 up-to-date copies", || self.ask(0, &["status"]));
        nodes
    }

    /// The same with TLS and the user ada. Also returns the file with the cluster's authority.
    fn protected_cluster(&self) -> ([NodeProcess; 3], String) {
        let nodes = [0, 1, 2].map(|node| self.start(node, &["--auth", "--tls", "require"]));
        let authority = self.files[1].data().join("authorities.pem").display().to_string();
        let to_first = ["--uri", &self.ips[0], "--tls-ca", &authority];
        let added = run(
            &[&["user", "add", "ada", "--role", "root", "--password-stdin"], &to_first[..]].concat(),
            PASSWORD,
        );
        assert_eq!(added.code, 0, "{}", added.stderr);
        assert_eq!(self.ask_as_ada(0, &["insert", "a.b", "{_id: 1}", "--tls-ca", &authority]).code, 0);
        await_output("has 3 up-to-date copies", || self.ask_as_ada(0, &["status", "--tls-ca", &authority]));
        (nodes, authority)
    }

    fn ask(&self, node: usize, arguments: &[&str]) -> Finished {
        run(&[arguments, &["--uri", &self.ips[node]]].concat(), "")
    }

    fn ask_as_ada(&self, node: usize, arguments: &[&str]) -> Finished {
        run_with_password(PASSWORD, &[arguments, &["--uri", &self.ips[node], "--username", "ada"]].concat())
    }
}

fn lose_disk(node: NodeProcess) {
    std::fs::remove_dir_all(node.kill().data()).expect("the directory exists");
}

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

fn await_output(wanted: &str, command: impl Fn() -> Finished) {
    await_text(wanted, || {
        let Finished { stdout, stderr, .. } = command();
        stdout + &stderr
    });
}

/// Starts nodes at the same time, because each may wait for the others.
fn start_together(starts: Vec<(&NodeFiles, Vec<&str>)>) -> Vec<NodeProcess> {
    std::thread::scope(|scope| {
        let start =
            |(files, options): (_, Vec<_>)| scope.spawn(move || NodeProcess::start_in(files, &options));
        let threads: Vec<_> = starts.into_iter().map(start).collect();
        threads.into_iter().map(|thread| thread.join().expect("the node starts")).collect()
    })
}

const DOCUMENT: &str = r#"{"_id":1}"#;

#[test]
fn the_first_node_rejoins_after_the_loss_of_its_disk() {
    let machines = Machines::new();
    let [first, _second, _third] = machines.cluster();
    lose_disk(first);
    let first = machines.start(0, &[]);
    await_output(DOCUMENT, || machines.ask(0, &["find", "a.b"]));
    assert!(first.log().contains("so this node creates no cluster"), "{}", first.log());
    first.stop();
    let _first = machines.start(0, &[]);
    await_output(DOCUMENT, || machines.ask(0, &["find", "a.b"]));
}

#[test]
fn a_second_cluster_is_abandoned_while_it_is_empty_and_serves_nobody_afterwards_until_an_operator_decides() {
    let machines = Machines::new();
    let [first, second, third] = machines.cluster();
    second.kill();
    third.kill();
    lose_disk(first);
    let first = machines.start(0, &[]);
    assert_eq!(machines.ask(0, &["insert", "a.b", "{_id: 'mistake'}"]).code, 0);
    first.kill();
    let first = machines.start(0, &[]);
    let second = machines.start(1, &[]);
    await_text("expects node #1 of cluster", || first.log());
    await_text("a node of another cluster", || second.log());
    await_output("expects node #1 of cluster", || machines.ask(0, &["status"]));
    second.kill();
    first.kill();
    let first = machines.start(0, &[]);
    let (refused, status) = (machines.ask(0, &["find", "a.b"]), machines.ask(0, &["status"]));
    assert!(refused.code == 1 && refused.stderr.contains("psdb node keep-address"), "{}", refused.stderr);
    await_text("Reads and writes are refused on n1: another cluster", || status.stdout.clone());
    await_text("psdb node keep-address", || first.log());
    Section::named("Two clusters at one address").replace("10.0.0.1", &machines.ips[0]).ok();
    assert_eq!(machines.ask(0, &["node", "keep-address"]).code, 1, "nothing is left to decide");
    first.kill();
    let (first, second) = (machines.start(0, &[]), machines.start(1, &[]));
    await_text("expects node #1 of cluster", || first.log());
    assert!(machines.ask(0, &["find", "a.b"]).stdout.contains("mistake"));

    second.kill();
    lose_disk(first);
    machines.start(0, &[]).kill();
    let _first = machines.start(0, &[]);
    assert_eq!(machines.ask(0, &["count", "a.b"]).stdout, "0\n");
    let _others = [1, 2].map(|node| machines.start(node, &[]));
    await_output(DOCUMENT, || machines.ask(0, &["find", "a.b"]));
}

#[test]
fn the_command_line_refuses_the_nodes_of_two_clusters() {
    let nodes = [(); 2].map(|()| NodeProcess::start(&[]));
    let uri = format!("{},{}/a", nodes[0].uri(), nodes[1].uri().trim_start_matches("mongodb://"));
    let script = "for (let n = 0; n < 4; n++) db.b.insertOne({})";
    let refused = run(&["shell", &uri, "--eval", script], "");
    assert!(
        refused.code != 0 && refused.stderr.contains("belong to different clusters"),
        "{}",
        refused.stderr
    );
    assert_eq!(run(&["insert", "a.b", "{}", "--uri", &uri], "").code, refused.code);
    assert!(nodes.iter().all(|node| node.ok(&["count", "a.b"]) == "0\n"));
}

#[test]
fn the_manual_brings_back_the_first_node_of_a_cluster_with_users() {
    let machines = Machines::new();
    let ([first, _second, _third], authority) = machines.protected_cluster();
    lose_disk(first);
    let mut section = Section::named("The first node has lost its disk");
    section.replace("10.0.0.1", &machines.ips[0]).replace("10.0.0.2", &machines.ips[1]);
    section.replace("./data", machines.files[0].data()).replace("data/authorities.pem", &authority);
    let refused = section.run("", &[]);
    assert_eq!(refused.code, 1, "{}", refused.stderr);
    assert!(
        refused.stderr.contains("--join 127.") && refused.stderr.contains("psdb node invite"),
        "{}",
        refused.stderr
    );
    let invited = section.run("", &[("PSDB_PASSWORD", PASSWORD)]);
    let mut words = invited.stdout.split_whitespace().skip_while(|word| *word != "--token");
    section.replace("TOKEN", words.nth(1).unwrap_or_else(|| panic!("no token: {}", invited.stderr)));
    let _first = section.start(&machines.files[0]);
    await_output(DOCUMENT, || machines.ask_as_ada(0, &["find", "a.b"]));
}

#[test]
fn the_manual_forms_a_cluster_again_whose_nodes_have_swapped_their_addresses() {
    let machines = Machines::new();
    let (nodes, _) = machines.protected_cluster();
    let files = nodes.map(NodeProcess::kill);
    let mut section = Section::named("Addresses have changed");
    for (example, machine) in [("10.0.1.1", 1), ("10.0.1.2", 2), ("10.0.1.3", 0)] {
        section.replace(example, &machines.ips[machine]);
    }
    let nodes = files.each_ref().map(|files| section.start(files));
    for machine in 0..3 {
        await_output(DOCUMENT, || machines.ask_as_ada(machine, &["find", "a.b"]));
    }
    let [old, new, _] = &machines.ips;
    let notice = format!("node n1 has changed its address from {old}:27017 to {new}:27017");
    await_text(&notice, || nodes[2].log());
    await_output(&notice, || machines.ask_as_ada(0, &["status"]));
}

#[test]
fn a_configuration_file_finds_moved_nodes_and_lets_its_first_node_rejoin() {
    let (old, new) = (Machines::new(), Machines::new());
    let (config, secret) = (old.files[0].path("toml"), old.files[0].path("secret"));
    std::fs::write(&secret, "0123456789abcdef".repeat(4)).expect("writes");
    let path = config.to_str().expect("UTF-8");
    let start = |ips: &[String; 3], nodes: &[usize]| {
        let section = |node: usize| format!("[[nodes]]\nname = 'n{}'\nlisten = '{}'\n", node + 1, ips[node]);
        let text =
            format!("cluster_secret_file = '{}'\n{}", secret.display(), [0, 1, 2].map(section).concat());
        std::fs::write(&config, text).expect("writes");
        let options =
            |node: usize| vec!["--config", path, "--node", ["n1", "n2", "n3"][node], "--listen", &ips[node]];
        start_together(nodes.iter().map(|node| (&old.files[*node], options(*node))).collect())
    };
    let nodes = start(&old.ips, &[0, 1, 2]);
    assert_eq!(old.ask(0, &["insert", "a.b", "{_id: 1}"]).code, 0);
    await_output("has 3 up-to-date copies", || old.ask(0, &["status"]));
    drop(nodes);

    let mut nodes = start(&new.ips, &[0, 1, 2]);
    await_output(DOCUMENT, || new.ask(0, &["find", "a.b"]));
    await_output(&format!("{}:27017", new.ips[0]), || new.ask(1, &["node", "list"]));
    let added =
        run(&["user", "add", "ada", "--role", "root", "--password-stdin", "--uri", &new.ips[1]], PASSWORD);
    assert_eq!(added.code, 0, "{}", added.stderr);
    await_output("runs without --auth", || new.ask(1, &["status"]));
    assert!(nodes.iter().any(|node| node.log().contains("runs without --auth")));
    lose_disk(nodes.remove(0));
    let _first = start(&new.ips, &[0]);
    await_output(DOCUMENT, || new.ask(0, &["find", "a.b"]));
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
