//! `psdb shell`: runs statements interactively or from a script. It has the arguments of `mongosh`.

use std::io::{BufReader, IsTerminal};
use std::path::{Path, PathBuf};

use client::Client;

use crate::connection::Target;
use crate::failure::Failure;
use crate::shell::interactive;
use crate::shell::session::{Flow, Origin, Session, View};

/// Start the interactive shell, or run statements from a pipe or a file.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    psdb shell\n  \
    psdb shell mongodb://127.0.0.1:27017/shop\n  \
    psdb shell shop --port 27018 -u ada --authenticationDatabase admin\n  \
    psdb shell shop setup.js\n  \
    psdb shell --quiet --eval 'db.adminCommand(\"ping\").ok'\n  \
    echo 'find users {age: {$gt: 30}}' | psdb shell 127.0.0.1:27017/shop --json | jq .name\n\n\
    The first error ends a script with exit code 1, unless --continue. A file is checked as a whole before it runs. From a pipe, each \
    line runs at once, but a statement continues while a bracket is open. In the shell, \"help\" shows examples.")]
pub(super) struct Arguments {
    /// The server, the initial database, or both: a connection string, HOST:PORT/DATABASE, or DATABASE. One word that is the name of a
    /// host means that host, unless an option names the server.
    #[arg(value_name = "ADDRESS")]
    address: Option<String>,
    /// Scripts to run. If the first argument ends with .js or is the path of a file, it is a script too.
    #[arg(value_name = "FILE")]
    scripts: Vec<PathBuf>,
    #[command(flatten)]
    target: Target,
    /// Run these statements and exit. Can be given several times, and runs before the files.
    #[arg(long, value_name = "STATEMENTS", allow_hyphen_values = true)]
    eval: Vec<String>,
    /// Run this script and exit. Can be given several times.
    #[arg(long, short, value_name = "FILE")]
    file: Vec<PathBuf>,
    /// Print only what mongosh prints: no greeting, of --eval the last result, and of files the output of print().
    #[arg(long)]
    quiet: bool,
    /// Print documents as JSON lines.
    #[arg(long)]
    json: bool,
    /// Continue after an error in a script. The exit code is still 1.
    #[arg(long = "continue")]
    keep_going: bool,
    /// Read further statements after those of --eval and the files.
    #[arg(long)]
    shell: bool,
    /// Connect to no server.
    #[arg(long)]
    nodb: bool,
    /// Read no startup file. That is always so: the option is for scripts that were written for mongosh.
    #[arg(long = "norc", hide = true)]
    _norc: bool,
}

pub(super) async fn run(mut arguments: Arguments) -> Result<(), Failure> {
    let first_script = arguments.address.take_if(|argument| is_script(argument)).map(PathBuf::from);
    let paths = arguments.file.iter().chain(&first_script).chain(&arguments.scripts);
    // A missing file is reported before anything runs.
    let files = paths.map(|path| read(path)).collect::<Result<Vec<_>, _>>()?;
    let client = Client::new(arguments.target.options_for(arguments.address.as_deref())?);
    let mut session =
        Session::new(client, View { json: arguments.json, paged: false, bare_strings: arguments.quiet });
    session.keeps_going = arguments.keep_going;
    if arguments.nodb {
        session.go_offline();
    }
    let mut flow = run_scripts(&mut session, &arguments, &files).await?;
    if flow == Flow::Continue && (arguments.shell || (files.is_empty() && arguments.eval.is_empty())) {
        flow = match std::io::stdin().is_terminal() {
            true => interactive::run(&mut session, arguments.quiet).await?,
            false => session.run_pipe(&mut BufReader::new(std::io::stdin())).await?,
        };
    }
    session.finish(flow)
}

/// Runs the statements of `--eval`, and then the files, each of which has a name and a text.
async fn run_scripts(
    session: &mut Session,
    arguments: &Arguments,
    files: &[(String, String)],
) -> Result<Flow, Failure> {
    session.is_silent = arguments.quiet;
    for text in &arguments.eval {
        if let flow @ Flow::Exit(_) = session.run(text).await? {
            return Ok(flow);
        }
    }
    session.show_last().await?;
    for (name, text) in files {
        if let flow @ Flow::Exit(_) = session.run_text(text, Origin::File(name)).await? {
            return Ok(flow);
        }
    }
    session.is_silent = false;
    Ok(Flow::Continue)
}

/// Whether the first argument names a script. A single word never does, so that a file cannot take the place of a database.
fn is_script(argument: &str) -> bool {
    let is_path =
        argument.starts_with(['/', '.']) || (argument.contains(['.', '/']) && Path::new(argument).is_file());
    !argument.contains("://") && (argument.ends_with(".js") || is_path)
}

fn read(path: &Path) -> Result<(String, String), Failure> {
    let name = path.display().to_string();
    let text = std::fs::read_to_string(path)
        .map_err(|error| Failure::refused(format!("cannot read {name}: {error}")))?;
    Ok((name, text))
}
