//! The ways back that need a node's directory, on real processes: recovery from a lost majority, reading a copy, and the reset of
//! a password.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use base::Code;
use bson::{Document, doc};
use client::{Client, ClientError, ConnectionString};

use crate::manual::Section;
use crate::process::{Finished, NodeFiles, NodeProcess, run, run_with_password};

/// How long a cluster may take to reach the expected state.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn a_survivor_is_dumped_and_recovered_and_grows_to_three_copies() {
    let [first, second, third] = three_nodes();
    let orders: Vec<Document> = (0..20).map(|id| doc! { "_id": id, "customer": id % 4 }).collect();
    first.ok(&["insert", "shop.orders", "{_id: 'first'}"]);
    first.ok(&["reshard", "shop.orders", "--shards", "2"]);
    let index = doc! { "key": { "customer": 1 }, "name": "customer" };
    ask(&first, doc! { "createIndexes": "orders", "indexes": [index] }).await.expect("built");
    ask(&first, doc! { "insert": "orders", "documents": orders }).await.expect("inserted");
    await_copies(&first, 3);
    let nearest = format!("{}/?readPreference=nearest", third.uri());
    until("the copy", || run(&["count", "shop.orders", "--uri", &nearest], "").stdout == "21\n");
    let running = recover(third.files(), &["--yes"]);
    assert!(running.code == 1 && running.stderr.contains("in use"), "{}", running.stderr);
    let files = third.stop();
    let refused = recover(&files, &["--yes"]);
    assert!(refused.code == 1 && refused.stderr.contains("n1 answers"), "{}", refused.stderr);
    drop((first, second));

    let survivor = NodeProcess::start_in(&files, &[]);
    let mut dump = Section::named("Reading without a majority");
    dump.replace("127.0.0.1:27017", survivor.uri().trim_start_matches("mongodb://"));
    assert!(dump.ok().contains("orders"));
    dump.replace("orders.jsonl", files.path("jsonl")).ok();
    assert_eq!(std::fs::read_to_string(files.path("jsonl")).expect("exported").lines().count(), 21);
    let secondary = connect(&format!("{}/?readPreference=secondary", survivor.uri()));
    for (database, command, expected) in [
        ("admin", doc! { "listDatabases": 1 }, "shop"),
        ("shop", doc! { "listIndexes": "orders" }, "customer"),
        ("shop", doc! { "aggregate": "orders", "pipeline": [{ "$count": "n" }], "cursor": {} }, "21"),
        ("shop", doc! { "find": "missing" }, "firstBatch"),
        ("shop", doc! { "collStats": "orders" }, "21"),
        ("admin", doc! { "find": "system.users" }, "firstBatch"),
    ] {
        let reply = secondary.run_command(database, command).await.expect("needs no quorum").to_string();
        assert!(reply.contains(expected), "{reply}");
    }
    survivor.kill();

    let mut manual = Section::named("A majority is gone for good");
    let planned = manual.replace("./data", files.data()).run("", &[]);
    assert!(planned.code == 1 && planned.stderr.contains("--yes"), "{}", planned.stderr);
    assert!(planned.stdout.contains("can still take writes") && !files.data().join("set-aside").exists());
    assert!(manual.ok().contains("set-aside/1"));
    assert!(recover(&files, &["--yes"]).stdout.contains("already complete"));
    let recovered = manual.start(&files);
    recovered.ok(&["insert", "shop.orders", "{_id: 'after', customer: 1}"]);
    let counted = ask(&recovered, doc! { "count": "orders", "query": { "customer": 1 }, "hint": "customer" });
    assert_eq!(number(&counted.await.expect("counted")), 6);
    let _others = ["a", "b"].map(|name| join(&recovered, &files.for_node(name)));
    await_copies(&recovered, 3);

    let kept = files.for_node("kept");
    std::fs::rename(files.data().join("set-aside/1"), kept.data()).expect("moved");
    assert_eq!(NodeProcess::start_in(&kept, &["--read-only"]).ok(&["count", "shop.orders"]), "21\n");
}

