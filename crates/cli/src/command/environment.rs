//! The rules for options that come from environment variables.
//!
//! Compose files and charts often set a variable in any case, and leave it empty or `false`. Invariant: such a variable is the same
//! as none. It gives no option, so it neither conflicts with another one nor needs one.

use clap::builder::{BoolishValueParser, TypedValueParser};
use clap::{Arg, ArgAction, Command};

/// Applies the rules to an option with `env`.
pub(super) fn prepare(option: Arg) -> Arg {
    let is_switch = matches!(option.get_action(), ArgAction::SetTrue);
    let is_off = option.get_env().and_then(std::env::var_os).is_some_and(|value| {
        let switch = || BoolishValueParser::new().parse_ref(&Command::default(), None, &value);
        value.is_empty() || is_switch && switch().is_ok_and(|is_on| !is_on)
    });
    // A value may be a secret, and the help also becomes the manual page.
    let option = option.hide_env_values(true);
    match (is_off, is_switch) {
        (true, _) => option.env(None),
        (false, true) => option.value_parser(BoolishValueParser::new()),
        (false, false) => option,
    }
}

/// The variables that give options to a command whose options were prepared.
pub(super) fn in_use(command: &Command) -> Vec<String> {
    let variables = command.get_arguments().filter_map(Arg::get_env);
    let set = variables.filter(|variable| std::env::var_os(variable).is_some());
    set.map(|variable| variable.to_string_lossy().into_owned()).collect()
}
