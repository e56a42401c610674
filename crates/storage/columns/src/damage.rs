//! The failure to read a block.

use std::fmt;

/// `Result` with [`Damage`].
pub(crate) type Result<T> = std::result::Result<T, Damage>;

/// Why the bytes of a block cannot be read, or make no sense.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage(pub String);

impl Damage {
    #[cold]
    pub(crate) fn new(reason: &str) -> Damage {
        Damage(reason.to_owned())
    }
}

/// Fails with `reason` unless the condition holds.
#[inline]
pub(crate) fn ensure(holds: bool, reason: &str) -> Result<()> {
    if holds { Ok(()) } else { Err(Damage::new(reason)) }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a block of columns is damaged: {}", self.0)
    }
}

impl std::error::Error for Damage {}
