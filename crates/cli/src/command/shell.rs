//! `psdb shell`: runs statements interactively or from a script.

use std::io::{BufReader, IsTerminal};

use client::Client;

use crate::connection::{DEFAULT_URI, SignInArguments, TlsArguments};
use crate::failure::Failure;
use crate::shell::interactive;
use crate::shell::session::{Session, View, run_script};

/// Start the interactive shell, or run statements from a pipe or a file.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    psdb shell\n  \
    psdb shell mongodb://127.0.0.1:27017/shop\n  \
    psdb shell --eval 'db.users.countDocuments()'\n  \
    echo 'find users {age: {$gt: 30}}' | psdb shell 127.0.0.1:27017/shop --json | jq .name\n\n\
    Each line is a statement, but a statement continues while a bracket is open. From a pipe, the first error ends the \
    script with exit code 1, unless --continue. In the shell, \"help\" shows examples.")]
pub(super) struct Arguments {
    /// The server and the initial database.
    #[arg(env = "PSDB_URI", hide_env_values = true, default_value = DEFAULT_URI)]
    uri: String,
    /// The same, as in the other commands.
    #[arg(long = "uri", value_name = "URI", hide = true)]
    uri_option: Option<String>,
    #[command(flatten)]
    tls: TlsArguments,
    #[command(flatten)]
    user: SignInArguments,
    /// Run this statement and exit. Can be given several times.
    #[arg(long, value_name = "STATEMENT")]
    eval: Vec<String>,
    /// Print documents as JSON lines.
    #[arg(long)]
    json: bool,
    /// Continue after an error in a script. The exit code is still 1.
    #[arg(long = "continue")]
    keep_going: bool,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let uri = arguments.uri_option.as_ref().unwrap_or(&arguments.uri);
    let client = Client::new(arguments.user.sign_in_to(&arguments.tls.add_to(uri))?);
    let interactive = std::io::stdin().is_terminal() && arguments.eval.is_empty();
    let mut session = Session::new(client, View { json: arguments.json, paged: interactive });
    if interactive {
        return interactive::run(session).await;
    }
    if arguments.eval.is_empty() {
        return run_script(&mut session, &mut BufReader::new(std::io::stdin()), arguments.keep_going).await;
    }
    for statement in &arguments.eval {
        session.run(statement).await?;
    }
    Ok(())
}
