//! The entries of `system.profile` that this node has recorded.
//!
//! Always holds: the entries of a database have at most [`BYTES_MAX`], which is the default size of MongoDB's collection,
//! and their memory is reserved in the node's budget. The oldest are removed first.

use std::collections::{BTreeMap, VecDeque};

use base::{MemoryBudget, Reservation};
use bson::Document;
use document::DocBuf;

/// The most bytes of entries of a database.
const BYTES_MAX: usize = 1024 * 1024;

/// The entries of all databases.
#[derive(Debug, Default)]
pub(super) struct Entries {
    databases: BTreeMap<String, DatabaseEntries>,
}

#[derive(Debug)]
struct DatabaseEntries {
    /// The entries, oldest first.
    documents: VecDeque<DocBuf>,
    memory: Reservation,
}

impl Entries {
    /// The entries of a database, oldest first.
    pub(super) fn of(&self, database: &str) -> Vec<Document> {
        let entries = self.databases.get(database).into_iter().flat_map(|entries| &entries.documents);
        entries.map(DocBuf::to_document).collect()
    }

    /// Removes the entries of a database.
    pub(super) fn remove(&mut self, database: &str) {
        self.databases.remove(database);
    }

    /// Adds an entry. Does nothing if there is no memory for it.
    pub(super) fn add(&mut self, budget: MemoryBudget, database: &str, entry: &Document) {
        let Ok(entry) = DocBuf::encode(entry) else { return };
        if !self.databases.contains_key(database) {
            let empty = DatabaseEntries { documents: VecDeque::new(), memory: budget.reservation() };
            self.databases.insert(database.to_owned(), empty);
        }
        let Some(DatabaseEntries { documents, memory }) = self.databases.get_mut(database) else { return };
        let added = entry.bytes().len();
        let mut bytes = memory.used() + added;
        while bytes > BYTES_MAX
            && let Some(oldest) = documents.pop_front()
        {
            bytes -= oldest.bytes().len();
        }
        match memory.set(bytes) {
            Ok(()) => documents.push_back(entry),
            // Fewer bytes than before are always granted.
            Err(_) => drop(memory.set(bytes - added)),
        }
    }
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;

    #[test]
    fn the_oldest_entries_of_a_database_are_removed_first() {
        let mut entries = Entries::default();
        let budget = MemoryBudget::default();
        entries.add(budget, "other", &doc! { "n": 0 });
        let text = "x".repeat(BYTES_MAX / 4);
        for number in 1..=5 {
            entries.add(budget, "shop", &doc! { "n": number, "text": &text });
        }
        let numbers = |database: &str| -> Vec<i32> {
            entries.of(database).iter().filter_map(|entry| entry.get_i32("n").ok()).collect()
        };
        assert_eq!((numbers("shop"), numbers("other")), (vec![3, 4, 5], vec![0]));
    }
}
