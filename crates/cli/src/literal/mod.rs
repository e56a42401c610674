//! The relaxed JSON of the shell, of command line arguments and of imported files.
//!
//! [`protocol::literal`] parses it, and formats values for programs. [`print`] formats them for people, and its output parses
//! to the same value.

pub mod print;
pub mod time;

pub use protocol::literal::{CONSTRUCTORS, DEPTH_MAX, ParseError, Parser, json, parse, parse_document};
