//! Checks the files of a store of format 1 before `fjall` opens them, and changes nothing.
//!
//! `fjall` and `lsm-tree` trust what they read at a start, and remove what does not fit it:
//! - A tree's list of tables is read without its checksum, and tables that it does not name are removed.
//! - A tree without the file `current` is removed. Without the file `version`, a new database is created.
//! - A journal is truncated at the first batch that cannot be read.
//! - A batch is replayed under its sequence number, which no checksum covers.

use std::path::{Path, PathBuf};

use super::durable_note::DurableNote;
use super::journal_reader::JournalReader;
use super::journals;
use crate::files::{list_folder, read_if_present};
use crate::{Fault, Progress, Result};

/// The folders of the trees in a database, with their ids. Tree 0 is the list of the others.
pub(super) fn tree_folders(database: &Path) -> Result<Vec<(u64, PathBuf)>> {
    let with_id = |path: PathBuf| Some((path.file_name()?.to_str()?.parse().ok()?, path));
    Ok(list_folder(&database.join("keyspaces"))?.into_iter().filter_map(with_id).collect())
}

pub(super) fn check(database: &Path, note: &DurableNote, progress: &Progress) -> Result<()> {
    let (trees, numbers) = (tree_folders(database)?, journals::numbers(database)?);
    progress.begin("checking the files of the store", trees.len() + numbers.len());
    let synced = note.journal();
    if (trees.len() > 1 || synced.bytes > 0) && !database.join("version").exists() {
        return Err(missing(&database.join("version")));
    }
    for (_, folder) in &trees {
        check_tree(folder)?;
        progress.step();
    }
    let gap = numbers.windows(2).find(|pair| pair[0] + 1 != pair[1]).map(|pair| pair[0] + 1);
    let lost = (synced.bytes > 0 && numbers.last() < Some(&synced.file)).then_some(synced.file);
    if let Some(number) = gap.or(lost) {
        return Err(missing(&journals::path_of(database, number)));
    }
    let mut sequence = 0;
    for &number in &numbers {
        let path = journals::path_of(database, number);
        let damaged =
            |at, why| Fault::corruption(format!("{} is damaged at byte {at}: {why}", path.display()));
        let mut journal = JournalReader::open(&path)?;
        while let Some(batch) = journal.next() {
            if batch.sequence < std::mem::replace(&mut sequence, batch.sequence) {
                return Err(damaged(journal.end, "the sequence numbers before that do not ascend"));
            }
        }
        // The note may have been taken while a batch was being written, so its place can be in the middle of one.
        let is_whole = Some(&number) == numbers.last() || journal.is_at_end();
        if !is_whole || number == synced.file && journal.has_batch_before(synced.bytes) {
            return Err(damaged(journal.end, "it was synced beyond that"));
        }
        progress.step();
    }
    Ok(())
}

/// The file `current` has the number of the list of tables, and its checksum.
fn check_tree(folder: &Path) -> Result<()> {
    let path = folder.join("current");
    let Some(current) = read_if_present(&path)? else {
        // A tree without tables was being created.
        return if list_folder(&folder.join("tables"))?.is_empty() { Ok(()) } else { Err(missing(&path)) };
    };
    let damaged =
        || Fault::corruption(format!("{} or the list of tables that it names is damaged", path.display()));
    let (number, rest) = current.split_first_chunk().ok_or_else(damaged)?;
    let checksum = u128::from_le_bytes(*rest.first_chunk().ok_or_else(damaged)?);
    let list = read_if_present(&folder.join(format!("v{}", u64::from_le_bytes(*number))))?;
    if list.is_some_and(|list| xxhash_rust::xxh3::xxh3_128(&list) == checksum) {
        Ok(())
    } else {
        Err(damaged())
    }
}

fn missing(path: &Path) -> Fault {
    Fault::corruption(format!("{} is missing", path.display()))
}
