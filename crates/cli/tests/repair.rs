//! Real processes whose store has a damaged table: with other copies, and without.

use std::fmt::Write;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::manual::Section;
use crate::process::{NodeFiles, NodeProcess, reserved_address};

/// How long a cluster may take to reach the expected state.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(120);

/// A text that does not compress, so that it can be found in the store's files.
fn noise() -> String {
    (1..40_u64).fold(String::new(), |mut text, number| {
        write!(text, "{:016x}", number.pow(5).wrapping_mul(0x9E37_79B9_7F4A_7C15)).expect("in memory");
        text
    })
}

/// Flips a bit of [`noise`] in the tables of a stopped node.
fn damage(files: &NodeFiles) {
    let (noise, mut flipped) = (noise(), 0);
    for entry in std::fs::read_dir(files.data().join("store/lsm")).expect("the store's folder") {
        let path = entry.expect("listed").path();
        let mut bytes = std::fs::read(&path).expect("a file");
        let is_noise = |window: &[u8]| noise.as_bytes().chunks(16).any(|piece| piece == window);
        if let Some(at) = bytes.windows(16).position(is_noise) {
            bytes[at] ^= 1;
            std::fs::write(&path, bytes).expect("written");
            flipped += 1;
        }
    }
    assert!(flipped > 0, "the document is in no table");
}

fn await_true(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + CLUSTER_TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "it does not come true that {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn await_three_good_copies(node: &NodeProcess) {
    await_true("there are three good copies", || {
        node.run(&["scrub"], "").code == 0
            && node.run(&["status"], "").stdout.contains("has 3 up-to-date copies")
    });
}

#[test]
fn a_damaged_replica_is_found_and_rebuilt_while_its_node_serves() {
    let files = NodeFiles::new();
    let peer = reserved_address();
    let first = NodeProcess::start_in(&files.for_node("n1"), &["--name", "n1", "--peer-listen", &peer]);
    let join = |name| NodeProcess::start_in(&files.for_node(name), &["--name", name, "--join", &peer]);
    let (_second, third) = (join("n2"), join("n3"));
    first.ok(&["insert", "shop.orders", &format!("{{_id: 1, text: '{}'}}", noise())]);
    await_three_good_copies(&first);

    damage(&third.stop());
    let scrubbed = first.run(&["scrub", "--json"], "");
    let reply: Value = serde_json::from_str(&scrubbed.stdout).expect("JSON");
    assert_eq!((scrubbed.code, &reply["clean"]), (1, &Value::Bool(false)), "n3 is not checked");
    assert!(reply["nodes"][2]["reason"].is_string(), "{reply}");

    let third = join("n3");
    await_three_good_copies(&first);
    let log = third.log();
    assert!(log.contains("was set aside, and is rebuilt from the other copies"), "{log}");
    let own_copy = format!("{}/?readPreference=nearest", third.uri());
    assert!(crate::process::run(&["find", "shop.orders", "--uri", &own_copy], "").stdout.contains(&noise()));

    let mut section = Section::named("A replica is damaged");
    section.replace("127.0.0.1:27017", third.uri());
    assert_eq!(section.ok().matches("no damage").count(), 3);
    assert!(section.ok().contains("every shard has 3 up-to-date copies"));
}

#[test]
fn a_node_finds_the_damage_of_an_only_copy_by_itself_and_names_the_way_out() {
    let node = NodeProcess::start(&[]);
    node.ok(&["insert", "shop.orders", &format!("{{_id: 1, text: '{}'}}", noise())]);
    // No scrub is due at the next start.
    node.ok(&["scrub"]);
    let files = node.stop();
    damage(&files);
    let ended = files.refuse();
    assert_eq!(ended.code, 3, "{}", ended.stderr);
    for said in ["of shop.orders is damaged", "has no other copy", "psdb recover --data DIR"] {
        assert!(ended.stderr.contains(said), "{}", ended.stderr);
    }
}
