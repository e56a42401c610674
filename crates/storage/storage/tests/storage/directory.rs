//! The data directory: its lock, its identity and its format version.

use base::NodeId;
use storage::fault::FaultKind;
use storage::{DataDirectory, Identity};

fn identity(node: u32) -> Identity {
    Identity { cluster_id: "6f1c2a52-6f5b-4f57-9d2b-0d5c8f2f7c11".to_owned(), node_id: NodeId(node) }
}

#[test]
fn a_new_directory_stores_the_identity_that_it_is_given() {
    let parent = tempfile::tempdir().expect("a temporary directory");
    let path = parent.path().join("data");
    let mut directory = DataDirectory::open(&path).expect("created");
    assert_eq!(directory.identity(), None);
    directory.set_identity(identity(1)).expect("written");
    drop(directory);

    let mut directory = DataDirectory::open(&path).expect("reopened");
    assert_eq!(directory.identity(), Some(&identity(1)));
    directory.set_identity(identity(1)).expect("nothing changes");
    let fault = directory.set_identity(identity(2)).expect_err("another node's");
    assert_eq!(fault.kind, FaultKind::Directory);
    assert!(fault.message.contains("belongs to node n1"), "{fault}");
    assert!(directory.store_path().is_dir() && directory.raft_path().is_dir());
    assert!(directory.free_bytes().expect("a number") > 0);
}

#[test]
fn a_directory_in_use_is_refused_with_the_process_that_uses_it() {
    let parent = tempfile::tempdir().expect("a temporary directory");
    let _open = DataDirectory::open(parent.path()).expect("created");
    let fault = DataDirectory::open(parent.path()).err().expect("in use");
    let expected = format!(
        "The data directory {} is in use by another psdb process (pid {}).",
        parent.path().display(),
        std::process::id()
    );
    assert!(fault.message.starts_with(&expected), "{fault}");
}

#[test]
fn a_newer_or_a_damaged_directory_is_refused_with_a_sentence() {
    let parent = tempfile::tempdir().expect("a temporary directory");
    let mut directory = DataDirectory::open(parent.path()).expect("created");
    directory.set_identity(identity(1)).expect("written");
    drop(directory);
    let file = parent.path().join("identity.json");
    let text = std::fs::read_to_string(&file).expect("written");

    let newer = text.replace("\"format_version\": 5", "\"format_version\": 7");
    std::fs::write(&file, newer.replace("\"checksum\": \"", "\"checksum\": \"new")).expect("writable");
    let fault = DataDirectory::open(parent.path()).err().expect("too new");
    assert!(fault.message.contains("has format version 7, written by a newer psdb"), "{fault}");

    for damaged in [newer, text.replace("\"node_id\": 1", "\"node_id\": 7"), String::new()] {
        std::fs::write(&file, damaged).expect("writable");
        assert_eq!(
            DataDirectory::open(parent.path()).expect("it has a spare").identity(),
            Some(&identity(1))
        );
        assert_eq!(std::fs::read_to_string(&file).expect("restored"), text);
    }

    std::fs::remove_dir_all(parent.path().join("saved")).expect("removed");
    std::fs::write(&file, text.replace("\"node_id\": 1", "\"node_id\": 7")).expect("writable");
    let fault = DataDirectory::open(parent.path()).err().expect("damaged");
    assert_eq!(fault.kind, FaultKind::Corruption);
    assert!(fault.message.contains("checksum does not match"), "{fault}");
}

#[test]
fn a_saved_file_outlives_the_loss_of_either_copy() {
    let parent = tempfile::tempdir().expect("a temporary directory");
    let directory = DataDirectory::open(parent.path()).expect("created");
    assert_eq!(directory.load("note"), Ok(None));
    directory.save("note", b"text").expect("saved");
    let copy = |number| parent.path().join(format!("saved/note.{number}"));
    for number in [1, 2, 1] {
        std::fs::write(copy(number), "damaged").expect("writable");
        assert_eq!(directory.load("note"), Ok(Some(b"text".to_vec())));
    }
    (1..=2).for_each(|number| std::fs::write(copy(number), "damaged").expect("writable"));
    assert_eq!(directory.load("note").expect_err("no copy is left").kind, FaultKind::Corruption);
}

#[test]
fn a_new_directory_is_private() {
    use std::os::unix::fs::PermissionsExt;
    let parent = tempfile::tempdir().expect("a temporary directory");
    let directory = DataDirectory::open(&parent.path().join("a/b")).expect("created");
    assert_eq!(directory.path().metadata().expect("it exists").permissions().mode() & 0o777, 0o700);
}

#[test]
fn a_directory_with_data_and_without_its_identity_is_refused() {
    let parent = tempfile::tempdir().expect("a temporary directory");
    let mut directory = DataDirectory::open(parent.path()).expect("a new directory");
    directory.set_identity(identity(1)).expect("written");
    std::fs::write(directory.raft_path().join("1.raftlog"), "entries").expect("written");
    drop(directory);
    std::fs::remove_file(parent.path().join("identity.json")).expect("removed");
    std::fs::remove_dir_all(parent.path().join("saved")).expect("its spare is removed too");
    let fault = DataDirectory::open(parent.path()).err().expect("its identity is lost");
    assert!(fault.to_string().contains("identity.json is gone"), "{fault}");
}

#[test]
fn a_file_in_place_of_the_directory_is_refused_by_its_name() {
    let parent = tempfile::tempdir().expect("a temporary directory");
    let path = parent.path().join("data");
    std::fs::write(&path, "").expect("written");
    let fault = DataDirectory::open(&path).err().expect("a file is no directory");
    assert!(fault.to_string().contains("data' is not a directory"), "{fault}");
}
