//! Files in a directory, which only their owner may read.
//!
//! A file is written under a temporary name, synced, and then renamed. `object_store` has such files too, but does not sync them.

use std::fs::{DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;

use super::Storage;
use crate::{Error, Result};

/// How the name of a file begins while it is written.
const PARTIAL: &str = ".partial-";
/// A partial file of this age was left by a process that has ended.
const ABANDONED_AFTER: Duration = Duration::from_secs(60 * 60);

/// See the module's comment. It is created with its first file.
pub struct Directory(pub PathBuf);

impl Directory {
    fn with<T: Send + 'static>(
        &self,
        (verb, name): (&'static str, &str),
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> BoxFuture<'static, Result<T>> {
        let path = self.0.join(name);
        let failed =
            move |path: &Path, error| Error::Storage(format!("{} cannot be {verb}: {error}", path.display()));
        let work = tokio::task::spawn_blocking(move || work(&path).map_err(|error| failed(&path, error)));
        work.map(|done| done.expect("the work does not panic")).boxed()
    }
}

impl Storage for Directory {
    fn read<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Bytes>>> {
        self.with(("read", name), |path| Ok(if_found(std::fs::read(path))?.map(Bytes::from)))
    }

    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<bool>> {
        self.with(("written", name), move |path| write(path, &bytes, false))
    }

    fn replace<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<()>> {
        self.with(("written", name), move |path| write(path, &bytes, true).map(drop))
    }

    fn remove<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>> {
        self.with(("removed", name), |path| if_found(std::fs::remove_file(path)).map(drop))
    }

    fn list<'a>(&'a self, folder: &'a str, after: &'a str) -> BoxFuture<'a, Result<Vec<(String, u64)>>> {
        let (prefix, after) = (format!("{folder}/"), after.to_owned());
        self.with(("listed", folder), move |path| {
            let mut files = Vec::new();
            for entry in if_found(std::fs::read_dir(path))?.into_iter().flatten() {
                let entry = entry?;
                let name = entry.file_name().to_string_lossy().into_owned();
                let (is_partial, name) = (name.starts_with(PARTIAL), format!("{prefix}{name}"));
                let wanted = (is_partial || name > after).then(|| if_found(entry.metadata()));
                let Some(facts) = wanted.transpose()?.flatten() else { continue };
                if !is_partial {
                    files.push((name, facts.len()));
                } else if facts.modified()?.elapsed().is_ok_and(|age| age > ABANDONED_AFTER) {
                    // A reader may lack the permission.
                    let _ = std::fs::remove_file(entry.path());
                }
            }
            files.sort();
            Ok(files)
        })
    }
}

fn if_found<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn write(path: &Path, bytes: &[u8], replaces: bool) -> io::Result<bool> {
    let folder = path.parent().ok_or(ErrorKind::InvalidInput)?;
    create_folder(folder)?;
    let mut file = tempfile::Builder::new().prefix(PARTIAL).tempfile_in(folder)?;
    file.as_file_mut().write_all(bytes)?;
    file.as_file().sync_all()?;
    match if replaces { file.persist(path) } else { file.persist_noclobber(path) } {
        Err(failed) if failed.error.kind() == ErrorKind::AlreadyExists => Ok(false),
        Err(failed) => Err(failed.error),
        Ok(_) => File::open(folder)?.sync_all().map(|()| true),
    }
}

fn create_folder(folder: &Path) -> io::Result<()> {
    let Some(parent) = folder.parent().filter(|_| !folder.is_dir()) else { return Ok(()) };
    create_folder(parent)?;
    match DirBuilder::new().mode(0o700).create(folder) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => File::open(parent)?.sync_all(),
    }
}
