//! What a security review asks for: an audit log, good passwords, equal rules on all nodes, and encryption of fields and disks.
//!
//! Invariant: except for a backup in clear text, these checks change the verdict only in a strict examination. Files with secrets are among the warnings of the nodes.

use std::collections::BTreeSet;

use base::words::listed;

use super::evidence::{AccessSetup, Evidence, Member, documents, text};
use super::finding::{Finding, counted, or_ok};

const PASSWORD_LENGTH_MIN: i32 = 8;
/// Most users or collections that a finding names.
const NAMES_MAX: usize = 10;

pub(super) fn audit(evidence: &Evidence) -> Vec<Finding> {
    let remedy = "Restart each node with `--audit-log FILE`.";
    or_ok(
        unless(evidence, |_, setup| setup.has_audit_log, "nothing is audited", remedy),
        "Each node has an audit log.",
    )
}

pub(super) fn passwords(evidence: &Evidence) -> Vec<Finding> {
    let mut findings = unless(
        evidence,
        |_, setup| setup.password_length_min >= PASSWORD_LENGTH_MIN,
        &format!("a new password may have fewer than {PASSWORD_LENGTH_MIN} characters"),
        "Restart each node with `--password-min-length 12`.",
    );
    let Some(guessed) = &evidence.review.guessed else {
        let remedy = "Ask as a user with `viewUser` on all databases.";
        findings.push(Finding::advice(evidence, "The stored passwords were not checked.", remedy));
        return findings;
    };
    if !guessed.users.is_empty() {
        let message = format!("The password of {} is easy to guess.", some_of(&guessed.users));
        findings.push(Finding::warning(message, "Change it with `psdb user password NAME`."));
    }
    if guessed.untried > 0 {
        let message = format!("The time did not suffice to check {}.", counted(guessed.untried, "password"));
        findings.push(Finding::advice(
            evidence,
            message,
            "Ask the same node again, which continues with them.",
        ));
    }
    or_ok(findings, "New passwords have a minimum length, and no stored one is among the most common.")
}

/// A client chooses its node, so the weakest rule of any node is that of the cluster.
pub(super) fn options(evidence: &Evidence) -> Vec<Finding> {
    let setups = Vec::from_iter(
        evidence.members().into_iter().filter_map(|member| Some((member.name, member.setup?.access))),
    );
    let options = BTreeSet::from_iter(setups.iter().flat_map(|(_, setup)| setup.digests.keys()));
    let findings = options.into_iter().filter_map(|option| {
        let (first, own) = setups.first()?;
        let (other, _) =
            setups.iter().find(|(_, setup)| setup.digests.get(option) != own.digests.get(option))?;
        Some(Finding::warning(
            format!("{first} and {other} differ in {option}."),
            "Give all nodes the same value.",
        ))
    });
    or_ok(
        findings.collect(),
        "The nodes that report their rules for tokens, passwords and auditing have the same.",
    )
}

pub(super) fn schemas(evidence: &Evidence) -> Vec<Finding> {
    vec![match evidence.review.lax_schemas.as_slice() {
        [] => Finding::ok("No schema lets clear text into an encrypted field."),
        lax => Finding::warning(
            format!("The validation of {} lets clear text into encrypted fields.", some_of(lax)),
            "Run `collMod` with the validationLevel `strict` and the validationAction `error`.",
        ),
    }]
}

pub(super) fn encryption(evidence: &Evidence) -> Vec<Finding> {
    let mut findings = unless(
        evidence,
        |member, _| member.encryption.is_some(),
        "the data directory is not encrypted",
        "Restart each node with `--encryption-key-file FILE` or `--encryption-key-command COMMAND`.",
    );
    for Member { name, encryption, .. } in evidence.members() {
        let Some(state) = encryption else { continue };
        if state.is_rewriting {
            let lack = if state.has_plaintext { "encrypted" } else { "under the current key" };
            findings.push(Finding::warning(
                format!("On {name}, {} bytes are not yet {lack}.", state.outdated_bytes),
                "Wait for the rewrite, which `psdb encryption status` shows.",
            ));
        }
        if !state.outdated_folders.is_empty() {
            findings.push(Finding::warning(
                format!(
                    "On {name}, {} may have data that is not under the current key.",
                    some_of(&state.outdated_folders)
                ),
                "Delete what the node has set aside once you do not need it.",
            ));
        }
    }
    findings.extend(plain_backups(evidence));
    or_ok(findings, "All data of each node is encrypted under its current key.")
}

/// The backups that have the data of encrypted nodes in clear text.
fn plain_backups(evidence: &Evidence) -> Vec<Finding> {
    if evidence.members().iter().all(|member| member.encryption.is_none()) {
        return Vec::new();
    }
    let plain = documents(&evidence.health, "backups")
        .filter(|backup| matches!(backup.get_bool("encrypted"), Ok(false)));
    let finding = |backup| {
        Finding::problem(
            format!("The backup in {} is not encrypted, although nodes are.", text(backup, "location")),
            "Run `psdb backup create` with `--key-file FILE` and a new location. Then delete the old backup, and run `psdb backup forget` for it.",
        )
    };
    plain.map(finding).collect()
}

/// Advice about the nodes that lack something, and about those that do not tell. A lack is a warning if other nodes have the protection,
/// because the operator then relies on it.
fn unless(
    evidence: &Evidence,
    has: fn(&Member<'_>, &AccessSetup) -> bool,
    lack: &str,
    remedy: &str,
) -> Vec<Finding> {
    let members = evidence.members();
    let untold = (
        None,
        "this could not be checked",
        "Start the nodes that are down, and upgrade those that run an older release.",
    );
    let answer_of = |member: &Member<'_>| Some(has(member, &member.setup.as_ref()?.access));
    let is_relied_on = members.iter().any(|member| answer_of(member) == Some(true));
    let findings = [(Some(false), lack, remedy), untold].into_iter().filter_map(|(answer, what, remedy)| {
        let found = members.iter().filter(|member| answer_of(member) == answer);
        let names = Vec::from_iter(found.map(|member| member.name));
        let message = (!names.is_empty()).then(|| format!("On {}, {what}.", listed(&names)))?;
        Some(match answer.is_some() && is_relied_on {
            true => Finding::warning(message, &format!("Other nodes have this protection. {remedy}")),
            false => Finding::advice(evidence, message, remedy),
        })
    });
    findings.collect()
}

fn some_of(names: &[String]) -> String {
    let others = (names.len() > NAMES_MAX).then(|| counted(names.len() - NAMES_MAX, "other"));
    listed(&Vec::from_iter(names.iter().take(NAMES_MAX).chain(&others).map(String::as_str)))
}
