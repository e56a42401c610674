//! `psdb watch`, and what operators see and set of the change log.

use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Child, ChildStderr, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use bson::Document;
use rustix::process::{Pid, Signal, kill_process};

use crate::manual::Section;
use crate::process::{Finished, NodeFiles, NodeProcess, is_waiting_notice, run, without_waiting_notices};

/// Timeout for all waits, far longer than necessary.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A running `psdb watch`. It is killed when it is dropped.
struct Watcher {
    process: Child,
    events: Option<BufReader<ChildStdout>>,
    messages: BufReader<ChildStderr>,
}

impl Watcher {
    fn start(uri: &str, arguments: &[&str]) -> Watcher {
        Watcher::spawn(Command::new(env!("CARGO_BIN_EXE_psdb")).args(["watch", "--uri", uri]).args(arguments))
    }

    /// Returns when the stream is open.
    fn spawn(command: &mut Command) -> Watcher {
        let mut process = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("psdb starts");
        let (events, messages) = (process.stdout.take(), process.stderr.take().expect("a pipe"));
        let mut watcher =
            Watcher { process, events: events.map(BufReader::new), messages: BufReader::new(messages) };
        watcher.expect_message("watching");
        watcher
    }

    fn expect_message(&mut self, part: &str) {
        let mut lines = self.messages.by_ref().lines().map(|line| line.expect("text"));
        let line = lines.find(|line| !is_waiting_notice(line)).unwrap_or_default();
        assert!(line.contains(part), "{line:?} lacks {part:?}");
    }

    fn event(&mut self) -> Document {
        let mut line = String::new();
        self.events.as_mut().expect("the pipe is open").read_line(&mut line).expect("text");
        parse(&line)
    }

    fn expect_inserts(&mut self, keys: &[i32]) {
        for key in keys {
            let event = self.event();
            assert_eq!(
                event.get_document("fullDocument").expect("an insert").get_i32("_id").ok(),
                Some(*key),
                "{event}"
            );
        }
    }

    /// Waits for the end, and returns what was not read yet.
    fn finish(mut self) -> Finished {
        let (mut stdout, mut stderr) = (String::new(), String::new());
        if let Some(events) = &mut self.events {
            events.read_to_string(&mut stdout).expect("text");
        }
        self.messages.read_to_string(&mut stderr).expect("text");
        let stderr = without_waiting_notices(&stderr);
        Finished { code: self.process.wait().expect("it ends").code().unwrap_or(-1), stdout, stderr }
    }

