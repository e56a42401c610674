//! Full-text search in segments.

mod search;

pub use search::*;

pub mod analysis;
pub mod highlight;
