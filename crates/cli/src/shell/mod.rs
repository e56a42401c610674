//! The shell: a statement language, its execution, and a line editor.
//!
//! [`statement`] parses a statement into a [`crate::request`], and [`crate::execute`] sends it. [`session`] runs statements and
//! prints their outcome. [`interactive`] adds line editing, history, completion and highlighting on a terminal.

mod arguments;
pub mod balance;
mod complete;
mod help;
mod highlight;
pub mod interactive;
pub mod method;
mod operators;
pub mod session;
pub mod statement;
pub mod words;
