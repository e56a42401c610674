//! Probes choose the shard that executes a statement for one document whose shard is unknown.
//!
//! A router first probes all shards: has an earlier attempt executed the statement there? If not, one of the shards
//! executes it. The client may have sent the same statement through another router, which does not know of this
//! attempt. At most one of them may execute it. Therefore each attempt has a ballot, as in Lamport, "The Part-Time
//! Parliament" (1998): after a probe, a shard refuses attempts and probes of the same command with lower ballots. So
//! attempts exclude each other however they divide a command into probes of one or many statements. A
//! shard keeps ballots only in the memory of its leader. When the leader changes, attempts must probe the shard again.
//!
//! The lowest ballot needs no probe, because there is no earlier attempt. The key directory gives it to at most one attempt at a
//! statement (`docs/decisions/069-key-directory.md`).

use std::collections::HashMap;
use std::sync::Arc;

use base::{Code, Error, SessionId, Timestamp};
use storage::Fault;

use super::evaluator::Records;
use super::{Evaluation, Outcome, Reader, ShardReply, WriteContext, WriteOp, WriteRequest};
pub use crate::ballot::{Ballot, Fence};
use crate::state::ShardState;
use storage::KvBatch;

/// The maximum number of sessions whose ballots a shard keeps. At this number, it discards all of them.
const FENCES_MAX: usize = 65_536;

/// Asks whether one of some statements was executed, and announces an attempt to execute them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    /// The session or identity by which a retry is recognised.
    pub session: SessionId,
    /// Its transaction number.
    pub txn: i64,
    /// The statements.
    pub stmt_ids: Arc<[i32]>,
    /// The ballot of the attempt.
    pub ballot: Ballot,
}

/// The reply to a probe.
#[derive(Clone, Debug, PartialEq)]
pub enum ProbeReply {
    /// An earlier attempt has executed one of the statements here, with this outcome.
    Executed(Outcome),
    /// No statement was executed here, and attempts with lower ballots will not be.
    Fenced(Fence),
    /// There is an attempt with this higher ballot.
    Outranked(Ballot),
}

/// The highest ballot of each session's command. A command has one attempt at a time, unless it is retried.
#[derive(Default)]
pub(super) struct Fences {
    /// Only in a dry run.
    pub(super) allows_all: bool,
    /// `None` before the first probe.
    since: Option<Timestamp>,
    highest: HashMap<SessionId, (i64, Ballot)>,
    /// The highest transaction number and statement for which each session has probed.
    probed: HashMap<SessionId, (i64, i32)>,
    /// The same for the last search with the lowest ballot that has matched nothing, and so has left no retry record.
    missed: HashMap<SessionId, (i64, i32)>,
}

impl Fences {
    /// Records an attempt. Fails with the highest ballot if that is another one.
    fn raise(&mut self, probe: &Probe, now: Timestamp) -> Result<Fence, Ballot> {
        if self.highest.len() >= FENCES_MAX {
            *self = Fences::default();
        }
        let since = *self.since.get_or_insert(now);
        if probe.ballot == Ballot::FIRST {
            return Ok(Fence { ballot: probe.ballot, since });
        }
        let last = (probe.txn, probe.stmt_ids.iter().copied().max().unwrap_or(i32::MAX));
        self.probed.entry(probe.session).and_modify(|probed| *probed = last.max(*probed)).or_insert(last);
        let (txn, ballot) = self.highest.entry(probe.session).or_insert((probe.txn, probe.ballot));
        if *txn == probe.txn && *ballot > probe.ballot {
            return Err(*ballot);
        }
        (*txn, *ballot) = (probe.txn, probe.ballot);
        Ok(Fence { ballot: probe.ballot, since })
    }

    /// Notes the reply to a request. If its search has missed, a delayed duplicate must not find a newer document.
    pub(super) fn note_reply(&mut self, request: &WriteRequest, reply: &base::Result<ShardReply>) {
        if let Some((session, position)) = first_search(request)
            && let Ok(ShardReply::Write(results)) = reply
            && let Some(Ok(Outcome::Updated { matched: 0, .. } | Outcome::Deleted { deleted: 0, .. })) =
                results.first().map(|result| &result.outcome)
        {
            if self.missed.len() >= FENCES_MAX {
                *self = Fences::default();
            }
            self.missed.insert(session, position);
        }
    }

    /// Whether the request is such a duplicate.
    pub(super) fn has_missed(&self, request: &WriteRequest) -> bool {
        first_search(request).is_some_and(|(session, position)| self.missed.get(&session) >= Some(&position))
    }

    /// Invalidates the fences that were given so far.
    pub(super) fn renew(&mut self) {
        self.since = None;
    }

    /// Whether the attempt with this fence may execute these statements.
    pub(super) fn allows(
        &self,
        (session, txn): (SessionId, i64),
        stmt_ids: impl Iterator<Item = i32>,
        fence: &Fence,
    ) -> bool {
        self.allows_all
            || self.since == Some(fence.since)
                && match fence.ballot {
                    Ballot::FIRST => {
                        self.probed.get(&session).copied() < stmt_ids.min().map(|first| (txn, first))
                    }
                    ballot => self.highest.get(&session) == Some(&(txn, ballot)),
                }
    }
}

/// The session and the position of a request's only statement, if it has the lowest ballot and inserts nothing.
fn first_search(request: &WriteRequest) -> Option<(SessionId, (i64, i32))> {
    request.fence.filter(|fence| fence.ballot == Ballot::FIRST)?;
    let ((session, txn), [statement]) = (request.session?, &request.statements[..]) else { return None };
    let inserts = matches!(statement.op, WriteOp::Update { upsert: Some(_), .. });
    (!inserts).then_some((session, (txn, statement.stmt_id)))
}

pub(super) fn evaluate(
    state: &ShardState,
    records: &mut Records,
    cx: &WriteContext,
    reader: &dyn Reader,
    probe: &Probe,
) -> Result<Evaluation, Fault> {
    if !state.serves() {
        return Ok(Evaluation::refused(Error::new(Code::STALE_CONFIG, "The shard does not serve clients")));
    }
    let remembered = match records.load(state, reader, probe.session, probe.txn)? {
        Ok(remembered) => remembered,
        Err(error) => return Ok(Evaluation::refused(error)),
    };
    let reply = match probe.stmt_ids.iter().find_map(|id| remembered.outcome_of_one(*id)) {
        Some(outcome) => ProbeReply::Executed(outcome.clone()),
        None => match records.fences.raise(probe, cx.command_timestamp) {
            Ok(fence) => ProbeReply::Fenced(fence),
            Err(higher) => ProbeReply::Outranked(higher),
        },
    };
    Ok(Evaluation::new(KvBatch::default(), Ok(ShardReply::Probed(reply))))
}
