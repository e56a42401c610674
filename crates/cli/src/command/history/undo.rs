//! `psdb undo`: shows what taking statements back would do, asks, and does it.
//!
//! Always holds: after a preview, only the statements that it has seen are taken back, and only the conflicts that it has seen are
//! overwritten. The server ensures this with the preview's `asOf`.

use std::time::{Duration, Instant};

use bson::{Bson, Document, doc};
use client::Client;

use super::choice::Choice;
use super::{confirm, shown};
use crate::command::status::documents;
use crate::connection::Target;
use crate::failure::Failure;
use crate::output;

/// Interval for checking the progress, and the pause before a command is sent again.
const POLL: Duration = Duration::from_secs(1);
/// How long after losing its node a command is sent again.
const PATIENCE: Duration = Duration::from_secs(60);
const TEMPLATE: &str = "{bar:30} {human_pos} of {human_len} changes";

/// Take statements back, and keep the writes that came after them.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    psdb undo 7f3a\n  \
    psdb undo --user deploy --since 14:02 --until 14:05 --yes\n  \
    psdb undo 09c2 --as shop.orders_old\n  \
    psdb undo --resume\n\n\
    'psdb history' shows the statements. A conflict is listed and left alone. An undo is a statement, which can be undone.")]
pub(crate) struct Arguments {
    #[command(flatten)]
    target: Target,
    /// The ids of the statements, or their first digits.
    #[arg(value_name = "STATEMENT")]
    ids: Vec<String>,
    /// Only statements that have written to this DATABASE or DATABASE.COLLECTION.
    #[arg(long = "in", value_name = "WHERE")]
    scope: Option<String>,
    #[command(flatten)]
    choice: Choice,
    /// Bring a dropped collection back with this name.
    #[arg(long = "as", value_name = "DATABASE.COLLECTION")]
    new_name: Option<String>,
    /// Overwrite later writes to the same fields.
    #[arg(long)]
    force: bool,
    /// Take the rest back if a part of the history is gone, or cannot be undone.
    #[arg(long)]
    partial: bool,
    /// Use one transaction, or fail [default: one transaction if it fits, otherwise batches].
    #[arg(long, conflicts_with = "batches")]
    atomic: bool,
    /// Write in batches, even if one transaction would do.
    #[arg(long)]
    batches: bool,
    /// Finish the undos that were interrupted.
    #[arg(long, conflicts_with_all = [
        "ids", "scope", "user", "application", "since", "until", "new_name", "force", "partial", "atomic", "batches", "dry_run",
    ])]
    resume: bool,
    /// List at most so many conflicts.
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: u32,
    /// Do not list the first conflicts.
    #[arg(long, value_name = "N", default_value_t = 0)]
    skip: u32,
    /// Only show what it would do.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Do it without a preview, and without asking.
    #[arg(long, short)]
    yes: bool,
    /// Print the reply of the server as JSON. Needs --yes or --dry-run.
    #[arg(long)]
    json: bool,
}

impl Arguments {
    fn listed(&self) -> Document {
        doc! { "limit": i64::from(self.limit), "skip": i64::from(self.skip) }
    }

    fn command(&self) -> Result<Document, Failure> {
        if self.ids.is_empty() && !self.choice.has_start() {
            return Err(Failure::usage("name a statement from 'psdb history', or choose some with --since"));
        }
        if self.json && !self.yes && !self.dry_run {
            return Err(Failure::usage("--json needs --yes or --dry-run"));
        }
        let ids = if self.ids.is_empty() { Bson::Int32(1) } else { self.ids.clone().into() };
        let mut command = doc! { "psdbUndo": ids, "force": self.force, "partial": self.partial };
        let optional = [
            ("scope", self.scope.as_deref().map(Bson::from)),
            ("as", self.new_name.as_deref().map(Bson::from)),
            ("atomic", (self.atomic || self.batches).then_some(self.atomic.into())),
        ];
        command.extend(optional.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
        command.extend(self.choice.fields());
        command.extend(self.listed());
        Ok(command)
    }
}

pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let client = arguments.target.connect()?;
    if arguments.resume {
        return resume(&client, &arguments).await;
    }
    let mut command = arguments.command()?;
    if !arguments.yes {
        let preview = preview(&client, &command, arguments.json).await?;
        let is_empty = documents(&preview, "collections").next().is_none()
            && ["reverted", "reinserted", "removed"].iter().all(|name| shown::count(&preview, name) == 0);
        if arguments.dry_run || is_empty {
            return Ok(());
        }
        confirm()?;
        command.insert("asOf", preview.get("asOf").cloned());
    }
    report(&send(&client, command).await?, arguments.json)
}

