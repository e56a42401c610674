//! The table of subcommands, and the start and the end of the process.
//!
//! Each subcommand has its own file with its clap arguments, examples, and a `run` function. [`main`] prints a failure
//! to standard error and returns its exit code.

mod aggregate;
mod availability;
mod background_status;
mod backup;
mod balancer;
mod bench;
mod chaos;
mod child;
mod cluster;
mod config;
mod consent;
mod count;
mod del;
mod delete;
mod demo;
mod distances;
mod doctor;
mod encryption;
mod protection;
mod environment;
mod export;
mod file_options;
mod find;
mod get;
mod growth;
mod history;
mod import;
mod input;
mod insert;
mod invite;
mod key_options;
mod keys;
mod kv;
mod load;
mod load_check;
mod load_ids;
mod load_mode;
mod load_order;
mod manual;
mod migrate;
mod mongod;
mod mongosh;
mod node;
mod outlook;
mod output_file;
mod password;
mod placement;
mod put;
mod readings;
mod ready;
mod recover;
mod regions;
mod reshard;
mod reshard_progress;
mod reshard_suggestion;
mod role;
mod running;
mod scrub;
mod shard;
mod shell;
mod snapshot_cursor;
mod start;
mod status;
mod stream_status;
mod top;
mod update;
mod user;
mod watch;

use std::path::Path;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::failure::Failure;
use crate::output;

/// A sharded, replicated document database that speaks the MongoDB wire protocol.
#[derive(Parser)]
#[command(name = "psdb", version, propagate_version = true, arg_required_else_help = true)]
#[command(after_help = "Start with: psdb demo\n\n\
    Exit codes: 0 success; 1 refused or not found; 2 wrong usage; 3 no server answered.")]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Start(start::Arguments),
    Mongod(mongod::Arguments),
    Config(config::Arguments),
    Ready(ready::Arguments),
    Demo(demo::Arguments),
    Shell(shell::Arguments),
    Mongosh(mongosh::Forwarded),
    Insert(insert::Arguments),
    Find(find::Arguments),
    Update(update::Arguments),
    Delete(delete::Arguments),
    Count(count::Arguments),
    Aggregate(aggregate::Arguments),
    Watch(watch::Arguments),
    History(history::list::Arguments),
    Undo(history::undo::Arguments),
    Put(put::Arguments),
    Get(get::Arguments),
    Del(del::Arguments),
    Keys(keys::Arguments),
    Backup(backup::Arguments),
    Migrate(migrate::Arguments),
    Import(import::Arguments),
    Export(export::Arguments),
    Bench(bench::Arguments),
    Status(status::Arguments),
    Doctor(doctor::Arguments),
    Top(top::Arguments),
    Shard(shard::Arguments),
    Reshard(reshard::Arguments),
    Node(node::Arguments),
    Placement(placement::Arguments),
    Recover(recover::Arguments),
    Balancer(balancer::Arguments),
    Scrub(scrub::Arguments),
    Encryption(encryption::Arguments),
    User(user::Arguments),
    Role(role::Arguments),
    Completions(manual::Completions),
    /// Print the manual page. To read it: psdb man | man -l -
    Man,
}

/// Runs the program that its name stands for, and returns the exit code.
pub fn main() -> ExitCode {
    crate::secrets::hide_arguments();
    let mut words = Vec::from_iter(server::command_line::arguments());
    if let [_, first, memory] = &words[..]
        && first == script::WORKER_ARGUMENT
        && let Ok(memory_bytes) = memory.to_string_lossy().parse()
    {
        return script::serve(memory_bytes);
    }
    let name = words.first().and_then(|path| Path::new(path).file_name()?.to_str()).unwrap_or_default();
    // Launchers keep their programs under names such as `mongod-x64-debian-8.0.16`.
    match name.split('-').next() {
        // Init scripts call the file of the program, whatever its name is.
        Some("mongod") if words.get(1).is_some_and(|word| word == "mongosh") => {
            mongosh::main(words.split_off(1))
        }
        Some("mongod") => exit_code(mongod::run(words)),
        Some("mongosh" | "mongo") => mongosh::main(words),
        _ if words.get(1).is_some_and(|word| word == "mongod") => exit_code(mongod::run(words.split_off(1))),
        _ => psdb(),
    }
}

