//! Runs real `psdb` processes: a node, and the subcommands that use it, as in a script of a user.
//!
//! Every test has its own node on a free port, with its data in a temporary directory.

use std::io::{BufRead, BufReader, ErrorKind, Read};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::process::{NodeFiles, NodeProcess, reserved_address, run};

#[test]
fn the_cities_can_be_imported_queried_and_exported() {
    let node = NodeProcess::start(&[]);
    let cities = root().join("data/cities.jsonl");
    let import = node.run(&["import", "geo.cities", "--file", path(&cities)], "");
    assert_eq!(import.code, 0, "{}", import.stderr);
    assert!(import.stderr.contains("34,006 documents"), "{}", import.stderr);
    assert_eq!(node.ok(&["count", "geo.cities"]), "34006\n");

    let largest = node.ok(&[
        "find",
        "geo.cities",
        "{population: {$gt: 20000000}}",
        "--sort",
        "{population: -1}",
        "--projection",
        "{_id: 0, name: 1}",
        "--limit",
        "1",
    ]);
    assert_eq!(largest, "{\"name\":\"Shanghai\"}\n");
    let iceland = node.ok(&["aggregate", "geo.cities", "[{$match: {country: 'IS'}}, {$count: 'cities'}]"]);
    assert_eq!(iceland, "{\"cities\":6}\n");

    let copy = node.files().path("copy.jsonl");
    assert_eq!(node.run(&["export", "geo.cities", "--sort", "{_id: 1}", "--file", path(&copy)], "").code, 0);
    assert_eq!(node.run(&["import", "geo.copy", "--file", path(&copy)], "").code, 0);
    let sorted = ["--sort", "{_id: 1}"];
    let original = node.ok(&[&["find", "geo.cities"][..], &sorted].concat());
    assert!(original == node.ok(&[&["find", "geo.copy"][..], &sorted].concat()), "the copy differs");
    node.stop();
}

#[test]
fn one_shot_commands_write_and_read_and_report_refusals() {
    let node = NodeProcess::start(&[]);
    let inserted = node.run(&["insert", "shop.users", "{_id: 1, name: 'Ada'}", "{_id: 2, name: 'Bob'}"], "");
    assert_eq!((inserted.code, inserted.stderr.as_str()), (0, "inserted 2 documents\n"));

    let duplicate = node.run(&["insert", "shop.users", "{_id: 1}"], "");
    assert_eq!(duplicate.code, 1);
    assert!(duplicate.stderr.contains("DuplicateKey (11000)"), "{}", duplicate.stderr);

    let updated = node.run(&["update", "shop.users", "{}", "{$set: {seen: true}}", "--multi"], "");
    assert_eq!(updated.stderr, "matched 2 documents, modified 2\n");
    let upserted = node.run(&["update", "shop.users", "{_id: 3}", "{$set: {name: 'Cy'}}", "--upsert"], "");
    assert_eq!(upserted.stderr, "inserted 1 document, _id 3\n");
    assert_eq!(node.run(&["delete", "shop.users", "{_id: 2}"], "").stderr, "deleted 1 document\n");
    let left = node.ok(&["find", "shop.users", "--sort", "{_id: 1}"]);
    assert_eq!(left, "{\"_id\":1,\"name\":\"Ada\",\"seen\":true}\n{\"_id\":3,\"name\":\"Cy\"}\n");

    let piped = node.run(&["insert", "shop.users"], "{\"_id\": 4}\n{\"_id\": 5}\n");
    assert_eq!(piped.code, 0, "{}", piped.stderr);
    assert_eq!(node.ok(&["count", "shop.users"]), "4\n");
    assert_eq!(node.run(&["find", "shop.users", "{a: "], "").code, 2);
    node.stop();
}

#[test]
fn more_connections_than_files_do_not_stop_a_node() {
    let files = NodeFiles::new();
    let refusal = files.with_open_files_max(100).refuse();
    assert!(refusal.stderr.contains("needs at least 240"), "{}", refusal.stderr);
    let node = NodeProcess::start_in(&files.with_open_files_max(256), &[]);
    node.ok(&["insert", "shop.users", "{_id: 1}"]);
    let address = node.uri().replace("mongodb://", "");
    let idle: Vec<_> =
        (0..300).map(|_| TcpStream::connect(&address).expect("the system accepts it")).collect();
    // The node closes those that are too many, and keeps the others.
    while !node.log().contains("too many connections") {
        std::thread::yield_now();
    }
    drop(idle);
    while node.run(&["insert", "shop.users", "{}"], "").code != 0 {}
    assert_eq!(node.ok(&["count", "shop.users"]), "2\n");
    node.stop();
}

