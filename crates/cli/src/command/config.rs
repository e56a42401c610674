//! `psdb config`: checks a configuration file, and creates the secret of its nodes.

use std::path::{Path, PathBuf};

use crate::failure::Failure;
use crate::output;

/// Check a configuration file, or create its secret.
#[derive(clap::Args)]
pub(super) struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Report every mistake in a configuration file with its line, without starting a node.
    #[command(
        after_help = "Examples:\n  psdb config check psdb.toml\n\nExit codes: 0 no mistake; 2 mistakes."
    )]
    Check {
        /// The file.
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Write a random secret for --cluster-secret-file or --encryption-key-file. A file that has a secret already is kept.
    #[command(after_help = "Examples:\n  psdb config secret /etc/psdb/secret\n\n\
        Exit codes: 0 the file has a secret; 2 it cannot be written, or has something else.")]
    Secret {
        /// The file. Only its owner can read it.
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
}

pub(super) fn run(arguments: Arguments) -> Result<(), Failure> {
    let done = match arguments.action {
        Action::Check { file } => server::check_config(&file).inspect(|_| warn_if_empty(&file)),
        Action::Secret { file } => server::create_secret(&file).map(|is_new| {
            format!("{} {}", file.display(), if is_new { "has a new secret" } else { "keeps its secret" })
        }),
    };
    match done {
        Ok(summary) => output::say(summary),
        Err(failure) => Err(Failure { message: failure.to_string(), exit_code: failure.exit_code() }),
    }
}

/// A file without settings is valid, but is more often the result of a failed copy. A pipe cannot be read again.
fn warn_if_empty(file: &Path) {
    let is_empty = |text: String| {
        text.trim_start_matches('\u{feff}')
            .lines()
            .map(str::trim)
            .all(|line| line.is_empty() || line.starts_with('#'))
    };
    if file.is_file() && std::fs::read_to_string(file).is_ok_and(is_empty) {
        output::warn(format!("warning: {} is empty: it has no node and no setting", file.display()));
    }
}
