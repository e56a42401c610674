//! Administers shards and nodes with the command line, on clusters of real `psdb` processes.

use std::time::{Duration, Instant};

use crate::process::{Finished, NodeFiles, NodeProcess, reserved_address};
use crate::recover::until;

/// How long a cluster may take to reach the expected state.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn a_collection_is_resharded_split_merged_and_listed() {
    let cluster = Cluster::start(1);
    let documents: Vec<String> = (0..100).map(|id| format!("{{_id: {id}, customer: {}}}", id % 10)).collect();
    let insert: Vec<&str> =
        ["insert", "shop.orders"].into_iter().chain(documents.iter().map(String::as_str)).collect();
    cluster.ok(&insert);
    assert_eq!(cluster.shards("shop.orders").len(), 1);
    let refused = cluster.run(&["reshard", "shop.orders"]);
    assert_eq!(refused.code, 1);
    assert!(refused.stderr.contains("shop.orders is not being resharded"), "{}", refused.stderr);

    let cut = cluster.ok(&["reshard", "shop.orders", "--key", "{customer: 1}", "--shards", "4"]);
    assert_eq!(cut, "shop.orders has 4 shards by { \"customer\": 1 }\n");
    let shards = cluster.shards("shop.orders");
    assert_eq!(shards.len(), 4);
    assert_eq!(cluster.ok(&["count", "shop.orders"]), "100\n");

    cluster.ok(&["shard", "split", "shop.orders", shards.first().expect("there are four")]);
    cluster.ok(&["shard", "split", "shop.orders", "--find", "{customer: 7}"]);
    let split = cluster.shards("shop.orders");
    assert_eq!(split.len(), 6);
    let (first, last) = (split.first().expect("there are six"), split.last().expect("there are six"));
    cluster.ok(&["shard", "merge", "shop.orders", first, last]);
    assert_eq!(cluster.shards("shop.orders").len(), 1);

    assert_eq!(
        cluster.ok(&["reshard", "shop.orders", "--shards", "3"]),
        "shop.orders has 3 shards by { \"customer\": 1 }\n"
    );
    assert_eq!(cluster.ok(&["count", "shop.orders", "{customer: 7}"]), "10\n");
}

