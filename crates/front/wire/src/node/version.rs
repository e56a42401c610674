//! The versions that the server reports to clients.

/// The version of MongoDB that the server reports to clients.
pub const MONGODB_VERSION: &str = "8.0.16";
/// The same version as numbers.
pub(crate) const MONGODB_VERSION_ARRAY: [i32; 4] = [8, 0, 16, 0];
/// The highest wire version that the server reports to clients.
pub(crate) const WIRE_VERSION_MAX: i32 = 25;
