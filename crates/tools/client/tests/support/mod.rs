//! Support for the tests of this crate: scripts, and a server that injects faults.

pub(crate) mod scripted;

#[allow(dead_code, reason = "the tests of `protocol` use the rest")]
#[path = "../../../../foundations/protocol/tests/support/messages.rs"]
mod messages;
#[path = "../../../../foundations/protocol/tests/support/scripts.rs"]
mod scripts;

pub(crate) use scripts::run_scripts;
