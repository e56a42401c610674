//! Raft messages between nodes. The consensus library's own types have another encoding, whose parser must not see
//! bytes from a network.
//!
//! Snapshots and proposals are not included. Snapshots are sent separately (`snapshot`), and replicas do not forward
//! proposals.

use base::{Error, LogIndex, ReplicaId, Result, Term};
use bytes::Bytes;
use minicbor::{Decode, Encode};
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

/// One message. The meaning of its fields depends on its kind, as in the consensus library.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(array)]
pub(crate) struct RaftMessage {
    /// The kind.
    #[n(0)]
    kind: MessageKind,
    /// The receiving replica.
    #[n(1)]
    to: ReplicaId,
    /// The sending replica.
    #[n(2)]
    from: ReplicaId,
    /// The sender's term. 0 in messages without a term.
    #[n(3)]
    term: Term,
    /// The term of the entry at `index`.
    #[n(4)]
    log_term: Term,
    /// A position in the Raft log.
    #[n(5)]
    index: LogIndex,
    /// The entries after `index`.
    #[n(6)]
    entries: Vec<RaftEntry>,
    /// The sender's commit index, or the part of it that the receiver may use.
    #[n(7)]
    commit: LogIndex,
    /// The term of the entry at `commit`.
    #[n(8)]
    commit_term: Term,
    /// Whether the sender rejects the request.
    #[n(9)]
    reject: bool,
    /// After a rejection, the index that the leader should try next.
    #[n(10)]
    reject_hint: LogIndex,
    /// The response returns this unchanged.
    #[cbor(n(11), with = "base::cbor::bytes")]
    context: Bytes,
    /// The index from which a follower requests a snapshot. 0 if it requests none.
    #[n(12)]
    request_snapshot: LogIndex,
    /// The sender's priority in elections.
    #[n(13)]
    priority: i64,
}

/// The kinds of messages that are sent between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
enum MessageKind {
    #[n(1)]
    Append,
    #[n(2)]
    AppendResponse,
    #[n(3)]
    RequestVote,
    #[n(4)]
    RequestVoteResponse,
    #[n(5)]
    Heartbeat,
    #[n(6)]
    HeartbeatResponse,
    #[n(7)]
    TransferLeader,
    #[n(8)]
    TimeoutNow,
    #[n(9)]
    ReadIndex,
    #[n(10)]
    ReadIndexResponse,
    #[n(11)]
    RequestPreVote,
    #[n(12)]
    RequestPreVoteResponse,
}

/// One entry of a Raft log.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(array)]
struct RaftEntry {
    /// The type of its data.
    #[n(0)]
    kind: EntryKind,
    /// The term in which it was proposed.
    #[n(1)]
    term: Term,
    /// Its position.
    #[n(2)]
    index: LogIndex,
    /// Its content, as in the Raft log.
    #[cbor(n(3), with = "base::cbor::bytes")]
    data: Bytes,
    /// Additional data of a membership change.
    #[cbor(n(4), with = "base::cbor::bytes")]
    context: Bytes,
}

/// Kinds of entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
enum EntryKind {
    /// Changes for the state machine.
    #[n(0)]
    Normal,
    /// A change of the membership, in the library's older form.
    #[n(1)]
    ConfChange,
    /// A change of the membership.
    #[n(2)]
    ConfChangeV2,
}

impl TryFrom<Message> for RaftMessage {
    type Error = Error;

    /// Fails for messages that must not be sent: snapshots, proposals, and the library's messages to itself.
    fn try_from(message: Message) -> Result<RaftMessage> {
        if message.has_snapshot() {
            return Err(Error::bad_value("a Raft message with a snapshot cannot be sent to other nodes"));
        }
        Ok(RaftMessage {
            kind: message.get_msg_type().try_into()?,
            to: ReplicaId(message.to),
            from: ReplicaId(message.from),
            term: Term(message.term),
            log_term: Term(message.log_term),
            index: LogIndex(message.index),
            entries: message.entries.into_iter().map(RaftEntry::from).collect(),
            commit: LogIndex(message.commit),
            commit_term: Term(message.commit_term),
            reject: message.reject,
            reject_hint: LogIndex(message.reject_hint),
            context: message.context,
            request_snapshot: LogIndex(message.request_snapshot),
            priority: message.priority,
        })
    }
}

impl TryFrom<RaftMessage> for Message {
    type Error = Error;