    /// Ctrl-C must end it without an error, and without further events.
    fn interrupt(self) {
        kill_process(Pid::from_child(&self.process), Signal::INT).expect("it runs");
        let end = self.finish();
        assert_eq!((end.code, end.stdout.as_str()), (0, ""), "{}", end.stderr);
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn parse(line: &str) -> Document {
    protocol::literal::parse_document(line).unwrap_or_else(|error| panic!("{line:?}: {error}"))
}

fn insert(node: &NodeProcess, namespace: &str, keys: &[i32]) {
    for key in keys {
        node.ok(&["insert", namespace, &format!("{{_id: {key}}}")]);
    }
}

fn evaluate(node: &NodeProcess, statement: &str) -> String {
    let output = node.shell(&["--eval", "use shop", "--eval", statement], "");
    assert_eq!(output.code, 0, "{statement}: {}", output.stderr);
    output.stdout
}

fn until(what: &str, is_reached: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !is_reached() {
        assert!(Instant::now() < deadline, "waited in vain for {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// The section `changeStreams` of the first node in `psdb status --json`.
fn figures(node: &NodeProcess) -> Document {
    let status = parse(&node.ok(&["status", "--json"]));
    let nodes = status.get_document("cluster").and_then(|cluster| cluster.get_array("nodes")).expect("nodes");
    nodes[0].as_document().expect("a node").get_document("changeStreams").expect("the section").clone()
}

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

#[test]
fn the_example_of_the_manual_prints_an_insert() {
    let node = NodeProcess::start(&[]);
    let mut section = Section::of("docs/use/CHANGE_STREAMS.md", "Change streams");
    let command = section.next_command().replacen("psdb", "exec \"$0\"", 1);
    let mut shell = Command::new("sh");
    let mut watcher =
        Watcher::spawn(shell.args(["-c", &command, env!("CARGO_BIN_EXE_psdb")]).env("PSDB_URI", node.uri()));
    assert_eq!(section.run("", &[("PSDB_URI", &node.uri())]).code, 0);
    watcher.expect_inserts(&[1]);
    watcher.interrupt();
}

#[test]
fn streams_have_their_scopes_pipelines_and_images_and_end_with_their_collection() {
    let node = NodeProcess::start(&[]);
    evaluate(&node, "db.runCommand({create: 'orders', changeStreamPreAndPostImages: {enabled: true}})");
    let updates = "{$match: {operationType: {$ne: 'insert'}}}";
    let mut images =
        Watcher::start(&node.uri(), &["shop.orders", "--full-document=required", "--before-change", updates]);
    let [mut database, mut cluster] = ["shop", "*"].map(|scope| Watcher::start(&node.uri(), &[scope]));
    insert(&node, "other.things", &[1]);
    insert(&node, "shop.users", &[2]);
    insert(&node, "shop.orders", &[3]);
    database.expect_inserts(&[2, 3]);
    cluster.expect_inserts(&[1, 2, 3]);
    database.interrupt();
    cluster.interrupt();

    node.ok(&["update", "shop.orders", "{_id: 3}", "{$set: {paid: true}}"]);
    let event = images.event();
    let versions =
        ["fullDocumentBeforeChange", "fullDocument"].map(|name| event.get_document(name).ok().cloned());
    assert_eq!(versions, [Some(parse("{_id: 3}")), Some(parse("{_id: 3, paid: true}"))]);
    evaluate(&node, "db.orders.drop()");
    for kind in ["drop", "invalidate"] {
        assert_eq!(images.event().get_str("operationType").ok(), Some(kind));
    }
    let end = images.finish();
    assert!(end.code == 0 && end.stdout.is_empty() && end.stderr.contains("has ended"), "{}", end.stderr);
}

#[test]
fn a_stream_begins_after_a_token_in_a_file_or_an_argument_or_at_a_time() {
    let node = NodeProcess::start(&[]);
    let file = node.files().path("token");
    let with_file = ["shop.orders", "--token-file", text(&file)];
    Watcher::start(&node.uri(), &with_file).interrupt();
    insert(&node, "shop.orders", &[1, 2]);
    let mut watcher = Watcher::start(&node.uri(), &with_file);
    let first = watcher.event();
    watcher.expect_inserts(&[2]);
    watcher.interrupt();
    insert(&node, "shop.orders", &[3]);

    let token = first.get_document("_id").and_then(|token| token.get_str("_data")).expect("a token");
    let time = first.get_timestamp("clusterTime").expect("a time");
    let time = format!("Timestamp({}, {})", time.time, time.increment);
    let starts: [(&[&str], &[i32]); 3] = [
        (&["--resume-after", token], &[2, 3]),
        (&["--since", &time], &[1, 2, 3]),
        (&["--since", &time, "--token-file", text(&file)], &[3]),
    ];
    for (start, keys) in starts {
        let mut watcher = Watcher::start(&node.uri(), &[&["shop.orders"], start].concat());
        watcher.expect_inserts(keys);
        watcher.interrupt();
    }
}

#[test]
fn a_stream_continues_after_its_server_was_killed() {
    // An address of its own, so that no other test takes the port meanwhile.
    let pid = std::process::id();
    let address = format!("127.{}.{}.254:27017", 1 + pid / 256 % 254, pid % 256);
    let start = |files: &NodeFiles| NodeProcess::start_in(files, &["--listen", &address, "--admin", "off"]);
    let write =
        |document| assert_eq!(run(&["insert", "shop.orders", document, "--uri", &address], "").code, 0);
    let node = start(&NodeFiles::new());
    let mut watcher = Watcher::start(&address, &["shop.orders"]);
    write("{_id: 1}");
    watcher.expect_inserts(&[1]);
    let files = node.kill();
    watcher.expect_message("interrupted");
    // The watcher does not know this address, so the write is certainly in its past.
    let elsewhere = NodeProcess::start_in(&files, &[]);
    insert(&elsewhere, "shop.orders", &[2]);
    let _node = start(&elsewhere.stop());
    write("{_id: 3}");
    watcher.expect_inserts(&[2, 3]);
    watcher.expect_message("resumed");
    watcher.interrupt();
}

#[test]
fn the_status_shows_a_stream_until_the_reader_closes_the_pipe() {
    let node = NodeProcess::start(&[]);
    let mut watcher = Watcher::start(&node.uri(), &["shop.orders"]);
    insert(&node, "shop.orders", &[1]);
    watcher.expect_inserts(&[1]);
    let shown = figures(&node);
    assert_eq!(["open", "eventsSent"].map(|name| shown.get_i32(name).ok()), [Some(1); 2], "{shown}");
    assert!(shown.get_datetime("oldestUsableTime").is_ok(), "{shown}");
    let status = node.ok(&["status"]);
    let mut streams = status.lines().skip_while(|line| !line.contains("stream on"));
    assert!(
        status.contains("oldest usable time") && streams.any(|line| line.contains("shop.orders")),
        "{status}"
    );
    assert!(!evaluate(&node, "db.adminCommand({serverStatus: 1})").contains("cursorId"));
    assert!(evaluate(&node, "db.adminCommand({serverStatus: 1, psdbChangeStreams: 1})").contains("cursorId"));

    watcher.events = None;
    let end = watcher.finish();
    assert_eq!((end.code, end.stderr.as_str()), (0, ""));
    until("the end of the cursor", || figures(&node).get_i32("open").is_ok_and(|open| open == 0));
}

#[test]
fn lost_history_and_wrong_starts_are_explained() {
    let (node, other) = (NodeProcess::start(&[]), NodeProcess::start(&[]));
    let [foreign, notes] = ["token", "notes"].map(|name| node.files().path(name));
    Watcher::start(&other.uri(), &["shop", "--token-file", text(&foreign)]).interrupt();
    std::fs::write(&notes, "not a token").expect("written");
    for (start, code, hint) in [
        (["--token-file", text(&foreign)], 1, "no longer kept"),
        (["--token-file", text(&notes)], 1, "not a resume token"),
        (["--token-file", text(&notes.join("below"))], 1, "the token file"),
        (["--since", "yesterday"], 2, "write an age"),
    ] {
        let output = node.run(&[&["watch", "shop"], start.as_slice()].concat(), "");
        assert!(output.code == code && output.stderr.contains(hint), "{start:?}: {}", output.stderr);
    }
    assert_eq!(std::fs::read_to_string(&notes).expect("it is there"), "not a token");
}

#[test]
fn an_option_or_the_configuration_file_turns_the_log_off_until_a_client_turns_it_on() {
    let files = NodeFiles::new();
    let config = files.path("toml");
    std::fs::write(&config, "no_change_log = true\n").expect("written");
    let options: [&[&str]; 2] = [&["--no-change-log"], &["--config", text(&config)]];
    for options in options {
        let node = NodeProcess::start_in(&files, options);
        until("the log's end", || node.ok(&["status"]).contains("the log is off"));
        let refused = node.run(&["watch", "shop.orders"], "");
        assert!(refused.code == 1 && refused.stderr.contains("changeLogEnabled"), "{}", refused.stderr);
        evaluate(&node, "db.adminCommand({setParameter: 1, changeLogEnabled: true})");
        Watcher::start(&node.uri(), &["shop.orders"]).interrupt();
        node.stop();
    }
}
