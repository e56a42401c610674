//! Support for the tests of this crate: scripts, values in shell syntax, and messages.

pub(crate) mod messages;
mod scripts;
mod values;

pub(crate) use scripts::run_scripts;
pub(crate) use values::{show_buf, show_bufs, tree, trees};
