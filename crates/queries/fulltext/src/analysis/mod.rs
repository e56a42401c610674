//! Analyzers: how a text becomes the terms of an index or of a query (docs/use/ANALYZERS.md).
//!
//! As in Lucene, a text passes through character filters, a tokenizer and token filters. Each step passes its tokens to a callback,
//! and borrows their text from the input or from one buffer that it reuses.
//!
//! Invariant: stored segments depend on these tokens. A change of them needs a new [`crate::Revision`].

mod token;
mod characters;
mod grams;
mod standard;
mod tokenizer;
mod porter;
mod light_stemmers;
mod languages;
mod filter;
mod char_filter;
mod analyzer;
mod custom;
mod autocomplete;
#[cfg(test)]
mod tests;

pub use analyzer::Analyzer;
pub use autocomplete::Autocomplete;
pub(crate) use characters::first_chars;
pub use characters::lowercase;
pub use custom::Analyzers;
pub use grams::{GramKind, Grams};
pub use token::{MAX_TOKEN_BYTES, Token};
