//! Nodes that communicate over loopback TCP. The tests wait for conditions and do not depend on timing.

#[path = "suite/distance.rs"]
mod distance;
#[path = "suite/garbage.rs"]
mod garbage;
#[path = "suite/members.rs"]
mod members;
#[path = "suite/relays.rs"]
mod relays;
#[path = "suite/requests.rs"]
mod requests;
#[path = "suite/security.rs"]
mod security;
#[path = "suite/snapshots.rs"]
mod snapshots;
#[path = "suite/streams.rs"]
mod streams;
#[path = "suite/support.rs"]
mod support;
