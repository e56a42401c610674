//! This program opens the data directories of earlier ones.
//!
//! `tests/upgrade/record.py` has written the files in `directories/`, and describes them. They are never recorded again:
//! if this test fails, a format on disk has changed in a way that locks users out of their data. The keys and the password
//! in them belong to no real cluster.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base::versions::{ClusterVersion, LAST_RELEASE, SUPPORTED, Versions};
use bson::{Bson, Document, doc};
use client::{Client, ConnectionString};
use flate2::read::GzDecoder;

use crate::process::{NodeFiles, NodeProcess};
use crate::recover::recover;

fn documents<'d>(document: &'d Document, field: &str) -> impl Iterator<Item = &'d Document> {
    document.get_array(field).expect("a list").iter().filter_map(Bson::as_document)
}

fn unpack(recorded: &Document) -> NodeFiles {
    let files = NodeFiles::new();
    for file in documents(recorded, "files") {
        let path = files.data().join(file.get_str("path").expect("a path"));
        fs::create_dir_all(path.parent().expect("a folder")).expect("created");
        let mut created = File::create(path).expect("created");
        created.write_all(file.get_binary_generic("bytes").expect("bytes")).expect("written");
        created.set_len(file.get_i32("length").expect("a length").unsigned_abs().into()).expect("extended");
    }
    files
}

async fn check_reads(node: &NodeProcess, recorded: &Document, name: &str) -> Client {
    let client = Client::new(ConnectionString::parse(&node.uri()).expect("a connection string"));
    for read in documents(recorded, "reads") {
        let command = read.get_document("command").expect("a command");
        let reply = client.run_command("shop", command.clone()).await.expect("the command succeeds");
        let found = reply.get_document("cursor").expect("a cursor").get("firstBatch");
        assert_eq!(found, read.get("documents"), "{name}: {command}");
    }
    client
}

/// Waits until the time series are converted, if there are any.
async fn await_buckets(client: &Client) {
    for name in ["weather", "loads"] {
        while let Ok(statistics) = client.run_command("shop", doc! { "collStats": name }).await
            && let Ok(series) = statistics.get_document("timeseries")
            && series.get_i64("psdbUnconvertedShards").expect("a number") > 0
        {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

fn recording(name: &str) -> Document {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/directories/{name}.bson.gz"));
    let compressed = File::open(path).expect("every version has a recorded directory");
    Document::from_reader(GzDecoder::new(compressed)).expect("a document")
}

/// The contents of a file, or of all files below a folder.
fn contents(path: PathBuf) -> BTreeMap<PathBuf, Vec<u8>> {
    match fs::read_dir(&path) {
        Ok(items) => items.flat_map(|item| contents(item.expect("listed").path())).collect(),
        Err(_) => [(path.clone(), fs::read(path).expect("a file"))].into(),
    }
}

async fn check(name: &str) {
    let recorded = recording(name);
    let files = unpack(&recorded);
    let node = NodeProcess::start_in(&files, &[]);
    await_buckets(&check_reads(&node, &recorded, name).await).await;
    assert!(!files.data().join("store/fjall").exists(), "{name} was not converted");
    let node = NodeProcess::start_in(&node.kill(), &[]);
    let client = check_reads(&node, &recorded, name).await;
    let run = async |command| client.run_command("shop", command).await.expect("the command succeeds");
    node.ok(&["insert", "shop.orders", "{_id: 100, customer: 1, number: 100}"]);
    let duplicate = node.run(&["insert", "shop.orders", "{_id: 101, customer: 1, number: 1}"], "");
    assert!(duplicate.stderr.contains("duplicate key"), "{name}: {}", duplicate.stderr);
    let validated = run(doc! { "validate": "orders" }).await;
    assert_eq!(validated.get("valid"), Some(&Bson::Boolean(true)), "{name}: {validated}");
}

#[tokio::test]
async fn a_directory_from_before_cluster_versions_is_opened() {
    check("unversioned").await;
}

#[tokio::test]
async fn a_directory_of_every_cluster_version_is_opened() {
    for version in (Versions { min: ClusterVersion::FIRST, ..SUPPORTED }).iter() {
        check(&format!("v{version}")).await;
    }
}

/// The first release, and the last cluster versions with the formats 1, 2 and 3.
#[tokio::test]
async fn an_earlier_directory_is_read_and_recovered_without_a_conversion() {
    for name in ["unversioned", "v3", "v10", "v21"] {
        let mut recorded = recording(name);
        // Only the first read, which returns all orders.
        recorded.get_array_mut("reads").expect("a list").truncate(1);
        let files = unpack(&recorded);
        let stored = || ["store", "raft", "identity.json"].map(|part| contents(files.data().join(part)));
        let (before, reader) = (stored(), NodeProcess::start_in(&files, &["--read-only"]));
        check_reads(&reader, &recorded, name).await;
        reader.stop();
        let preview = recover(&files, &[]);
        assert!(preview.stderr.contains("--yes"), "{name}: {}", preview.stderr);
        assert!(stored() == before, "{name}: a file was changed");
        let done = recover(&files, &["--yes"]);
        assert_eq!(done.code, 0, "{name}: {}", done.stderr);
        check_reads(&NodeProcess::start_in(&files, &[]), &recorded, name).await;
    }
}

#[tokio::test]
async fn a_held_version_rises_only_without_the_option_and_cannot_be_held_afterwards() {
    let held = LAST_RELEASE.to_string();
    let holding = |files: &NodeFiles| files.with_variables(&[("PSDB_HOLD_CLUSTER_VERSION", &held)]);
    let files = unpack(&recording(&format!("v{held}")));
    let node = NodeProcess::start_in(&holding(&files), &[]);
    node.ok(&["insert", "shop.held", "{}"]);
    let forgotten = node.run(&["history", "shop.held", "--forget", "--yes"], "");
    assert!(forgotten.code == 1 && forgotten.stderr.contains("retryable writes"), "{}", forgotten.stderr);
    let status = node.run(&["status"], "").stdout;
    assert!(
        status.contains(&format!("at version {held}\n")) && status.contains("--hold-cluster-version"),
        "{status}"
    );
    node.stop();
    let node = NodeProcess::start_in(&files, &[]);
    while !node.run(&["status"], "").stdout.contains(&format!("at version {}\n", SUPPORTED.max)) {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    node.stop();
    let unreleased =
        files.with_variables(&[("PSDB_HOLD_CLUSTER_VERSION", &SUPPORTED.max.to_string())]).refuse();
    assert!(unreleased.stderr.contains("would keep no way back"), "{}", unreleased.stderr);
    let outdated = unpack(&recording("v10"));
    let before = contents(outdated.data().join("identity.json"));
    for files in [&files, &outdated] {
        let refused = holding(files).refuse();
        assert!(refused.stderr.contains("cannot keep a way back"), "{}", refused.stderr);
    }
    assert!(contents(outdated.data().join("identity.json")) == before, "the directory was converted");
}