    /// Fails if the entries of an append are not consecutive. The library relies on that.
    fn try_from(message: RaftMessage) -> Result<Message> {
        let follows = |(entry, index): (&RaftEntry, u64)| entry.index.get() == index;
        if message.kind == MessageKind::Append
            && !message.entries.iter().zip(message.index.get() + 1..).all(follows)
        {
            return Err(Error::failed_to_parse("the entries of a Raft message are not consecutive"));
        }
        Ok(Message {
            msg_type: message.kind.into(),
            to: message.to.get(),
            from: message.from.get(),
            term: message.term.get(),
            log_term: message.log_term.get(),
            index: message.index.get(),
            entries: message.entries.into_iter().map(Entry::from).collect::<Vec<_>>().into(),
            commit: message.commit.get(),
            commit_term: message.commit_term.get(),
            reject: message.reject,
            reject_hint: message.reject_hint.get(),
            context: message.context,
            request_snapshot: message.request_snapshot.get(),
            priority: message.priority,
            ..Message::default()
        })
    }
}

impl TryFrom<MessageType> for MessageKind {
    type Error = Error;

    fn try_from(message_type: MessageType) -> Result<MessageKind> {
        Ok(match message_type {
            MessageType::MsgAppend => MessageKind::Append,
            MessageType::MsgAppendResponse => MessageKind::AppendResponse,
            MessageType::MsgRequestVote => MessageKind::RequestVote,
            MessageType::MsgRequestVoteResponse => MessageKind::RequestVoteResponse,
            MessageType::MsgHeartbeat => MessageKind::Heartbeat,
            MessageType::MsgHeartbeatResponse => MessageKind::HeartbeatResponse,
            MessageType::MsgTransferLeader => MessageKind::TransferLeader,
            MessageType::MsgTimeoutNow => MessageKind::TimeoutNow,
            MessageType::MsgReadIndex => MessageKind::ReadIndex,
            MessageType::MsgReadIndexResp => MessageKind::ReadIndexResponse,
            MessageType::MsgRequestPreVote => MessageKind::RequestPreVote,
            MessageType::MsgRequestPreVoteResponse => MessageKind::RequestPreVoteResponse,
            MessageType::MsgHup
            | MessageType::MsgBeat
            | MessageType::MsgPropose
            | MessageType::MsgSnapshot
            | MessageType::MsgUnreachable
            | MessageType::MsgSnapStatus
            | MessageType::MsgCheckQuorum => {
                let message =
                    format!("a Raft message of type {message_type:?} cannot be sent to other nodes");
                return Err(Error::bad_value(message));
            }
        })
    }
}

impl From<MessageKind> for MessageType {
    fn from(kind: MessageKind) -> MessageType {
        match kind {
            MessageKind::Append => MessageType::MsgAppend,
            MessageKind::AppendResponse => MessageType::MsgAppendResponse,
            MessageKind::RequestVote => MessageType::MsgRequestVote,
            MessageKind::RequestVoteResponse => MessageType::MsgRequestVoteResponse,
            MessageKind::Heartbeat => MessageType::MsgHeartbeat,
            MessageKind::HeartbeatResponse => MessageType::MsgHeartbeatResponse,
            MessageKind::TransferLeader => MessageType::MsgTransferLeader,
            MessageKind::TimeoutNow => MessageType::MsgTimeoutNow,
            MessageKind::ReadIndex => MessageType::MsgReadIndex,
            MessageKind::ReadIndexResponse => MessageType::MsgReadIndexResp,
            MessageKind::RequestPreVote => MessageType::MsgRequestPreVote,
            MessageKind::RequestPreVoteResponse => MessageType::MsgRequestPreVoteResponse,
        }
    }
}

impl From<Entry> for RaftEntry {
    fn from(entry: Entry) -> RaftEntry {
        let kind = match entry.get_entry_type() {
            EntryType::EntryNormal => EntryKind::Normal,
            EntryType::EntryConfChange => EntryKind::ConfChange,
            EntryType::EntryConfChangeV2 => EntryKind::ConfChangeV2,
        };
        let (term, index) = (Term(entry.term), LogIndex(entry.index));
        RaftEntry { kind, term, index, data: entry.data, context: entry.context }
    }
}

impl From<RaftEntry> for Entry {
    fn from(entry: RaftEntry) -> Entry {
        let entry_type = match entry.kind {
            EntryKind::Normal => EntryType::EntryNormal,
            EntryKind::ConfChange => EntryType::EntryConfChange,
            EntryKind::ConfChangeV2 => EntryType::EntryConfChangeV2,
        };
        let (term, index) = (entry.term.get(), entry.index.get());
        Entry { entry_type, term, index, data: entry.data, context: entry.context, ..Entry::default() }
    }
}

#[cfg(test)]
mod tests {
    use base::cbor::{COUNTER_MAX, decode, encode};

