//! Top-k searches: how an index finds the first documents of a sort without fetching all matches.
//!
//! There are two strategies, which the executor runs without knowing the kind of the index. Always holds: they only decide which
//! documents are fetched. The filter and the sort still judge each of these, so the result is that of a scan.

use std::fmt::Debug;
use std::sync::Arc;

use bson::Bson;
use document::Collation;
use document::filter::{Filter, Predicate};
use document::sort::SortSpec;
use document::vector::WantedVector;

/// A read that needs only the first documents of its sort.
#[derive(Clone, Copy)]
pub struct TopK<'r> {
    /// Its filter.
    pub filter: &'r Filter,
    /// Its sort.
    pub sort: Option<&'r SortSpec>,
    /// The vector by whose similarity the sort ranks the documents.
    pub similar: Option<&'r Arc<WantedVector>>,
    /// How strings compare in it.
    pub collation: &'r Collation,
    /// How many documents it needs.
    pub needed: u64,
}

/// The strategy of a top-k search.
#[derive(Clone, Debug)]
pub enum Search {
    /// Scans ever larger areas of the index, until no document outside can be among the first.
    Widening {
        /// The field of the key whose bounds grow.
        field: usize,
        /// Begins the search.
        start: fn() -> Box<dyn Areas>,
    },
    /// Reads the entries, and fetches their documents by descending upper bounds of their scores.
    BestFirst {
        /// The first field of the entries to read. `None` for the entries within the bounds of the filter.
        prefix: Option<Bson>,
        /// What an entry tells about the score.
        scores: Arc<dyn ScoreBounds>,
    },
}

/// The areas of a widening search. Each contains the earlier ones.
pub trait Areas: Send + Sync {
    /// The next area. `None` if the read needs no further document.
    ///
    /// `matched` documents were found so far. `last` is the sort key of the last one to return, if they are enough.
    fn next(&mut self, read: TopK<'_>, matched: u64, last: Option<&[u8]>) -> Option<Area>;
}

/// A part of the entries within the bounds of a filter.
pub enum Area {
    /// Those that remain if this predicate replaces the filter's one with the same operator.
    Within(Predicate),
    /// All of them.
    Whole,
}

/// Upper bounds of scores. No document scores more than the sum of the bounds of its entries.
pub trait ScoreBounds: Debug + Send + Sync {
    /// The bound of an entry with this payload. `None` if it tells none.
    fn of_entry(&self, payload: &[u8]) -> Option<f32>;

    /// Whether a document has only one entry, so that it can be fetched before all entries were read.
    fn has_single_entries(&self) -> bool;
}
