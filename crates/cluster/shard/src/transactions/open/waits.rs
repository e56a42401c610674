//! Which connections have met the locks of which open transaction, for operators.
//!
//! A wait is too short to be seen by somebody who looks now and then, so it is remembered until its transaction has ended.
//! Always holds: the number of entries is bounded, and nothing but monitoring depends on them.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{NodeId, SessionId, ShardId};
use cluster::context::connection;
use query::staged::Owner;
use query::transaction::TransactionId;
use tokio::time::Instant;

use super::table::{QueuePosition, of_session};

/// Most pairs of a transaction and a shard, and most connections for each.
const HOLDERS_MAX: usize = 256;
const CONNECTIONS_MAX: usize = 32;

/// The commands of one connection that have met the locks of a transaction in a shard.
#[derive(Clone, Debug)]
pub struct LockWait {
    /// The transaction.
    pub holder: TransactionId,
    /// The shard.
    pub shard: ShardId,
    /// The node of the connection, and its number there.
    pub connection: (NodeId, u64),
    /// How often they have met a lock.
    pub count: u64,
    /// For how long they have waited.
    pub waited: Duration,
    /// Whether one of them waits now.
    pub is_waiting: bool,
}

#[derive(Default)]
pub(super) struct Waits(BTreeMap<(Owner, ShardId), BTreeMap<u64, Waiter>>);

#[derive(Default)]
struct Waiter {
    count: u64,
    /// Its last place in a queue. It may be woken several times there.
    position: QueuePosition,
    waited: Duration,
    since: Option<Instant>,
}

impl Waits {
    pub(super) fn begin(&mut self, holder: (Owner, ShardId), connection: u64, position: QueuePosition) {
        if self.0.len() >= HOLDERS_MAX && !self.0.contains_key(&holder) {
            return;
        }
        let waiters = self.0.entry(holder).or_default();
        if waiters.len() < CONNECTIONS_MAX || waiters.contains_key(&connection) {
            let waiter = waiters.entry(connection).or_default();
            waiter.count += u64::from(waiter.position != position);
            (waiter.position, waiter.since) = (position, Some(Instant::now()));
        }
    }

    pub(super) fn end(&mut self, holder: (Owner, ShardId), connection: u64) {
        if let Some(waiter) = self.0.get_mut(&holder).and_then(|waiters| waiters.get_mut(&connection))
            && let Some(since) = waiter.since.take()
        {
            waiter.waited += since.elapsed();
        }
    }

    /// Forgets the transactions of a session in the shards that are selected.
    pub(super) fn release(&mut self, session: SessionId, selects: &dyn Fn(Owner, ShardId) -> bool) {
        self.0.extract_if(of_session(session), |(owner, shard), _| selects(*owner, *shard)).for_each(drop);
    }

    pub(super) fn list(&self, here: NodeId) -> Vec<LockWait> {
        let mut listed = Vec::new();
        for ((owner, shard), waiters) in &self.0 {
            listed.extend(waiters.iter().map(|(number, waiter)| LockWait {
                holder: owner.id,
                shard: *shard,
                connection: connection::origin(here, *number),
                count: waiter.count,
                waited: waiter.waited + waiter.since.map_or(Duration::ZERO, |since| since.elapsed()),
                is_waiting: waiter.since.is_some(),
            }));
        }
        listed
    }
}
