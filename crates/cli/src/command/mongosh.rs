//! The program under the name `mongosh`, and `psdb mongosh`: the shell with the types, the output and the exit codes of `mongosh`.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches};

use super::shell::Inputs;
use crate::connection::ServerArgs;
use crate::failure::Failure;
use crate::literal::json::Form;
use crate::output;
use crate::shell::Dialect;
use crate::shell::session::on_own_thread;

/// The options for TLS with their older names.
const SSL_NAMES: [(&str, &str); 5] = [
    ("tls", "ssl"),
    ("tls_ca", "sslCAFile"),
    ("tls_cert_key", "sslPEMKeyFile"),
    ("tls_allow_invalid_certificates", "sslAllowInvalidCertificates"),
    ("tls_allow_invalid_hostnames", "sslAllowInvalidHostnames"),
];

/// Run the shell with the number types, output and exit codes of mongosh.
#[derive(clap::Args)]
#[command(disable_help_flag = true, disable_version_flag = true)]
pub(super) struct Forwarded {
    /// The arguments of mongosh, which 'psdb mongosh --help' lists.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

impl Forwarded {
    pub(super) fn with_name(self) -> Vec<OsString> {
        std::iter::once("psdb mongosh".into()).chain(self.arguments).collect()
    }
}

/// The shell of PSDB, for scripts that were written for mongosh.
#[derive(clap::Parser)]
#[command(name = "psdb", version, args_override_self = true)]
#[command(after_help = "Examples:\n  \
    psdb mongosh shop setup.js\n  \
    psdb mongosh --port 27018 --eval 'db.adminCommand(\"ping\").ok'\n\n\
    The exit code is 1 after any failure, or that of quit(CODE). Statements from a pipe count as typed: their errors end nothing.")]
struct Arguments {
    #[command(flatten)]
    inputs: Inputs,
    /// Print the result of --eval, or its error, as Extended JSON.
    #[arg(long, value_name = "FORM", num_args = 0..=1, default_missing_value = "canonical", value_parser = ["canonical", "relaxed"])]
    json: Option<String>,
    /// Whether a write is sent again after a lost connection.
    #[arg(long = "retryWrites", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    retry_writes: Option<bool>,
}

/// Runs the whole program. The first argument is its name.
pub(super) fn main(arguments: Vec<OsString>) -> ExitCode {
    let command = SSL_NAMES
        .iter()
        .fold(Arguments::command(), |command, (id, name)| command.mut_arg(id, |option| option.alias(name)));
    let command = command.mut_args(|option| match option.get_id().as_str() {
        "address" => option.help("A connection string, HOST:PORT/DATABASE, or DATABASE"),
        "quiet" => option.help("Print no greeting"),
        _ => option,
    });
    match command
        .try_get_matches_from(arguments)
        .and_then(|matches| Arguments::from_arg_matches(&matches))
        .map(run)
    {
        Ok(Ok(())) => ExitCode::SUCCESS,
        Ok(Err(failure)) if failure.message.is_empty() => ExitCode::from(failure.exit_code),
        Ok(Err(failure)) => {
            output::warn(failure.message);
            ExitCode::FAILURE
        }
        Err(error) => {
            let _ = error.print();
            ExitCode::from(u8::from(error.use_stderr()))
        }
    }
}

fn run(Arguments { inputs, json, retry_writes }: Arguments) -> Result<(), Failure> {
    let json = json.map(|form| if form == "relaxed" { Form::Relaxed } else { Form::Canonical });
    let options = move |target: &ServerArgs, argument: Option<&str>| {
        let mut options = target.clone().options_for_mongosh(argument)?;
        options.retry_writes = retry_writes.unwrap_or(options.retry_writes);
        Ok(options)
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(on_own_thread(move || inputs.run(Dialect::Mongosh, json, false, options)));
    runtime.shutdown_background();
    outcome
}
