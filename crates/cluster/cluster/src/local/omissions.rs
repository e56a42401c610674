//! How `$listSearchIndexes` and the health tell a client of the documents that a search index has only in part.
//!
//! Invariant: an `_id` or a path reaches only a client that may `find` in the collection.

use access::{Securable, actions, roles};
use base::Namespace;
use bson::{Document, doc};
use catalog::Catalog;
use document::display::show_bson;
use fulltext::{Omission, Omissions};

use crate::OperationContext;

/// The omissions of one index, as one client may see them.
pub struct ShownOmissions(Omissions);

impl ShownOmissions {
    /// Hides the places in documents from a client that may not read the collection.
    pub fn new(
        mut omissions: Omissions,
        catalog: &Catalog,
        cx: &OperationContext,
        namespace: &Namespace,
    ) -> ShownOmissions {
        let target = Securable::Collection(&namespace.database, &namespace.collection);
        let privileges = cx.roles.as_deref().map(|names| roles::privileges(catalog.access(), names));
        if privileges.is_some_and(|privileges| !privileges.allow(target, actions("find"))) {
            omissions.listed.iter_mut().for_each(|omission| omission.place.clear());
        }
        ShownOmissions(omissions)
    }

    /// What follows "the index has": their number, and the first one.
    pub fn summary(&self) -> String {
        let Omissions { documents, listed } = &self.0;
        let count =
            format!("{documents} {} only in part", if *documents == 1 { "document" } else { "documents" });
        let Some(Omission { reason, place }) = listed.first() else { return count };
        let path = place.get("path").map_or(String::new(), |path| format!(", at {}", show_bson(path)));
        match place.get("_id") {
            Some(id) => format!("{count}: the one with _id {} {reason}{path}", show_bson(id)),
            None => format!("{count}: one {reason}"),
        }
    }

    /// `count`, and the first `documents`.
    pub fn describe(&self) -> Document {
        let describe = |Omission { reason, place }: &Omission| {
            let mut described = place.clone();
            described.insert("reason", format!("It {reason}."));
            described
        };
        doc! {
            "count": i64::try_from(self.0.documents).unwrap_or(i64::MAX),
            "documents": Vec::from_iter(self.0.listed.iter().map(describe)),
        }
    }
}
