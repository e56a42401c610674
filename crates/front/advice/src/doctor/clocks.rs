//! Whether the wall clocks of the nodes agree.
//!
//! A node has read its clock at some time between the question and the last answer. That gives a least and a greatest difference from
//! the clock of the node that asks. A slow answer widens this interval, and is never taken for a wrong clock.

use std::collections::BTreeSet;

use base::words::duration;

use super::evidence::{Evidence, text};
use super::finding::{Finding, State, of_nodes, or_ok};

const TOLERANCE_MS: i64 = 2_000;
/// From here on, users notice it in dates and in the expiry of documents.
const PROBLEM_MS: i64 = 60_000;

const REMEDY: &str = "Run a time service on every machine; `timedatectl` shows whether it works.";

pub(super) fn check(evidence: &Evidence) -> Vec<Finding> {
    let own = text(&evidence.health, "answeredBy");
    let mut findings = of_nodes(evidence, |member, setup| {
        let [least_ms, most_ms] = [evidence.asked_ms.end(), evidence.asked_ms.start()]
            .map(|own_ms| setup.wall_ms.saturating_sub(*own_ms));
        if member.name == own || (least_ms >= -TOLERANCE_MS && most_ms <= TOLERANCE_MS) {
            return None;
        }
        let (apart_ms, direction) =
            if least_ms > 0 { (least_ms, "ahead of") } else { (most_ms.saturating_neg(), "behind") };
        if apart_ms <= TOLERANCE_MS {
            let message = "the clock could not be compared, because the answers took too long.";
            return Some(Finding::unknown(message, "Run `psdb doctor` again when all nodes answer."));
        }
        let state = if apart_ms >= PROBLEM_MS { State::Problem } else { State::Warning };
        Some(Finding::new(
            state,
            format!("the clock is {} {direction} that of {own}.", duration(apart_ms / 1_000)),
            REMEDY,
        ))
    });
    let machines =
        BTreeSet::from_iter(evidence.members().into_iter().filter_map(|member| member.setup?.machine));
    if findings.is_empty() && machines.len() < 2 {
        findings.push(Finding::unknown("There is no second machine to compare the clock with.", REMEDY));
    }
    or_ok(findings, format!("All clocks are within {} of that of {own}.", duration(TOLERANCE_MS / 1_000)))
}
