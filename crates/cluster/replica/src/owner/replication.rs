//! What a replica knows of the members that it sends to: their catch-ups, snapshots, read leases and disks.
//!
//! Nearly all of this begins while the replica leads. It is no part of the `Leader`, because it does not end with the term: leases and
//! snapshots outlast the term, a backlog ends with the member's next response, and the state of disks with the next tick.

pub(crate) mod backlog;
pub(crate) mod catch_up;
pub(crate) mod read_leases;
pub(crate) mod snapshots;
pub(crate) mod space;

use self::catch_up::CatchUps;
use self::read_leases::Grants;
use self::snapshots::Sending;
use self::space::GroupSpace;

#[derive(Default)]
pub(crate) struct Replication {
    pub(crate) grants: Grants,
    pub(crate) sending: Sending,
    pub(crate) space: GroupSpace,
    pub(crate) catch_ups: CatchUps,
}
