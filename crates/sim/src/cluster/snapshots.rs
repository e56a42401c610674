//! Snapshot reads while shards and primaries change.
//!
//! For some counters there is a second one, its echo. Clients increment the echo only after the counter was incremented. The
//! two are usually in different shards. Invariants: in every snapshot, an echo is at most as high as its counter. A second read
//! of the same snapshot has the same result, whichever node answers it.

use std::sync::Arc;

use base::{Code, Timestamp};
use bson::doc;
use futures::future::BoxFuture;
use router::command::{FindCommand, ReadMode, ReadPreference, ReadSpec};
use router::read_time::ReadAt;
use router::{ExecutionBackend, OperationContext, ReadBackend, Router};

use super::client::{Client, SHARED, THINGS, encode, namespace};
use crate::rpc::{CallFailure, call_router};

/// The kind of the counters that are incremented after others.
pub(super) const ECHO: &str = "counter-echo";

/// A counter and its echo.
pub(super) type Pair<T> = [T; 2];

impl Client {
    /// Increments a counter, and then its echo.
    pub(super) async fn increment_two(&mut self) {
        let names = self.pick_pair();
        self.increment_pair(&names).await;
    }

    async fn increment_pair(&mut self, names: &Pair<String>) {
        for name in names {
            self.increment_counter(name).await;
        }
    }

    /// Reads a counter and its echo twice in the same snapshot.
    pub(super) async fn read_snapshot(&mut self) {
        let names = self.pick_pair();
        if self.world.chance(50) {
            // The next node may not have heard of the latest write, and its clock may be behind.
            self.increment_pair(&names).await;
            self.node = self.world.pick(&self.world.members());
        }
        let invoked = self.now();
        let Some((values, time)) = self.read_pair(&names, None, ReadMode::Primary).await else { return };
        {
            let mut history = self.world.history.lock();
            history.snapshots += 1;
            for (name, value) in names.iter().zip(values) {
                history.note_counter(name.clone(), invoked, value);
            }
            let [counter, echo] = values;
            if echo > counter {
                history.violation(format!("a snapshot has {names:?} as {values:?}"));
            }
        }
        match self.world.chance(50) {
            // From the next write on, the replicas must keep the state of the snapshot.
            true => self.increment_pair(&names).await,
            false => self.world.pause(400).await,
        }
        self.node = self.world.pick(&self.world.members());
        let mode = self.world.pick(&[ReadMode::Primary, ReadMode::Nearest]);
        if let Some((again, _)) = self.read_pair(&names, Some(time), mode).await
            && again != values
        {
            self.world
                .violation(format!("the snapshot at {time} had {names:?} as {values:?}, then as {again:?}"));
        }
    }

    /// The values of two counters in a new snapshot. `None` if there is no answer.
    pub(super) async fn read_snapshot_of(&mut self, names: &Pair<String>) -> Option<Pair<i64>> {
        self.read_pair(names, None, ReadMode::Primary).await.map(|(values, _)| values)
    }

    fn pick_pair(&self) -> Pair<String> {
        let number = self.world.choose(SHARED);
        [format!("counter-{number}"), format!("{ECHO}-{number}")]
    }

    /// The values of two counters in a snapshot, and its time. `None` if there is no answer.
    async fn read_pair(
        &mut self,
        names: &Pair<String>,
        time: Option<Timestamp>,
        mode: ReadMode,
    ) -> Option<(Pair<i64>, Timestamp)> {
        let filter = match self.world.chance(50) {
            true => doc! { "_id": { "$in": names.as_slice() } },
            false => doc! { "alias": { "$in": names.as_slice() } },
        };
        let read = ReadSpec { sort: Some(encode(&doc! { "_id": 1 })), ..ReadSpec::matching(encode(&filter)) };
        let command = FindCommand::new(namespace(THINGS), read);
        let reads = ReadPreference { mode, ..ReadPreference::default() };
        let cx = OperationContext { reads, at: ReadAt::Snapshot(time), ..OperationContext::default() };
        let find = |router: Arc<Router>| -> BoxFuture<'static, _> {
            // Drivers send the time of their last reply.
            time.into_iter().for_each(|time| router.observe_cluster_time(time));
            Box::pin(async move { router.find(&cx, command).await })
        };
        let what = format!("client {} reads {names:?} at {time:?} through {}", self.number, self.node);
        self.world.trace(&what);
        let reply = match call_router(&self.world, self.node, self.timeout_ms, find).await {
            Ok(reply) => reply,
            Err(CallFailure::Refused(error))
                if matches!(error.code, Code::SNAPSHOT_UNAVAILABLE | Code::SNAPSHOT_TOO_OLD)
                    // The node's disk stalls, so its clock cannot adopt the time of another node.
                    || time.is_some() && error.code == Code::INVALID_OPTIONS =>
            {
                self.world.trace(&format!("{what}: {error}"));
                return None;
            }
            Err(failure) => {
                self.wait_after(&failure).await;
                return None;
            }
        };
        let found: Vec<i64> =
            reply.batch.iter().filter_map(|found| found.to_document().get_i64("n").ok()).collect();
        self.world.trace(&format!("{what}: {found:?} at {:?}", reply.read_time));
        match (found.as_slice(), reply.read_time) {
            (&[counter, echo], Some(time)) => Some(([counter, echo], time)),
            _ => {
                self.world.violation(format!("{what}: {found:?} at {:?}", reply.read_time));
                None
            }
        }
    }
}
