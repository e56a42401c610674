//! `psdb encryption`: shows which nodes are encrypted, changes their master key, and rewrites their data.
//!
//! Invariant: `rotate` and `rewrite` succeed only when every node has reported that it is done, so an old key can then be destroyed.

use std::time::{Duration, Instant};

use bson::{Bson, Document, doc};
use client::Client;

use super::availability::documents;
use crate::connection::ReportArgs;
use crate::execute::number;
use crate::failure::Failure;
use crate::output;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The command gives up when no node has made progress for this long. The nodes do not.
const PATIENCE: Duration = Duration::from_secs(10 * 60);
/// A busy node may miss a few surveys.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// Show or change the keys with which nodes encrypt their files.
#[derive(clap::Args)]
pub(super) struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Show the master key of each node, and how much is not yet under its current data key.
    #[command(after_help = "Examples:\n  psdb encryption status")]
    Status(ReportArgs),
    /// Let all nodes read their master key again, and use it from now on. No data is rewritten.
    #[command(
        after_help = "Examples:\n  psdb encryption rotate\n\nPut the new key before the old one first. The exit code is 0 when all nodes have changed their key."
    )]
    Rotate(ReportArgs),
    /// Let all nodes rewrite their data under new data keys, and wait for that. They serve meanwhile.
    #[command(
        after_help = "Examples:\n  psdb encryption rewrite\n\nThe nodes continue after Ctrl-C and after a restart."
    )]
    Rewrite(ReportArgs),
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let (shown, request) = match arguments.action {
        Action::Status(shown) => (shown, None),
        Action::Rotate(shown) => (shown, Some(("rotate", "rotation"))),
        Action::Rewrite(shown) => (shown, Some(("rewrite", "rewrite"))),
    };
    let client = shown.target.connect()?;
    let (before, mut outcome) = (read_nodes(&client).await?, Ok(()));
    let mut nodes = before.clone();
    if let Some((action, kind)) = request {
        if nodes.iter().all(|node| state(node).is_none()) {
            return Err(Failure::refused(
                "no node is encrypted: restart each with --encryption-key-file or --encryption-key-command",
            ));
        }
        let request =
            number(&client.run_command("admin", doc! { "psdbEncryption": action }).await?, "request");
        outcome = wait(&client, kind, request, &mut nodes).await;
        if action == "rotate" {
            outcome = outcome.and_then(|()| check_changed(&before, &nodes));
        }
    }
    outcome.and(match shown.json {
        true => output::json_line(&doc! { "nodes": nodes }),
        false => output::say(Vec::from_iter(nodes.iter().map(line)).join("\n")),
    })
}

/// Fails if a node has read the key that it had, unless that is the new key of another one.
fn check_changed(before: &[Document], after: &[Document]) -> Result<(), Failure> {
    let key = |node| state(node).and_then(|state| state.get("masterKey"));
    let earlier = |new| before.iter().find(|old| name(old) == name(new)).and_then(key);
    // A node that did not answer before may have kept its key.
    let (changed, mut kept): (Vec<_>, Vec<_>) =
        after.iter().partition(|new| earlier(new).is_some_and(|old| Some(old) != key(new)));
    kept.retain(|node| changed.iter().all(|other| key(other) != key(node)));
    let names = Vec::from_iter(kept.into_iter().map(name)).join(", ");
    if names.is_empty() {
        Ok(())
    } else {
        Err(Failure::refused(format!(
            "the master key is the same as before on {names}: put the new one into the first line"
        )))
    }
}

async fn read_nodes(client: &Client) -> Result<Vec<Document>, Failure> {
    let health = client.run_command("admin", doc! { "psdbHealth": 1 }).await?;
    let short = |node| doc! { "name": name(node), "answers": Document::contains_key(node, "pid"), "encryption": state(node) };
    Ok(documents(&health, "nodes").map(short).collect())
}

