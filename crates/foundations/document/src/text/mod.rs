//! Text search: the words in documents, as text indexes and `$text` see them.
//!
//! A text index has an entry for each term of a document. A term is a word in lower case, reduced to its stem and without
//! diacritics; words such as "the" are left out. `$text` finds the documents with at least one of its terms, and ranks
//! them by how often and where the terms occur. `language` has stems and stop words, `token` finds the words in a text,
//! and `fields` the texts in a document. `filter::text` evaluates a search.
//!
//! Invariant: the terms of a document in an index, and those that a query looks for, come from the same functions.

mod fields;
mod language;
mod stop_list;
mod token;

pub use fields::{ALL_FIELDS, TextFields};
pub(crate) use fields::{Occurrences, Text, index_term};
pub use language::Language;
pub use stop_list::StopList;
pub(crate) use token::{Sensitivity, term, terms, words};
