//! The protections that a node reports. `crate::protection` has their rules.
//!
//! Always holds: the bit of a protection never changes its meaning.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// An option of a node that protects the data of the whole cluster only if all nodes have it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protection {
    /// Clients must sign in.
    Auth = 1,
    /// The data directory is encrypted.
    Encryption = 2,
    /// The node has an audit log.
    AuditLog = 4,
    /// Its audit log has rules for reads and writes.
    AuditFilter = 8,
}

impl Protection {
    /// All of them.
    pub const ALL: [Protection; 4] =
        [Protection::Auth, Protection::Encryption, Protection::AuditLog, Protection::AuditFilter];

    /// Its name in `psdb start --without`.
    pub fn name(self) -> &'static str {
        match self {
            Protection::Auth => "auth",
            Protection::Encryption => "encryption",
            Protection::AuditLog => "audit-log",
            Protection::AuditFilter => "audit-filter",
        }
    }

    /// The option of `psdb start` that gives it.
    pub fn option(self) -> &'static str {
        match self {
            Protection::Auth => "--auth",
            Protection::Encryption => "--encryption-key-file (or --encryption-key-command)",
            Protection::AuditLog => "--audit-log",
            Protection::AuditFilter => "--audit-filter",
        }
    }
}

/// A set of protections, as the sum of their bits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(transparent)]
#[cbor(transparent)]
pub struct ProtectionSet(#[n(0)] u32);

impl ProtectionSet {
    /// Whether the set has a protection.
    pub fn contains(self, protection: Protection) -> bool {
        self.0 & protection as u32 != 0
    }
}

impl FromIterator<Protection> for ProtectionSet {
    fn from_iter<I: IntoIterator<Item = Protection>>(protections: I) -> ProtectionSet {
        ProtectionSet(protections.into_iter().fold(0, |bits, protection| bits | protection as u32))
    }
}

/// What the options of a node say about each protection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cbor(map)]
pub struct Protections {
    /// Those that the node has.
    #[n(0)]
    pub used: ProtectionSet,
    /// Those that its operator has asked it to run without.
    #[n(1)]
    pub waived: ProtectionSet,
}

impl Protections {
    /// Whether the node neither uses nor waives a protection.
    pub fn lacks(self, protection: Protection) -> bool {
        !self.used.contains(protection) && !self.waived.contains(protection)
    }

    /// Whether the node uses and waives nothing.
    pub fn is_empty(&self) -> bool {
        *self == Protections::default()
    }
}
