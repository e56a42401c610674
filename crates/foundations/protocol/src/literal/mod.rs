//! Values as text: the Extended JSON of the console, and the relaxed JSON of the shell and of imported files.
//!
//! [`parse`] accepts unquoted names, single quotes, comments, `ISODate(..)`, `/regex/i` and Extended JSON. [`json`]
//! formats values as one line of Extended JSON. This module does no I/O, and no input makes it panic.

mod constructor;
pub mod date;
mod extended;
pub mod json;
mod parse;
mod text;

pub use constructor::{NAMES as CONSTRUCTORS, call as construct};
pub use extended::interpret as from_extended_json;
pub use parse::{DEPTH_MAX, ParseError, Parser, is_name_start, parse, parse_document};