/// Waits until each node has followed a request, or cannot.
async fn wait(client: &Client, kind: &str, request: i64, nodes: &mut Vec<Document>) -> Result<(), Failure> {
    let has_begun = |state: &Document| {
        state.get_document("followed").is_ok_and(|followed| number(followed, kind) >= request)
    };
    let has_failed = |state: &Document| has_begun(state) && state.get_str(format!("{kind}Error")).is_ok();
    let is_done = |state: &Document| {
        has_begun(state) && !has_failed(state) && (kind != "rewrite" || !is(state, "isRewriting"))
    };
    let (progress, mut changed) = (output::progress(None, "{msg}"), Instant::now());
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let earlier = std::mem::replace(nodes, read_nodes(client).await?);
        // The log of a node that cannot follow keeps growing, which is no progress.
        let goes_on = |node: &&Document| !state(node).is_some_and(has_failed);
        if earlier.iter().filter(goes_on).ne(nodes.iter().filter(goes_on)) {
            changed = Instant::now();
        }
        progress.set_message(format!(
            "{} MiB to rewrite",
            nodes.iter().filter_map(state).map(outdated_mib).sum::<u64>()
        ));
        let left = Vec::from_iter(nodes.iter().filter(|node| !state(node).is_some_and(is_done)));
        let may_follow = |node: &&Document| match state(node) {
            Some(state) => !has_failed(state) && changed.elapsed() < PATIENCE,
            None => !is(node, "answers") && changed.elapsed() < SILENCE_MAX,
        };
        if !left.iter().any(may_follow) {
            progress.finish_and_clear();
            let names = Vec::from_iter(left.into_iter().map(name)).join(", ");
            let refusal = format!(
                "not complete on {names}. Encrypted nodes follow as soon as they can: keep their old master key until then"
            );
            return if names.is_empty() { Ok(()) } else { Err(Failure::refused(refusal)) };
        }
    }
}

/// The line of a node in `psdb status`, if it is encrypted only in part.
pub(super) fn notice(node: &Document) -> Option<String> {
    state(node)
        .filter(|state| is(state, "isRewriting") || !outdated_folders(state).is_empty())
        .map(|_| line(node))
}

fn line(node: &Document) -> String {
    let Some(state) = state(node) else {
        return format!(
            "{}: {}",
            name(node),
            if is(node, "answers") { "not encrypted" } else { "does not answer" }
        );
    };
    let mut parts = vec![
        format!("{}: master key {}", name(node), state.get_str("masterKey").unwrap_or_default()),
        match (is(state, "isRewriting"), is(state, "hasPlaintext")) {
            (false, _) => "all data is under the current key".to_owned(),
            (true, false) => format!("{} MiB are not yet under the current key", outdated_mib(state)),
            (true, true) => format!("{} MiB are not yet encrypted", outdated_mib(state)),
        },
    ];
    parts.extend(
        outdated_folders(state)
            .into_iter()
            .map(|folder| format!("{folder} stays in plaintext or under an earlier key until you delete it")),
    );
    parts.extend(
        ["rotationError", "rewriteError"].into_iter().flat_map(|name| state.get_str(name)).map(str::to_owned),
    );
    parts.join("; ")
}

fn name(node: &Document) -> &str {
    node.get_str("name").unwrap_or_default()
}

fn state(node: &Document) -> Option<&Document> {
    node.get_document("encryption").ok()
}

fn is(document: &Document, field: &str) -> bool {
    document.get_bool(field).unwrap_or(false)
}

fn outdated_mib(state: &Document) -> u64 {
    number(state, "outdatedBytes").unsigned_abs().div_ceil(1 << 20)
}

fn outdated_folders(state: &Document) -> Vec<&str> {
    state.get_array("outdatedFolders").into_iter().flatten().filter_map(Bson::as_str).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_was_silent_proves_no_new_key() {
        let node = |name: &str, key: &str| doc! { "name": name, "encryption": { "masterKey": key } };
        let before = [node("n1", "old"), doc! { "name": "n2" }];
        assert!(check_changed(&before, &[node("n1", "old"), node("n2", "old")]).is_err());
        assert!(check_changed(&before, &[node("n1", "new"), node("n2", "old")]).is_err());
        assert!(check_changed(&before, &[node("n1", "new"), node("n2", "new")]).is_ok());
    }
}
