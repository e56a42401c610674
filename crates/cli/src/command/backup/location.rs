//! Where a backup is, with its key and the credentials of its bucket. No secret is ever an argument, which everyone on the machine can see.

use std::path::PathBuf;
use std::sync::Arc;

use backup::storage::{Bucket, Directory, Retrying, Storage};
use backup::{Location, Machine, Secret};
use job::Progress;

use super::s3::{S3, read};
use crate::failure::Failure;

const PASSPHRASE_VARIABLE: &str = "PSDB_BACKUP_PASSPHRASE";

/// The arguments that say where a backup is.
#[derive(clap::Args)]
pub(super) struct LocationArgs {
    /// A directory, or s3://BUCKET/PREFIX.
    location: String,
    /// Encrypt with the key in this file [default: the passphrase in PSDB_BACKUP_PASSPHRASE]. The backup of an encrypted cluster needs one of them.
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    #[command(flatten)]
    s3: S3,
}

impl LocationArgs {
    /// With `is_endless`, requests to its storage are repeated for ever.
    pub(super) fn location(&self, progress: &Progress, is_endless: bool) -> Result<Location, Failure> {
        let name = name(&self.location)?;
        let storage: Arc<dyn Storage> = if name.starts_with("s3://") {
            Arc::new(Bucket::new(&name, self.s3.options()?).map_err(Failure::usage)?)
        } else {
            Arc::new(Directory(name.clone().into()))
        };
        let passphrase = std::env::var_os(PASSPHRASE_VARIABLE).map(|text| text.into_encoded_bytes());
        self.key_file.as_deref().inspect(|path| crate::secrets::check_file(path));
        let secret = self.key_file.as_deref().map(read).transpose()?.or(passphrase).map(Secret::new);
        Ok(Location {
            name,
            storage: Arc::new(Retrying::new(storage, progress.clone(), is_endless)),
            secret: secret.transpose().map_err(Failure::usage)?,
            surroundings: Arc::new(Machine),
        })
    }
}

/// A location as the cluster is told it: the same from every working directory.
pub(super) fn name(location: &str) -> Result<String, Failure> {
    match location.split_once("://") {
        Some(("s3", _)) => Ok(location.trim_end_matches('/').to_owned()),
        None if !location.is_empty() => {
            Ok(PathBuf::from_iter(std::path::absolute(location)?.components()).to_string_lossy().into_owned())
        }
        _ => Err(Failure::usage("a location is a directory, or s3://BUCKET/PREFIX")),
    }
}
