//! Top-k searches: how an index finds the first documents of a sort without fetching all matches.
//!
//! There are two strategies, which the executor runs without knowing the kind of the index. Always holds: they only decide which
//! documents are fetched. The filter and the sort still judge each of these, so the result is that of a scan.

use std::fmt::Debug;
use std::sync::Arc;

use document::Collation;
use document::filter::Filter;
use document::sort::SortSpec;

use crate::bounds::Bounds;

/// A read that needs only the first documents of its sort.
#[derive(Clone, Copy)]
pub struct TopK<'r> {
    /// Its filter.
    pub filter: &'r Filter,
    /// Its sort.
    pub sort: Option<&'r SortSpec>,
    /// How strings compare in it.
    pub collation: &'r Collation,
    /// How many documents it needs.
    pub needed: u64,
}

/// The strategy of a top-k search.
#[derive(Clone, Debug)]
pub enum Search {
    /// Reads the entries of ever larger areas, and fetches their documents by ascending lower bounds of their distances.
    Widening {
        /// The field of the key whose bounds grow.
        field: usize,
        /// Its bounds, and what an entry tells about the distance.
        areas: Arc<dyn Areas>,
    },
    /// Reads the entries, and fetches their documents by descending upper bounds of their scores.
    BestFirst {
        /// What an entry tells about the score.
        scores: Arc<dyn ScoreBounds>,
    },
}

/// The areas of a widening search: those around a point, by their radius. The sort is by the distance from that point.
pub trait Areas: Debug + Send + Sync {
    /// The radius of the first area. Above zero.
    fn first_radius(&self) -> f64;

    /// An area with at least this radius, which probably has `expected` documents within that. `has_many` says whether a document
    /// may have several entries.
    fn area(&self, radius: f64, expected: u64, has_many: bool) -> Area;

    /// A bound from the encoded field of an entry. No document is nearer than the lowest bound of its entries. `None` if the entry
    /// is not that of the nearest location of a match.
    fn least_distance(&self, field: &[u8]) -> Option<f64>;
}

/// A part of an index.
pub struct Area {
    /// The values of the field.
    pub bounds: Bounds,
    /// It has the entry with the nearest location of each match up to this distance. Infinite for the last area.
    pub radius: f64,
}

/// Upper bounds of scores. No document scores more than the sum of the bounds of its entries.
pub trait ScoreBounds: Debug + Send + Sync {
    /// The bound of an entry with this payload. `None` if it tells none.
    fn of_entry(&self, payload: &[u8]) -> Option<f32>;
}
