//! Stores of format 1 after kills, power failures and damage: what was synced is read, or its loss is reported.

use std::fs;
use std::path::Path;

use base::LogIndex;
use bytes::Bytes;
use conversion::FjallStore;
use lsm_tree::AbstractTree;
use storage::{Direction, FaultKind, KEY_BYTES_MAX, KeyRange, Result, Store};

use crate::support::{
    JOURNAL, contents_at, files, keyspace, killed, killed_contents, options, read_all, recorded, refusal,
    start, write,
};

fn open(path: &Path) -> Result<FjallStore> {
    Ok(FjallStore::open(&path.join("store"), &options())?.expect("it has format 1"))
}

/// The journal of the killed store, and how many of its bytes were synced.
fn journal(path: &Path) -> (Vec<u8>, usize) {
    let durable = fs::read(path.join("store/durable")).expect("readable");
    let synced = u64::from_le_bytes(*durable[13..].first_chunk().expect("a number"));
    (fs::read(path.join(JOURNAL)).expect("readable"), synced as usize)
}

fn flipped(bytes: &[u8], at: usize) -> Vec<u8> {
    let mut changed = bytes.to_vec();
    changed[at] ^= 1;
    changed
}

fn assert_refused_as_damaged(path: &Path, text: &str) {
    let fault = refusal(path, &options());
    assert!(fault.kind == FaultKind::Corruption && fault.message.contains(text), "{fault}");
}

#[test]
fn a_killed_store_is_read_by_keys_and_ranges_without_a_change() -> Result<()> {
    let directory = killed();
    let (before, store) = (files(directory.path()), open(directory.path())?);
    assert!(read_all(&store)? == killed_contents() && store.damaged().is_empty());
    let (view, (_, pairs)) = (store.view(keyspace(1))?, contents_at(1, 700));
    let long = |key: &str| Bytes::from(key.to_owned() + &"z".repeat(KEY_BYTES_MAX));
    let mut keys = Vec::from_iter((0..720).step_by(7).map(|index| Bytes::from(format!("k{index:04}"))));
    keys.extend(["".into(), "\0applied".into(), long("k0100"), long("k0650")]);
    for (start, end) in keys.iter().zip(keys.iter().cycle().skip(3)) {
        assert_eq!(view.get(start)?.as_ref(), pairs.get(start));
        let range = KeyRange::new(start.clone(), end.clone());
        let mut expected = Vec::from_iter(pairs.clone().into_iter().filter(|(key, _)| range.contains(key)));
        for direction in [Direction::Forward, Direction::Reverse] {
            assert!(view.scan(range.clone(), direction).collect::<Result<Vec<_>>>()? == expected);
            expected.reverse();
        }
    }
    drop((view, store));
    assert!(files(directory.path()) == before);
    Ok(())
}

#[test]
fn an_unsynced_tail_that_is_torn_or_has_a_hole_keeps_a_prefix_of_the_batches() -> Result<()> {
    let (directory, mut seen) = (killed(), Vec::new());
    let (intact, synced) = journal(directory.path());
    for at in (synced..intact.len() - 8_192).step_by(12_345) {
        // Pages of the tail may reach the disk in any order.
        let mut with_hole = intact.clone();
        with_hole[at..at + 512].fill(0);
        for bytes in [&intact[..at], &with_hole] {
            write(&directory.path().join(JOURNAL), bytes);
            let store = open(directory.path())?;
            let (contents, applied) = (read_all(&store)?, store.applied_index(keyspace(2))?.get());
            assert!(applied >= 40 && store.damaged().is_empty(), "{at}");
            for (number, earlier) in [(1, 600), (2, 0), (3, 0)] {
                let found = &contents[&keyspace(number)];
                let index = found.0.get();
                assert!(
                    index.abs_diff(earlier + applied) <= 1 && *found == contents_at(number, index),
                    "{at}"
                );
            }
            seen.push(applied);
        }
    }
    assert!(seen.is_sorted() && seen.first() == Some(&40) && seen.last() > Some(&90), "{seen:?}");
    Ok(())
}

#[test]
fn damage_in_the_synced_part_of_the_journal_is_refused() {
    let directory = killed();
    let (intact, synced) = journal(directory.path());
    // The first place is in the sequence number of the first batch, which has no checksum.
    for at in [11].into_iter().chain((100..synced).step_by(synced / 9)) {
        write(&directory.path().join(JOURNAL), &flipped(&intact, at));
        assert_refused_as_damaged(directory.path(), "0.jnl is damaged");
        let left = open(directory.path()).expect("a recovery reads it");
        assert!(
            left.applied_index(keyspace(1)).is_ok_and(|applied| applied.get() >= 600)
                && left.damaged().len() >= 3
        );
    }
    fs::remove_file(directory.path().join(JOURNAL)).expect("removed");
    assert_refused_as_damaged(directory.path(), "0.jnl is missing");
}

