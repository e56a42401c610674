//! How the sender of a snapshot continues after a broken link. The network and the simulator both use it.
//!
//! The sender keeps its read view, and asks the receiver for its position until it gets an answer. Then it opens a stream from there.
//! If the receiver has nothing any more, the offer ends, and the leader makes a newer one.
//!
//! Always holds: an offer that makes no progress ends, so that it does not keep replaced tables and the Raft log for ever.
//! A cancelled offer ends in the middle of any step, because the data may no longer be allowed on the receiver's node.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use raft::eraftpb::Message;
use tokio::time::{Instant, sleep};

use super::SnapshotOffer;

/// How long the sender waits for a broken link.
pub(crate) const OUTAGE_MAX: Duration = Duration::from_secs(120);
/// The pause before each question for the receiver's position.
const ASK_INTERVAL: Duration = Duration::from_millis(500);
/// The offer ends after so many streams in a row of which nothing has arrived.
const FUTILE_STREAMS_MAX: u32 = 8;

/// What the sender does with a new connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// It sends the chunks after this key, and the end.
    Send(Bytes),
    /// It asks for the receiver's position.
    Ask,
}

/// Why a step has not ended with the receiver's acknowledgement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Undelivered {
    /// The receiver has the snapshot up to this key, which is empty if it has nothing.
    Position(Bytes),
    /// No answer has come, for this reason.
    Interrupted(String),
    /// The offer must end, for this reason.
    Failed(String),
}

impl SnapshotOffer {
    /// Takes steps until the receiver acknowledges the snapshot, or the offer must end for the returned reason.
    pub async fn deliver<F>(&self, take: impl FnMut(Step) -> F) -> Result<Message, String>
    where
        F: Future<Output = Result<Message, Undelivered>>,
    {
        let mut is_cancelled = self.attempt.is_cancelled.subscribe();
        tokio::select! {
            biased;
            _ = is_cancelled.wait_for(|is_cancelled| *is_cancelled) => Err("it is no longer needed".to_owned()),
            ended = self.take_steps(take) => ended,
        }
    }

    async fn take_steps<F>(&self, mut take: impl FnMut(Step) -> F) -> Result<Message, String>
    where
        F: Future<Output = Result<Message, Undelivered>>,
    {
        let (shard, replica) = (self.header.shard, self.header.to);
        let (mut step, mut reached, mut futile_streams) = (Step::Send(Bytes::new()), Bytes::new(), 0);
        let mut outage: Option<(Instant, String)> = None;
        loop {
            step = match take(step).await {
                Ok(acknowledgement) => return Ok(acknowledgement),
                Err(Undelivered::Failed(reason)) => return Err(reason),
                Err(Undelivered::Interrupted(reason)) => {
                    let (since, _) = outage.get_or_insert_with(|| (Instant::now(), reason.clone()));
                    if since.elapsed() >= OUTAGE_MAX || !self.attempt.is_worth_resuming.load(Ordering::SeqCst)
                    {
                        return Err(reason);
                    }
                    sleep(ASK_INTERVAL).await;
                    Step::Ask
                }
                Err(Undelivered::Position(position)) => {
                    let reason =
                        outage.take().map_or_else(|| "a chunk was refused".to_owned(), |(_, reason)| reason);
                    futile_streams = if position > reached { 0 } else { futile_streams + 1 };
                    if position.is_empty() || futile_streams >= FUTILE_STREAMS_MAX {
                        return Err(reason);
                    }
                    tracing::info!(%shard, %replica, reason, "a snapshot continues after an interruption");
                    reached = reached.max(position.clone());
                    Step::Send(position)
                }
            };
            if self.is_outdated() {
                return Err("it was interrupted, and is outdated now".to_owned());
            }
        }
    }
}
