//! The only copy of the data is damaged. `--read-only` and `psdb recover` give what is intact, and name what is not.

use std::collections::BTreeMap;
use std::path::PathBuf;

use bson::{Document, doc};

use crate::process::{NodeFiles, NodeProcess};
use crate::recover::{ask, copy_of, recover, until};

const ORDERS: i32 = 300;
const UPDATED: i32 = 200;
const DELETED: i32 = 202;

/// Text that does not compress, and so can be found in a file.
fn padding(number: i32) -> String {
    (0..64)
        .map(|at: i32| format!("{:016x}", document::key::hash(&(number * 64 + at).to_be_bytes())))
        .collect()
}

/// A stopped node whose Raft log has only an update and a delete. These are also in a small table of their own.
async fn stopped_node() -> NodeFiles {
    let node = NodeProcess::start(&["--no-change-log"]);
    let index = doc! { "key": { "n": 1 }, "name": "n", "unique": true };
    ask(&node, doc! { "createIndexes": "orders", "indexes": [index] }).await.expect("built");
    let orders = Vec::from_iter((0..ORDERS).map(|id| doc! { "_id": id, "n": id, "padding": padding(id) }));
    ask(&node, doc! { "insert": "orders", "documents": orders }).await.expect("inserted");
    let files = node.stop();
    assert_eq!(recover(&files, &["--yes"]).code, 0);
    let node = NodeProcess::start_in(&files, &[]);
    node.ok(&[
        "update",
        "shop.orders",
        &format!("{{_id: {UPDATED}}}"),
        &format!("{{$set: {{padding: '{}'}}}}", padding(-1)),
    ]);
    node.ok(&["delete", "shop.orders", &format!("{{_id: {DELETED}}}")]);
    node.stop()
}

fn contents(files: &NodeFiles, folder: &str) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = std::fs::read_dir(files.data().join(folder))
        .into_iter()
        .flatten()
        .map(|file| file.expect("listed").path());
    paths.map(|path| (path.clone(), std::fs::read(path).expect("read"))).collect()
}

/// Flips a bit wherever the files of a folder have a text.
fn flip(files: &NodeFiles, folder: &str, text: &str) {
    let (text, mut flips) = (&text.as_bytes()[..text.len().min(12)], 0);
    for (path, mut bytes) in contents(files, folder) {
        while let Some(at) = bytes.windows(text.len()).position(|window| window == text) {
            bytes[at] ^= 1;
            flips += 1;
        }
        std::fs::write(path, bytes).expect("written");
    }
    assert!(flips > 0, "{} is in no file", text.escape_ascii());
}

fn remove(files: &NodeFiles, names: &[&str]) {
    for path in names.iter().map(|name| files.data().join(name)) {
        std::fs::remove_file(&path).or_else(|_| std::fs::remove_dir_all(&path)).expect("removed");
    }
}

/// Reads a damaged directory and recovers it. Returns the plan, and the ids of the documents that differ from the intact ones.
fn salvage(files: &NodeFiles, namespace: &str) -> (String, Vec<i32>) {
    let documents = |node: &NodeProcess| {
        let exported = node.ok(&["export", namespace]);
        assert_eq!(node.ok(&["count", namespace]), format!("{}\n", exported.lines().count()));
        exported
    };
    let stored = || ["store/lsm", "raft", "saved"].map(|folder| contents(files, folder));
    let (before, reader) = (stored(), NodeProcess::start_in(files, &["--read-only"]));
    let read = documents(&reader);
    reader.stop();
    assert!(stored() == before, "reading has changed a file");

    let plan = recover(files, &["--yes"]);
    assert_eq!(plan.code, 0, "{}{}", plan.stdout, plan.stderr);
    let node = NodeProcess::start_in(files, &[]);
    assert!(documents(&node) == read, "reading and recovering differ");
    let (database, collection) = namespace.split_once('.').expect("a full name");
    let by_index = format!(
        "use {database}\ndb.runCommand({{count: '{collection}', query: {{n: {{$gte: 0}}}}, hint: 'n'}})\n"
    );
    until("the index", || {
        node.shell(&["--json"], &by_index).stdout.contains(&format!("{},", read.lines().count()))
    });
    node.ok(&["insert", namespace, "{_id: 'later'}"]);
    node.ok(&["insert", "shop.later", "{}"]);
    let parsed = read.lines().map(|line| serde_json::from_str::<Document>(line).expect("JSON"));
    let found = BTreeMap::from_iter(parsed.map(|order| {
        (order.get_i32("_id").expect("an id"), order.get_str("padding").expect("text").to_owned())
    }));
    let intact = |id| (id != DELETED).then(|| padding(if id == UPDATED { -1 } else { id }));
    (plan.stdout, (0..ORDERS).filter(|id| found.get(id) != intact(*id).as_ref()).collect())
}

