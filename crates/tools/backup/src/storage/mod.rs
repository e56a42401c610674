//! Where the files of a backup are: in a directory, in a bucket, or in the simulator's memory.
//!
//! Always holds: a file appears whole or not at all, and is durable when the call that writes it returns.

mod directory;
mod memory;
mod retrying;
mod s3;

use bytes::Bytes;
use futures::future::BoxFuture;

pub use self::directory::Directory;
pub use self::memory::Memory;
pub use self::retrying::Retrying;
pub use self::s3::{AccessKey, Bucket, BucketOptions, Credentials};
use crate::Result;

/// Files by their names, which are `FILE` or `FOLDER/FILE`.
pub trait Storage: Send + Sync {
    /// A file. `None` if there is none.
    fn read<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Bytes>>>;
    /// Writes a file unless there is one. Returns whether it has done so.
    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<bool>>;
    /// Writes a file in any case.
    fn replace<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<()>>;
    /// Removes a file, if there is one.
    fn remove<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>>;
    /// The full names and the sizes of the first files of a folder whose full names sort after `after`, in that order.
    fn list<'a>(
        &'a self,
        folder: &'a str,
        after: &'a str,
        count_max: usize,
    ) -> BoxFuture<'a, Result<Vec<(String, u64)>>>;

    /// The same of all its files.
    fn list_all<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, Result<Vec<(String, u64)>>> {
        self.list(folder, "", usize::MAX)
    }
}
