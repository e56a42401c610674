//! `--initdb`: the variables `MONGO_INITDB_*` and a folder of scripts, as container images of MongoDB have them.
//!
//! `server::initialise` runs the node for the scripts. Invariant: no script is left out silently, and none runs after one has failed.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use server::{FirstUserOptions, Initialisation, Options};
use tokio::process::Command;

use super::{daemon, log};
use crate::connection::INIT_PORT_VARIABLE;
use crate::failure::Failure;

const USER_VARIABLE: &str = "MONGO_INITDB_ROOT_USERNAME";
const PASSWORD_VARIABLE: &str = "MONGO_INITDB_ROOT_PASSWORD";
const DATABASE_VARIABLE: &str = "MONGO_INITDB_DATABASE";

pub(super) fn root_user() -> Result<Option<FirstUserOptions>, Failure> {
    match (variable(USER_VARIABLE)?, variable(PASSWORD_VARIABLE)?) {
        (None, None) => Ok(None),
        (name @ Some(_), password @ Some(_)) => {
            Ok(Some(FirstUserOptions { name, password, password_file: None }))
        }
        _ => Err(Failure::usage(format!("set both {USER_VARIABLE} and {PASSWORD_VARIABLE}, or neither"))),
    }
}

/// A variable, or the contents of the file that `NAME_FILE` names.
fn variable(name: &str) -> Result<Option<String>, Failure> {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    match (set(name), set(&format!("{name}_FILE"))) {
        (None, None) => Ok(None),
        (Some(_), Some(_)) => Err(Failure::usage(format!("set either {name} or {name}_FILE, not both"))),
        (Some(value), None) => {
            value.into_string().map(Some).map_err(|_| Failure::usage(format!("{name} is not text in UTF-8")))
        }
        (None, Some(path)) => match std::fs::read_to_string(&path) {
            Ok(text) => Ok(Some(text.trim_end_matches(['\r', '\n']).to_owned())),
            Err(error) => {
                Err(Failure::usage(format!("cannot read {name}_FILE, {}: {error}", path.display())))
            }
        },
    }
}

/// What a new data directory is filled from.
pub(super) struct InitScripts {
    /// All files of the folder, in the order of their names.
    files: Vec<PathBuf>,
    database: String,
}

impl InitScripts {
    pub(super) fn find(folder: &Path) -> Result<InitScripts, Failure> {
        let list = || -> std::io::Result<Vec<PathBuf>> {
            std::fs::read_dir(std::path::absolute(folder)?)?.map(|file| Ok(file?.path())).collect()
        };
        let mut files =
            list().map_err(|error| Failure::usage(format!("cannot read {}: {error}", folder.display())))?;
        // Editors, macOS and Kubernetes leave hidden files.
        files.retain(|path| !path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b".")));
        files.sort();
        Ok(InitScripts { files, database: variable(DATABASE_VARIABLE)?.unwrap_or_else(|| "test".to_owned()) })
    }

    /// Runs the scripts, if the data directory is new.
    pub(super) fn run_once(&self, options: &Options) -> Result<Initialisation, server::Failure> {
        if self.files.is_empty() && options.first_user.name.is_none() {
            return Ok(Initialisation::NotNeeded);
        }
        let has_scripts =
            self.files.iter().filter_map(|path| path.extension()).any(|kind| kind == "js" || kind == "sh");
        server::initialise(options, has_scripts, async |node| {
            for path in &self.files {
                self.run(path, node, &options.first_user).await.map_err(|error| {
                    format!(
                        "the init script {} has failed ({error}). No client was served, and the next start runs all scripts \
                         again on an empty database",
                        path.display()
                    )
                })?;
            }
            Ok(())
        })
    }

    async fn run(&self, path: &Path, node: SocketAddr, root: &FirstUserOptions) -> std::io::Result<()> {
        let mut command = match path.extension().and_then(|extension| extension.to_str()) {
            Some("js") => {
                let mut shell = Command::new(daemon::own_program()?);
                let database = crate::address::encode(self.database.as_bytes());
                shell
                    .arg0("mongosh")
                    .arg("--quiet")
                    .arg(format!("mongodb://{node}/{database}?directConnection=true"));
                shell
            }
            Some("sh") => {
                let mut shell = Command::new("bash");
                shell.args(["-e", "-o", "pipefail"]);
                shell
            }
            _ => {
                log::note(format!("ignoring {}: only .js and .sh files run", path.display()));
                return Ok(());
            }
        };
        // Docker makes a folder when the source of a mounted file is missing.
        if path.is_dir() {
            return Err(ErrorKind::IsADirectory.into());
        }
        log::note(format!("running {}", path.display()));
        for (name, value) in [(USER_VARIABLE, &root.name), (PASSWORD_VARIABLE, &root.password)] {
            command.envs(value.iter().map(|value| (name, value)));
        }
        command
            .env(DATABASE_VARIABLE, &self.database)
            .env(INIT_PORT_VARIABLE, node.port().to_string())
            .env_remove("PSDB_URI");
        let status = command.arg(path).stdin(Stdio::null()).kill_on_drop(true).status().await?;
        if status.success() { Ok(()) } else { Err(std::io::Error::other(status.to_string())) }
    }
}