#[tokio::test]
async fn damaged_blocks_cost_only_their_documents_and_are_named() {
    let intact = stopped_node().await;
    let files = copy_of(&intact, "blocks");
    [padding(50), padding(150), "sealed".to_owned()].iter().for_each(|text| flip(&files, "store/lsm", text));
    let (plan, wrong) = salvage(&files, "shop.orders");
    assert!(wrong.contains(&50) && wrong.contains(&150) && wrong.len() <= 48, "{wrong:?}");
    for lost in wrong.chunk_by(|one, next| one + 1 == *next).take(2) {
        let (above, below) = (lost[0] - 1, lost[lost.len() - 1] + 1);
        assert!(plan.contains(&format!("above {above} and below {below} may be missing.")), "{plan}");
    }

    let files = copy_of(&intact, "newest");
    flip(&files, "store/lsm", &padding(-1));
    let without_log = copy_of(&files, "unlogged");
    assert_eq!(salvage(&files, "shop.orders").1, [0; 0], "the Raft log has these changes");
    remove(&without_log, &["raft"]);
    let (plan, wrong) = salvage(&without_log, "shop.orders");
    assert_eq!(wrong, [UPDATED, DELETED]);
    assert!(plan.contains("above 199 may be missing, older, or back from deletion"), "{plan}");
}

#[tokio::test]
async fn documents_outlive_the_catalog_the_manifest_and_the_identity() {
    let intact = stopped_node().await;
    let files = copy_of(&intact, "catalog");
    flip(&files, "store/lsm", "127.0.");
    let bare = copy_of(&files, "bare");
    let (plan, wrong) = salvage(&files, "shop.orders");
    assert!(wrong.is_empty() && plan.contains("Its spare has all of it"), "{wrong:?} {plan}");
    remove(&bare, &["saved", "raft", "identity.json"]);
    let (plan, wrong) = salvage(&bare, "recovered.c1");
    assert!(wrong.is_empty() && plan.contains("It comes back as recovered.c1"), "{wrong:?} {plan}");

    let files = copy_of(&intact, "manifest");
    remove(&files, &["store/lsm/manifest.1", "store/lsm/manifest.2"]);
    flip(&files, "raft", &padding(-1));
    let (plan, wrong) = salvage(&files, "shop.orders");
    assert!(wrong.is_empty() && plan.contains("The Raft log is damaged"), "{wrong:?} {plan}");
}

/// Bytes that not even a column compresses. They end with the start of the number's padding.
fn noise(number: i32) -> bson::Binary {
    let word = |at: i32| document::key::hash(&(number * 128 + at).to_be_bytes()).to_be_bytes();
    let bytes = (0..128).flat_map(word).chain(padding(number).bytes().take(16)).collect();
    bson::Binary { subtype: bson::spec::BinarySubtype::Generic, bytes }
}

#[tokio::test]
async fn a_damaged_bucket_costs_only_the_measurements_in_its_block() {
    let node = NodeProcess::start(&["--no-change-log"]);
    let create = doc! { "create": "loads", "timeseries": { "timeField": "at", "metaField": "of" } };
    ask(&node, create).await.expect("created");
    let at = bson::DateTime::from_millis(0);
    let loads =
        Vec::from_iter((0..ORDERS).map(|id| doc! { "_id": id, "at": at, "of": id / 30, "noise": noise(id) }));
    ask(&node, doc! { "insert": "loads", "documents": loads }).await.expect("inserted");
    let statistics = "use shop\ndb.runCommand({collStats: 'loads'})\n";
    until("ten buckets", || {
        node.shell(&["--json"], statistics).stdout.replace(' ', "").contains("\"bucketCount\":10")
    });
    let (all, files) = (node.ok(&["export", "shop.loads"]), node.stop());
    assert_eq!(recover(&files, &["--yes"]).code, 0);
    // A recovery is complete once the node has run.
    NodeProcess::start_in(&files, &[]).stop();
    flip(&files, "store/lsm", &padding(150));
    let read = |options: &[&str]| {
        let node = NodeProcess::start_in(&files, options);
        let exported = node.ok(&["export", "shop.loads"]);
        assert_eq!(node.ok(&["count", "shop.loads"]), format!("{}\n", exported.lines().count()));
        node.stop();
        exported
    };
    let readable = read(&["--read-only"]);
    assert!(
        readable.lines().eq(all.lines().take(150).chain(all.lines().skip(180))),
        "{}",
        readable.lines().count()
    );
    let plan = recover(&files, &["--yes"]);
    assert!(plan.code == 0 && plan.stdout.contains("may be missing"), "{}{}", plan.stdout, plan.stderr);
    assert!(read(&[]) == readable, "reading and recovering differ");
}
