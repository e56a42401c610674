//! `psdb mongod`, and the program under the name `mongod`: one node, started as launchers and containers start MongoDB
//! (`docs/decisions/083-started-as-mongod.md`).
//!
//! Invariant: wrong options and a directory of MongoDB are refused before anything is written, even a log.

// From the options of `mongod` to those of a node.
mod table;
mod tuning;
mod mistakes;
mod file;
mod given;
mod translate;

// The process.
mod log;
mod daemon;
mod script_shell;
mod initdb;

#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;

use clap::error::{ContextKind, ErrorKind};
use clap::{ArgMatches, Args};
use server::{Initialisation, Options};

use self::given::Given;
use self::initdb::InitScripts;
use self::log::{LogFile, Redirection};
use self::mistakes::Mistakes;
use crate::failure::Failure;
use crate::output;

/// Is set when the process executes its program again after the init scripts.
const INITIALISED_VARIABLE: &str = "PSDB_MONGOD_INITIALISED";
/// The exit codes of `mongod`.
const EXIT_OPTIONS: u8 = 2;
const EXIT_NETWORK: u8 = 48;
const EXIT_FAILED: u8 = 100;

/// Run a node with the options of mongod. The program does the same under the name mongod.
#[derive(clap::Args)]
#[command(args = given::flags())]
#[command(after_help = "Examples:\n  \
    psdb mongod --dbpath ./db --port 27018\n  \
    psdb mongod --dbpath ./db --replSet rs0 --fork --logpath mongod.log\n  \
    psdb mongod --config /etc/mongod.conf\n\n\
    Options that only tune MongoDB's internals are logged and ignored. Others that PSDB cannot honour are refused. The variables of \
    'psdb start' apply too.\n\n\
    Exit codes: 0 clean stop; 2 wrong options; 48 cannot listen; 100 another failure of the node.")]
pub(super) struct Arguments {}

/// Runs the command line, whose first word is the name of the program.
pub(super) fn run(words: Vec<OsString>) -> Result<(), Failure> {
    let given = match parse(words) {
        Ok((matches, mistakes)) => Ok(Given::read(&matches, mistakes)),
        Err(error) if error.kind() == ErrorKind::DisplayVersion => {
            return output::say(format!(
                "db version v{}\nPSDB {}",
                server::MONGODB_VERSION,
                env!("CARGO_PKG_VERSION")
            ));
        }
        Err(error) if !error.use_stderr() => return Ok(error.print()?),
        Err(error) => Err(wrong_usage(&error)),
    };
    if let Some(given) =
        given.as_ref().ok().filter(|given| given.is_on("shutdown") && given.mistakes.check().is_ok())
    {
        return daemon::shut_down(&translate::data_directory(given));
    }
    given.and_then(|given| start(&given)).map_err(|failure| {
        daemon::report(&failure.message);
        let name = if failure.exit_code == EXIT_OPTIONS { "InvalidOptions" } else { "OperationFailed" };
        // mongodb-memory-server shows its user only a reason that follows these words.
        failure.context(format!("exception in initAndListen: {name}"))
    })
}

/// Leaves out each unknown flag with its value, and returns these as mistakes.
fn parse(words: Vec<OsString>) -> Result<(ArgMatches, Mistakes), clap::Error> {
    let mut words = Vec::from_iter(words.into_iter().map(given::with_two_dashes));
    let command = clap::Command::new("mongod").version(server::MONGODB_VERSION).args_override_self(true);
    let (mut command, mut mistakes) = (Arguments::augment_args(command), Mistakes::default());
    loop {
        let error = match command.try_get_matches_from_mut(&words) {
            Ok(matches) => return Ok((matches, mistakes)),
            Err(error) => error,
        };
        let flag = unknown_word(&error).filter(|word| word.starts_with('-'));
        let is_flag = |word: &OsString| word.to_string_lossy().split('=').next() == flag.as_deref();
        let Some(position) = words.iter().position(is_flag) else { return Err(error) };
        mistakes.add(wrong_usage(&error));
        let has_value =
            words.get(position + 1).is_some_and(|next| !next.as_encoded_bytes().starts_with(b"-"));
        words.drain(position..=position + usize::from(has_value));
    }
}

fn unknown_word(error: &clap::Error) -> Option<String> {
    error
        .get(ContextKind::InvalidArg)
        .filter(|_| error.kind() == ErrorKind::UnknownArgument)
        .map(ToString::to_string)
}

fn wrong_usage(error: &clap::Error) -> Failure {
    match unknown_word(error) {
        Some(word) => {
            Failure::usage(format!("PSDB does not have the option '{word}'; --help lists those that it has"))
        }
        None => {
            Failure::usage(error.to_string().trim_start_matches("error: ").lines().next().unwrap_or_default())
        }
    }
}

fn start(given: &Given) -> Result<(), Failure> {
    let data = translate::data_directory(given);
    server::check_not_mongodb(&data).map_err(node_failure)?;
    let (options, log_file) = (translate::options(given)?, LogFile::of(given)?);
    options.resolve()?;
    let scripts = given.path("initdb").map(|folder| InitScripts::find(&folder)).transpose()?;
    let has_initialised = std::env::var_os(INITIALISED_VARIABLE).is_some();
    // The log of a node that is running stays where it is.
    let is_logging = has_initialised || daemon::is_child() || server::directory_holder(&data).is_some();
    let is_new_log = !is_logging && !given.is_on("logappend");
    if daemon::is_child() {
        daemon::detach();
    } else if given.is_on("fork") {
        return daemon::fork(&log_file.ok_or_else(|| Failure::usage("--fork needs --logpath"))?, is_new_log);
    }
    let redirection = Redirection::begin(log_file.as_ref(), is_new_log)?;
    match scripts
        .map_or(Ok(Initialisation::NotNeeded), |scripts| scripts.run_once(&options))
        .map_err(node_failure)?
    {
        Initialisation::NotNeeded => serve(given, &options, log_file.as_ref(), has_initialised),
        Initialisation::Stopped => Ok(()),
        Initialisation::Complete => {
            drop(redirection);
            Err(daemon::own_command()?.env(INITIALISED_VARIABLE, "1").exec().into())
        }
    }
}

fn serve(
    given: &Given,
    options: &Options,
    log_file: Option<&LogFile>,
    has_initialised: bool,
) -> Result<(), Failure> {
    given.notes.iter().for_each(log::note);
    let on_serving = |address: SocketAddr| {
        let cannot = |what: &str, error| server::Failure::Start(format!("cannot {what}: {error}"));
        log::handle_signals(log_file.cloned()).map_err(|error| cannot("handle signals", error))?;
        if let Some(path) = given.path("pidfilepath") {
            let written = std::fs::write(&path, format!("{}\n", std::process::id()));
            written.map_err(|error| cannot(&format!("write {}", path.display()), error))?;
        }
        log::announce(options, address.port(), has_initialised);
        daemon::report(daemon::SERVING);
        Ok(())
    };
    server::main_with(options, &on_serving).map_err(node_failure)
}

fn node_failure(failure: server::Failure) -> Failure {
    let exit_code = match failure {
        server::Failure::Options(_) | server::Failure::Name(_) => EXIT_OPTIONS,
        server::Failure::Listen(_) => EXIT_NETWORK,
        _ => EXIT_FAILED,
    };
    Failure { message: failure.to_string(), exit_code }
}
