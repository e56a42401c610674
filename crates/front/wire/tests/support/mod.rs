//! Support for the tests of this crate: scripts, values in shell syntax, a router that records its calls, and a client.

pub(crate) mod client;
pub(crate) mod recorder;
pub(crate) mod scram;
pub(crate) mod server;

#[path = "../../../../foundations/protocol/tests/support/messages.rs"]
pub(crate) mod messages;
#[path = "../../../../foundations/protocol/tests/support/scripts.rs"]
mod scripts;
#[allow(dead_code, reason = "the tests of `protocol` use the rest")]
#[path = "../../../../foundations/protocol/tests/support/values.rs"]
pub(crate) mod values;

pub(crate) use scripts::run_scripts;
