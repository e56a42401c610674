//! Tests of the formats of the wire protocol.

mod frames;
mod random;
mod support;
