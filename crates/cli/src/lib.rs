//! The `psdb` command line: starts a node, and has a shell, one-shot commands, import and export, a benchmark and a
//! demo.
//!
//! `src/main.rs` calls [`main`]. Each subcommand has its own file in `command`. `shell` has the language and the line
//! editor, `literal` the relaxed JSON that the shell and the command line accept, and `bench` the load generator. All
//! communication with servers uses the wire protocol through `client`; there is no private interface. Only this
//! crate and `server` print.

// Values as text, and what the program prints.
pub mod failure;
pub mod literal;
pub mod output;
mod size;
pub mod table;
mod secrets;

// Requests to servers.
pub mod request;
pub mod execute;
pub mod address;
mod waiting;
pub mod connection;
pub mod collection;

// What users run.
pub mod shell;
mod bench;
mod command;

pub use command::main;
