//! A client of the wire protocol with a connection pool for each server.
//!
//! Used by `cli` and `server`. It knows nothing of the server's code. Commands and replies are plain documents: helpers for
//! specific commands belong to the caller.
//!
//! ## How a command runs
//!
//! 1. `servers` selects the available server with the fewest running commands, and a connection to it.
//!    `sign_in` signs new connections in.
//! 2. `message` encodes the command as one OP_MSG. `socket` sends it and reads the reply.
//! 3. If the connection fails or the server is shutting down, the command may or may not have been executed.
//!    `retryability` says which commands can be retried: reads, and single-document writes. Those carry a session id
//!    and a transaction number, so that servers execute them only once.
//!
//! A failed server is not selected until a background task has reached it again. Commands have no time limit by
//! default. While a reply is outstanding, the client sends `hello` on another connection, to distinguish a slow command
//! from a lost server. A [`WaitObserver`] is told about slow commands. If no server has ever answered, `probe` finds out
//! whether the port or the use of TLS is wrong.
//!
//! Behind a load balancer (`loadBalanced=true`), another connection may lead to another node. So there is no such check, and `route`
//! keeps each cursor and transaction on one connection.
//!
//! Replies are validated (sizes, nesting, request id) before they are read. A connection is never reused after a
//! missing or invalid reply, unless only documents of its batch are invalid (`invalid_batch`).
//!
//! Follows the MongoDB specifications "Server Selection", "Retryable Reads" and "Retryable Writes", restricted to
//! servers that are routers, standalone, or primaries.

// Errors, and which commands may be retried.
mod retryability;
mod error;

// What the user has asked for.
mod sign_in_options;
mod waiting;
mod connection_string;

// One connection.
mod invalid_batch;
mod socket;
mod message;
mod sign_in;
mod probe;

// The servers, and the commands that run on them.
mod cluster_time;
mod servers;
mod route;
mod cursor;
mod client;
mod transaction;
mod change_stream;

pub use self::client::Client;
pub use change_stream::ChangeStream;
pub use connection_string::{ConnectionString, DRIVER_OPTIONS, HostPort};
pub use cursor::DocumentCursor;
pub use error::{ClientError, ServerError};
pub use invalid_batch::INVALID_DOCUMENT;
pub use sign_in_options::TokenSource;
pub use transaction::ClientTransaction;
pub use waiting::{SlowCommand, WaitObserver};
