//! Tests of the client.

mod commands;
mod connection_strings;
mod support;
