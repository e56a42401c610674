//! Cluster versions, and the features that they gate.
//!
//! A cluster version determines the messages between nodes and the content of replicated logs. Each program supports a
//! range of versions. Nodes can form a cluster if their ranges overlap. The catalog has the version of the cluster,
//! which all nodes support. It rises when all nodes support the next one. A program never sends or writes anything that
//! is newer than the cluster's version, so nodes can be upgraded one after the other.
//!
//! The range begins at the version of the last release. An older cluster is upgraded with all nodes stopped. Its nodes then act as that
//! version from their start on, and talk to no earlier program, which would act as the version in the catalog.
//!
//! Invariant: only this module orders versions. Other code asks whether a [`ClusterVersion`] has a [`Feature`].

use std::fmt;
use std::sync::atomic::{AtomicU32, Ordering};

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// The versions that this program supports. Every change that older programs must not ignore increases the newest
/// version.
pub const SUPPORTED: Versions = Versions::up_to(ClusterVersion(31));

/// The newest version of the last release.
pub const LAST_RELEASE: ClusterVersion = ClusterVersion(26);

/// Behaviour that must wait until every node of the cluster knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// The `electionId` of a replica set is a time, and no longer a term.
    ElectionTimes,
    /// A majority write waits for both copies of a shard without a witness.
    TwoDisks,
    /// Dropped collections that are kept for an undo move like other data.
    MovedDrops,
    /// Forgetting a history also erases the documents in retry records.
    Erasure,
    /// The history has the updates of one document that changed nothing, and the catalog's log has the changes of users and roles.
    UnchangedWrites,
    /// The catalog recognises the retry of a write whose collection has lost its name.
    RetriesAcrossRenames,
    /// The target of a migration refuses other writes until the cutover.
    MigrationTargets,
    /// The catalog records that the cluster requires access control or encryption.
    ClusterProtection,
    /// A shard reports its sessions to the catalog in several pages.
    PagedHandovers,
    /// The history has the deletes that have found no document.
    MissedDeletes,
    /// The catalog knows which nodes do not answer, before they count as dead.
    SilentNodes,
    /// A large frame between nodes is sent in pieces.
    FramePieces,
    /// A leader vouches for an entry that is not committed yet.
    Vouches,
    /// A transaction writes on its router's copies, and asks for its locks afterwards.
    WritesOnCopies,
    /// A transaction's increments of contended documents are evaluated again at its commit.
    Counters,
    /// A session that keeps losing documents locks them before its next snapshot.
    Lines,
    /// The search of a queue's worker returns several documents.
    Claims,
    /// A read says how its ties are ordered.
    TieOrder,
    /// The cursor of a shard outlasts a snapshot that its client has not asked for.
    HiddenSnapshots,
    /// A placement key may name values that it spreads.
    SpreadValues,
    /// A shard stores that it has had transactions.
    StoredMarks,
    /// A router keeps the cursors of shards open for as long as it needs them.
    RenewedCursors,
    /// A read at a time asks the anchor of a prepared transaction whether it was committed by then.
    AnchorsAsked,
}

impl Feature {
    /// The first version that has the feature. A released version never gets another one.
    #[inline]
    pub const fn since(self) -> ClusterVersion {
        ClusterVersion(match self {
            Feature::ElectionTimes
            | Feature::TwoDisks
            | Feature::MovedDrops
            | Feature::Erasure
            | Feature::UnchangedWrites
            | Feature::RetriesAcrossRenames
            | Feature::MigrationTargets
            | Feature::ClusterProtection => 27,
            Feature::PagedHandovers
            | Feature::MissedDeletes
            | Feature::SilentNodes
            | Feature::FramePieces => 28,
            Feature::Vouches
            | Feature::WritesOnCopies
            | Feature::Counters
            | Feature::Lines
            | Feature::Claims
            | Feature::TieOrder
            | Feature::HiddenSnapshots
            | Feature::SpreadValues => 30,
            Feature::StoredMarks | Feature::RenewedCursors | Feature::AnchorsAsked => 31,
        })
    }
}

