//! `--initdb`: the variables `MONGO_INITDB_*` and a folder of scripts, as container images of MongoDB have them.
//!
//! `server::initialise` runs the node for the scripts. Invariant: no script is left out silently, and none runs after one has failed.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use server::{FirstUserOptions, Initialisation, Options};
use tokio::process::Command;

use super::script_shell::{self, ScriptShell};
use super::{daemon, log};
use crate::connection::{INIT_PORT_VARIABLE, SERVING_PORT_VARIABLE};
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
        let port = options.resolve()?.listen.port();
        server::initialise(options, has_scripts, async |node| {
            let (environment, mut shell) =
                (Environment { node, port, database: &self.database, root: &options.first_user }, None);
            for path in &self.files {
                shell = environment.run(path, shell).await.map_err(|error| {
                    format!(
                        "the init script {} has failed ({error}). No client was served, and the next start runs all scripts \
                         again on an empty database",
                        path.display()
                    )
                })?;
            }
            if let Some(shell) = shell {
                shell.end().await;
            }
            Ok(())
        })
    }
}

/// What the scripts are told.
struct Environment<'a> {
    /// The private address of the node, and the port on which it will serve afterwards.
    node: SocketAddr,
    port: u16,
    database: &'a str,
    root: &'a FirstUserOptions,
}

impl Environment<'_> {
    /// Runs a file, and returns the shell for the next one. Only a `.sh` file starts a shell, so the others need no bash.
    async fn run(&self, path: &Path, shell: Option<ScriptShell>) -> std::io::Result<Option<ScriptShell>> {
        let Some(kind) = path.extension().filter(|kind| *kind == "js" || *kind == "sh") else {
            log::note(format!("ignoring {}: only .js and .sh files run", path.display()));
            return Ok(shell);
        };
        // Docker makes a folder when the source of a mounted file is missing.
        if path.is_dir() {
            return Err(ErrorKind::IsADirectory.into());
        }
        log::note(format!("running {}", path.display()));
        match shell {
            Some(shell) => shell.run(path).await,
            None if kind == "sh" => ScriptShell::start(self.command("bash".as_ref())).await?.run(path).await,
            None => {
                let database = crate::address::encode(self.database.as_bytes());
                let uri = format!("mongodb://{}/{database}?directConnection=true", self.node);
                let mut mongosh = self.command(&daemon::own_program()?);
                mongosh.arg0("mongosh").args(["--quiet", &uri]).arg(path).stdin(Stdio::null());
                script_shell::check(mongosh.status().await?).map(|()| None)
            }
        }
    }

    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        let [user, password] =
            [&self.root.name, &self.root.password].map(|value| value.as_deref().unwrap_or_default());
        for (name, value) in
            [(USER_VARIABLE, user), (PASSWORD_VARIABLE, password), (DATABASE_VARIABLE, self.database)]
        {
            command.env(name, value).env_remove(format!("{name}_FILE"));
        }
        command
            .env(INIT_PORT_VARIABLE, self.node.port().to_string())
            .env(SERVING_PORT_VARIABLE, self.port.to_string())
            .env_remove("PSDB_URI")
            .kill_on_drop(true);
        command
    }
}
