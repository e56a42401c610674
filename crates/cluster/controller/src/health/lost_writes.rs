//! The finding that acknowledged writes may be lost. It stays until an operator dismisses it (`catalog::LostWrites`).

use std::time::Duration;

use catalog::LostWrites;

use super::Picture;
use super::verdict::{Problem, is_shell_word};

pub(super) fn problems(picture: &Picture<'_>) -> impl Iterator<Item = Problem> {
    LostWrites::all(picture.catalog.settings()).map(|LostWrites { node, folder, since_ms, .. }| Problem {
        is_critical: true,
        what: format!(
            "Acknowledged writes may be lost: a node has run on an old data directory, and the cluster has gone on without \
             what {node} had"
        ),
        duration: Duration::from_millis(picture.wall_ms.saturating_sub(since_ms).max(0).unsigned_abs()),
        advice: format!(
            "The former data of {node} is kept on its machine. Read it there with `psdb start --data {folder} --listen \
             127.0.0.1:28000 --read-only`, and copy what is missing. Then dismiss this report."
        ),
        command: is_shell_word(&node).then(|| format!("psdb node dismiss-loss {node}")),
    })
}
