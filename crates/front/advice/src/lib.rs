//! Judges a cluster by what its nodes have recorded.
//!
//! The `doctor` finds what stands between the cluster and production, and `keys` rates shard keys for a workload. Always holds: both only
//! advise. Only the [`KeyChooser`] acts, by starting reshards.

pub mod doctor;
pub mod keys;
mod key_chooser;

pub use key_chooser::KeyChooser;