/// What a cluster can do. It is encoded as its number, but has no order and no accessor for that number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(transparent)]
#[cbor(transparent)]
pub struct ClusterVersion(#[n(0)] u32);

impl ClusterVersion {
    /// The version of a cluster that does not state one. It has no feature.
    pub const FIRST: ClusterVersion = ClusterVersion(1);

    /// The version with this number.
    pub const fn new(number: u32) -> ClusterVersion {
        ClusterVersion(number)
    }

    /// Whether every node of the cluster knows the feature.
    #[inline]
    pub const fn has(self, feature: Feature) -> bool {
        self.0 >= feature.since().0
    }

    /// The version after a request to raise this one. `None` if it stays: a version never falls.
    pub fn raised_to(self, to: ClusterVersion) -> Option<ClusterVersion> {
        (to.0 > self.0).then_some(to)
    }

    /// Whether a cluster of this version is older than the last release, and so cannot be upgraded node by node.
    pub const fn is_outdated(self) -> bool {
        self.0 < LAST_RELEASE.0
    }

    /// The version that a program must support to take part in a cluster of this version.
    #[must_use]
    pub const fn required(self) -> ClusterVersion {
        if self.is_outdated() { LAST_RELEASE.next() } else { self }
    }

    /// The predecessor.
    #[must_use]
    pub const fn previous(self) -> ClusterVersion {
        ClusterVersion(self.0.saturating_sub(1))
    }

    /// The successor.
    #[must_use]
    pub const fn next(self) -> ClusterVersion {
        ClusterVersion(self.0.saturating_add(1))
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A [`ClusterVersion`] that threads share. It has no feature until it is raised.
#[derive(Debug, Default)]
pub struct AtomicClusterVersion(AtomicU32);

impl AtomicClusterVersion {
    /// The newest version to which it was raised.
    #[inline]
    pub fn get(&self) -> ClusterVersion {
        ClusterVersion(self.0.load(Ordering::Relaxed))
    }

    /// Follows the cluster's version. An older one has no effect.
    pub fn raise(&self, to: ClusterVersion) {
        self.0.fetch_max(to.0, Ordering::Relaxed);
    }
}

/// A range of versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cbor(array)]
pub struct Versions {
    /// The oldest version.
    #[n(0)]
    pub min: ClusterVersion,
    /// The newest version.
    #[n(1)]
    pub max: ClusterVersion,
}

impl Versions {
    /// The version of programs and clusters that do not state one.
    pub const FIRST: Versions = Versions { min: ClusterVersion::FIRST, max: ClusterVersion::FIRST };

    /// All versions from that of the last release to `max`.
    pub const fn up_to(max: ClusterVersion) -> Versions {
        Versions { min: LAST_RELEASE, max }
    }

    /// The newest version that all of these ranges reach.
    pub fn newest_common(ranges: impl Iterator<Item = Versions>) -> ClusterVersion {
        ranges.map(|range| range.max.0).min().map_or(ClusterVersion::FIRST, ClusterVersion)
    }

    /// The versions of the range, oldest first.
    pub fn iter(self) -> impl Iterator<Item = ClusterVersion> {
        (self.min.0..=self.max.0).map(ClusterVersion)
    }

    /// Whether a program with this range is too old for a version.
    pub const fn end_before(self, version: ClusterVersion) -> bool {
        self.max.0 < version.0
    }

    /// Whether the range contains a version.
    pub const fn contain(self, version: ClusterVersion) -> bool {
        self.min.0 <= version.0 && version.0 <= self.max.0
    }

    /// Whether both ranges have a version in common.
    pub const fn overlaps(self, other: Versions) -> bool {
        !self.end_before(other.min) && !other.end_before(self.min)
    }
}

impl fmt::Display for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.min == self.max {
            true => write!(f, "version {}", self.min),
            false => write!(f, "versions {} to {}", self.min, self.max),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When a release raises [`LAST_RELEASE`], the gates that it has reached must go.
    #[test]
    fn no_gate_is_as_old_as_the_last_release() {
        let source = include_str!("versions.rs");
        let table = source
            .split("match self {")
            .nth(1)
            .and_then(|rest| rest.split("})").next())
            .expect("the table of `since`");
        let numbers =
            Vec::from_iter(table.split("=> ").skip(1).map(|rest| rest.split(',').next()?.parse().ok()));
        assert!(!numbers.is_empty());
        for since in numbers.into_iter().map(|number| ClusterVersion(number.expect("a number"))) {
            assert!(
                Versions::up_to(LAST_RELEASE).end_before(since) && SUPPORTED.contain(since),
                "version {since}"
            );
        }
    }
}
