//! The options for the master key, of the commands that open a data directory.

use std::path::PathBuf;

use server::KeySource;

#[derive(clap::Args)]
pub(super) struct KeyOptions {
    /// A file with the master key of an encrypted data directory, as 'psdb config secret' writes it. Earlier keys may follow, one on each line.
    #[arg(long, env = "PSDB_ENCRYPTION_KEY_FILE", value_name = "FILE")]
    encryption_key_file: Option<PathBuf>,
    /// Instead of that file: a shell command that prints the key, for example from a KMS or Vault.
    #[arg(
        long,
        env = "PSDB_ENCRYPTION_KEY_COMMAND",
        value_name = "COMMAND",
        conflicts_with = "encryption_key_file"
    )]
    encryption_key_command: Option<String>,
}

impl KeyOptions {
    pub(super) fn source(self) -> Option<KeySource> {
        KeySource::of(self.encryption_key_file, self.encryption_key_command)
    }
}
