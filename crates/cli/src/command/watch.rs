//! `psdb watch`: prints the events of a change stream as JSON lines.
//!
//! Always holds: the token file is written after the events before its token. So a later run misses no event, and it repeats some
//! only if this one has ended in the middle of a batch.

mod start;

pub(super) use self::start::token;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use base::Code;
use bson::Document;
use client::{ChangeStream, ClientError};
use tokio::io::Interest;
use tokio::net::unix::pipe;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

use super::input;
use crate::connection::{ServerArgs, split_namespace};
use crate::failure::Failure;
use crate::literal::json;
use crate::output;

/// The pause before a lost stream is opened again.
const RESUME_DELAY: Duration = Duration::from_millis(200);
/// How long the end of the command waits for the reader of its output, and for the server.
const END_TIMEOUT: Duration = Duration::from_secs(2);

/// Print changes as they happen, one line of JSON each.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    psdb watch shop.orders\n  \
    psdb watch shop.orders '{$match: {operationType: \"update\"}}' --full-document\n  \
    psdb watch shop --since 10m\n  \
    psdb watch '*' --token-file cluster.token >> changes.jsonl\n\n\
    It continues by itself after a lost connection, on any server of --uri. It ends with exit code 0 on Ctrl-C or SIGTERM, when \
    its output is closed, and when the collection or the database is dropped or renamed.")]
