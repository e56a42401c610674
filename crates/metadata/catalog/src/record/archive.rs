//! The hidden collections that keep the change logs of ended shards (`crate::confinement`).

use std::collections::BTreeSet;

use base::Namespace;
use bson::Document;
use serde::{Deserialize, Serialize};

/// The database of the archives and the start of their names, which no client can use.
const ARCHIVE: (&str, &str) = ("local", "$changeLogs");
/// Most databases that the record of an archive lists.
const DATABASES_MAX: usize = 256;

/// What the catalog knows of an archive that was made in cluster version 20 or later.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Archive {
    /// The placement policy of all its databases when their logs arrived. It never changes.
    pub(crate) policy: Document,
    /// The databases whose events were ever sent to it. `None` if they are too many to list.
    pub(crate) databases: Option<BTreeSet<String>>,
    /// Whether some of those events belong elsewhere now.
    pub(crate) is_outdated: bool,
}

impl Archive {
    /// Whether its files may have values of a database.
    pub(crate) fn may_hold(&self, database: &str) -> bool {
        self.databases.as_ref().is_none_or(|databases| databases.contains(database))
    }

    pub(crate) fn add(&mut self, database: &str) {
        self.databases
            .take_if(|databases| databases.insert(database.to_owned()) && databases.len() > DATABASES_MAX);
    }
}

/// The name of the archive with this key. Before cluster version 20, the key was an area, and the general archive had none.
pub(crate) fn archive_name(key: Option<&str>) -> Namespace {
    let collection = key.map_or(ARCHIVE.1.to_owned(), |key| format!("{}.{key}", ARCHIVE.1));
    Namespace { database: ARCHIVE.0.to_owned(), collection }
}

/// The reverse of [`archive_name`]. `None` for other names.
pub(crate) fn archive_key(namespace: &Namespace) -> Option<Option<&str>> {
    match namespace.collection.strip_prefix(ARCHIVE.1).filter(|_| namespace.database == ARCHIVE.0)? {
        "" => Some(None),
        rest => rest.strip_prefix('.').map(Some),
    }
}
