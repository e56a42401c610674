//! Tests of the client.

mod change_streams;
mod commands;
mod connection_strings;
mod load_balancers;
mod support;
