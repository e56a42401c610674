//! Asks before a change that does lasting harm: one that lowers a quorum, ends a confinement, or deletes what an undo needs.
//!
//! Always holds: such a change needs `--yes` or the answer "yes" at a terminal. Neither `--json` nor a pipe stands in for that.

use std::io::IsTerminal;

use crate::failure::Failure;
use crate::output;

/// Names each harm on standard error. If there is any, fails unless the user agrees.
pub(super) fn require(yes: bool, harms: &[String]) -> Result<(), Failure> {
    harms.iter().for_each(|harm| output::warn(format!("warning: {harm}")));
    if yes || harms.is_empty() { Ok(()) } else { confirm() }
}

/// Fails unless the user agrees at a terminal. The caller has shown the plan, and has not got `--yes`.
pub(super) fn confirm() -> Result<(), Failure> {
    if !can_ask() {
        return Err(Failure::refused("nothing was changed; --yes does it without asking"));
    }
    output::say("Type yes to follow this plan:")?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    if answer.trim() == "yes" { Ok(()) } else { Err(Failure::refused("nothing was changed")) }
}

/// Whether somebody can see a question and answer it.
pub(super) fn can_ask() -> bool {
    std::io::stdin().is_terminal() && std::io::stdout().is_terminal()
}