    use super::*;

    /// A message whose every field differs from its default.
    fn full(msg_type: MessageType) -> Message {
        let entry = |entry_type, index| Entry {
            entry_type,
            term: 3,
            index,
            data: bytes::Bytes::from_static(b"data"),
            context: bytes::Bytes::from_static(b"context"),
            ..Entry::default()
        };
        let kinds = [EntryType::EntryNormal, EntryType::EntryConfChange, EntryType::EntryConfChangeV2];
        Message {
            msg_type,
            to: 1,
            from: 2,
            term: COUNTER_MAX,
            log_term: 4,
            index: 5,
            entries: kinds
                .into_iter()
                .zip(6..)
                .map(|(kind, index)| entry(kind, index))
                .collect::<Vec<_>>()
                .into(),
            commit: 9,
            commit_term: 10,
            reject: true,
            reject_hint: 11,
            context: bytes::Bytes::from_static(b"seen again"),
            request_snapshot: 12,
            priority: -13,
            ..Message::default()
        }
    }

    /// The message that the receiver gets.
    fn arrive(sent: &[u8]) -> Result<Message> {
        decode::<RaftMessage>(sent)?.try_into()
    }

    #[test]
    fn messages_between_nodes_arrive_unchanged_and_others_are_refused() {
        let sent_kinds = [
            MessageType::MsgAppend,
            MessageType::MsgAppendResponse,
            MessageType::MsgRequestVote,
            MessageType::MsgRequestVoteResponse,
            MessageType::MsgHeartbeat,
            MessageType::MsgHeartbeatResponse,
            MessageType::MsgTransferLeader,
            MessageType::MsgTimeoutNow,
            MessageType::MsgReadIndex,
            MessageType::MsgReadIndexResp,
            MessageType::MsgRequestPreVote,
            MessageType::MsgRequestPreVoteResponse,
        ];
        for message_type in sent_kinds {
            let message = full(message_type);
            let sent =
                encode(&RaftMessage::try_from(message.clone()).expect("can be sent")).expect("encodes");
            assert_eq!(arrive(&sent), Ok(message));
        }
        let other_kinds = [
            MessageType::MsgHup,
            MessageType::MsgBeat,
            MessageType::MsgPropose,
            MessageType::MsgSnapshot,
            MessageType::MsgUnreachable,
            MessageType::MsgSnapStatus,
            MessageType::MsgCheckQuorum,
        ];
        for message_type in other_kinds {
            assert!(RaftMessage::try_from(full(message_type)).is_err(), "{message_type:?}");
        }
        let mut snapshot = full(MessageType::MsgAppend);
        snapshot.set_snapshot(raft::eraftpb::Snapshot::default());
        assert!(RaftMessage::try_from(snapshot).is_err());
    }

    #[test]
    fn numbers_that_would_break_the_library_are_refused() {
        let valid = RaftMessage::try_from(full(MessageType::MsgAppend)).expect("can be sent");
        let mut gap = valid.clone();
        gap.entries.remove(1);
        let mut of_entry = valid.clone();
        of_entry.entries.iter_mut().for_each(|entry| entry.term = Term(u64::MAX));
        let refused = [
            RaftMessage { term: Term(u64::MAX), ..valid.clone() },
            RaftMessage { index: LogIndex(u64::MAX), ..valid.clone() },
            RaftMessage { commit: LogIndex(u64::MAX), ..valid.clone() },
            RaftMessage { index: LogIndex(4), ..valid },
            gap,
            of_entry,
        ];
        for message in refused {
            assert!(arrive(&encode(&message).expect("encodes")).is_err(), "{message:?}");
        }
    }

    #[test]
    fn messages_and_entries_of_unknown_types_are_refused() {
        let valid = RaftMessage::try_from(full(MessageType::MsgAppend)).expect("can be sent");
        let sent = encode(&valid).expect("encodes");
        // An array of 14 fields, of which the kind is the first.
        assert_eq!(sent.get(..2), Some([0x8e, 1].as_slice()));
        for number in [0, 13, 23] {
            let mut unknown = sent.clone();
            unknown.splice(1..2, [number]);
            assert!(arrive(&unknown).is_err(), "{number}");
        }
        let entry = encode(&valid.entries.first()).expect("encodes");
        assert_eq!(entry.get(..2), Some([0x85, 0].as_slice()));
        let unknown = [&[0x85, 3], entry.get(2..).expect("more")].concat();
        assert!(decode::<RaftEntry>(&entry).is_ok() && decode::<RaftEntry>(&unknown).is_err());
    }
}
