//! A data directory with all of its kinds of files, while encryption is turned on and its keys change.

use std::path::Path;

use base::{LogIndex, ReplicaId, SpillArea};
use bytes::Bytes;
use storage::derived::DerivedFolder;
use storage::{
    DataDirectory, DiskStore, EngineRaftLog, FaultKind, Identity, LogEntry, LogOptions, MasterKey, RaftLog,
    ReplicaWrites, Store, StoreOptions, TemporaryFiles,
};

use crate::support::{
    chooser, contents_of, entry, flip_bit, keyspace, purge, put, small_log, small_store, state, writes,
};

/// Compression cannot hide its first occurrence in a block.
pub(crate) const MARK: &[u8] = b"q7Zk2Xw9Rb4TfM1c";
const ENTRIES: u64 = 400;

fn open(path: &Path, masters: &[u8]) -> storage::Result<DataDirectory> {
    let mut directory =
        DataDirectory::open_with_keys(path, &Vec::from_iter(masters.iter().copied().map(master)))?;
    directory.set_identity(Identity { cluster_id: "c".to_owned(), node_id: base::NodeId(1) })?;
    Ok(directory)
}

fn master(number: u8) -> MasterKey {
    MasterKey::new([number; 32])
}

fn engines(directory: &DataDirectory) -> (DiskStore, EngineRaftLog, DerivedFolder) {
    let options = StoreOptions { keyring: directory.keyring(), has_threads: false, ..small_store() };
    let (system, budget) = (options.file_system.clone(), options.budget.clone());
    (
        DiskStore::open(&directory.store_path(), options).expect("opens"),
        EngineRaftLog::open(
            &directory.raft_path(),
            &LogOptions { keyring: directory.keyring(), ..small_log() },
        )
        .expect("opens"),
        DerivedFolder {
            system,
            budget,
            path: directory.derived_path(),
            open_files_max: 4,
            keyring: directory.keyring(),
        },
    )
}

pub(crate) fn marked(seed: u64, bytes: usize) -> Bytes {
    let mut choose = chooser(seed);
    MARK.iter().copied().chain(std::iter::repeat_with(|| choose(256) as u8)).take(bytes).collect()
}

pub(crate) fn marked_files(path: &Path) -> Vec<String> {
    let files =
        contents_of(path).into_iter().filter(|(_, bytes)| bytes.windows(MARK.len()).any(|part| part == MARK));
    files.map(|(path, _)| path.display().to_string()).collect()
}

/// Leaves live, dead and rewritten entries in the Raft log, and files that wait to be recycled.
fn fill(directory: &DataDirectory) -> storage::Result<()> {
    let (store, log, derived) = engines(directory);
    store.create_keyspace(keyspace(1))?;
    let entries = |index| vec![LogEntry { data: marked(index, 1_500), ..entry(index, 1) }];
    log.write(writes(
        2,
        ReplicaWrites {
            entries: entries(1),
            state: Some(state(0, 0)),
            initial: Some(MARK.into()),
            ..Default::default()
        },
    ))?;
    for index in 1..=ENTRIES {
        let (state, compact_to) = (Some(state(index, index - 1)), (index > 1).then_some(LogIndex(index - 1)));
        log.write(writes(
            1,
            ReplicaWrites { entries: entries(index), state, compact_to, ..Default::default() },
        ))?;
        store.apply(keyspace(1), &put(marked(index, 24), marked(index, 300)), LogIndex(index))?;
    }
    purge(&log);
    derived.create("large")?.append(&marked(0, 10_000))?;
    directory.save("note", MARK)?;
    directory.set_credentials(MARK, b"public")
}

fn check(directory: &DataDirectory) -> storage::Result<()> {
    let ((store, log, derived), mut part) = (engines(directory), Vec::new());
    for index in 1..=ENTRIES {
        assert_eq!(store.view(keyspace(1))?.get(&marked(index, 24))?, Some(marked(index, 300)));
    }
    for (replica, index) in [(1, ENTRIES), (2, 1)] {
        assert_eq!(
            log.entries(ReplicaId(replica), LogIndex(index), LogIndex(index + 1), 0)?[0].data,
            marked(index, 1_500)
        );
    }
    assert_eq!(log.initial(ReplicaId(2))?, Some(MARK.into()));
    assert!(
        store.verify(u64::MAX)?
            && log.verify(u64::MAX)?
            && store.damaged().is_empty()
            && derived.has("large", 10_000)
    );
    derived.open("large")?.read(4_100, 5_900, 10_000, &mut part)?;
    assert!(part == marked(0, 10_000)[4_100..]);
    assert_eq!(
        (directory.load("note")?, directory.credentials()?),
        (Some(MARK.into()), Some((MARK.into(), "public".into())))
    );
    Ok(())
}

