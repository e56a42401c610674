//! The settings of a bucket: from arguments, from AWS's variables, and from its files, in that order.

use std::io::Read;
use std::path::{Path, PathBuf};

use backup::storage::{AccessKey, BucketOptions, Credentials};

use crate::failure::Failure;

/// Most bytes of a file with a key, settings or certificates.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// Settings of a profile that gets its key from another program or service.
const INDIRECT_KEYS: [&str; 4] = ["credential_process", "role_arn", "sso_session", "sso_start_url"];

// The arguments. A doc comment would become the description of each command.
#[derive(clap::Args)]
pub(super) struct S3 {
    /// The URL of a server other than Amazon's [default: AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, or that of the profile].
    #[arg(long, value_name = "URL", help_heading = "S3")]
    s3_endpoint: Option<String>,
    /// The bucket's region [default: AWS_REGION, AWS_DEFAULT_REGION, that of the profile, or us-east-1].
    #[arg(long, value_name = "NAME", help_heading = "S3")]
    s3_region: Option<String>,
    /// A file like ~/.aws/credentials, which may change at any time [default: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or else that file].
    #[arg(long, value_name = "FILE", help_heading = "S3")]
    s3_credentials: Option<PathBuf>,
    /// The section of that file, and of ~/.aws/config [default: AWS_PROFILE, or default].
    #[arg(long, value_name = "NAME", help_heading = "S3")]
    s3_profile: Option<String>,
    /// Ask the metadata service of the machine or the container for the credentials of its role.
    #[arg(long, conflicts_with = "s3_credentials", help_heading = "S3")]
    s3_metadata_service: bool,
}

/// A profile in a file.
struct Profile {
    name: String,
    path: PathBuf,
    text: String,
}

impl S3 {
    pub(super) fn options(&self) -> Result<BucketOptions, Failure> {
        let name = self.s3_profile.clone().or_else(|| variable(&["AWS_PROFILE", "AWS_DEFAULT_PROFILE"]));
        let name = name.as_deref().unwrap_or("default");
        let config = usual_file("AWS_CONFIG_FILE", "config").and_then(|path| Profile::read(&path, name).ok());
        let value =
            |variables: &[&str], name: &str| variable(variables).or_else(|| config.as_ref()?.get(name));
        Ok(BucketOptions {
            endpoint: self.s3_endpoint.clone().or_else(|| {
                value(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"], "endpoint_url")
            }),
            region: self.s3_region.clone().or_else(|| value(&["AWS_REGION", "AWS_DEFAULT_REGION"], "region")),
            authorities: value(&["AWS_CA_BUNDLE"], "ca_bundle")
                .map(|path| read(Path::new(&path)))
                .transpose()?,
            credentials: self.credentials(name, config)?,
        })
    }

    fn credentials(&self, name: &str, config: Option<Profile>) -> Result<Credentials, Failure> {
        if self.s3_metadata_service {
            return Ok(Credentials::Platform);
        }
        if let Some(key) =
            key(|name| variable(&[&name.to_uppercase()])).filter(|_| self.s3_credentials.is_none())
        {
            return Ok(Credentials::Key(key, Box::new(|| None)));
        }
        let own =
            self.s3_credentials.clone().or_else(|| usual_file("AWS_SHARED_CREDENTIALS_FILE", "credentials"));
        let own = own.map(|path| Profile::read(&path, name)).transpose()?;
        let mut problem = match &own {
            Some(own) => format!("{} lacks aws_access_key_id or aws_secret_access_key under [{name}]", own.path.display()),
            None => "a bucket needs credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or use --s3-credentials or --s3-metadata-service".to_owned(),
        };
        for profile in own.into_iter().chain(config.filter(|_| self.s3_credentials.is_none())) {
            if let Some(first) = key(|name| profile.get(name)) {
                return Ok(Credentials::Key(first, Box::new(move || profile.current_key())));
            }
            if let Some(setting) = INDIRECT_KEYS.into_iter().find(|setting| profile.get(setting).is_some()) {
                problem = format!(
                    "psdb does not follow {setting} in the profile {name}: keep a current key in a file, and use --s3-credentials"
                );
            }
        }
        Err(Failure::usage(problem))
    }
}

impl Profile {
    fn read(path: &Path, name: &str) -> Result<Profile, Failure> {
        Ok(Profile {
            name: name.to_owned(),
            path: path.to_owned(),
            text: String::from_utf8_lossy(&read(path)?).into_owned(),
        })
    }

    fn get(&self, name: &str) -> Option<String> {
        setting(&self.text, &self.name, name)
            .or_else(|| setting(&self.text, &format!("profile {}", self.name), name))
    }

    /// The key that the file has now. A pipe can be read only once.
    fn current_key(&self) -> Option<AccessKey> {
        let now = Profile::read(Some(&self.path).filter(|path| path.is_file())?, &self.name).ok()?;
        key(|name| now.get(name))
    }
}

/// The first of these variables that is not empty.
fn variable(names: &[&str]) -> Option<String> {
    names.iter().find_map(|name| std::env::var(name).ok().filter(|value| !value.is_empty()))
}

fn usual_file(variable_name: &str, name: &str) -> Option<PathBuf> {
    let at_home = || Some(std::env::home_dir()?.join(".aws").join(name));
    variable(&[variable_name]).map(PathBuf::from).or_else(at_home).filter(|path| path.exists())
}

/// Reads a small file.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let read =
        std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    match read.map_err(|error| Failure::usage(error).context(path.display()))? as u64 {
        0..=FILE_BYTES_MAX => Ok(bytes),
        _ => Err(Failure::usage(format!(
            "{} has more than 1 MiB, which is too much for a key or settings",
            path.display()
        ))),
    }
}

fn key(setting: impl Fn(&str) -> Option<String>) -> Option<AccessKey> {
    let token = setting("aws_session_token").or_else(|| setting("aws_security_token"));
    Some(AccessKey { id: setting("aws_access_key_id")?, secret: setting("aws_secret_access_key")?, token })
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
    Some(value.trim().to_owned()).filter(|value| !value.is_empty())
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