#[test]
fn several_survivors_follow_one_plan_with_the_newest_copies_and_never_merge_with_others() {
    let [first, second, third] = three_nodes();
    first.ok(&["insert", "shop.orders", "{_id: 1}"]);
    await_copies(&first, 3);
    let behind = first.stop();
    second.ok(&["insert", "shop.orders", "{_id: 2}"]);
    second.ok(&["insert", "shop.later", "{_id: 3}"]);
    let (ahead, apart) = (second.kill(), third.kill());
    let copies = [&behind, &ahead].map(|files| copy_of(files, "local"));

    let mut manual = Section::named("Several survivors");
    manual.replace("./d1", copies[0].data()).replace("./d2", copies[1].data());
    assert!(manual.ok().contains("The newest copy of the catalog is on n2"));
    // As if the command had been killed between the two directories.
    for name in ["store", "raft"] {
        std::fs::remove_dir_all(copies[1].data().join(name)).expect("removed");
        std::fs::rename(copies[1].data().join("set-aside/1").join(name), copies[1].data().join(name))
            .expect("moved");
    }
    let continued = recover(&copies[0], &["--data", text(&copies[1].data()), "--yes"]);
    assert_eq!(continued.stdout.matches("The old data is kept").count(), 1, "{}", continued.stderr);

    let reports = [behind.path("report"), ahead.path("report")];
    manual.replace("n1.report", &reports[0]).replace("n2.report", &reports[1]);
    for files in [&behind, &ahead] {
        manual.replace("./data", files.data()).ok();
    }
    let without_own = recover(&behind, &["--with", text(&reports[1]), "--yes"]);
    assert!(without_own.stderr.contains("no report describes"), "{}", without_own.stderr);
    let plan = manual.replace("./data", behind.data()).ok();
    let one = NodeProcess::start_in(&behind, &[]);
    let same = recover(&ahead, &["--with", text(&reports[1]), "--with", text(&reports[0]), "--yes"]);
    assert_eq!(same.stdout.lines().next(), plan.lines().next(), "{}", same.stderr);
    let other = join(&one, &ahead);
    for node in [&one, &other] {
        assert_eq!([node.ok(&["count", "shop.orders"]), node.ok(&["count", "shop.later"])], ["2\n", "1\n"]);
    }

    assert_eq!(recover(&apart, &["--yes"]).code, 0);
    let merged = recover(&apart, &["--data", text(&copies[0].data()), "--yes"]);
    assert!(merged.code == 1 && merged.stderr.contains("recovered apart"), "{}", merged.stderr);
}

#[test]
fn a_shard_without_a_copy_is_named_and_never_passes_for_empty_before_the_recovery() {
    let files = NodeFiles::new();
    let config = "[cluster]\nreplication_factor = 1\n";
    std::fs::write(files.path("toml"), config).expect("written");
    let first = NodeProcess::start_in(&files, &["--config", text(&files.path("toml"))]);
    let second = join(&first, &files.for_node("second"));
    let documents: Vec<String> = (0..20).map(|id| format!("{{_id: {id}}}")).collect();
    first.ok(&["insert", "shop.orders"]
        .into_iter()
        .chain(documents.iter().map(String::as_str))
        .collect::<Vec<_>>());
    first.ok(&["reshard", "shop.orders", "--shards", "2"]);
    drop(second);
    first.stop();

    let reader = NodeProcess::start_in(&files, &["--read-only"]);
    for command in ["count", "find"] {
        let read = reader.run(&[command, "shop.orders"], "");
        assert!(read.code == 1 && read.stderr.contains("has no copy"), "{}{}", read.stdout, read.stderr);
    }
    reader.stop();
    let recovered = recover(&files, &["--yes"]);
    assert!(
        recovered.stdout.contains("of shop.orders has no copy"),
        "{}{}",
        recovered.stdout,
        recovered.stderr
    );
    let node = NodeProcess::start_in(&files, &[]);
    for document in &documents {
        node.ok(&["update", "shop.orders", document, "{$set: {seen: true}}", "--upsert"]);
    }
    assert_eq!(node.ok(&["count", "shop.orders"]), "20\n");
}

#[test]
fn a_node_without_its_raft_log_is_recovered_from_its_store() {
    let node = NodeProcess::start(&[]);
    node.ok(&["insert", "shop.orders", "{_id: 1}"]);
    let files = node.stop();
    std::fs::remove_dir_all(files.data().join("raft")).expect("removed");
    let recovered = recover(&files, &["--yes"]);
    assert!(
        recovered.stdout.contains("shop.orders cannot be read"),
        "{}{}",
        recovered.stdout,
        recovered.stderr
    );
    assert_eq!(NodeProcess::start_in(&files, &[]).ok(&["count", "shop.orders"]), "1\n");

    let missing = files.for_node("missing");
    assert!(
        recover(&missing, &["--yes"]).stderr.contains("is not the data directory")
            && !missing.data().exists()
    );
}

