//! The shell: a statement language, its execution, and a line editor.
//!
//! The language is the part of `mongosh`'s JavaScript that has no functions and no loops, and statements in plain words
//! (`docs/decisions/047-the-shell-is-no-javascript-engine.md`). [`statement`] parses a text into a [`syntax`] tree. [`evaluate`] computes its
//! expressions, and turns calls of a [`method`] into a [`crate::request`]. [`session`] runs statements and prints their outcome.
//! [`interactive`] adds line editing, history, completion and highlighting on a terminal.

// What values can do without a server.
mod arithmetic;
mod dates;
mod builtin;

// From text to a tree.
pub mod syntax;
pub mod balance;
mod expression;
pub mod words;
pub mod statement;

// Running the tree.
pub mod server;
pub mod cursor;
pub mod value;
pub mod method;
mod help;
pub mod evaluate;
pub mod session;

// The terminal.
mod operators;
mod complete;
mod highlight;
pub mod interactive;