fn rewrite(directory: &DataDirectory) -> storage::Result<()> {
    let (store, log, derived) = engines(directory);
    let outdated = || {
        Ok::<_, storage::Fault>([
            store.outdated_bytes()?,
            log.outdated_bytes()?,
            derived.outdated_bytes("large")?,
        ])
    };
    assert!(!outdated()?.contains(&0));
    let view = store.view(keyspace(1))?;
    assert!((0..30).all(|_| store.rewrite_outdated() == Ok(false)), "the view has the old files");
    drop(view);
    assert!(store.rewrite_outdated()? && log.rewrite_outdated()?);
    derived.rewrite("large", 10_000, &|| false)?;
    assert_eq!(outdated()?, [0; 3]);
    directory.complete_rewrite()
}

#[test]
fn a_rewrite_leaves_no_plaintext_and_loses_nothing() -> storage::Result<()> {
    let folder = tempfile::tempdir().expect("a folder");
    fill(&open(folder.path(), &[])?)?;
    open(folder.path(), &[])?.begin_replacement()?.save("unfinished", MARK)?;
    let found = marked_files(folder.path()).join(" ");
    for kind in [".tables", "manifest.1", ".raftlog", ".rewrite", "large", "note.2", "node.pem"] {
        assert!(found.contains(kind), "{kind} in {found}");
    }
    check(&open(folder.path(), &[1])?)?;
    for request in 1..3 {
        rewrite(&open(folder.path(), &[1])?)?;
        assert_eq!(marked_files(folder.path()), [""; 0]);
        let directory = open(folder.path(), &[1])?;
        assert!(directory.key_status().is_some_and(|keys| !keys.is_rewriting && !keys.has_plaintext));
        check(&directory)?;
        directory.begin_rewrite(request)?;
    }
    Ok(())
}

#[test]
fn a_wrong_or_missing_key_and_a_lost_keyring_change_nothing() -> storage::Result<()> {
    let folder = tempfile::tempdir().expect("a folder");
    let (path, copy) = (folder.path(), |number| folder.path().join(format!("saved/keys.{number}")));
    fill(&open(path, &[1])?)?;
    assert_eq!(marked_files(path), [""; 0]);
    let refuses = |masters: &[u8], reason: &str| {
        let (before, fault) = (contents_of(path), open(path, masters).err().expect("refused"));
        assert!(fault.kind == FaultKind::Directory && fault.message.contains(reason), "{fault}");
        assert!(contents_of(path) == before);
    };
    refuses(&[], &master(1).id().to_string());
    refuses(&[2], &master(1).id().to_string());

    // A crash between the two copies of a new master key.
    let old = std::fs::read(copy(2)).expect("read");
    for next in [1, 2] {
        open(path, &[1])?.set_master_key(&master(2), 1)?;
        std::fs::write(copy(2), &old).expect("written");
        check(&open(path, &[next])?)?;
    }
    drop(open(path, &[3, 2])?);
    refuses(&[1, 2], &master(3).id().to_string());

    // A keyring from before a new data key, in both copies and in one.
    let old = std::fs::read(copy(1)).expect("read");
    open(path, &[3])?.begin_rewrite(1)?;
    let new = std::fs::read(copy(2)).expect("read");
    [1, 2].into_iter().try_for_each(|number| std::fs::write(copy(number), &old)).expect("written");
    refuses(&[3], "lacks the data key");
    std::fs::write(copy(2), new).expect("written");

    let directory = open(path, &[3])?;
    [1, 2].into_iter().try_for_each(|number| std::fs::remove_file(copy(number))).expect("removed");
    directory.verify_keyring()?;
    drop(directory);
    flip_bit(&copy(1), 20, 0);
    check(&open(path, &[3])?)?;
    [1, 2].into_iter().try_for_each(|number| std::fs::remove_file(copy(number))).expect("removed");
    refuses(&[3], "both copies of its keyring");
    Ok(())
}

