//! The handshake of a connection, and the commands for sessions and transactions.

pub(super) mod end_sessions;
pub(super) mod end_transaction;
pub(super) mod hello;
pub(super) mod kill_all_sessions;
pub(super) mod kill_all_sessions_by_pattern;
pub(super) mod kill_sessions;
pub(crate) mod op_query;
mod listed;
pub(super) mod refresh_sessions;
pub(super) mod start_session;
