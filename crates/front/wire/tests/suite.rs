//! Tests of the wire protocol.

mod authentication;
mod commands;
mod compatibility;
mod compressors;
mod memory;
mod placement_keys;
mod support;