#[tokio::test]
async fn the_only_copy_of_a_shard_is_damaged_and_keeps_the_documents_that_can_be_read() {
    let node = NodeProcess::start(&[]);
    let index = doc! { "key": { "n": 1 }, "name": "n" };
    ask(&node, doc! { "createIndexes": "orders", "indexes": [index] }).await.expect("built");
    // Text that does not compress, so that the documents take half of the largest file. Their events take the other half.
    let word = |id: i32, at: i32| format!("{:016x}", document::key::hash(&(id * 64 + at).to_be_bytes()));
    let padding = |id| (0..64).map(|at| word(id, at)).collect::<String>();
    let orders: Vec<Document> =
        (0..500).map(|id| doc! { "_id": id, "n": id, "padding": padding(id) }).collect();
    ask(&node, doc! { "insert": "orders", "documents": orders }).await.expect("inserted");
    let files = node.stop();
    // After a recovery, the Raft log no longer has the documents.
    assert_eq!(recover(&files, &["--yes"]).code, 0);
    NodeProcess::start_in(&files, &[]).stop();
    let tables = std::fs::read_dir(files.data().join("store/lsm")).expect("a store");
    let tables = tables.map(|file| file.expect("listed").path());
    let largest = tables.max_by_key(|path| path.metadata().expect("a file").len()).expect("a table");
    let mut bytes = std::fs::read(&largest).expect("read");
    let among_documents = bytes.len() / 4;
    bytes[among_documents] ^= 1;
    std::fs::write(&largest, bytes).expect("written");

    let recovered = recover(&files, &["--yes"]);
    assert!(recovered.stdout.contains("only a damaged copy"), "{}{}", recovered.stdout, recovered.stderr);
    let node = NodeProcess::start_in(&files, &[]);
    let kept = node.ok(&["export", "shop.orders"]).matches("padding").count();
    assert!(
        (450..500).contains(&kept) && recovered.stdout.contains(&format!("the {kept} documents")),
        "{kept} {}",
        recovered.stdout
    );
    assert_eq!(node.ok(&["count", "shop.orders"]), format!("{kept}\n"));
    let by_index = "use shop\ndb.runCommand({count: 'orders', query: {n: {$gte: 0}}, hint: 'n'})\n";
    until("the index", || node.shell(&["--json"], by_index).stdout.contains(&format!("{kept},")));
}

#[tokio::test]
async fn a_copy_is_read_while_its_cluster_runs_and_refuses_every_change() {
    let [first, second, _third] = three_nodes();
    first.ok(&["insert", "shop.orders", "{_id: 1}"]);
    await_copies(&first, 3);
    let files = second.kill();
    let copy = copy_of(&files, "copy");
    let mut manual = Section::named("Reading a copy");
    let reader = manual.replace("127.0.0.1:28000", "127.0.0.1:0").start(&copy);
    first.ok(&["insert", "shop.orders", "{_id: 2}"]);
    manual.replace("127.0.0.1:28000", reader.uri()).replace("orders.jsonl", copy.path("jsonl")).ok();
    assert_eq!(std::fs::read_to_string(copy.path("jsonl")).expect("exported").lines().count(), 1);
    for command in [
        doc! { "insert": "orders", "documents": [{ "_id": 3 }] },
        doc! { "findAndModify": "orders", "remove": true },
        doc! { "aggregate": "orders", "pipeline": [{ "$merge": "orders" }], "cursor": {} },
        doc! { "drop": "orders" },
        doc! { "createUser": "ada", "pwd": "secret", "roles": [] },
    ] {
        let refused = ask(&reader, command).await;
        assert!(
            matches!(&refused, Err(ClientError::Refused(refusal)) if refusal.code == Code::ILLEGAL_OPERATION),
            "{refused:?}"
        );
    }
    assert!(reader.run(&["reshard", "shop.orders", "--shards", "2"], "").stderr.contains("--read-only"));
    assert!(!reader.ok(&["status"]).contains("n1 "));
    reader.stop();

    // The directory has not changed, so it still is the node's.
    let node = join(&first, &copy);
    assert_eq!(node.ok(&["count", "shop.orders"]), "2\n");
}

