//! Keeps encryption and auditing alike on all nodes: for `psdb node invite` and `psdb status`.
//!
//! Invariant: a node that does not report its setup counts neither as protected nor as unprotected.

use bson::{Bson, Document};

use super::availability::documents;

const KEY_FILE: &str = "--encryption-key-file";
const KEY_COMMAND: &str = "--encryption-key-command";
const AUDIT_LOG: &str = "--audit-log";

type HasProtection = fn(&Document) -> Option<bool>;

fn is_encrypted(node: &Document) -> Option<bool> {
    node.contains_key("setup").then(|| node.get_document("encryption").is_ok())
}

fn is_audited(node: &Document) -> Option<bool> {
    node.get_document("setup").ok()?.get_document("access").ok()?.get_bool("hasAuditLog").ok()
}

fn any_node(status: &Document, has: HasProtection) -> bool {
    documents(status, "nodes").any(|node| has(node) == Some(true))
}

/// Adds to the options of an invitation what only other nodes than the inviting one have.
pub(super) fn complete(options: &mut Document, status: &Document) {
    if any_node(status, is_encrypted) && !options.contains_key(KEY_FILE) && !options.contains_key(KEY_COMMAND)
    {
        options.insert(KEY_FILE, "master.key");
    }
    if any_node(status, is_audited) && !options.contains_key(AUDIT_LOG) {
        options.insert(AUDIT_LOG, "audit.log");
    }
}

/// What the new machine needs before a node can start with these options.
pub(super) fn preparation(options: &Document) -> Option<String> {
    match options.get_str(KEY_FILE) {
        Ok(path) => Some(format!("The new machine needs a master key in {path}. Copy one there, or make one with 'psdb config secret'.")),
        Err(_) => options.contains_key(KEY_COMMAND).then(|| {
            "Set PSDB_ENCRYPTION_KEY_COMMAND on the new machine first. The key command is not shown, because it may have a secret.".to_owned()
        }),
    }
}

/// The lines of `psdb status` about the protections that the cluster requires, and about nodes that lack one of other nodes.
pub(super) fn notices(status: &Document) -> Vec<String> {
    let kinds: [(HasProtection, _, _); 2] =
        [(is_encrypted, "is not encrypted", KEY_FILE), (is_audited, "has no audit log", AUDIT_LOG)];
    let required = status.get_array("requiredProtections").into_iter().flatten().filter_map(Bson::as_str);
    let required = Vec::from_iter(required).join(", ");
    let mut lines =
        Vec::from_iter((!required.is_empty()).then(|| format!("Required of each node: {required}")));
    for (has, lack, option) in kinds.into_iter().filter(|(has, ..)| any_node(status, *has)) {
        let names = documents(status, "nodes")
            .filter(|node| has(node) == Some(false))
            .flat_map(|node| node.get_str("name"));
        lines
            .extend(names.map(|name| format!("Unlike other nodes, {name} {lack}: restart it with {option}")));
    }
    lines
}
