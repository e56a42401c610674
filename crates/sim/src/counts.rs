//! How often each step and check of a run has happened, by its outcome. A check that never runs shows here.

use std::collections::BTreeMap;
use std::fmt;

/// The counts of one run or of many.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts(BTreeMap<String, BTreeMap<String, u64>>);

impl Counts {
    pub(crate) fn add(&mut self, what: &str, outcome: &str, count: u64) {
        *self.0.entry(what.to_owned()).or_default().entry(outcome.to_owned()).or_default() += count;
    }

    /// Adds the counts of another run.
    pub fn merge(&mut self, other: &Counts) {
        for (what, outcomes) in &other.0 {
            outcomes.iter().for_each(|(outcome, count)| self.add(what, outcome, *count));
        }
    }

    /// How often something had this outcome.
    pub fn get(&self, what: &str, outcome: &str) -> u64 {
        self.0.get(what).and_then(|outcomes| outcomes.get(outcome)).copied().unwrap_or_default()
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(what, outcomes)| {
            let outcomes =
                Vec::from_iter(outcomes.iter().map(|(outcome, count)| format!("{count} {outcome}")));
            writeln!(f, "{what:<40}{}", outcomes.join("; "))
        })
    }
}
