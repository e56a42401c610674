//! Tests of the conversion, on directories that earlier releases have written.

mod support;
mod directories;
mod interruptions;
mod reading;
