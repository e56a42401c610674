//! The findings that acknowledged writes may be lost, or that history is. They stay until an operator dismisses them (`catalog::LostWrites`).

use std::time::Duration;

use catalog::{FormerData, LostWrites};

use super::verdict::{Problem, is_shell_word};
use super::{Picture, Sightings};

pub(super) fn problems(picture: &Picture<'_>, sightings: &mut Sightings) -> Vec<Problem> {
    let problem = |LostWrites { former, node, data }| {
        let command = is_shell_word(&node).then(|| format!("psdb node dismiss-loss {node}"));
        match data {
            Some(FormerData { folder, since_ms }) => Problem {
                is_critical: true,
                what: format!(
                    "Acknowledged writes may be lost: the data of {node} differed from that of the other nodes, and the cluster has \
                     gone on without it"
                ),
                duration: Duration::from_millis(picture.wall_ms.saturating_sub(since_ms).max(0).unsigned_abs()),
                advice: format!(
                    "This happens when a node has run on an old data directory. The former data of {node} is kept on its machine. Read \
                     it there with `psdb start --data {folder} --listen 127.0.0.1:28000 --read-only`, and copy what is missing. Then \
                     dismiss this report."
                ),
                command,
            },
            None => Problem {
                is_critical: false,
                what: format!(
                    "History is lost: {node} has rejoined empty, and had the only copy of past events or of a dropped collection"
                ),
                duration: sightings.see(&format!("lost history {former}"), 0).0,
                advice: "Change streams that need those events fail, backups that had not read them have a gap, and those writes cannot \
                         be undone. Check your backups, and then dismiss this report."
                    .to_owned(),
                command,
            },
        }
    };
    LostWrites::all(picture.catalog.settings()).map(problem).collect()
}
