//! `psdb undo`: shows what taking statements back would do, asks, and does it.
//!
//! Always holds: after a preview, only the statements that it has seen are taken back, and only the conflicts that it has seen are
//! overwritten. The server ensures this with the preview's `asOf`. An undo without a preview gets its `asOf` before its first try.

use std::time::{Duration, Instant};

use bson::{Bson, Document, doc};
use client::{Client, ClientError};
use tokio::signal::unix::{SignalKind, signal};

use super::choice::Choice;
use super::verdict::{self, Outcome};
use super::{confirm, shown};
use crate::command::status::documents;
use crate::connection::ServerArgs;
use crate::failure::Failure;
use crate::output;

/// Interval for checking the progress, and the pause before a command is sent again.
const POLL: Duration = Duration::from_secs(1);
/// How long after losing its node a command is sent again.
const PATIENCE: Duration = Duration::from_secs(60);
const STOPPED: &str = "the undo stops, and may be half done. The same command finishes it. To take it back, undo its statement \
                       psdbUndo(...), which 'psdb history' lists";
const TEMPLATE: &str = "{bar:30} {human_pos} of {human_len} changes";
/// The exit code if nothing is back, and with `--check` if not everything is.
const INCOMPLETE: u8 = 4;

/// Take statements back, and keep the writes that came after them.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    psdb undo 7f3a\n  \
    psdb undo --user deploy --since 14:02 --until 14:05 --yes\n  \
    psdb undo 09c2 --as shop.orders_old\n  \
    psdb undo 09c2 --merge\n  \
    psdb undo --resume\n\n\
    'psdb history' shows the statements. A conflict is listed and left alone. An undo is a statement, which can be undone.\n\n\
    Exit codes: 0 all or a part is back; 1 refused, or not confirmed; 2 wrong usage; 3 no server answered; \
    4 nothing is back, or with --check only a part.")]
pub(crate) struct Arguments {
    #[command(flatten)]
    target: ServerArgs,
    /// The ids of the statements, or their first digits. The id of a loop must be complete.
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
    /// If a dropped collection was created again, end with the old and the new documents in one collection.
    #[arg(long, conflicts_with_all = ["new_name", "atomic"])]
    merge: bool,
    /// Remove what the statements have written, although it may be the last copy of something. Always shows a preview.
    #[arg(long)]
    remove_anyway: bool,
    /// Bring documents back although the validator of their collection refuses them.
    #[arg(long)]
    bypass_validation: bool,
    /// Overwrite later writes to the same fields, except those of transactions.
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
        "merge", "remove_anyway", "bypass_validation",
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
    /// Exit with 4 unless everything is back, or with --dry-run would be. It does not stop the undo.
    #[arg(long)]
    check: bool,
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
            ("merge", self.merge.then_some(true.into())),
            ("removeAnyway", self.remove_anyway.then_some(true.into())),
            ("bypassDocumentValidation", self.bypass_validation.then_some(true.into())),
            ("atomic", (self.atomic || self.batches).then_some(self.atomic.into())),
        ];
        command.extend(optional.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
        command.extend(self.choice.fields()?);
        command.extend(self.listed());
        Ok(command)
    }

    fn exit(&self, outcome: Outcome) -> Result<(), Failure> {
        match self.check && outcome != Outcome::All || outcome == Outcome::Nothing && !self.dry_run {
            // The last line of the report is the message.
            true => Err(Failure { message: String::new(), exit_code: INCOMPLETE }),
            false => Ok(()),
        }
    }
}

pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let client = arguments.target.connect()?;
    if arguments.resume {
        return resume(&client, &arguments).await;
    }
    let mut command = arguments.command()?;
    if !arguments.yes || arguments.remove_anyway {
        let preview = preview(&client, &command).await.map_err(verdict::failure)?;
        match arguments.json && arguments.yes {
            // Standard output has one document, the reply of the undo.
            true => describe(&preview, &command).iter().for_each(output::warn),
            false => report(&preview, &command, arguments.json)?,
        }
        if !arguments.yes {
            if arguments.dry_run || !verdict::changes_something(&preview) {
                return arguments.exit(Outcome::of(&preview));
            }
            confirm()?;
        }
        command.insert("asOf", preview.get("asOf").cloned());
    }
    arguments.exit(execute(&client, command, arguments.json).await?)
}

async fn preview(client: &Client, command: &Document) -> Result<Document, ClientError> {
    let mut command = command.clone();
    command.insert("dryRun", true);
    client.run_command("admin", command).await
}

