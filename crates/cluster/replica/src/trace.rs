//! The steps of replicas as events, for protocol traces in tests and for the simulator's hash of a run.
//!
//! Owner loops and the apply side emit them if the host has a [`TraceSink`]. Replicas never read them.

use std::fmt;

use base::{LogIndex, NodeId, ReplicaId, Term, Timestamp};
use raft::eraftpb::{Message, MessageType};

use crate::membership::Membership;

/// Receives events, in order for each replica.
pub trait TraceSink: Send + Sync + 'static {
    /// Takes one event of one replica.
    fn event(&self, replica: ReplicaId, event: &Event);
}

/// One step of a replica. `Display` explains the fields.
#[expect(missing_docs, reason = "each variant's text names its fields")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Was opened with this state on disk.
    Opened { term: Term, commit: LogIndex, applied: LogIndex, last: LogIndex },
    /// Won an election. `first` is the first entry of its term.
    Leads { term: Term, first: LogIndex },
    /// Stopped leading the term.
    StoppedLeading { term: Term },
    /// Was quiesced.
    Quiesced,
    /// Began to evaluate commands, because the first entry of its term is applied.
    Evaluates { from: LogIndex },
    /// Proposed one entry with the changes of commands.
    Proposed { index: LogIndex, commands: usize, bytes: usize, timestamp: Timestamp },
    /// Submitted entries, and possibly term and vote, to the log writer.
    Logging { number: u64, entries: Option<(LogIndex, LogIndex)>, vote: Option<Term> },
    /// These log writes are durable.
    Logged { number: u64 },
    /// Learned that entries up to `index` are committed.
    Committed { index: LogIndex },
    /// Answered commands. Their changes, and everything that they have read, are committed.
    Answered { index: LogIndex, commands: usize },
    /// Answered that so many `copies` have the entries up to `index`.
    Copied { index: LogIndex, copies: usize },
    /// Applied entries to the store.
    Applied { first: LogIndex, last: LogIndex, changes: usize },
    /// Removed entries up to `index` from the Raft log.
    Compacted { index: LogIndex },
    /// Sent a message to a peer, at once if `urgent`.
    Sent { to: ReplicaId, message: String, urgent: bool },
    /// Received a message from a peer.
    Received { from: ReplicaId, message: String },
    /// Refused a message that no correct replica can have sent.
    Refused { from: NodeId, reason: String },
    /// The evaluation of a command panicked.
    Panicked,
    /// A command waits for the disk.
    Deferred { loads: u32 },
    /// Got a lease.
    Leased { term: Term },
    /// Has a new membership.
    Changed { membership: Membership },
    /// Transfers its leadership.
    Transfers { to: ReplicaId },
    /// Offers a snapshot to a replica that needs compacted entries.
    Offers { to: ReplicaId, index: LogIndex },
    /// Has read entries from the disk for a replica that is behind.
    ReadFor { to: ReplicaId, first: LogIndex, last: LogIndex },
    /// Stopped.
    Stopped,
}

impl Event {
    pub(crate) fn sent(message: &Message, urgent: bool) -> Event {
        Event::Sent { to: ReplicaId(message.to), message: describe(message), urgent }
    }

    pub(crate) fn received(message: &Message) -> Event {
        Event::Received { from: ReplicaId(message.from), message: describe(message) }
    }
}

/// Describes a message in the terms of the Raft paper.
fn describe(message: &Message) -> String {
    let Message { term, index, log_term, commit, reject, .. } = message;
    let answer = if *reject { "no" } else { "yes" };
    match message.get_msg_type() {
        MessageType::MsgAppend => {
            let entries =
                message.entries.iter().map(|entry| format!(" x{}", entry.index)).collect::<String>();
            format!("t{term} append after x{index} of t{log_term}:{entries} (commit x{commit})")
        }
        MessageType::MsgAppendResponse if *reject => {
            format!("t{term} rejects x{index}, has x{}", message.reject_hint)
        }
        MessageType::MsgAppendResponse => format!("t{term} acknowledges x{index}"),
        MessageType::MsgHeartbeat => format!("t{term} heartbeat (commit x{commit})"),
        MessageType::MsgHeartbeatResponse => format!("t{term} heartbeat response"),
        MessageType::MsgRequestPreVote => format!("t{term} pre-vote request (last x{index} of t{log_term})"),
        MessageType::MsgRequestPreVoteResponse => format!("t{term} pre-vote: {answer}"),
        MessageType::MsgRequestVote => format!("t{term} vote request (last x{index} of t{log_term})"),
        MessageType::MsgRequestVoteResponse => format!("t{term} vote: {answer}"),
        MessageType::MsgTimeoutNow => format!("t{term} campaign now"),
        other => format!("t{term} {other:?}"),
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Event::Opened { term, commit, applied, last } => {
                write!(f, "opened at {term}: commit {commit}, applied {applied}, last {last}")
            }
            Event::Leads { term, first } => write!(f, "leads {term}, first entry {first}"),
            Event::StoppedLeading { term } => write!(f, "stopped leading {term}"),
            Event::Quiesced => write!(f, "quiesced"),
            Event::Evaluates { from } => write!(f, "begins to evaluate after {from}"),
            Event::Proposed { index, commands, bytes, timestamp } => {
                write!(f, "proposed {index} with {commands} commands, {bytes} bytes, at {timestamp}")
            }
            Event::Logging { number, entries, vote } => {
                write!(f, "logging #{number}:")?;
                if let Some(term) = vote {
                    write!(f, " vote in {term}")?;
                }
                entries.iter().try_for_each(|(first, last)| write!(f, " entries {first}..={last}"))
            }
            Event::Logged { number } => write!(f, "logged #{number}"),
            Event::Committed { index } => write!(f, "committed {index}"),
            Event::Answered { index, commands } => write!(f, "answered {commands} commands at {index}"),
            Event::Copied { index, copies } => write!(f, "{copies} copies have {index}"),
            Event::Applied { first, last, changes } => {
                write!(f, "applied {first}..={last}, {changes} changes")
            }
            Event::Compacted { index } => write!(f, "compacted to {index}"),
            Event::Sent { to, message, urgent: true } => write!(f, "-> {to}: {message}"),
            Event::Sent { to, message, urgent: false } => write!(f, "-> {to} (not urgent): {message}"),
            Event::Received { from, message } => write!(f, "<- {from}: {message}"),
            Event::Refused { from, reason } => write!(f, "refused a message of {from}: {reason}"),
            Event::Deferred { loads } => write!(f, "defers a command for load {loads}"),
            Event::Panicked => write!(f, "the evaluation of a command panicked"),
            Event::Leased { term } => write!(f, "has a lease in {term}"),
            Event::Changed { membership } => {
                write!(f, "voters {:?}", membership.voters)?;
                if membership.is_joint() {
                    write!(f, ", old voters {:?}", membership.voters_outgoing)?;
                }
                if !membership.witnesses.is_empty() {
                    write!(f, ", witnesses {:?}", membership.witnesses)?;
                }
                match membership.learners.is_empty() {
                    true => Ok(()),
                    false => write!(f, ", learners {:?}", membership.learners),
                }
            }
            Event::Transfers { to } => write!(f, "transfers leadership to {to}"),
            Event::ReadFor { to, first, last } => write!(f, "has read {first} to {last} for {to}"),
            Event::Offers { to, index } => write!(f, "offers {to} a snapshot at {index}"),
            Event::Stopped => write!(f, "stopped"),
        }
    }
}
