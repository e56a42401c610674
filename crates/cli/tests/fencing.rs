//! Old, copied and damaged data directories, on three real nodes.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::manual::Section;
use crate::process::{Finished, NodeFiles, NodeProcess, reserved_address, run, run_with_password};

/// How long a cluster may take to reach the expected state.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(120);

/// The files and the addresses of a node, which it keeps when it restarts.
struct Machine {
    files: NodeFiles,
    listen: String,
    peer: String,
}

impl Machine {
    fn new() -> Machine {
        Machine { files: NodeFiles::new(), listen: reserved_address(), peer: reserved_address() }
    }

    fn options(&self) -> [&str; 6] {
        ["--listen", &self.listen, "--peer-listen", &self.peer, "--admin", "off"]
    }

    fn start(&self, more: &[&str]) -> NodeProcess {
        NodeProcess::start_in(&self.files, &[&self.options()[..], more].concat())
    }

    /// Starts a node that must end by itself.
    fn refuse(&self) -> Finished {
        let data = self.files.data();
        run(&[&["start", "--data", data.to_str().expect("UTF-8")], &self.options()[..]].concat(), "")
    }

    /// Saves the data directory, like a snapshot of the disk.
    fn save(&self) {
        copy(&self.files.data(), &self.files.path("saved"));
    }

    fn restore(&self) {
        std::fs::remove_dir_all(self.files.data()).expect("removed");
        copy(&self.files.path("saved"), &self.files.data());
    }

    fn has_set_aside(&self) -> bool {
        let folders = std::fs::read_dir(self.files.data().join("set-aside")).into_iter().flatten().flatten();
        folders.into_iter().any(|folder| folder.path().join("store").exists())
    }
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().expect("cp runs").success());
}

/// Three nodes with one document in `shop.orders`.
fn cluster() -> ([Machine; 3], [NodeProcess; 3]) {
    let machines = [(); 3].map(|()| Machine::new());
    let [first, second, third] = &machines;
    let join = ["--join", first.peer.as_str()];
    let nodes = [first.start(&[]), second.start(&join), third.start(&join)];
    nodes[0].ok(&["insert", "shop.orders", "{_id: 1}"]);
    await_copies(&nodes[0], [1, 2, 3], 1);
    (machines, nodes)
}

