//! An input with several plausible readings, and the options that choose each one.
//!
//! Always holds: the options of a reading settle its doubt. They only add to the given options, so a caller can extend its command line.

use crate::options::ReadOptions;

/// Why nothing is read until the caller chooses.
#[derive(Clone, Debug)]
pub struct Doubt {
    /// What is ambiguous and where, without a full stop.
    pub text: String,
    /// The options that leave it open.
    pub given: Box<ReadOptions>,
    /// The plausible readings.
    pub readings: Vec<Reading>,
}

/// One way to read an input.
#[derive(Clone, Debug)]
pub struct Reading {
    /// What it takes the input to mean, such as `line 1 is the header`.
    pub meaning: String,
    /// The given options, and those that choose this reading.
    pub options: ReadOptions,
    /// Whether these options are known to leave no other doubt.
    pub is_complete: bool,
}

impl Doubt {
    pub(crate) fn new(text: impl Into<String>, given: &ReadOptions) -> Doubt {
        Doubt { text: text.into(), given: Box::new(given.clone()), readings: Vec::new() }
    }

    /// Adds the reading that `choose` sets.
    pub(crate) fn or(mut self, meaning: impl Into<String>, choose: impl FnOnce(&mut ReadOptions)) -> Doubt {
        let mut options = ReadOptions::clone(&self.given);
        choose(&mut options);
        self.readings.push(Reading { meaning: meaning.into(), options, is_complete: false });
        self
    }
}