#[test]
fn a_forgotten_password_is_reset_through_the_directory_of_any_node() {
    let files = NodeFiles::new();
    let first = NodeProcess::start_in(&files, &["--auth"]);
    let others = ["second", "third"].map(|name| {
        let (files, audit) = (files.for_node(name), files.for_node(name).path("audit"));
        NodeProcess::start_in(&files, &["--auth", "--join", &peer(&first), "--audit-log", text(&audit)])
    });
    assert_eq!(
        first.run(&["user", "add", "ada", "--role", "root", "--password-stdin"], "forgotten\n").code,
        0
    );
    let [second, third] = others;
    let reset = |user, files: &NodeFiles| {
        run(&["user", "reset-password", user, "--data", text(&files.data()), "--password-stdin"], "other\n")
    };
    assert!(reset("ada", &third.stop()).stderr.contains("no node runs"));
    assert!(reset("bob", second.files()).stderr.contains("The users are: ada@admin"));

    let mut manual = Section::named("A forgotten password");
    let done = manual.replace("./data", second.files().data()).run("new\n", &[]);
    assert_eq!(done.code, 0, "{}", done.stderr);
    assert_eq!(manual.run("", &[("PSDB_URI", &first.uri()), ("PSDB_PASSWORD", "new")]).code, 0);
    assert_eq!(
        run_with_password("forgotten", &["status", "--username", "ada", "--uri", &first.uri()]).code,
        1
    );
    let audit = std::fs::read_to_string(second.stop().path("audit")).expect("an audit log");
    assert!(audit.contains(r#""kind":"resetPassword""#), "{audit}");
}

pub(crate) fn three_nodes() -> [NodeProcess; 3] {
    let first = NodeProcess::start(&[]);
    let [second, third] = ["second", "third"].map(|name| join(&first, &first.files().for_node(name)));
    [first, second, third]
}

pub(crate) fn join(member: &NodeProcess, files: &NodeFiles) -> NodeProcess {
    NodeProcess::start_in(files, &["--join", &peer(member)])
}

/// The node's address for other nodes.
pub(crate) fn peer(node: &NodeProcess) -> String {
    let address = || Some(node.log().split_once("other nodes on ")?.1.split_once('\n')?.0.to_owned());
    until("the address in the log", || address().is_some());
    address().expect("it was there")
}

pub(crate) fn recover(files: &NodeFiles, options: &[&str]) -> Finished {
    run(&[&["recover", "--data", text(&files.data())], options].concat(), "")
}

pub(crate) fn copy_of(files: &NodeFiles, name: &str) -> NodeFiles {
    let source = files.data();
    let copy = files.for_node(&format!("{name}-{}", source.file_stem().expect("a name").display()));
    assert!(Command::new("cp").arg("-Rp").arg(source).arg(copy.data()).status().expect("cp runs").success());
    copy
}

pub(crate) fn text(path: &Path) -> &str {
    path.to_str().expect("temporary paths are text")
}

fn connect(uri: &str) -> Client {
    Client::new(ConnectionString::parse(uri).expect("a connection string"))
}

pub(crate) async fn ask(node: &NodeProcess, command: Document) -> Result<Document, ClientError> {
    connect(&node.uri()).run_command("shop", command).await
}

fn number(reply: &Document) -> i64 {
    reply.get_i64("n").or_else(|_| reply.get_i32("n").map(i64::from)).expect("a count")
}

/// Waits until every shard and the catalog have this many voters, none of which is behind.
pub(crate) fn await_copies(node: &NodeProcess, copies: usize) {
    until("all copies", || {
        let status = node.ok(&["status"]);
        let mut groups = status.lines().filter(|line| line.contains("(catalog)") || line.contains(" shop."));
        status.contains(&format!("{copies} up-to-date copies"))
            && groups.all(|line| line.matches("(0)").count() == copies - 1)
    });
}

pub(crate) fn until(what: &str, is_reached: impl Fn() -> bool) {
    let deadline = Instant::now() + CLUSTER_TIMEOUT;
    while !is_reached() {
        assert!(Instant::now() < deadline, "waited in vain for {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}