/// Waits until these are the nodes, and each votes in the catalog and in a shard with this many documents.
fn await_copies(asked: &NodeProcess, ids: [i64; 3], documents: i64) {
    let began = Instant::now();
    loop {
        let arguments = ["node", "list", "--json", "--uri", &asked.uri()];
        let mut printed = run(&arguments, "");
        if printed.stderr.contains("--username") {
            printed = run_with_password("secret", &[&arguments[..], &["--username", "ada"]].concat());
        }
        let nodes: Vec<Value> =
            printed.stdout.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        let is_complete = |node: &&Value| {
            let replicas = node["replicas"].as_array().map_or(&[][..], Vec::as_slice);
            replicas.iter().all(|replica| replica["role"] != "learner" && replica["joint"] == false)
                && replicas.iter().any(|replica| replica["documents"] == documents)
        };
        if nodes.iter().filter(is_complete).filter_map(|node| node["node"].as_i64()).eq(ids) {
            return;
        }
        assert!(began.elapsed() < CLUSTER_TIMEOUT, "{}{}", printed.stdout, printed.stderr);
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn a_node_on_a_snapshot_of_its_running_disk_is_rebuilt() {
    let ([_, machine, _], [first, second, _third]) = cluster();
    let pid = i32::try_from(second.pid()).ok().and_then(Pid::from_raw).expect("an id");
    kill_process(pid, Signal::STOP).expect("the node runs");
    machine.save();
    kill_process(pid, Signal::CONT).expect("the node exists");
    first.ok(&["insert", "shop.orders", "{_id: 2}"]);
    await_copies(&first, [1, 2, 3], 2);
    second.kill();
    machine.restore();

    let mut manual = Section::named("A node runs on an old directory");
    manual.replace("127.0.0.1:27018", &machine.listen).replace("127.0.0.1:27118", &machine.peer);
    let second = manual.start(&machine.files);
    await_copies(&first, [1, 3, 4], 2);
    assert!(second.log().contains("n2 is fenced") && machine.has_set_aside(), "{}", second.log());
    assert!(manual.ok().contains("n2"), "it keeps its name");
}

#[test]
fn the_restored_voter_of_two_nodes_is_named_and_advises_to_recover_the_other() {
    let (one, two) = (Machine::new(), Machine::new());

    let first = one.start(&["--name", "east"]);
    let second = two.start(&["--join", &one.peer]);
    first.stop();
    one.save();
    let first = one.start(&["--name", "east"]);
    // It is acknowledged when both nodes have it.
    second.ok(&["shell", "--eval", "db.orders.insertOne({}, {writeConcern: {w: 2}})"]);
    first.stop();
    one.restore();
    let said = one.refuse().stderr;
    assert!(
        said.contains("east is fenced") && said.contains("'psdb recover' on their directories"),
        "{said}"
    );

    second.stop();
    let data = two.files.data();
    assert_eq!(run(&["recover", "--data", data.to_str().expect("UTF-8"), "--yes"], "").code, 0);
    assert_eq!(two.start(&[]).ok(&["count", "test.orders"]), "1\n");
}

#[test]
fn writes_that_a_snapshot_has_lost_are_set_aside_and_reported_until_an_operator_dismisses_them() {
    let ([one, two, three], [first, second, third]) = cluster();
    third.stop();
    second.stop();
    two.save();
    let second = two.start(&[]);
    first.ok(&["insert", "shop.orders", "{_id: 'lost'}"]);
    first.kill();
    second.kill();
    two.restore();
    let (second, _third) = (two.start(&[]), three.start(&[]));
    second.ok(&["insert", "shop.orders", "{_id: 'later'}"]);

    let _first = one.start(&[]);
    let reports_loss = || second.run(&["status"], "").stdout.contains("Acknowledged writes may be lost");
    let began = Instant::now();
    while !reports_loss() {
        assert!(began.elapsed() < CLUSTER_TIMEOUT, "{}", second.log());
        std::thread::sleep(Duration::from_millis(100));
    }
    await_copies(&second, [2, 3, 4], 2);
    assert!(second.ok(&["find", "shop.orders"]).contains("later") && reports_loss());

    let (reader, file) = (Machine::new(), one.files.path("former.jsonl"));
    std::os::unix::fs::symlink(one.files.data().join("set-aside/1"), reader.files.data()).expect("linked");
    let mut manual = Section::named("Writes were lost with an old directory");
    manual.replace("127.0.0.1:28000", &reader.listen).replace("127.0.0.1:27017", &two.listen);
    let _reader = manual.replace("former.jsonl", &file).start(&reader.files);
    manual.ok();
    let former = std::fs::read_to_string(file).expect("exported");
    assert!(former.contains("lost") && !former.contains("later"), "{former}");
    assert_eq!(second.run(&["node", "dismiss-loss", "n3"], "").code, 1);
    assert!(manual.ok().contains("set-aside/1"));
    assert!(!reports_loss() && one.has_set_aside());
}

#[test]
fn a_fork_is_noticed_although_the_snapshot_is_from_the_moment_before_a_crash() {
    let ([one, two, three], [first, second, third]) = cluster();
    third.stop();
    first.ok(&["insert", "shop.orders", "{_id: 2}"]);
    let pid = i32::try_from(second.pid()).ok().and_then(Pid::from_raw).expect("an id");
    kill_process(pid, Signal::STOP).expect("the node runs");
    two.save();
    kill_process(pid, Signal::CONT).expect("the node exists");
    for id in 3..6 {
        first.ok(&["insert", "shop.orders", &format!("{{_id: {id}}}")]);
    }
    first.kill();
    second.kill();
    two.restore();
    let (second, _third) = (two.start(&[]), three.start(&[]));
    second.ok(&["insert", "shop.orders", "{_id: 'later'}"]);
    let first = one.start(&[]);
    await_copies(&second, [2, 3, 4], 3);
    assert!(first.log().contains("n1 is fenced") && one.has_set_aside(), "{}", first.log());
}

#[test]
fn the_original_is_fenced_while_its_copy_runs_and_is_rebuilt_afterwards() {
    let ([_, machine, _], [first, second, _third]) = cluster();
    second.stop();
    let laptop = Machine::new();
    copy(&machine.files.data(), &laptop.files.data());
    let twin = laptop.start(&[]);
    first.ok(&["insert", "shop.orders", "{_id: 2}"]);
    await_copies(&first, [1, 2, 3], 2);

    let refused = machine.refuse();
    assert_eq!(refused.code, 1, "{}", refused.stderr);
    assert!(refused.stderr.contains("n2 is fenced") && refused.stderr.contains("another process runs as n2"));
    assert!(!machine.has_set_aside());
    assert_eq!(twin.ok(&["count", "shop.orders"]), "2\n");

    let mut manual = Section::named("A copy of a directory was started");
    manual.replace("127.0.0.1:27017", first.uri().trim_start_matches("mongodb://"));
    manual.replace("127.0.0.1:27018", &machine.listen).replace("127.0.0.1:27118", &machine.peer);
    assert!(manual.ok().contains("n2"));
    twin.stop();
    let _second = manual.start(&machine.files);
    await_copies(&first, [1, 3, 4], 2);
    let refused = laptop.refuse();
    assert!(refused.stderr.contains("node #4 has replaced this node"), "{}", refused.stderr);
    await_copies(&first, [1, 3, 4], 2);
}

#[test]
fn a_node_of_a_cluster_with_users_repairs_its_certificate_and_is_rebuilt_without_an_invitation() {
    let ([machine, _, _], [first, second, _third]) = cluster();
    let created = first.run(&["user", "add", "ada", "--role", "root", "--password-stdin"], "secret\n");
    assert_eq!(created.code, 0, "{}", created.stderr);
    let data = first.stop().data();
    std::fs::write(data.join("node.pem"), "damaged").expect("written");
    std::fs::remove_file(data.join("authorities.pem")).expect("removed");
    let first = machine.start(&["--auth"]);
    await_copies(&second, [1, 2, 3], 1);
    first.stop();

    std::fs::remove_dir_all(data.join("raft")).expect("removed");
    let mut manual = Section::named("A shared file is damaged");
    manual.replace("127.0.0.1:27017", &machine.listen).replace("127.0.0.1:27117", &machine.peer);
    manual.replace("./n1", &data);
    let _first = manual.start(&machine.files);
    await_copies(&second, [2, 3, 4], 1);
    assert!(manual.ok().contains("Raft log"));
    assert!(machine.has_set_aside());
    manual.ok();
    assert!(!machine.has_set_aside());
}

#[test]
fn nodes_that_were_rolled_back_together_start_and_two_old_ones_keep_their_data() {
    let (machines, nodes) = cluster();
    for (machine, node) in machines.iter().zip(nodes) {
        node.kill();
        machine.save();
    }
    let mut nodes = None;
    for _ in 0..2 {
        drop(nodes.take());
        machines.iter().for_each(Machine::restore);
        let started = machines.each_ref().map(|machine| machine.start(&[]));
        started[0].ok(&["insert", "shop.orders", "{_id: 2}"]);
        await_copies(&started[0], [1, 2, 3], 2);
        nodes = Some(started);
    }
    let [first, second, _third] = nodes.expect("they run");
    drop((first, second));
    std::thread::scope(|scope| {
        for machine in &machines[..2] {
            scope.spawn(|| {
                machine.restore();
                let refused = machine.refuse();
                assert_eq!(refused.code, 3, "{}", refused.stderr);
                assert!(refused.stderr.contains("psdb recover --data"), "{}", refused.stderr);
                assert!(!machine.has_set_aside());
            });
        }
    });
}

#[test]
fn nodes_that_were_given_up_stop_and_survivors_that_were_recovered_apart_never_merge() {
    let ([one, two, given_up], nodes) = cluster();
    drop(nodes);
    for machine in [&one, &two] {
        let recovered =
            run(&["recover", "--yes", "--data", machine.files.data().to_str().expect("UTF-8")], "");
        assert_eq!(recovered.code, 0, "{}", recovered.stderr);
    }
    // The node that was given up does not know these addresses.
    let [one, two] = [one, two].map(|machine| Machine { files: machine.files, ..Machine::new() });
    let survivors = [one.start(&["--join", &two.peer]), two.start(&["--join", &one.peer])];
    survivors[0].ok(&["insert", "shop.orders", "{_id: 2}"]);
    let refused = given_up.refuse();
    assert_ne!(refused.code, 0);
    assert!(refused.stderr.contains("the cluster was recovered without"), "{}", refused.stderr);
    assert!(!given_up.has_set_aside());
    assert_eq!(survivors.each_ref().map(|node| node.ok(&["count", "shop.orders"])), ["2\n", "1\n"]);
}