async fn execute(client: &Client, command: Document, json: bool) -> Result<Outcome, Failure> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let reply = tokio::select! {
        reply = send(client, command.clone()) => reply?,
        // The server stops when the connection ends.
        _ = interrupt.recv() => return Err(Failure::interrupted(STOPPED)),
    };
    report(&reply, &command, json).map(|()| Outcome::of(&reply))
}

fn report(reply: &Document, command: &Document, json: bool) -> Result<(), Failure> {
    if json {
        output::json_line(reply)?;
    }
    if shown::count(reply, "statementCount") == 0 {
        shown::left_out(reply).filter(|_| !json).try_for_each(output::say)?;
        let which = if shown::left_out(reply).next().is_some() { "other" } else { "such" };
        return Err(Failure::refused(format!("nothing was changed: the history has no {which} statement")));
    }
    if json { Ok(()) } else { describe(reply, command).iter().try_for_each(output::say) }
}

/// The lines about an undo or its preview. The last one is the verdict.
fn describe(reply: &Document, command: &Document) -> Vec<String> {
    let (is_preview, mut lines) = (reply.get_bool("dryRun").unwrap_or(false), Vec::new());
    if is_preview {
        lines.push(shown::statements(documents(reply, "statements")));
        let listed = documents(reply, "statements").count() as u64;
        if let more @ 1.. = shown::count(reply, "statementCount").saturating_sub(listed) {
            lines.push(format!(" and {} more statements", output::grouped(more)));
        }
    }
    lines.extend(shown::outcome(reply));
    lines.extend(verdict::next_steps(reply, command));
    lines.extend(verdict::exact_period(reply, command));
    if !is_preview && reply.get_str("undo").is_ok() {
        lines.push(format!("This undo is the statement {}.", shown::short_id(reply, "undo")));
    } else if is_preview && !reply.get_bool("atomic").unwrap_or(false) {
        lines.push("It writes in batches, so clients see it half done for a while.".to_owned());
    }
    lines.push(verdict::last_line(reply));
    lines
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
    let mut worst = Outcome::All;
    for undo in all {
        let mut command = undo.get_document("command").cloned().unwrap_or_default();
        command.extend(arguments.listed());
        worst = worst.min(execute(client, command, arguments.json).await?);
    }
    arguments.exit(worst)
}

/// Sends the command until a node has finished it, and shows its progress. A repeated undo does only what is left.
async fn send(client: &Client, mut command: Document) -> Result<Document, Failure> {
    let (bar, mut failing_since) = (output::progress(Some(0), TEMPLATE), None);
    loop {
        let started = Instant::now();
        let outcome = match pin(client, &mut command).await {
            Ok(()) => tokio::select! {
                outcome = client.run_command("admin", command.clone()) => outcome,
                never = follow(client, &command, &bar) => match never {},
            },
            Err(error) => Err(error),
        };
        if started.elapsed() > PATIENCE {
            failing_since = None;
        }
        // A server that was never reached is an error at once.
        let has_begun = failing_since.is_some() || !matches!(outcome, Err(ClientError::Unreachable(_)));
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
                    Some(0) => verdict::failure(error),
                    _ => verdict::failure(error)
                        .context("the undo is unfinished, and 'psdb undo --resume' continues it"),
                });
            }
        }
    }
}

/// Gives a command the present as its `asOf`, unless it has one. A later try then chooses and overwrites no more than the first.
async fn pin(client: &Client, command: &mut Document) -> Result<(), ClientError> {
    if command.contains_key("asOf") {
        return Ok(());
    }
    let scope = command.get("scope").cloned().unwrap_or(Bson::Int32(1));
    let never = bson::Timestamp { time: u32::MAX, increment: 0 };
    let mut reply =
        client.run_command("admin", doc! { "psdbHistory": scope, "since": never, "limit": 0 }).await?;
    command.insert("asOf", reply.remove("asOf"));
    Ok(())
}

/// Shows the progress that the catalog has of a command.
async fn follow(
    client: &Client,
    command: &Document,
    bar: &indicatif::ProgressBar,
) -> std::convert::Infallible {
    loop {
        tokio::time::sleep(POLL).await;
        for undo in unfinished(client).await.unwrap_or_default() {
            let Ok(stored) = undo.get_document("command") else { continue };
            if undo.get_bool("running").unwrap_or(false)
                && command.iter().all(|(name, value)| stored.get(name) == Some(value))
            {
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
    execute(client, doc! { "psdbUndo": id }, false).await.map(drop)
}
