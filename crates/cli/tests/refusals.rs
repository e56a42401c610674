//! Conditions under which a real `psdb` process refuses to work, and its messages: a second process on the same data,
//! damaged or missing files, a full disk.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::process::NodeProcess;

/// The exit code for a storage fault.
const STORAGE: i32 = 3;

#[test]
fn a_second_process_on_the_same_data_is_refused_with_the_pid_of_the_first() {
    let node = NodeProcess::start(&[]);
    let second = node.files().refuse();
    assert_eq!(second.code, STORAGE);
    let pid = node.pid();
    let reason = format!("in use by another psdb process (pid {pid})");
    assert_eq!(second.stderr.matches(&reason).count(), 1, "said once: {}", second.stderr);
    node.ok(&["insert", "a.b", "{_id: 1}"]);
}

#[test]
fn below_the_disk_reserve_only_writes_are_refused() {
    let node = NodeProcess::start(&[]);
    node.ok(&["insert", "a.b", "{_id: 1}"]);
    // No disk has this much free space, so the node is below its reserve at once.
    let node = NodeProcess::start_in(&node.stop(), &["--disk-reserve-bytes", "9000000000000000000"]);
    for write in [
        &["insert", "a.b", "{_id: 2}"][..],
        &["update", "a.b", "{_id: 1}", "{$set: {x: 1}}"],
        &["update", "a.b", "{_id: 3}", "{$set: {x: 1}}", "--upsert"],
    ] {
        let output = node.run(write, "");
        assert_eq!(output.code, 1, "{write:?}");
        let said = output.stderr;
        assert!(said.contains("OutOfDiskSpace (14031)"), "{said}");
        assert!(said.contains("writes are refused") && said.contains("kept in reserve"), "{said}");
    }
    assert_eq!(node.ok(&["find", "a.b"]), "{\"_id\":1}\n");
    node.ok(&["delete", "a.b", "{_id: 1}"]);
    assert_eq!(node.ok(&["count", "a.b"]), "0\n");
    assert_eq!(node.shell(&[], "use a\ndb.b.drop()\n").code, 0);
    assert_eq!(node.ok(&["count", "a.b"]), "0\n");
    let node = NodeProcess::start_in(&node.stop(), &[]);
    node.ok(&["insert", "a.b", "{_id: 2}"]);
}

#[test]
fn a_node_without_its_raft_log_does_not_start_until_the_log_is_restored() {
    let node = NodeProcess::start(&[]);
    node.ok(&["insert", "a.b", "{_id: 1}"]);
    let files = node.stop();
    let (raft, aside) = (files.data().join("raft"), files.path("aside"));
    std::fs::rename(&raft, &aside).expect("moved");
    let output = files.refuse();
    assert_eq!(output.code, STORAGE);
    assert!(output.stderr.contains("has no Raft log any more"), "{}", output.stderr);
    std::fs::remove_dir_all(&raft).expect("the directory that the node created");
    std::fs::rename(&aside, &raft).expect("moved back");
    let node = NodeProcess::start_in(&files, &[]);
    assert_eq!(node.ok(&["find", "a.b"]), "{\"_id\":1}\n");
}

#[test]
fn a_node_without_its_identity_file_and_its_spare_does_not_start() {
    let node = NodeProcess::start(&[]);
    let files = node.stop();
    std::fs::remove_file(files.data().join("identity.json")).expect("removed");
    let files = NodeProcess::start_in(&files, &[]).stop();
    std::fs::remove_file(files.data().join("identity.json")).expect("it was restored");
    std::fs::remove_dir_all(files.data().join("saved")).expect("removed");
    let output = files.refuse();
    assert_eq!(output.code, STORAGE);
    assert!(output.stderr.contains("identity.json is gone"), "{}", output.stderr);
}

#[test]
fn a_single_node_with_a_flipped_bit_stops_and_has_everything_when_it_is_put_back() {
    let node = NodeProcess::start(&[]);
    node.ok(&["insert", "a.b", "{_id: 1}"]);
    let files = node.stop();
    let flip = |path: &Path, at| {
        let mut bytes = std::fs::read(path).expect("readable");
        bytes[at] ^= 0x40;
        std::fs::write(path, bytes).expect("written");
    };
    let tables = std::fs::read_dir(files.data().join("store/lsm"))
        .expect("a folder")
        .flatten()
        .map(|item| item.path());
    let table =
        tables.filter(|path| path.extension().is_some_and(|it| it == "tables")).max().expect("a table");
    let raft = |name| files.data().join("raft").join(name);
    for (path, at) in
        [(table, 20), (raft("0000000000000001.raftlog"), 3), (raft("0000000000000001.rewrite"), 3)]
    {
        flip(&path, at);
        let output = files.refuse();
        assert_eq!(output.code, STORAGE);
        assert!(output.stderr.contains(&format!("{} is damaged", path.display())), "{}", output.stderr);
        assert!(output.stderr.contains("psdb recover"), "{}", output.stderr);
        flip(&path, at);
    }
    assert_eq!(NodeProcess::start_in(&files, &[]).ok(&["find", "a.b"]), "{\"_id\":1}\n");
}

#[test]
fn a_start_that_waits_for_its_disk_says_so_and_ends_on_sigterm() {
    let files = NodeProcess::start(&[]).stop();
    // Reading a pipe without a writer blocks like a stalled disk.
    let manifest = files.data().join("store/lsm/manifest.1");
    std::fs::remove_file(&manifest).expect("removed");
    assert!(Command::new("mkfifo").arg(&manifest).status().expect("it runs").success());
    let mut command = Command::new(env!("CARGO_BIN_EXE_psdb"));
    command.args(["start", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--data"]).arg(files.data());
    let mut process = command.stderr(Stdio::piped()).spawn().expect("it starts");
    let mut log = BufReader::new(process.stderr.take().expect("a pipe")).lines().map_while(Result::ok);
    let admin =
        log.find_map(|line| Some(line.split_once("health on http://")?.1.to_owned())).expect("an address");
    assert!(log.any(|line| line.contains("this node is starting: opening the store")));
    let get = |path: &str| {
        let (mut stream, mut answer) = (TcpStream::connect(admin.trim()).expect("it listens"), String::new());
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n")
            .and_then(|()| stream.read_to_string(&mut answer))
            .expect("an answer");
        answer
    };
    let (health, readiness) = (get("/healthz"), get("/readyz"));
    kill_process(Pid::from_child(&process), Signal::TERM).expect("it runs");
    assert!(process.wait().expect("it ends").success());
    assert!(health.contains(" 200 "), "{health}");
    assert!(readiness.contains(" 503 ") && readiness.contains("opening the store"), "{readiness}");
}