async fn preview(client: &Client, command: &Document, json: bool) -> Result<Document, Failure> {
    let mut command = command.clone();
    command.insert("dryRun", true);
    let reply = client.run_command("admin", command).await?;
    let (all, listed) =
        (shown::count(&reply, "statementCount"), documents(&reply, "statements").count() as u64);
    if !json && all > 0 {
        output::say(shown::statements(documents(&reply, "statements")))?;
        if all > listed {
            output::say(format!(" and {} smaller statements", output::grouped(all - listed)))?;
        }
    }
    report(&reply, json)?;
    Ok(reply)
}

fn report(reply: &Document, json: bool) -> Result<(), Failure> {
    if json {
        output::json_line(reply)?;
    }
    if shown::count(reply, "statementCount") == 0 {
        return Err(Failure::refused("the history has no such statement"));
    }
    if json {
        return Ok(());
    }
    shown::outcome(reply).iter().try_for_each(output::say)?;
    match (reply.get_bool("dryRun").unwrap_or(false), reply.get_bool("atomic").unwrap_or(false)) {
        (true, true) => Ok(()),
        (true, false) => output::say("It writes in batches, so clients see it half done for a while."),
        (false, _) => output::say(format!("This undo is the statement {}.", shown::short_id(reply, "undo"))),
    }
}

async fn unfinished(client: &Client) -> Result<Vec<Document>, Failure> {
    let reply = client.run_command("admin", doc! { "psdbHistory": 1, "unfinished": true }).await?;
    Ok(documents(&reply, "unfinished").cloned().collect())
}

async fn resume(client: &Client, arguments: &Arguments) -> Result<(), Failure> {
    let all = unfinished(client).await?;
    if all.is_empty() && !arguments.json {
        return output::say("No undo is unfinished.");
    }
    for undo in all {
        let mut command = undo.get_document("command").cloned().unwrap_or_default();
        command.extend(arguments.listed());
        report(&send(client, command).await?, arguments.json)?;
    }
    Ok(())
}

/// Sends the command until a node has finished it, and shows its progress. A repeated undo does only what is left.
async fn send(client: &Client, mut command: Document) -> Result<Document, Failure> {
    let (bar, mut failing_since) = (output::progress(Some(0), TEMPLATE), None);
    loop {
        let (sent, started) = (command.clone(), Instant::now());
        let outcome = tokio::select! {
            outcome = client.run_command("admin", sent) => outcome,
            never = follow(client, &mut command, &bar) => match never {},
        };
        if started.elapsed() > PATIENCE {
            failing_since = None;
        }
        // A server that was never reached is an error at once.
        let has_begun =
            failing_since.is_some() || !matches!(outcome, Err(client::ClientError::Unreachable(_)));
        match outcome {
            Err(error)
                if error.is_resumable()
                    && has_begun
                    && failing_since.get_or_insert_with(Instant::now).elapsed() < PATIENCE =>
            {
                tokio::time::sleep(POLL).await;
            }
            outcome => {
                bar.finish_and_clear();
                return outcome.map_err(|error| match bar.length() {
                    Some(0) => error.into(),
                    _ => Failure::from(error)
                        .context("the undo is unfinished, and 'psdb undo --resume' continues it"),
                });
            }
        }
    }
}

/// Shows the progress that the catalog has of a command, and pins the command to the `asOf` of its first run.
async fn follow(
    client: &Client,
    command: &mut Document,
    bar: &indicatif::ProgressBar,
) -> std::convert::Infallible {
    loop {
        tokio::time::sleep(POLL).await;
        for undo in unfinished(client).await.unwrap_or_default() {
            let Ok(stored) = undo.get_document("command") else { continue };
            if undo.get_bool("running").unwrap_or(false)
                && command.iter().all(|(name, value)| stored.get(name) == Some(value))
            {
                command.clone_from(stored);
                bar.set_length(shown::count(&undo, "total"));
                bar.set_position(shown::count(&undo, "done"));
            }
        }
    }
}

/// The demo's step: finds the largest statement on a collection, and takes it back.
pub(crate) async fn of_largest(client: &Client, namespace: &str) -> Result<(), Failure> {
    output::say(format!("\nWho has changed most\n$ psdb history {namespace} --limit 1"))?;
    let history = client.run_command("admin", doc! { "psdbHistory": namespace, "limit": 1 }).await?;
    output::say(shown::statements(documents(&history, "statements")))?;
    let id = documents(&history, "statements").next().map(|largest| shown::short_id(largest, "statement"));
    let id = id.ok_or_else(|| Failure::refused("the history is empty"))?;
    output::say(format!("\nThe undo\n$ psdb undo {id} --yes"))?;
    report(&send(client, doc! { "psdbUndo": id }).await?, false)
}
