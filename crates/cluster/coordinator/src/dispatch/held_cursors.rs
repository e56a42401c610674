//! The cursors that shards hold for this node's reads.
//!
//! A read may leave one idle for longer than its node keeps it: its client pauses, or other shards have the next documents. Always
//! holds: a cursor is renewed until its read drops it.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::NodeId;
use cluster::command::CursorId;
use parking_lot::Mutex;

use super::Dispatcher;

/// The most cursors in one request.
const RENEWED_MAX: usize = 10_000;

pub(super) type HeldCursors = Arc<Mutex<BTreeSet<(NodeId, CursorId)>>>;

/// One of them.
pub(crate) struct HeldCursor {
    pub(crate) node: NodeId,
    pub(crate) id: CursorId,
    all: HeldCursors,
}

impl Drop for HeldCursor {
    fn drop(&mut self) {
        self.all.lock().remove(&(self.node, self.id));
    }
}

impl Dispatcher {
    pub(crate) fn hold_cursor(&self, node: NodeId, id: CursorId) -> HeldCursor {
        self.held_cursors.lock().insert((node, id));
        HeldCursor { node, id, all: Arc::clone(&self.held_cursors) }
    }

    /// Tells their nodes that they are still needed. Does not wait.
    pub(crate) fn renew_cursors(&self) {
        let held = Vec::from_iter(self.held_cursors.lock().iter().copied());
        for some in held.chunk_by(|one, next| one.0 == next.0).flat_map(|of_node| of_node.chunks(RENEWED_MAX))
        {
            self.client.renew_cursors(some[0].0, some.iter().map(|(_, id)| *id).collect());
        }
    }
}
