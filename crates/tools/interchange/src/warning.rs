//! The rule of warnings: wherever another plausible reading gives other data, the reader warns and names the option.
//!
//! Always holds: a warning is a [`Doubt`] or a [`Notice`]. A doubt cannot be built without the setting that settles it, and
//! [`Warnings`] drops it if the caller has given that setting. The notices are a closed list of what no setting changes.

use std::fmt::Display;

use crate::options::ReadOptions;
use crate::problem::{Problem, Setting, Tally};

/// A reading that was chosen among several plausible ones.
pub(crate) struct Doubt {
    text: String,
    setting: Setting,
    related: Option<Setting>,
}

impl Doubt {
    /// `text` says what was read and where. `setting` settles it.
    pub(crate) fn new(text: impl Into<String>, setting: Setting) -> Doubt {
        Doubt { text: text.into(), setting, related: None }
    }

    /// Says `what` the `cases` are, if there are any.
    pub(crate) fn about(cases: &Tally, what: &str, setting: Setting) -> Option<Doubt> {
        cases.any().then(|| Doubt::new(format!("{what}: {cases}"), setting))
    }

    /// Names a second setting that may help. Giving it does not silence the doubt.
    pub(crate) fn or(self, related: impl Into<Option<Setting>>) -> Doubt {
        Doubt { related: related.into(), ..self }
    }
}

/// What an input lacks or loses in every reading.
#[derive(Clone, Copy)]
pub(crate) enum Notice {
    UnusedOptions,
    RoundedNumber,
    MissingRecords,
    ShortRow,
    GuessedSum,
    UncomputedFormula,
    ZeroFormulas,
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
            Notice::GuessedSum => format!("a row is skipped as a sum, but its label may be a name: {cases}"),
            Notice::UncomputedFormula => {
                format!("a formula has no stored result, so its cell is empty: {cases}")
            }
            Notice::ZeroFormulas => {
                format!("all formulas have the result 0, and may never have been computed: {cases}")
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

    pub(crate) fn doubt(&mut self, doubt: impl Into<Option<Doubt>>) {
        let Some(Doubt { text, setting, related }) = doubt.into() else { return };
        if !setting.is_given(&self.options) {
            self.found.push(Problem { text, settings: [setting].into_iter().chain(related).collect() });
        }
    }

    pub(crate) fn notice(&mut self, notice: Notice, cases: Option<impl Display>) {
        self.found.extend(cases.map(|cases| Problem::new(notice.text(&cases))));
    }

    /// Those that were not taken before.
    pub(crate) fn take(&mut self) -> Vec<Problem> {
        std::mem::take(&mut self.found)
    }
}
