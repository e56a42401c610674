//! Collects what is wrong with the options, so that one start names all of it.

use crate::failure::Failure;

/// Further mistakes are only counted.
const LISTED_MAX: usize = 100;

#[derive(Clone, Default)]
pub(super) struct Mistakes {
    listed: Vec<String>,
    unlisted: usize,
}

impl Mistakes {
    pub(super) fn add(&mut self, mistake: Failure) {
        match self.listed.len() < LISTED_MAX {
            true => self.listed.push(mistake.message),
            false => self.unlisted += 1,
        }
    }

    /// The value of a step, or its default if the step has found a mistake.
    pub(super) fn or_default<T: Default>(&mut self, step: Result<T, Failure>) -> T {
        step.map_err(|mistake| self.add(mistake)).unwrap_or_default()
    }

    /// Fails with a line for each mistake, if there is one.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let rest = (self.unlisted > 0).then(|| format!("and {} more", self.unlisted));
        match Vec::from_iter(self.listed.iter().cloned().chain(rest)) {
            lines if lines.is_empty() => Ok(()),
            lines => Err(Failure::usage(lines.join("\n"))),
        }
    }
}
