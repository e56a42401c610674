//! What the long commands share: which collections they are about, and how far they are. It does no I/O.

mod progress;
mod selection;

pub use progress::{Progress, Step};
pub use selection::Selection;
