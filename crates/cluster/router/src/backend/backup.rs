//! What `psdb backup` needs of a cluster. `docs/internals/formats/BACKUPS.md` describes the records.

use base::{CollectionId, Result};
use bson::Bson;
use catalog::Hold;
use cluster::command::{CursorReply, OperationContext};
use futures::future::BoxFuture;

use crate::Router;

backend_part!(
    /// The part of [`Backend`](super::Backend) for backups.
    pub trait BackupBackend {
        /// Fails with `IllegalOperation` (20) if a tool that ignores the cluster's encryption can only be beginning a backup, because the
        /// cluster knows none. A tool says which backup it writes, and whether that has a key, only after it has begun to write.
        fn admit_earlier_tool(&self) -> BoxFuture<'_, Result<()>> {
            Box::pin(self.coordinator.backups.admit_earlier_tool())
        }

        /// A cursor over users, roles and search indexes. With `is_whole`, also over all collections with their sizes, and all views.
        fn definitions<'a>(
            &'a self,
            cx: &'a OperationContext,
            is_whole: bool,
        ) -> BoxFuture<'a, Result<CursorReply>> {
            Box::pin(self.coordinator.backups.definitions(cx, is_whole))
        }

        /// A snapshot read of a collection's documents after an `_id`. Fails with `NamespaceNotFound` (26) if it was dropped.
        fn scan<'a>(
            &'a self,
            cx: &'a OperationContext,
            collection: CollectionId,
            after: Option<Bson>,
        ) -> BoxFuture<'a, Result<CursorReply>> {
            Box::pin(self.coordinator.backups.scan(cx, collection, after))
        }

        /// A change stream with the raw events and definitions of all collections, from now on or after the `_data` of a token.
        fn changes<'a>(
            &'a self,
            cx: &'a OperationContext,
            after: Option<String>,
        ) -> BoxFuture<'a, Result<CursorReply>> {
            Box::pin(self.coordinator.watch_everything(cx, after))
        }

        /// Stores a hold, as renewed now. Returns the version of the users, roles and search indexes.
        fn hold(&self, hold: Hold) -> BoxFuture<'_, Result<i64>> {
            Box::pin(self.coordinator.backups.hold(hold))
        }

        /// Removes the holds of the backups in a location. Fails with `BadValue` (2) if there are none.
        fn forget_backups<'a>(&'a self, location: &'a str) -> BoxFuture<'a, Result<()>> {
            Box::pin(self.coordinator.backups.forget_backups(location))
        }
    }
);