#[test]
fn what_was_set_aside_opens_with_the_current_master_key() -> storage::Result<()> {
    let folder = tempfile::tempdir().expect("a folder");
    let plain = open(folder.path(), &[])?.set_aside("before")?;
    let mut directory = open(folder.path(), &[1])?;
    directory.complete_rewrite()?;
    fill(&directory)?;
    let aside = directory.set_aside("after")?;
    directory.set_master_key(&master(2), 1)?;
    assert_eq!(directory.outdated_set_aside()?, [plain]);
    directory.begin_rewrite(1).and_then(|()| directory.complete_rewrite())?;
    assert!(directory.outdated_set_aside()?.contains(&aside));
    let (store, ..) = engines(&DataDirectory::open_as_found(&aside, &[master(2)], |_| None)?);
    assert_eq!(store.view(keyspace(1))?.get(&marked(1, 24))?, Some(marked(1, 300)));
    Ok(())
}

#[test]
fn temporary_files_have_no_plaintext_and_notice_changes() -> base::Result<()> {
    let folder = tempfile::tempdir().expect("a folder");
    let files =
        TemporaryFiles::open(&open(folder.path(), &[1]).expect("opens"), u64::MAX, Default::default())
            .expect("opens");
    let records = [0, 20, base::spill::BUFFER_BYTES, 20, 3 * base::spill::BUFFER_BYTES + 1]
        .map(|bytes| marked(1, bytes));
    let [mut intact, mut changed] = [files.create()?, files.create()?];
    for file in [&mut intact, &mut changed] {
        records.iter().try_for_each(|record| file.append(record))?;
        file.finish()?;
    }
    assert_eq!(marked_files(folder.path()), [""; 0]);
    for record in records {
        assert!(intact.next_record()? == Some(record.into()));
    }
    assert_eq!(intact.next_record()?, None);
    flip_bit(&folder.path().join("temporary/1"), 30, 0);
    assert!(changed.next_record().is_err());
    Ok(())
}

#[test]
fn an_earlier_keyring_is_no_damage_even_if_the_certificate_is_lost() -> storage::Result<()> {
    let folder = tempfile::tempdir().expect("a folder");
    let (path, saved) = (folder.path(), |name: &str| folder.path().join("saved").join(name));
    fill(&open(path, &[1])?)?;
    let old = std::fs::read(saved("keys.1")).expect("read");
    let directory = open(path, &[1])?;
    directory.begin_rewrite(1)?;
    directory.save("note", MARK)?;
    engines(&directory).0.create_keyspace(keyspace(2))?;
    drop(directory);
    ["keys.1", "keys.2"].into_iter().try_for_each(|name| std::fs::write(saved(name), &old)).expect("written");
    std::fs::remove_file(path.join("node.pem")).expect("removed");
    let names = |fault: Option<storage::Fault>, file: &str| {
        let fault = fault.expect("refused");
        let is_named = fault.message.contains("lacks the data key") && fault.message.contains(file);
        assert!(fault.kind == FaultKind::Directory && is_named, "{fault}");
    };
    names(open(path, &[1]).err(), "note.");

    ["note.1", "note.2"].into_iter().try_for_each(|name| std::fs::remove_file(saved(name))).expect("removed");
    let (directory, before) = (open(path, &[1])?, contents_of(path));
    let options = StoreOptions { keyring: directory.keyring(), ..small_store() };
    names(DiskStore::open(&directory.store_path(), options).err(), "manifest.1");
    assert!(contents_of(path) == before);
    Ok(())
}

#[test]
fn the_format_records_encryption_from_the_first_start_with_a_key() -> storage::Result<()> {
    for (masters, format) in [(&[][..], 5), (&[1], 6)] {
        let folder = tempfile::tempdir().expect("a directory");
        let path = folder.path();
        let has_format = |format: u32| {
            std::fs::read_to_string(path.join("identity.json"))
                .expect("written")
                .contains(&format!("\"format_version\": {format}"))
        };
        open(path, masters)?;
        assert!(has_format(format));
        open(path, &[1])?;
        assert!(has_format(6));
        (1..=2)
            .for_each(|copy| std::fs::remove_file(path.join(format!("saved/keys.{copy}"))).expect("removed"));
        assert!(open(path, &[]).is_err_and(|fault| fault.message.contains("is encrypted")));
    }
    Ok(())
}
