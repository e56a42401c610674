//! The formats of the MongoDB wire protocol, which the server (`wire`) and the client (`client`) share.
//!
//! This crate does no I/O and knows no command. No input makes it panic. Small functions that every request calls are
//! `#[inline]`, because the release build has no link-time optimisation.

// Values, and their forms as text.
pub mod value;
pub mod literal;

// Messages.
pub mod message;
pub mod compression;
pub mod signature;
pub mod reply;

// Signing in.
pub mod sasl;
pub mod scram;
