//! Warnings about files with keys and passwords that other users of the machine can read or change, or that lie beside what they protect.
//!
//! Invariant: as in `surroundings`, the node only warns.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::key_source::KeySource;
use crate::options::Settings;
use crate::runtime::repeat_blocking;
use crate::security_options::AdmissionFiles;
use crate::warnings::Warnings;

/// Keys are replaced while the node runs.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// What to say about a file with a secret, if it is open to others.
pub fn open_secret_warning(path: &Path) -> Option<String> {
    let metadata = std::fs::metadata(path).ok().filter(std::fs::Metadata::is_file)?;
    // A service reads a file of root through its group, as with Kubernetes' `fsGroup`.
    let is_own = metadata.uid() == rustix::process::geteuid().as_raw();
    let (others, change) = if is_own { (0o066, "600") } else { (0o006, "o-rw") };
    let (mode, path) = (metadata.mode() & 0o777, path.display());
    (mode & others != 0).then(|| format!("the secret in {path} is open to other users of the machine (mode {mode:o}): run 'chmod {change} {path}'"))
}

/// Checks the files that the options name at once. The future goes on with that.
pub(crate) fn watch(settings: &Settings, warnings: Arc<Warnings>) -> impl Future<Output = ()> + use<> {
    if let Some(KeySource::File(key)) = &settings.key_source
        && is_within(key, &settings.data)
    {
        let text = format!(
            "the master key in {} is in the data directory, so a copy of that can be read: move it to another disk",
            key.display()
        );
        warnings.set("master key", text);
    }
    let paths = paths(settings);
    repeat_blocking(CHECK_INTERVAL, move || {
        for path in &paths {
            let subject = format!("secret {}", path.display());
            match open_secret_warning(path) {
                Some(text) => warnings.set(&subject, text),
                None => warnings.clear(&subject),
            }
        }
    })
}

fn is_within(file: &Path, directory: &Path) -> bool {
    let (file, directory) = (file.canonicalize().ok(), directory.canonicalize().ok());
    file.zip(directory).is_some_and(|(file, directory)| file.starts_with(directory))
}

fn paths(settings: &Settings) -> Vec<PathBuf> {
    let security = &settings.security;
    let paths = [
        security.clients.as_ref().and_then(|clients| clients.files.credential.as_ref()).map(|(_, key)| key),
        security
            .admission
            .as_ref()
            .map(|(AdmissionFiles::Secret(key) | AdmissionFiles::Certificate { key, .. })| key),
        settings.first_user.as_ref().and_then(|user| user.password_file.as_ref()),
        settings.key_source.as_ref().and_then(|source| match source {
            KeySource::File(path) => Some(path),
            KeySource::Command(_) => None,
        }),
    ];
    paths.into_iter().flatten().cloned().collect()
}
