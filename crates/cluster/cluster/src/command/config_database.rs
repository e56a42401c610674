//! The collections that show the catalog: those of the database `config`, `system.views`, and the users and roles in `admin`.
//! Also the entries of the profiler, and the numbers that represent hashes in documents of `config`.
//!
//! `coordinator::catalog_views` executes their reads. Nothing is stored in these collections, and clients cannot write
//! to them.

use base::{Code, Error, Namespace, Result};
use catalog::CollectionOptions;

use crate::command::CollectionInfo;

/// The name of the database.
pub const CONFIG_DATABASE: &str = "config";

/// Its collections. Some are always empty, and exist because tools read them.
const COLLECTIONS: [&str; 11] = [
    "actionlog",
    "changelog",
    "chunks",
    "collections",
    "databases",
    "locks",
    "mongos",
    "settings",
    "shards",
    "tags",
    "version",
];

/// The collection of every database that shows the definitions of its views.
pub const VIEWS_COLLECTION: &str = "system.views";

/// The collection of every database that shows what the profiler has recorded.
pub const PROFILE_COLLECTION: &str = "system.profile";
/// The field of a recorded or running operation that replaces its `command` for users who may read its collection. Clients never see it.
pub const FULL_COMMAND: &str = "fullCommand";

/// Flips the sign bit. Hashes and the signed numbers that represent them in bounds are in the same order.
const SIGN: u64 = 1 << 63;

/// Whether a collection shows the catalog or the entries of the profiler.
pub fn is_catalog_view(namespace: &Namespace) -> bool {
    namespace.database == CONFIG_DATABASE
        || match namespace.collection.as_str() {
            PROFILE_COLLECTION | VIEWS_COLLECTION => true,
            "system.roles" | "system.users" => namespace.database == "admin",
            _ => false,
        }
}

/// Fails with `CommandNotSupported` (115) for a collection that shows the catalog: it cannot be created, dropped or
/// written.
pub fn check_not_catalog_view(namespace: &Namespace) -> Result<()> {
    if !is_catalog_view(namespace) {
        return Ok(());
    }
    let message = match (namespace.database.as_str(), namespace.collection.as_str()) {
        (CONFIG_DATABASE, _) => {
            "the database config shows the catalog and cannot be written: use the commands that change the cluster"
        }
        (_, PROFILE_COLLECTION) => {
            "the collection system.profile shows what the profiler has recorded and cannot be written: use the command profile"
        }
        (_, VIEWS_COLLECTION) => {
            "the collection system.views shows the catalog and cannot be written: use create, collMod and drop"
        }
        _ => "this collection shows the catalog and cannot be written: use the commands for users and roles",
    };
    Err(Error::new(Code::COMMAND_NOT_SUPPORTED, message))
}

/// For a collection that does not exist: fails with `NotImplemented` (238) if it is MongoDB's oplog. Whoever follows an empty one would
/// wait for ever.
pub fn check_not_oplog(namespace: &Namespace) -> Result<()> {
    if namespace.database != "local" || namespace.collection != "oplog.rs" {
        return Ok(());
    }
    let message = "PSDB has no oplog. Use change streams: watch() on a collection, a database or the client.";
    Err(Error::new(Code::NOT_IMPLEMENTED, message))
}

/// The `listCollections` entries of this database.
pub fn collections() -> Vec<CollectionInfo> {
    let info = |(position, name): (u8, &&str)| {
        let mut uuid = [0; 16];
        uuid[15] = position;
        CollectionInfo { name: (*name).to_owned(), uuid, options: CollectionOptions::default(), view: None }
    };
    (1..).zip(COLLECTIONS.iter()).map(info).collect()
}

/// The number that represents a hash in bounds.
pub fn number_of_hash(hash: u64) -> i64 {
    i64::from_ne_bytes((hash ^ SIGN).to_ne_bytes())
}

/// The hash that a number in bounds represents.
pub fn hash_of_number(number: i64) -> u64 {
    u64::from_ne_bytes(number.to_ne_bytes()) ^ SIGN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_in_bounds_keep_the_order_of_hashes_and_convert_back() {
        let hashes = [0, 1, SIGN - 1, SIGN, SIGN + 1, u64::MAX];
        let numbers = hashes.map(number_of_hash);
        assert!(numbers.is_sorted(), "{numbers:?}");
        assert_eq!((numbers[0], numbers[3], numbers[5]), (i64::MIN, 0, i64::MAX));
        assert_eq!(numbers.map(hash_of_number), hashes);
    }
}
