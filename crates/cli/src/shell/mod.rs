//! The shell: JavaScript with the API of `mongosh`, and a line editor.
//!
//! [`rewrite`] turns a text into plain JavaScript, which the `engine` (QuickJS) runs. The objects that scripts see are in `js/`. They
//! reach the outside only through the `host`, with BSON values. A call of a [`method`] becomes a [`crate::request`] to a [`server`].
//! A [`session`] runs texts and reports their errors, and [`interactive`] gives it a terminal. Each [`Dialect`] has its own number
//! types and output (`docs/decisions/047-the-shell-embeds-quickjs.md`).

// From a call of a method to a reply.
mod value;
pub mod server;
mod cursor;
pub mod method;
mod perform;

// From a text to its effects.
pub mod rewrite;
mod help;
mod system;
mod host;
mod convert;
mod engine;
pub mod session;

// The terminal.
mod operators;
mod complete;
mod highlight;
pub mod interactive;

/// Whose rules the shell follows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// `psdb shell`: literals mean what they mean in the other commands, and every result is printed.
    #[default]
    Psdb,
    /// The program under the name `mongosh`.
    Mongosh,
}