pub(super) struct Arguments {
    #[command(flatten)]
    target: ServerArgs,
    /// DATABASE.COLLECTION, DATABASE, or '*' for the whole cluster.
    namespace: String,
    /// Stages that filter or change the events: one array, or each stage as an argument.
    pipeline: Vec<String>,
    /// Begin after the event with this _id, or with this _id._data.
    #[arg(long, value_name = "TOKEN", value_parser = start::token, conflicts_with = "since")]
    resume_after: Option<Document>,
    /// Begin in the past: 90s, 10m, 2h or 1d ago, or at a time such as 2026-05-01T12:30:00Z.
    #[arg(long, value_name = "TIME", value_parser = start::time)]
    since: Option<start::Since>,
    /// Keep the position in this file. If it has one, continue there, and not at --since or --resume-after.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Add the whole document to updates [default without a value: current].
    #[arg(long, value_enum, value_name = "VERSION", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "current")]
    full_document: Option<FullDocument>,
    /// Add the document as it was before the change. The collection needs changeStreamPreAndPostImages [default without a value:
    /// when-available].
    #[arg(long, value_enum, value_name = "MODE", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "when-available")]
    before_change: Option<BeforeChange>,
    /// Also print changes of indexes, options and shard keys, and new collections.
    #[arg(long)]
    expanded: bool,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum FullDocument {
    /// As it is when the event is read.
    Current,
    /// As the update has left it, or null. The collection needs changeStreamPreAndPostImages.
    WhenAvailable,
    /// The same, but fail without it.
    Required,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum BeforeChange {
    /// Null if it was not kept.
    WhenAvailable,
    /// Fail if it was not kept.
    Required,
}

impl Arguments {
    /// The options of `$changeStream`.
    fn options(&self) -> Result<Document, Failure> {
        let mut options = Document::new();
        let saved = self.token_file.as_deref().map(start::load).transpose()?.flatten();
        if let Some(token) = saved.or_else(|| self.resume_after.clone()) {
            options.insert("startAfter", token);
        }
        if let Some(version) = self.full_document {
            let name = match version {
                FullDocument::Current => "updateLookup",
                FullDocument::WhenAvailable => "whenAvailable",
                FullDocument::Required => "required",
            };
            options.insert("fullDocument", name);
        }
        if let Some(mode) = self.before_change {
            let name = match mode {
                BeforeChange::WhenAvailable => "whenAvailable",
                BeforeChange::Required => "required",
            };
            options.insert("fullDocumentBeforeChange", name);
        }
        if self.expanded {
            options.insert("showExpandedEvents", true);
        }
        Ok(options)
    }

    async fn stream(&self) -> Result<ChangeStream, Failure> {
        let (mut options, stages) = (self.options()?, input::stages(&self.pipeline)?);
        let scope = match self.namespace.as_str() {
            "*" => {
                options.insert("allChangesForCluster", true);
                ("admin", None)
            }
            database if !database.is_empty() && !database.contains('.') => (database, None),
            namespace => split_namespace(namespace).map(|(database, name)| (database, Some(name)))?,
        };
        let client = self.target.connect()?;
        if let Some(since) = self.since.filter(|_| !options.contains_key("startAfter")) {
            options.insert("startAtOperationTime", since.timestamp(&client).await?);
        }
        Ok(ChangeStream::new(client, scope, options, stages))
    }
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let mut stream = arguments.stream().await?;
    let outcome = follow(&mut stream, &arguments).await;
    // If this fails, the cursor expires on the server.
    let _ = timeout(END_TIMEOUT, stream.close()).await;
    outcome
}

async fn follow(stream: &mut ChangeStream, arguments: &Arguments) -> Result<(), Failure> {
    let (mut end, mut has_begun) = (pin!(end_requested()?), false);
    let name = if arguments.namespace == "*" { "the cluster" } else { &arguments.namespace };
    loop {
        let batch = tokio::select! {
            biased;
            () = &mut end => return Ok(()),
            batch = next_batch(stream, has_begun) => batch,
        };
        let Some(events) = batch.map_err(|error| explain(error, arguments.token_file.as_deref()))? else {
            output::warn(format!(
                "the stream has ended: {name} was dropped or renamed, or its change log was switched"
            ));
            return Ok(());
        };
        let position = arguments.token_file.clone().zip(stream.token().cloned());
        // A reader that is stuck must not keep the command from ending.
        let mut delivery = tokio::task::spawn_blocking(move || deliver(&events, position));
        tokio::select! {
            delivered = &mut delivery => delivered.map_err(Failure::refused)??,
            () = &mut end => {
                let delivered = timeout(END_TIMEOUT, delivery).await;
                return delivered.map_or(Ok(()), |delivered| delivered.map_err(Failure::refused)?);
            }
        }
        if !std::mem::replace(&mut has_begun, true) {
            output::warn(format!("watching {name}; Ctrl-C ends it"));
        }
    }
}

/// Once a stream has begun, this waits for its servers without a limit.
async fn next_batch(
    stream: &mut ChangeStream,
    has_begun: bool,
) -> Result<Option<Vec<Document>>, ClientError> {
    let mut was_lost = false;
    loop {
        match stream.next_batch().await {
            Err(error) if has_begun && error.is_resumable() => {
                if !std::mem::replace(&mut was_lost, true) {
                    output::warn(format!("the stream is interrupted, and will be resumed: {error}"));
                }
                sleep(RESUME_DELAY).await;
            }
            outcome => {
                if was_lost && outcome.is_ok() {
                    output::warn("the stream is resumed");
                }
                return outcome;
            }
        }
    }
}

/// Prints events, and then saves the token after them.
fn deliver(events: &[Document], position: Option<(PathBuf, Document)>) -> Result<(), Failure> {
    let lines: String =
        events.iter().map(|event| json::document_line(event, json::Form::Relaxed) + "\n").collect();
    io::stdout().lock().write_all(lines.as_bytes())?;
    let Some((path, token)) = position else { return Ok(()) };
    if !events.is_empty() {
        // After a power failure, a file of events must not end before the token. Pipes and terminals refuse this.
        let _ = rustix::fs::fsync(io::stdout());
    }
    start::save(&path, &token)
}

/// Resolves on Ctrl-C or SIGTERM, and when the reader of the output has left.
fn end_requested() -> Result<impl Future<Output = ()>, Failure> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            Ok(()) = output_closed() => {}
        }
    })
}

/// Without this, a closed pipe would only be noticed at the next event. Fails if the output is a file.
async fn output_closed() -> io::Result<()> {
    // It is never written to, so it can stay in blocking mode.
    let output = pipe::Sender::from_owned_fd_unchecked(io::stdout().as_fd().try_clone_to_owned()?)?;
    output.ready(Interest::ERROR).await.map(drop)
}

fn explain(error: ClientError, token_file: Option<&Path>) -> Failure {
    if error.code() != Some(Code::CHANGE_STREAM_HISTORY_LOST) {
        return error.into();
    }
    let file = token_file.map_or(String::new(), |path| format!("delete {}, and ", path.display()));
    Failure::refused(format!(
        "the changes since the requested start are no longer kept. 'psdb status' shows the oldest usable time. To begin now, \
         {file}leave out --since and --resume-after. The server says: {error}"
    ))
}
