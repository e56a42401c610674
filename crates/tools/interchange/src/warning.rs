//! Warnings about an input that has one plausible reading. An input with several is refused instead (`doubt`).
//!
//! Always holds: a warning is advice or a [`Notice`]. Advice says what the reader has done and names the setting that changes it, and
//! is dropped if the caller has given that setting. The notices are a closed list of what no setting changes.

use std::fmt::Display;

use crate::options::ReadOptions;
use crate::problem::Problem;

/// What an input lacks or loses in every reading.
#[derive(Clone, Copy)]
pub(crate) enum Notice {
    UnusedOptions,
    RoundedNumber,
    MissingRecords,
    ShortRow,
    UncomputedFormula,
    DayZero,
    MergedColumns,
}

impl Notice {
    fn text(self, cases: &dyn Display) -> String {
        match self {
            Notice::UnusedOptions => {
                format!("the input is not {cases}, so the options for that have no effect")
            }
            Notice::RoundedNumber => format!(
                "digits were lost, because a double cannot hold {cases}; {{\"$numberDecimal\": \"...\"}} keeps 34 digits"
            ),
            Notice::MissingRecords => format!("a document is skipped, because it lacks the records: {cases}"),
            Notice::ShortRow => format!("a row has fewer cells than there are columns: {cases}"),
            Notice::UncomputedFormula => {
                format!("a formula has no stored result, so its cell is empty: {cases}")
            }
            Notice::DayZero => {
                format!("a date is on day 0, so it may stand for no date or for a time: {cases}")
            }
            Notice::MergedColumns => {
                format!("the value of merged cells is only in their first column: {cases}")
            }
        }
    }
}

/// The warnings about one input.
pub(crate) struct Warnings {
    options: ReadOptions,
    found: Vec<Problem>,
}

impl Warnings {
    pub(crate) fn new(options: &ReadOptions) -> Warnings {
        Warnings { options: options.clone(), found: Vec::new() }
    }

    /// The first setting of `advice` silences it.
    pub(crate) fn advise(&mut self, advice: impl Into<Option<Problem>>) {
        let is_open =
            |advice: &Problem| !advice.settings.first().is_some_and(|it| it.is_given(&self.options));
        self.found.extend(advice.into().filter(is_open));
    }

    pub(crate) fn notice(&mut self, notice: Notice, cases: Option<impl Display>) {
        self.found.extend(cases.map(|cases| Problem::new(notice.text(&cases))));
    }

    /// Those that were not taken before.
    pub(crate) fn take(&mut self) -> Vec<Problem> {
        std::mem::take(&mut self.found)
    }
}
