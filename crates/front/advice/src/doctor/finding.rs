//! One result of a check, and how the results of single nodes become those of the cluster.

use std::collections::BTreeMap;

use bson::{Document, doc};

use super::evidence::{Evidence, Member, NodeSetup};

pub(super) const DAY_S: i64 = 86_400;

/// The worst one is first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum State {
    Problem,
    Warning,
    /// It could not be checked.
    Unknown,
    Ok,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Finding {
    pub(super) state: State,
    message: String,
    remedy: Option<String>,
}

impl Finding {
    pub(super) fn new(state: State, message: impl Into<String>, remedy: &str) -> Finding {
        Finding { state, message: message.into(), remedy: Some(remedy.to_owned()) }
    }

    pub(super) fn problem(message: impl Into<String>, remedy: &str) -> Finding {
        Finding::new(State::Problem, message, remedy)
    }

    pub(super) fn warning(message: impl Into<String>, remedy: &str) -> Finding {
        Finding::new(State::Warning, message, remedy)
    }

    /// Something that only a strict examination holds against a cluster.
    pub(super) fn advice(evidence: &Evidence, message: impl Into<String>, remedy: &str) -> Finding {
        Finding::new(if evidence.review.is_strict { State::Problem } else { State::Ok }, message, remedy)
    }

    pub(super) fn unknown(message: impl Into<String>, remedy: &str) -> Finding {
        Finding::new(State::Unknown, message, remedy)
    }

    pub(super) fn ok(message: impl Into<String>) -> Finding {
        Finding { state: State::Ok, message: message.into(), remedy: None }
    }

    pub(super) fn describe(&self, check: &str) -> Document {
        let state = match self.state {
            State::Problem => "problem",
            State::Warning => "warning",
            State::Unknown => "unknown",
            State::Ok => "ok",
        };
        let mut described = doc! { "check": check, "state": state, "message": &self.message };
        if let Some(remedy) = &self.remedy {
            described.insert("remedy", remedy);
        }
        described
    }
}

/// Judges each node. A message continues "On n1 and n2, ", because nodes with the same finding share it.
pub(super) fn of_nodes<F: IntoIterator<Item = Finding>>(
    evidence: &Evidence,
    judge: impl Fn(&Member<'_>, &NodeSetup) -> F,
) -> Vec<Finding> {
    let mut found = BTreeMap::<Finding, Vec<&str>>::new();
    for member in evidence.members() {
        let findings = match &member.setup {
            Some(setup) => Vec::from_iter(judge(&member, setup)),
            None => vec![Finding::unknown(
                "this could not be checked.",
                "Start the nodes that are down, and upgrade those that run an older release.",
            )],
        };
        findings.into_iter().for_each(|finding| found.entry(finding).or_default().push(member.name));
    }
    let named = |(finding, names): (Finding, Vec<&str>)| Finding {
        message: format!("On {}, {}", base::words::listed(&names), finding.message),
        ..finding
    };
    found.into_iter().map(named).collect()
}

/// The findings, or this good news if there are none.
pub(super) fn or_ok(findings: Vec<Finding>, message: impl Into<String>) -> Vec<Finding> {
    if findings.is_empty() { vec![Finding::ok(message)] } else { findings }
}

/// A number with a noun whose plural ends in "s".
pub(super) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