#[test]
fn the_suggested_key_is_taken_and_ids_stay_unique() {
    let node = NodeProcess::start(&[]);
    let documents = Vec::from_iter((0..100).map(|id| format!("{{_id: {id}, user: {}}}", id % 50)));
    node.ok(&Vec::from_iter(
        ["insert", "test.posts"].into_iter().chain(documents.iter().map(String::as_str)),
    ));
    let suggest = || node.ok(&["reshard", "test.posts", "--suggest"]);
    assert!(suggest().contains("too little evidence"));
    assert_eq!(node.shell(&[], &"db.posts.findOne({user: 7})\n".repeat(100)).code, 0);
    assert!(suggest().ends_with("psdb reshard test.posts --key '{user: 1}' --unique-ids\n"), "{}", suggest());
    let done = node.ok(&["reshard", "test.posts", "--key", "{user: 1}", "--unique-ids", "--shards", "2"]);
    assert!(done.ends_with("_id is unique over all shards\n"), "{done}");
    assert!(node.ok(&["reshard", "test.posts", "--suggest", "--json"]).contains(r#""verdict":"keep""#));
    for user in 0..4 {
        assert!(
            node.run(&["insert", "test.posts", &format!("{{_id: 7, user: {user}}}")], "")
                .stderr
                .contains("E11000")
        );
    }
}

#[test]
fn a_view_is_counted_but_neither_measured_nor_hashed() {
    let node = NodeProcess::start(&[]);
    node.ok(&["insert", "shop.orders", "{_id: 1}"]);
    let command = |text: &str| {
        let finished = node.shell(&["--json"], &format!("use shop\ndb.runCommand({text})\n"));
        serde_json::from_str::<serde_json::Value>(&finished.stdout).expect("a reply")
    };
    command("{create: 'recent', viewOn: 'orders', pipeline: []}");
    command("{create: 'prices', timeseries: {timeField: 'at'}}");
    let stats = command("{dbStats: 1}");
    assert_eq!(["collections", "views", "objects"].map(|name| stats[name].as_i64()), [2, 1, 1].map(Some));
    let hashes = command("{dbHash: 1}").to_string();
    assert!(hashes.contains("orders") && !hashes.contains("recent"), "{hashes}");
    assert!(node.ok(&["status"]).contains("shop"));
}

#[test]
fn control_characters_are_escaped_in_names_but_not_in_piped_values() {
    let node = NodeProcess::start(&[]);
    let name = "shop.a\u{1b}[31mb";
    node.ok(&["insert", name, "{_id: 1}"]);
    let printed = node.ok(&["reshard", name, "--shards", "2"]);
    assert!(printed.starts_with(r"shop.a\u{1b}[31mb has 2 shards"), "{printed:?}");
    let shown = node.shell(&[], "db.a.insertOne({r: RegExp(\"\\u001b\")})\ndb.a.find()\n").stdout;
    assert!(shown.contains(r#"RegExp("\u001b")"#), "{shown:?}");
    node.ok(&["put", "colour", "\u{1b}[31m"]);
    assert_eq!(node.ok(&["get", "colour"]), "\u{1b}[31m\n");
}

#[test]
fn the_log_of_all_nodes_names_them_and_continues_where_it_ended() {
    let ash = NodeProcess::start(&["--name", "ash"]);
    let command = |text: &str| {
        let finished = ash.shell(&["--json"], &format!("db.adminCommand({text})\n"));
        serde_json::from_str::<serde_json::Value>(&finished.stdout).expect("a reply")
    };
    let await_log = |options: &str, wanted: &str| {
        let deadline = Instant::now() + CLUSTER_TIMEOUT;
        loop {
            let reply = command(&format!("{{psdbLog: 1, {options}}}"));
            if reply.to_string().contains(wanted) {
                return reply;
            }
            assert!(Instant::now() < deadline, "no '{wanted}' in {reply}");
            std::thread::sleep(Duration::from_millis(50));
        }
    };
    let status = command("{psdbStatus: 1}");
    let elm = NodeProcess::start(&[
        "--name",
        "elm",
        "--join",
        status["nodes"][0]["peer"].as_str().expect("an address"),
    ]);
    let first = await_log("node: 'elm'", "console on http://127.0.0.1:");
    let next = await_log(&format!("node: 'elm', since: {}", first["next"]), r#""silent":[]"#);
    assert!(!next.to_string().contains("console on"), "{next}");
    elm.kill();
    assert!(!await_log("level: 'warn'", "peer=elm").to_string().contains(r#""level":"info""#));
    assert!(ash.log().contains("peer=elm"), "{}", ash.log());
}

#[test]
fn the_command_that_invites_a_node_adds_it() {
    let first = NodeProcess::start(&["--tls", "require"]);
    let authorities = first.files().data().join("authorities.pem");
    let authorities = authorities.to_str().expect("a path in UTF-8");
    let printed = first.ok(&["node", "invite", "--tls-ca", authorities]);
    let ["psdb", "start", "--data", "./data", options @ ..] =
        &*printed.split_whitespace().collect::<Vec<_>>()
    else {
        panic!("another command: {printed}")
    };
    let second = NodeProcess::start_in(&first.files().for_node("second"), options);
    assert_eq!(second.ok(&["node", "list", "--json"]).lines().count(), 2);
    let certificates = first.ok(&["node", "ca", "--tls-ca", authorities]);
    assert_eq!(certificates, std::fs::read_to_string(authorities).expect("the node has the same"));
}

#[test]
fn refused_operations_on_shards_and_nodes_report_the_reason() {
    let cluster = Cluster::start(1);
    cluster.ok(&["insert", "shop.orders", "{_id: 1}"]);
    for (arguments, sentence) in [
        (&["shard", "list", "shop.other"][..], "there is no collection shop.other"),
        (&["shard", "split", "shop.orders", "s999"], "shop.orders has no shard s999"),
        (&["shard", "split", "shop.orders", "--find", "{customer: 7}"], "ShardKeyNotFound (61)"),
        (&["reshard", "shop.orders", "--key", "{a: 2}"], "must be 1 or \"hashed\""),
        (&["reshard", "shop.orders", "--shards", "9000"], "InvalidOptions (72)"),
        (&["reshard", "shop.orders", "--pause"], "shop.orders is not being resharded"),
        (&["reshard", "shop.orders", "--resume"], "shop.orders is not being resharded"),
        (&["reshard", "shop.orders", "--abort"], "shop.orders is not being resharded"),
        (&["node", "drain", "n9"], "the cluster has no node named 'n9'"),
        (&["node", "drain", "n1", "n9"], "the cluster has no node named 'n9'"),
        (&["node", "drain", "n1"], "IllegalOperation (20)"),
        (&["node", "remove", "n1"], "send the command to another node"),
    ] {
        let output = cluster.run(arguments);
        assert_eq!(output.code, 1, "{arguments:?}: {}", output.stderr);
        assert!(output.stderr.contains(sentence), "{arguments:?}: {}", output.stderr);
    }
}

#[test]
fn the_balancer_can_be_switched_off_and_on_and_explained() {
    let cluster = Cluster::start(1);
    assert!(cluster.ok(&["balancer", "status"]).starts_with("balancer        on\n"));
    assert_eq!(cluster.ok(&["balancer", "stop"]), "the balancer is off\n");
    for command in [&["status"][..], &["balancer", "status"]] {
        let page = cluster.ok(command);
        assert!(page.contains("% of the usable disk space\n"), "{page}");
        assert!(page.contains("unknown, because the balancer is off\n"), "{page}");
    }
    assert!(cluster.ok(&["balancer", "status", "--json"]).starts_with("{\"enabled\":false,"));
    assert_eq!(cluster.ok(&["balancer", "start"]), "the balancer is on\n");
    assert_eq!(cluster.ok(&["balancer", "explain"]), "the balancer has nothing to do\n");
}

#[test]
fn a_primary_can_be_moved_and_a_drained_node_can_be_removed() {
    let mut cluster = Cluster::start(4);
    cluster.ok(&["insert", "shop.orders", "{_id: 1}", "{_id: 2}", "{_id: 3}"]);
    cluster.ok(&["reshard", "shop.orders", "--shards", "2"]);
    let shards = cluster.shards("shop.orders");
    let shard = shards.first().expect("there are two");
    for node in ["n2", "n3", "n4"] {
        let moved = cluster.ok(&["shard", "move", "shop.orders", shard, "--to", node]);
        assert_eq!(moved, format!("the primary of {shard} is on {node}\n"));
        assert_eq!(cluster.ok(&["count", "shop.orders"]), "3\n");
    }
    let refused = cluster.run(&["node", "remove", "n2"]);
    assert!(refused.code == 1 && refused.stderr.contains("drain"), "{}", refused.stderr);
    assert!(!refused.stderr.contains("ConflictingOperationInProgress"), "it has waited: {}", refused.stderr);
    let drained = cluster.ok(&["node", "drain", "n4"]);
    assert!(drained.starts_with("n4 is empty"), "{drained}");
    assert!(cluster.ok(&["node", "list"]).contains("n4 is being drained"));
    let listed = cluster.ok(&["shard", "list", "shop.orders", "--json"]);
    assert!(!listed.contains("n4"), "{listed}");
    let removed = cluster.ok(&["node", "remove", "n4"]);
    assert_eq!(removed, "n4 was removed from the cluster and can be stopped\n");
    let status = || cluster.0[3].run(&["status"], "").stdout;
    until("the removed node says so", || {
        status().lines().next().is_some_and(|line| line.contains("was removed"))
    });
    cluster.stop_last();
    assert_eq!(cluster.ok(&["count", "shop.orders"]), "3\n");
    assert!(!cluster.ok(&["node", "list"]).contains("n4"));
}

/// Running nodes n1, n2, ...
struct Cluster(Vec<NodeProcess>);

impl Cluster {
    /// Returns once all nodes have joined the cluster.
    fn start(count: usize) -> Cluster {
        let files = NodeFiles::new();
        let peer = reserved_address();
        let start = |number: usize| {
            let name = format!("n{number}");
            let own = if number == 1 { ["--peer-listen", &peer] } else { ["--join", &peer] };
            NodeProcess::start_in(&files.for_node(&name), &[&["--name", &name], &own[..]].concat())
        };
        let cluster = Cluster((1..=count).map(start).collect());
        let began = Instant::now();
        while cluster.ok(&["node", "list", "--json"]).matches("\"health\":\"up\"").count() < count {
            assert!(began.elapsed() < CLUSTER_TIMEOUT, "the nodes do not form a cluster");
            std::thread::sleep(Duration::from_millis(50));
        }
        cluster
    }

    fn first(&self) -> &NodeProcess {
        self.0.first().expect("a cluster has a node")
    }

    fn run(&self, arguments: &[&str]) -> Finished {
        self.first().run(arguments, "")
    }

    fn ok(&self, arguments: &[&str]) -> String {
        self.first().ok(arguments)
    }

    /// The names of a collection's shards, in the order of their hashes.
    fn shards(&self, namespace: &str) -> Vec<String> {
        let listed = self.ok(&["shard", "list", namespace, "--json"]);
        let name = |line: &str| {
            let shard: serde_json::Value = serde_json::from_str(line).expect("a line of JSON");
            shard["shard"].as_str().expect("a shard has a name").to_owned()
        };
        listed.lines().map(name).collect()
    }

    fn stop_last(&mut self) {
        self.0.pop().expect("there is one").kill();
    }
}