/// Parses the command line, and runs the subcommand.
fn psdb() -> ExitCode {
    let matches =
        manual::with_overview(CommandLine::command()).try_get_matches_from(server::command_line::arguments());
    let matches = matches.unwrap_or_else(|error| start::with_environment_note(error).exit());
    let line = CommandLine::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    if let Command::Mongosh(forwarded) = line.command {
        return mongosh::main(forwarded.with_name());
    }
    exit_code(run(line.command))
}

fn exit_code(outcome: Result<(), Failure>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if !failure.message.is_empty() {
                output::warn(format!("psdb: {}", failure.message));
            }
            ExitCode::from(failure.exit_code)
        }
    }
}

fn run(command: Command) -> Result<(), Failure> {
    // The server creates its own runtime, whose size depends on its options.
    if let Command::Start(arguments) = command {
        return start::run(arguments);
    }
    if let Command::Config(arguments) = command {
        return config::run(arguments);
    }
    let runtime = tokio::runtime::Runtime::new()?;
    let outcome = runtime.block_on(async {
        match command {
            Command::Start(_) | Command::Mongod(_) | Command::Config(_) | Command::Mongosh(_) => Ok(()),
            Command::Ready(arguments) => ready::run(arguments).await,
            Command::Demo(arguments) => demo::run(arguments).await,
            Command::Shell(arguments) => shell::run(arguments).await,
            Command::Insert(arguments) => insert::run(arguments).await,
            Command::Find(arguments) => find::run(arguments).await,
            Command::Update(arguments) => update::run(arguments).await,
            Command::Delete(arguments) => delete::run(arguments).await,
            Command::Count(arguments) => count::run(arguments).await,
            Command::Aggregate(arguments) => aggregate::run(arguments).await,
            Command::Watch(arguments) => watch::run(arguments).await,
            Command::History(arguments) => history::list::run(arguments).await,
            Command::Undo(arguments) => history::undo::run(arguments).await,
            Command::Put(arguments) => put::run(arguments).await,
            Command::Get(arguments) => get::run(arguments).await,
            Command::Del(arguments) => del::run(arguments).await,
            Command::Keys(arguments) => keys::run(arguments).await,
            Command::Backup(arguments) => backup::run(arguments).await,
            Command::Migrate(arguments) => migrate::run(arguments).await,
            Command::Import(arguments) => import::run(arguments).await,
            Command::Export(arguments) => export::run(arguments).await,
            Command::Bench(arguments) => bench::run(arguments).await,
            Command::Status(arguments) => status::run(arguments).await,
            Command::Doctor(arguments) => doctor::run(arguments).await,
            Command::Top(arguments) => top::run(arguments).await,
            Command::Shard(arguments) => shard::run(arguments).await,
            Command::Reshard(arguments) => reshard::run(arguments).await,
            Command::Node(arguments) => node::run(arguments).await,
            Command::Placement(arguments) => placement::run(arguments).await,
            Command::Recover(arguments) => recover::run(arguments).await,
            Command::Balancer(arguments) => balancer::run(arguments).await,
            Command::Encryption(arguments) => encryption::run(arguments).await,
            Command::Scrub(arguments) => scrub::run(arguments).await,
            Command::User(arguments) => user::run(arguments).await,
            Command::Role(arguments) => role::run(arguments).await,
            Command::Completions(arguments) => manual::completions(&arguments, CommandLine::command()),
            Command::Man => manual::page(CommandLine::command()),
        }
    });
    // Do not wait for the threads: one may still be reading standard input.
    runtime.shutdown_background();
    outcome
}
