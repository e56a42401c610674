//! Why a node counts as slow.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What is slow about a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SlowCause {
    /// Its tasks wait for a processor.
    Cpu,
    /// Its fsyncs.
    Disk,
    /// Its round trips to all other nodes.
    Link,
}

impl SlowCause {
    /// Its name for clients.
    pub fn name(self) -> &'static str {
        match self {
            SlowCause::Cpu => "cpu",
            SlowCause::Disk => "disk",
            SlowCause::Link => "link",
        }
    }
}

/// The measurement for which a node was marked as slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slowness {
    /// What was measured.
    pub cause: SlowCause,
    /// The result, in milliseconds.
    pub ms: u32,
    /// That of the other nodes.
    pub usual_ms: u32,
}

/// Continues "n3 is slow: ".
impl fmt::Display for Slowness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Slowness { cause, ms, usual_ms } = self;
        let what = match cause {
            SlowCause::Cpu => "its tasks waited for the CPU for",
            SlowCause::Disk => "an fsync of its disk took",
            SlowCause::Link => "a round trip over its network link took",
        };
        write!(f, "{what} {ms} ms, against {usual_ms} ms on other nodes")
    }
}
