//! The operators of a shard, and the driver of their tree (`document::pipeline::operator`).
//!
//! `find`, `count`, `distinct`, a shard's part of `aggregate` and the search of a write all run as a [`ShardRead`]. `compile` makes
//! its tree of a plan. From the leaf to the root, it may have:
//!
//! | operator | returns |
//! |---|---|
//! | `Scan` | the documents of an access path that match the filter (predicate pushdown) |
//! | `WideningScan`, `BestFirst` | instead of it, the documents of a search that may be among the best |
//! | `ColumnScan` | the same as a scan of the collection, from derived columns while it has them |
//! | `SeriesScan`, `Visited`, `Windows` | instead of it, the measurements of a time series, as a hint or a long sort wants them |
//! | `BucketScan` | the same without keys: as columns, or as the few rows that stand for a bucket |
//! | `StoredCount` | instead of it, as many empty rows as the shard has documents |
//! | `Sort`, `Fetch` | the documents in order. A top-k ranks index entries where it can, and fetches only the winners |
//! | `SortTies` | the documents of a scan that provides their sort, with each group of ties in the order of the read |
//! | `Limit` | what the skip and the limit leave |
//! | `Trial` | the result of a tentative plan, or of the rival that has turned out to be cheaper |
//! | `Annotate` | the rows with their metadata, and the sort keys by which the router merges them |
//! | `Meter` | the same rows, with a pause before stages get too many for a serving thread |
//! | `Project`, `Apply` | the projection of a find, or the results of stages |
//! | `Observed` | the same rows, which it counts for `explain` |
//!
//! Always holds: no operator waits. Between two batches, a read can change to a newer view, and another read can continue from its
//! position. A document is returned at most once, unless an update moves its index entry between two views. Only a [`point_read`] has no tree.

mod keys;
mod context;
mod lazy_cursor;
mod leg;
mod source;
mod narrow;
mod scan;
mod search;
mod sort;
mod ties;
mod limit;
mod series;
mod count;
mod project;
mod trial;
mod meter;
mod observe;
mod derived;
mod compile;
mod driver;
mod point;

// What the values of a read are collected in, and scans for the upkeep of a shard.
mod distinct;
mod duplicates;
mod expired;
mod validate;

pub use crate::scope::HashScope;
pub use compile::Output;
pub(crate) use compile::is_covered;
pub use context::{BucketCounters, ColumnCounters, Counters};
pub use count::collection_count;
pub use derived::ColumnPlan;
pub use distinct::Distinct;
pub use driver::{Found, Progress, ShardRead, Slice};
pub use duplicates::duplicates;
pub use expired::{expired, expiry_filter};
pub use meter::Quota;
pub use observe::{Observer, Steps};
pub use point::{point_key, point_read};
pub use project::Shown;
pub use validate::{ValidationReport, count_non_compliant, validate};
