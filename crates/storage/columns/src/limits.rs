//! The limits of a block. They are a part of the format: a reader takes a block beyond them for damaged, before it allocates.

/// The most documents of a block.
pub const ROWS_MAX: usize = 1 << 16;
/// The most bytes of BSON that a block is made of.
pub const BYTES_MAX: usize = 64 << 20;
/// The most columns. Fields and arrays beyond this and the following limits are stored as BSON.
pub(crate) const COLUMNS_MAX: usize = 2_048;
/// The most levels below the root that have columns.
pub(crate) const DEPTH_MAX: usize = 24;

/// The most slots of all columns together, for so many bytes of BSON. Missing values have slots too.
pub(crate) fn slots_max(plain_bytes: usize) -> usize {
    (4_096 + plain_bytes).min(1 << 21)
}

/// The most bytes of all dictionaries together. A shape takes at most twice the bytes of the fields that it contains.
pub(crate) fn entry_bytes_max(plain_bytes: usize) -> usize {
    2 * plain_bytes
}
