//! What stands between a cluster and production: findings, each with its remedy.
//!
//! The command `psdbDoctor` collects the [`Evidence`], and each check is a pure function of it.
//!
//! Invariant: a check is `ok` only if it had its facts from every node. A node that is silent, or whose release does not report them,
//! makes it `unknown`, and the cluster is then not ready.

pub mod encryption;
pub mod password_guesses;
mod evidence;
mod finding;

mod backup;
mod clocks;
mod disk;
mod reach;
mod redundancy;
mod review;
mod security;
mod witnesses;

#[cfg(test)]
mod tests;

use bson::{Bson, Document, doc};

pub use self::disk::STEP as DISK_STEP;
pub use self::evidence::{AccessSetup, CertificateExpiry, NodeSetup};
pub use self::evidence::{Evidence, Review};
use self::evidence::{documents, text};
use self::finding::{Finding, State, counted};

type Check = fn(&Evidence) -> Vec<Finding>;

const CHECKS: [(&str, Check); 18] = [
    ("health", health),
    ("copies", redundancy::copies),
    ("machines", redundancy::machines),
    ("losses", redundancy::losses),
    ("witnesses", witnesses::check),
    ("backup", backup::check),
    ("history", reach::check),
    ("users", security::users),
    ("passwords", review::passwords),
    ("audit", review::audit),
    ("options", review::options),
    ("schemas", review::schemas),
    ("encryption", review::encryption),
    ("tls", security::tls),
    ("certificates", security::certificates),
    ("disk", disk::check),
    ("clocks", clocks::check),
    ("settings", settings),
];

/// The reply to `psdbDoctor`.
pub fn examine(evidence: &Evidence) -> Document {
    let mut findings = Vec::new();
    for (name, check) in CHECKS {
        findings.extend(check(evidence).into_iter().map(|finding| (name, finding)));
    }
    for (_, finding) in &mut findings {
        if evidence.review.is_strict && finding.state == State::Warning {
            finding.state = State::Problem;
        }
    }
    findings.sort_by_key(|(_, finding)| finding.state);
    let [problems, warnings, unknown] = [State::Problem, State::Warning, State::Unknown]
        .map(|state| findings.iter().filter(|(_, finding)| finding.state == state).count());
    let verdict = match (problems, unknown) {
        (0, 0) => "Ready for production",
        (0, _) => "Not known to be ready for production",
        _ => "Not ready for production",
    };
    let counts = [
        (problems > 0).then(|| counted(problems, "problem")),
        (warnings > 0).then(|| counted(warnings, "warning")),
        (unknown > 0).then(|| format!("{unknown} not checked")),
    ];
    let counts = Vec::from_iter(counts.into_iter().flatten()).join(", ");
    doc! {
        "ready": problems + unknown == 0,
        "summary": if counts.is_empty() { verdict.to_owned() } else { format!("{verdict}: {counts}") },
        "findings": Vec::from_iter(findings.iter().map(|(check, finding)| finding.describe(check))),
    }
}

/// What is wrong right now: the problems of `psdbHealth`, and the warnings of the nodes.
fn health(evidence: &Evidence) -> Vec<Finding> {
    let problem = |problem: &Document| {
        let command = problem.get_str("command").map(|command| format!(" `{command}`")).unwrap_or_default();
        Finding::problem(text(problem, "what"), &format!("{}{command}", text(problem, "advice")))
    };
    let mut findings = Vec::from_iter(documents(&evidence.health, "problems").map(problem));
    for node in documents(&evidence.health, "nodes") {
        for warning in node.get_array("warnings").into_iter().flatten().filter_map(Bson::as_str) {
            let message = format!("{} warns: {warning}.", text(node, "name"));
            findings.push(Finding::warning(message, "Remove the cause that the warning names."));
        }
    }
    if findings.is_empty() {
        findings.push(Finding::ok("All nodes answer, and none has a warning."));
    }
    findings
}

/// The settings that health offers to a cluster which was founded without them. They do not change the verdict.
fn settings(evidence: &Evidence) -> Vec<Finding> {
    let offered = documents(&evidence.health, "recommendations")
        .filter(|offer| offer.contains_key("setting") && !redundancy::offers_witnesses(offer));
    let finding = |offer| {
        let remedy = format!(
            "{} `{}` sets {}.",
            text(offer, "advice"),
            text(offer, "command"),
            text(offer, "setting")
        );
        Finding::new(State::Ok, text(offer, "what"), &remedy)
    };
    offered.map(finding).collect()
}
