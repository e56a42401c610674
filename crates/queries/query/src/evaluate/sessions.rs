//! Lists the sessions that have retry records in a shard, for the handover of a name (`catalog::watermarks`).
//!
//! Always holds: a write counts from the moment at which it is prepared, because its transaction may be decided after the handover.

use std::collections::BTreeMap;

use base::SessionId;
use storage::{Direction, KeyRange, Result, View};

use super::retry_record::RetryPage;
use crate::encoding;
use crate::state::ShardState;

/// The pages that one step reads.
const PAGES_PER_STEP: usize = 1_000;

/// A scan for the sessions of clients.
pub struct SessionScan {
    /// `None` at the end.
    unread: Option<KeyRange>,
    /// The latest transaction number of each session.
    found: BTreeMap<SessionId, i64>,
    sessions_max: usize,
}

impl SessionScan {
    /// A scan that ends early once it has more than so many sessions.
    pub fn new(sessions_max: usize) -> SessionScan {
        SessionScan { unread: Some(encoding::retry_range()), found: BTreeMap::new(), sessions_max }
    }

    /// Reads further records. Returns whether the scan has ended.
    pub fn step(&mut self, view: &dyn View) -> Result<bool> {
        let Some(range) = self.unread.take() else { return Ok(true) };
        for (position, pair) in view.scan(range.clone(), Direction::Forward).enumerate() {
            let (key, value) = pair?;
            if position == PAGES_PER_STEP {
                self.unread = Some(KeyRange { start: key, ..range });
                break;
            }
            let (session, page) =
                (encoding::parse_retry_key(&key)?.session, RetryPage::decode(&key, &value)?);
            if let Some(next) = after_internal_sessions(session).filter(|_| page.txn == 0) {
                self.unread = Some(KeyRange { start: encoding::retry_key(next, 0).into(), ..range });
                break;
            }
            self.note(session, page.txn);
        }
        Ok(self.unread.is_none() || self.found.len() > self.sessions_max)
    }

    /// The sessions with their latest transaction numbers. `state` belongs to the view.
    pub fn finish(mut self, view: &dyn View, state: &ShardState) -> Result<Vec<(SessionId, i64)>> {
        for prepared in state.prepared.iter() {
            if let Some(retried) = prepared.waiting(&|key| view.get(key))?.retried {
                self.note(retried.session, retried.number);
            }
        }
        Ok(self.found.into_iter().collect())
    }

    fn note(&mut self, session: SessionId, number: i64) {
        let known = self.found.entry(session).or_insert(number);
        *known = number.max(*known);
    }
}

/// If a session stands for one request of a router (`RequestId::as_session`): the first one after all such sessions of that process.
/// There can be millions, and their router knows to which collection it has sent them. The ninth byte of a UUID is never zero.
fn after_internal_sessions(session: SessionId) -> Option<SessionId> {
    const SEQUENCE_BITS: u32 = 48;
    let both = u128::from_be_bytes(session.0);
    let is_internal = both & u128::from(u64::MAX) < 1 << SEQUENCE_BITS;
    is_internal.then(|| SessionId((((both >> SEQUENCE_BITS) + 1) << SEQUENCE_BITS).to_be_bytes()))
}