#[test]
fn a_journal_of_several_files_is_replayed_in_order_and_needs_each_whole() -> Result<()> {
    let directory = killed();
    let (path, (intact, synced)) = (directory.path(), journal(directory.path()));
    let file = |number: u64| path.join(format!("store/fjall/{number}.jnl"));
    write(&file(0), &intact[..synced + 100]);
    write(&file(2), &intact[synced..]);
    assert_refused_as_damaged(path, "0.jnl is damaged");
    write(&file(0), &[&intact[..synced], &[0; 100]].concat());
    assert_refused_as_damaged(path, "1.jnl is missing");
    write(&file(1), &[]);
    assert!(start(path)? == killed_contents());
    Ok(())
}

#[test]
fn keyspaces_that_have_lost_synced_batches_are_not_converted_and_can_be_read() -> Result<()> {
    let directory = killed();
    write(&directory.path().join(JOURNAL), &[]);
    assert_refused_as_damaged(directory.path(), "the store lost data of keyspace");
    let store = open(directory.path())?;
    assert_eq!(Vec::from_iter(store.damaged().into_iter().map(|(name, _)| name)), [1, 2, 3].map(keyspace));
    assert!(read_all(&store)?[&keyspace(1)] == contents_at(1, 600), "tables do not need the journal");
    Ok(())
}

#[test]
fn a_damaged_block_ends_a_scan_and_the_conversion() -> Result<()> {
    let directory = killed();
    let table = directory.path().join("store/fjall/keyspaces/1/tables/2");
    write(&table, &flipped(&fs::read(&table).expect("readable"), 200));
    assert_refused_as_damaged(directory.path(), &format!("reading keyspace {}", keyspace(1)));
    let store = open(directory.path())?;
    let view = store.view(keyspace(1))?;
    for direction in [Direction::Forward, Direction::Reverse] {
        let (read, faults): (Vec<_>, Vec<_>) =
            view.scan(KeyRange::prefix(""), direction).enumerate().partition(|(_, pair)| pair.is_ok());
        assert!(read.len() > 100 && matches!(faults[..], [(position, _)] if position == read.len()));
    }
    assert_eq!(store.applied_index(keyspace(2)), Ok(LogIndex(100)));
    Ok(())
}

#[test]
fn no_file_of_a_store_is_lost_truncated_or_damaged_unnoticed() {
    for directory in [killed(), recorded("unversioned")] {
        let path = directory.path();
        let read = || {
            open(path).and_then(|store| {
                store.damaged().pop().map_or_else(|| read_all(&store), |(_, fault)| Err(fault))
            })
        };
        let expected = read().expect("it is intact");
        for (name, intact) in files(&path.join("store")).into_iter().filter(|(_, bytes)| !bytes.is_empty()) {
            let file = path.join("store").join(&name);
            let check = |how: &str| match read() {
                Ok(found) => assert!(found == expected, "{} {how}", name.display()),
                Err(fault) => {
                    assert_eq!(fault.kind, FaultKind::Corruption, "{} {how}: {fault}", name.display())
                }
            };
            // Other tests damage the journal, whose tail may be lost.
            if !file.ends_with(JOURNAL) {
                for at in [0, intact.len() / 2, intact.len() - 1] {
                    write(&file, &flipped(&intact, at));
                    check("flipped");
                    write(&file, &intact[..at]);
                    check("truncated");
                }
            }
            fs::remove_file(&file).expect("removed");
            check("removed");
            write(&file, &intact);
        }
    }
}

#[test]
fn a_missing_tree_is_damage_of_its_keyspace() -> Result<()> {
    for directory in [killed(), recorded("unversioned")] {
        fs::remove_dir_all(directory.path().join("store/fjall/keyspaces/1")).expect("removed");
        assert_refused_as_damaged(directory.path(), "its tree is missing");
        assert_eq!(open(directory.path())?.damaged().len(), 1);
    }
    Ok(())
}

/// `fjall` cannot open this store: each of its trees has a table in level 0. They are copies of one, which is quicker.
#[test]
fn a_store_with_more_than_1000_trees_is_converted() -> Result<()> {
    let directory = recorded("v1");
    let (path, trees) = (directory.path(), 1..=1_001_u64);
    fs::remove_dir_all(path.join("store")).expect("removed");
    let folder = |id: u64| path.join(format!("store/fjall/keyspaces/{id}"));
    let create = |id, pairs: Vec<(Vec<u8>, String)>| {
        let tree = lsm_tree::Config::new(folder(id), Default::default(), Default::default())
            .open()
            .expect("created");
        for (key, value) in pairs {
            tree.insert(key, value, 1);
        }
        tree.rotate_memtable();
        tree.flush(&tree.get_flush_lock(), 0).expect("flushed");
    };
    create(
        0,
        trees.clone().map(|id| ([&b"n"[..], &id.to_be_bytes()].concat(), format!("s1-r{id}-g1"))).collect(),
    );
    create(1, vec![("key".into(), "value".to_owned())]);
    for (name, bytes) in files(&folder(1)) {
        trees.clone().for_each(|id| write(&folder(id).join(&name), &bytes));
    }
    let each = (LogIndex(0), [("key".into(), "value".into())].into());
    assert!(start(path)? == trees.map(|id| (keyspace(id), Clone::clone(&each))).collect());
    Ok(())
}
