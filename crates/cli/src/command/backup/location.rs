//! Where a backup is, with its key and the credentials of its bucket. No secret is ever an argument, which everyone on the machine can see.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use backup::storage::{Bucket, BucketOptions, Credentials, Directory, Storage};
use backup::{Location, Machine, Secret};

use crate::failure::Failure;

const PASSPHRASE_VARIABLE: &str = "PSDB_BACKUP_PASSPHRASE";
/// Most bytes of a file with a key or credentials.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The arguments that say where a backup is.
#[derive(clap::Args)]
pub(super) struct Place {
    /// A directory, or s3://BUCKET/PREFIX.
    location: String,
    /// Encrypt with the key in this file [default: the passphrase in PSDB_BACKUP_PASSPHRASE, or not at all].
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// The URL of a server other than Amazon's.
    #[arg(long, env = "AWS_ENDPOINT_URL", value_name = "URL", help_heading = "S3")]
    s3_endpoint: Option<String>,
    /// The bucket's region [default: us-east-1].
    #[arg(long, env = "AWS_REGION", value_name = "NAME", help_heading = "S3")]
    s3_region: Option<String>,
    /// A file like ~/.aws/credentials [default: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or else that file].
    #[arg(long, value_name = "FILE", help_heading = "S3")]
    s3_credentials: Option<PathBuf>,
    /// The section of that file.
    #[arg(long, env = "AWS_PROFILE", default_value = "default", value_name = "NAME", help_heading = "S3")]
    s3_profile: String,
    /// Ask the metadata service of the machine or the container for the credentials of its role.
    #[arg(long, conflicts_with = "s3_credentials", help_heading = "S3")]
    s3_metadata_service: bool,
}

impl Place {
    pub(super) fn location(&self) -> Result<Location, Failure> {
        let name = name(&self.location)?;
        let storage: Arc<dyn Storage> = if name.starts_with("s3://") {
            let options = BucketOptions {
                endpoint: self.s3_endpoint.clone(),
                region: self.s3_region.clone(),
                credentials: self.credentials()?,
            };
            Arc::new(Bucket::new(&name, options).map_err(Failure::usage)?)
        } else {
            Arc::new(Directory(name.clone().into()))
        };
        let passphrase = std::env::var_os(PASSPHRASE_VARIABLE).map(|text| text.into_encoded_bytes());
        let secret = self.key_file.as_deref().map(read).transpose()?.or(passphrase).map(Secret::new);
        Ok(Location {
            name,
            storage,
            secret: secret.transpose().map_err(Failure::usage)?,
            surroundings: Arc::new(Machine),
        })
    }

    fn credentials(&self) -> Result<Credentials, Failure> {
        if self.s3_metadata_service {
            return Ok(Credentials::Platform);
        }
        let variable = |name: &str| std::env::var(name.to_uppercase()).ok().filter(|value| !value.is_empty());
        if let Some(key) = key(variable).filter(|_| self.s3_credentials.is_none()) {
            return Ok(key);
        }
        let usual = variable("AWS_SHARED_CREDENTIALS_FILE")
            .map(PathBuf::from)
            .or_else(|| Some(std::env::home_dir()?.join(".aws/credentials")));
        let Some(path) = self.s3_credentials.clone().or(usual.filter(|path| path.exists())) else {
            return Err(Failure::usage(
                "a bucket needs credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or use --s3-credentials or --s3-metadata-service",
            ));
        };
        let (text, profile) = (String::from_utf8_lossy(&read(&path)?).into_owned(), &self.s3_profile);
        let lacks = || {
            Failure::usage(format!(
                "{} lacks aws_access_key_id or aws_secret_access_key under [{profile}]",
                path.display()
            ))
        };
        key(|name| setting(&text, profile, name)).ok_or_else(lacks)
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

fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let read =
        std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    match read.map_err(|error| Failure::usage(error).context(path.display()))? as u64 {
        0..=FILE_BYTES_MAX => Ok(bytes),
        _ => Err(Failure::usage(format!("{} has more than 1 MiB, so it is no key", path.display()))),
    }
}

fn key(setting: impl Fn(&str) -> Option<String>) -> Option<Credentials> {
    Some(Credentials::Key {
        id: setting("aws_access_key_id")?,
        secret: setting("aws_secret_access_key")?,
        token: setting("aws_session_token"),
    })
}

/// A value in a section of a file like `~/.aws/credentials`.
fn setting(text: &str, profile: &str, name: &str) -> Option<String> {
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    let is_heading = |line: &str| {
        line.strip_prefix('[')
            .and_then(|rest| rest.split_once(']'))
            .is_some_and(|(own, _)| own.trim() == profile)
    };
    let section =
        lines.skip_while(|line| !is_heading(line)).skip(1).take_while(|line| !line.starts_with('['));
    let (_, value) = section
        .filter_map(|line| line.split_once('='))
        .find(|(own, _)| own.trim().eq_ignore_ascii_case(name))?;
    Some(value.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_that_of_its_own_section() {
        let text =
            "\u{feff}[default]\r\n# key = 0\r\nkey=1\r\n\r\n[ other ] ; ours\r\n  KEY = a=b \r\nlast = 3";
        let found = [("default", "key"), ("other", "key"), ("default", "last"), ("none", "key")]
            .map(|(profile, name)| setting(text, profile, name));
        assert_eq!(found.each_ref().map(Option::as_deref), [Some("1"), Some("a=b"), None, None]);
    }
}