#[test]
fn keys_are_put_listed_and_deleted() {
    let node = NodeProcess::start(&[]);
    node.ok(&["put", "user:1", "{name: 'Ada'}"]);
    node.ok(&["put", "user:2", "hello world"]);
    node.ok(&["put", "users", "7"]);
    assert_eq!(node.run(&["put", "piped", "-"], "from a pipe").code, 0);
    assert_eq!(node.ok(&["get", "user:1"]), "{\"name\":\"Ada\"}\n");
    assert_eq!(node.ok(&["get", "piped"]), "from a pipe\n");
    assert_eq!(node.ok(&["keys", "user:"]), "user:1\nuser:2\n");
    assert_eq!(node.ok(&["keys"]), "piped\nuser:1\nuser:2\nusers\n");
    node.ok(&["del", "user:1"]);
    let missing = node.run(&["get", "user:1"], "");
    assert_eq!((missing.code, missing.stdout.as_str()), (1, ""));
    assert!(missing.stderr.contains("there is no key \"user:1\""), "{}", missing.stderr);
    node.stop();
}

#[test]
fn import_reports_every_refused_record_by_its_number() {
    let node = NodeProcess::start(&[]);
    let input = "{\"_id\": 1}\n{\"_id\": 1}\n{broken\n{\"_id\": 2}\n";
    let import = node.run(&["import", "shop.items", "--format", "jsonl"], input);
    assert_eq!(import.code, 1);
    assert!(import.stderr.contains("record 2: E11000"), "{}", import.stderr);
    assert!(import.stderr.contains("record 3: expected ':'"), "{}", import.stderr);
    assert!(import.stderr.contains("2 documents in"), "{}", import.stderr);
    assert_eq!(node.ok(&["find", "shop.items", "--sort", "{_id: 1}"]), "{\"_id\":1}\n{\"_id\":2}\n");

    let stopped = node.run(&["import", "shop.first", "--stop-on-error"], input);
    assert_eq!(stopped.code, 1);
    assert_eq!(node.ok(&["find", "shop.first"]), "{\"_id\":1}\n");
    node.stop();
}

#[test]
fn arrays_and_csv_are_imported_and_exported_with_their_types() {
    let node = NodeProcess::start(&[]);
    let array =
        "[ {\"_id\": 1, \"s\": \"a,b}\"},\n {\"_id\": {\"$numberLong\": \"2\"}, \"n\": {\"m\": 1.5}} ]";
    assert_eq!(node.run(&["import", "shop.array"], array).code, 0);
    let found = node.ok(&["export", "shop.array", "--sort", "{_id: 1}", "--format", "json"]);
    assert_eq!(found, "[\n{\"_id\":1,\"s\":\"a,b}\"},\n{\"_id\":2,\"n\":{\"m\":1.5}}\n]\n");

    let csv = "_id,name,zip,address.city,ok\n1,\"Ada, Countess\",007,London,true\n2,Bob,,Oslo,false\n";
    assert_eq!(node.run(&["import", "shop.rows", "--format", "csv"], csv).code, 0);
    assert_eq!(
        node.ok(&["find", "shop.rows", "{ok: true}"]),
        "{\"_id\":1,\"name\":\"Ada, Countess\",\"zip\":\"007\",\"address\":{\"city\":\"London\"},\"ok\":true}\n"
    );
    assert_eq!(node.ok(&["export", "shop.rows", "--sort", "{_id: 1}", "--format", "csv"]), csv);
    node.stop();
}

#[test]
fn truncated_input_is_reported() {
    let node = NodeProcess::start(&[]);
    for (format, input, reason) in [
        ("json", "[{\"_id\": 1}, {\"_id\": 2}", "record 3: the array is not closed"),
        ("json", "[{\"_id\": 1}, {\"_id\": 2}] {\"_id\": 3}", "record 3: there is more input after the end"),
        ("csv", "_id,b\n1,x\n2,\"5\"\" y\"\n3,\"z\n4,w\n", "record 3: a quote is never closed"),
    ] {
        // Without `--drop` the first two records are inserted. With it, nothing changes.
        for options in [&[][..], &["--drop"]] {
            let import = node.run(&[&["import", "shop.cut", "--format", format], options].concat(), input);
            assert_eq!(import.code, 1, "{input}");
            assert!(import.stderr.contains(reason), "{input}: {}", import.stderr);
            assert_eq!(node.ok(&["count", "shop.cut"]), "2\n", "{input}");
        }
        assert_eq!(node.shell(&[], "use shop\ndb.cut.drop()\n").code, 0);
    }
    let twice = node.run(&["import", "shop.twice", "--format", "csv"], "a,b,a\n1,2,3\n");
    assert_eq!(twice.code, 1);
    assert!(twice.stderr.contains("the column \"a\" occurs twice"), "{}", twice.stderr);
    let plain = node.run(&["import", "shop.plain", "--format", "csv"], "_id,b\n1,5\" pipe\n");
    assert_eq!((plain.code, plain.stderr.contains("1 document in")), (0, true), "{}", plain.stderr);
    node.stop();
}

