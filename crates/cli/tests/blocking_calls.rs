//! Keeps calls that can block away from the workers of a node's runtime (`docs/decisions/154-nothing-blocks-the-runtime.md`).
//!
//! A node's source file may have such a call only if it is listed here, under the reason why no worker waits for it. The crates under
//! `storage` are what others must call in that way.

use std::collections::BTreeSet;
use std::path::Path;

use crate::architecture::root;

const LAYERS: [&str; 5] = ["foundations", "metadata", "queries", "cluster", "front"];
const CALLS: [&str; 15] = [
    "fs::read",
    "fs::write",
    "fs::metadata",
    "fs::rename",
    "fs::remove",
    "fs::create",
    "fs::copy",
    "File::open",
    "File::create",
    "File::options",
    "OpenOptions::",
    "statvfs(",
    "thread::sleep",
    "to_socket_addrs",
    "process::Command",
];
const ALLOWED: [(&str, &str); 4] = [
    (
        "only the kernel's files, which are in memory",
        "server/cgroup server/command_line server/cpu server/facts server/memory server/own_account",
    ),
    (
        "only before the node serves, or after it has stopped",
        "server/address server/advertise server/config server/engines server/first_user server/node/rebuild server/recover \
         server/security_options server/stopped server/surroundings server/system tls/system",
    ),
    (
        "on a thread or in a process of its own",
        "access/audit dial/names script/confine script/engine script/pool script/process server/headroom",
    ),
    (
        "its callers use a spare thread",
        "server/draft server/key_command server/key_source server/secret_files server/setup tls/credential",
    ),
];

/// Adds the modules below a folder that have such a call outside of their tests.
fn find(folder: &Path, name: &str, found: &mut BTreeSet<String>) {
    for entry in std::fs::read_dir(folder).expect("a folder of sources") {
        let path = entry.expect("an entry").path();
        let name = format!("{name}/{}", path.file_stem().expect("a name").display());
        if path.is_dir() {
            find(&path, &name, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") && !name.contains("/tests") {
            let text = std::fs::read_to_string(&path).expect("a source file");
            let mut lines = text.lines().take_while(|line| *line != "mod tests {");
            if lines.any(|line| {
                !line.trim_start().starts_with("//") && CALLS.iter().any(|call| line.contains(call))
            }) {
                found.insert(name);
            }
        }
    }
}

#[test]
fn only_listed_files_can_block() {
    let mut found = BTreeSet::new();
    for layer in LAYERS {
        for member in std::fs::read_dir(root().join("crates").join(layer)).expect("a layer") {
            let member = member.expect("an entry");
            find(&member.path().join("src"), &member.file_name().to_string_lossy(), &mut found);
        }
    }
    let allowed = BTreeSet::from_iter(
        ALLOWED.iter().flat_map(|(_, names)| names.split_whitespace().map(str::to_owned)),
    );
    let (new, stale) =
        (Vec::from_iter(found.difference(&allowed)), Vec::from_iter(allowed.difference(&found)));
    assert!(new.is_empty() && stale.is_empty(), "these can block: {new:?}; these no longer can: {stale:?}");
}
