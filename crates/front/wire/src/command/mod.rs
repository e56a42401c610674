//! The client commands, with one file for each command, in folders by topic, and a sorted table of all of them.
//!
//! Each file has a `SPEC`, which declares the fields of the command and the function that runs it. That function
//! converts the fields to a typed command of the router, and the router's result to a reply. The semantics of the
//! operations are in the router and below.

mod cluster;
mod collections;
pub(crate) mod diagnostics;
mod indexes;
pub(crate) mod reads;
mod sessions;
mod users;
mod backups;
mod history;
pub(crate) mod writes;

mod rules;
mod audited;
mod table;
pub(crate) mod unsupported;

pub(crate) use self::cluster::get_parameter::constants as constant_parameters;
pub(crate) use self::sessions::op_query::request_of_query;
pub(crate) use self::table::{STATEMENTS, TABLE, find, locate_request, outlives_client, position, spec_of};