#[test]
fn a_csv_export_has_the_fields_of_its_last_document() {
    let node = NodeProcess::start(&[]);
    let lines: String = (0..1200).map(|id| format!("{{\"_id\": {id}, \"early\": {{\"a\": 1}}}}\n")).collect();
    let late = "{\"_id\": 1200, \"early\": {\"a\": 2}, \"late\": {\"b\": 1}}\n";
    assert_eq!(node.run(&["insert", "shop.rows"], &(lines + late)).code, 0);
    let export = node.run(&["export", "shop.rows", "--sort", "{_id: 1}", "--format", "csv"], "");
    assert_eq!(export.code, 0, "{}", export.stderr);
    assert!(
        export.stdout.starts_with("_id,early.a,late.b\n0,1,\n") && export.stdout.ends_with("\n1200,2,1\n")
    );
    node.stop();
}

#[test]
fn the_shell_runs_a_script_from_a_pipe_and_stops_at_the_first_error() {
    let node = NodeProcess::start(&[]);
    let script = "use shop\n\
        db.users.insertMany([\n  {_id: 1, age: 36},\n  {_id: 2, age: 20},\n])\n\
        find users {age: {$gt: 30}}\n\
        db.users.createIndex({age: 1})\n\
        update users {_id: 1} {$inc: {age: 1}}\n\
        db.users.findOne({_id: 1})\n\
        count users\n";
    let output = node.shell(&[], script);
    assert_eq!(output.code, 0, "{}", output.stderr);
    assert_eq!(
        output.stdout,
        "inserted 2 documents\n{ _id: 1, age: 36 }\nindex age_1\nmatched 1 document, modified 1\n{ _id: 1, age: 37 }\n2\n"
    );

    let failing = "use shop\ninsert users {_id: 1}\ncount users\n";
    let stopped = node.shell(&[], failing);
    assert_eq!((stopped.code, stopped.stdout.as_str()), (1, ""));
    assert!(stopped.stderr.contains("line 2: DuplicateKey (11000)"), "{}", stopped.stderr);
    let continued = node.shell(&["--continue", "--json"], failing);
    assert_eq!((continued.code, continued.stdout.as_str()), (1, "2\n"));
    node.stop();
}

#[test]
fn acknowledged_writes_survive_a_kill() {
    let node = NodeProcess::start(&[]);
    node.ok(&["put", "greeting", "hello"]);
    let node = NodeProcess::start_in(&node.kill(), &[]);
    assert_eq!(node.ok(&["get", "greeting"]), "hello\n");
    assert!(!node.log().contains("WARN"), "a restart after a kill logs no warning: {}", node.log());
    node.stop();
}

#[test]
fn without_a_server_commands_fail_with_exit_code_3() {
    let uri = format!("mongodb://{}/?serverSelectionTimeoutMS=300", reserved_address());
    let output = run(&["count", "a.b", "--uri", &uri], "");
    assert_eq!(output.code, 3, "{}", output.stderr);
    assert!(output.stderr.contains("no server is available"), "{}", output.stderr);
}

#[test]
fn the_demo_runs_its_queries_and_stops() {
    let output = run(&["demo"], "");
    assert_eq!(output.code, 0, "{}\n{}", output.stdout, output.stderr);
    for expected in [
        "Loaded 34,006 cities",
        "mongodb://127.0.0.1:",
        "Shanghai",
        "explain: index name_1",
        "Amsterdam",
        "What to try next",
    ] {
        assert!(output.stdout.contains(expected), "{expected} is missing in:\n{}", output.stdout);
    }
    assert!(!output.stdout.contains('\u{1b}'), "escape codes without a terminal");
}

#[test]
fn a_signal_stops_the_nodes_of_the_demo_and_removes_their_data() {
    for (signal, moment) in [(Signal::INT, "Starting n2"), (Signal::TERM, "> db.cities")] {
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let mut command = Command::new(env!("CARGO_BIN_EXE_psdb"));
        command.args(["demo", "--nodes", "3"]).env("TMPDIR", temporary.path()).stdout(Stdio::piped());
        let mut demo = command.stderr(Stdio::piped()).spawn().expect("the demo starts");
        let mut lines = BufReader::new(demo.stdout.take().expect("a pipe")).lines().map_while(Result::ok);
        let first = lines.next().expect("a line about the first node");
        let address = first.split(' ').find(|word| word.starts_with("127.0.0.1:")).expect("its address");
        assert!(lines.any(|line| line.starts_with(moment)), "{moment} is missing");
        // Another test could take the node's port afterwards, but not this connection.
        let mut connection = TcpStream::connect(address).expect("the first node listens");
        connection.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
        kill_process(Pid::from_child(&demo), signal).expect("the demo runs");
        lines.for_each(drop);

        let output = demo.wait_with_output().expect("the demo ends");
        assert_eq!(output.status.code(), Some(130), "after {moment}");
        assert_eq!(String::from_utf8_lossy(&output.stderr), "psdb: the demo was stopped\n");
        let end = connection.read(&mut [0]).map_err(|error| error.kind());
        assert!(matches!(end, Ok(0) | Err(ErrorKind::ConnectionReset)), "after {moment}: {end:?}");
        let left: Vec<_> = temporary.path().read_dir().expect("the directory exists").collect();
        assert!(left.is_empty(), "after {moment}: {left:?}");
    }
}

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn path(path: &Path) -> &str {
    path.to_str().expect("a path in UTF-8")
}
