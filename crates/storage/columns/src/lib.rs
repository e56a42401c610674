//! Blocks of documents as compressed columns (`docs/internals/formats/COLUMNS.md`, `docs/decisions/080-blocks-of-columns.md`).
//!
//! [`encode`] shreds documents into a tree of columns, one for each path. A block's [`Head`] has that tree, with the number and the extremes
//! of each type in each column. Its body has the values. A [`Block`] decodes the columns that a query needs, shows them to batches
//! (`document::batch::StoredBlock`), and writes rows as documents again.
//!
//! Invariants: a block that keeps all paths returns each document byte for byte. No bytes make a reader panic, or allocate beyond the
//! limits of a block. A block has no checksum, because the files that contain it have them.

// Sequences of values.
mod damage;
mod limits;
mod short_bytes;
mod codec;

// The parts of a block.
mod statistics;
mod column;
mod shape;
mod head;
mod summary;

// From documents to a block, and back.
mod kept;
mod shred;
mod assemble;
mod extracted;
mod block;

// The columns of a collection that is stored as documents.
pub mod derived;

pub use block::{Block, Body};
pub use codec::integers;
pub use damage::Damage;
pub use head::Head;
pub use kept::Kept;
pub use limits::{BYTES_MAX, ROWS_MAX};
pub use shred::{Encoded, encode};
