//! Whether the disks of a group have room for a write. Callers ask before they send a command, because only they know its purpose.
//!
//! Always holds: a write is refused for space only if no other voter could lead it (`owner::replication::space`), or if a witness's log is
//! full of entries that a copy lacks (`owner::leader::witness_feed`).

use std::sync::atomic::Ordering;

use base::{Code, Error, NodeId, ReplicaId};
use storage::Purpose;

use super::ReplicaHandle;
use crate::inbox::Control;
use crate::machine::StateMachine;
use crate::space::decode_stopped;

impl<M: StateMachine> ReplicaHandle<M> {
    /// Fails with `NotWritablePrimary` while a node with more space takes over, and with `OutOfDiskSpace` if there is none.
    /// `purpose` is only called if a disk is nearly full.
    #[inline]
    pub fn check_space(&self, purpose: impl FnOnce() -> Purpose) -> base::Result<()> {
        let awaited = self.shared.awaited_copy.load(Ordering::Relaxed);
        if awaited != 0 {
            return self.refuse_for(ReplicaId(awaited));
        }
        let refused = self.shared.refused_purpose.load(Ordering::Relaxed);
        match refused == 0 && self.context.disk.allows(Purpose::Background) {
            true => Ok(()),
            false => self.check_scarce_space(purpose(), decode_stopped(refused.into())),
        }
    }

    /// The node of a replica to which this leader sends nothing, because its disk has no room.
    pub fn node_without_space(&self) -> Option<NodeId> {
        self.membership().nodes.get(&ReplicaId(self.shared.waits_for_space.load(Ordering::Relaxed))).copied()
    }

    /// Deletes are refused too, because they also add to the witness's log.
    #[cold]
    fn refuse_for(&self, copy: ReplicaId) -> base::Result<()> {
        let Some(node) = self.membership().nodes.get(&copy).copied() else { return Ok(()) };
        let name = self.context.options.transport.name_of(node);
        let advice = match self.node_without_space() == Some(node) {
            true => "The disk of that node is full: give it more space, or drop a collection".to_owned(),
            false => {
                format!("Start that node and let it catch up, or give it up with `psdb node remove {name}`")
            }
        };
        let message = format!(
            "writes are refused: the log of the witness of shard {} is full of writes that the copy on node '{name}' lacks. {advice}",
            self.shard()
        );
        Err(Error::new(Code::OUT_OF_DISK_SPACE, message))
    }

    #[cold]
    fn check_scarce_space(&self, purpose: Purpose, refused: Option<Purpose>) -> base::Result<()> {
        let is_sole_voter = self.membership().voters == [self.replica()];
        let is_refused = !is_sole_voter && refused >= Some(purpose);
        let what = if purpose == Purpose::Background {
            "copies and index builds are refused"
        } else {
            "writes are refused"
        };
        match self.context.disk.check(purpose) {
            Err(shortage) if is_sole_voter || is_refused => Err(shortage.error(what)),
            Err(_) => {
                // If the channel is full, the replica is awake.
                let _ = self.owner.controls.try_send(Control::Wake);
                let message = "the disk of this node is nearly full, and another node is taking over";
                Err(Error::new(Code::NOT_WRITABLE_PRIMARY, message))
            }
            Ok(()) if is_refused => {
                let message = format!(
                    "{what}: too many nodes of shard {} have only the disk space that is kept in reserve. `psdb status` names them",
                    self.shard()
                );
                Err(Error::new(Code::OUT_OF_DISK_SPACE, message))
            }
            Ok(()) => Ok(()),
        }
    }
}
